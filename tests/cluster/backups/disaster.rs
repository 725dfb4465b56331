//! Follows `docs/guides/disaster-recovery.md`, and checks between its sections what its commands do
//! not show.

use super::ClusterWithBucket;
use anyhow::{Context as _, Result, ensure};
use swarm_testkit::{Cluster, S3Server};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::swarm_info;
use swarm_tests::walkthrough::{build_images, run_sections, run_walkthrough};

const GUIDE: &str = "docs/guides/disaster-recovery.md";
const CHECKS: &[Check<ClusterWithBucket>] = &[
    ("databases under load are saved without a restart", databases_are_saved),
    ("a wrong key is one error", a_wrong_key_restores_nothing),
    ("a rehearsal touches neither the nodes nor the bucket", a_rehearsal_touches_nothing),
    ("a dropped table returns", |site| {
        run_sections(&site.cluster, GUIDE, "A table was dropped", Some("A host died"))
    }),
    ("the database of a dead host returns", |site| {
        run_sections(&site.cluster, GUIDE, "A host died", Some("All hosts died"))
    }),
    ("new hosts get the data, the images and the certificate", new_hosts_get_everything),
    ("restic checks all repositories and restores the same files", restic_agrees),
    ("a damaged pack is one error and replaces nothing", a_damaged_pack_replaces_nothing),
];

pub(super) fn scenario() -> Scenario {
    Scenario::new("disaster", CheckOrder::Sequence, set_up, CHECKS)
}

fn set_up() -> Result<ClusterWithBucket> {
    build_images(&["postgres", "sqlite"])?;
    let site = ClusterWithBucket::new(Cluster::up(5)?.form(1, 1)?)?;
    run_walkthrough(&site.cluster, "examples/disaster/README.md")?;
    Ok(site)
}

/// Fails if the host sends a packet that matches the nftables expression during `action`.
fn expect_no_packets(
    site: &ClusterWithBucket,
    host: u8,
    expression: &str,
    action: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let chain = format!("{{ type filter hook postrouting priority 0; {expression} counter; }}");
    site.shell(host, &format!("echo 'table ip watch {{ chain sent {chain}; }}' | nft --file -"))?
        .ok()?;
    action()?;
    let table = site.shell(host, "nft list table ip watch")?.ok()?;
    ensure!(table.contains("counter packets 0 "), "h{host} has sent packets: {table}");
    Ok(())
}

fn databases_are_saved(site: &ClusterWithBucket) -> Result<()> {
    let cluster = &site.cluster;
    let list_containers =
        || anyhow::Ok([cluster.containers("bank_db")?, cluster.containers("shop_web")?]);
    let before = list_containers()?;
    // The worker reaches the bucket only through the leader.
    let to_bucket = format!("tcp dport {}", S3Server::PORT);
    expect_no_packets(site, 2, &to_bucket, || {
        run_sections(cluster, GUIDE, "Before the disaster", Some("Rehearse"))
    })?;
    ensure!(list_containers()? == before, "the backup has replaced a container");
    // A nightly run would change the bucket during the later checks.
    site.shell(1, "swarm backup enable s3://bucket/prod --key-file prod.key --schedule \"0 $(date -ud '12 hours' +%-H) * * *\"")?.ok()?;
    Ok(())
}

fn a_wrong_key_restores_nothing(site: &ClusterWithBucket) -> Result<()> {
    let write_key = "openssl rand -hex 32 >wrong.key";
    let output = site.shell(
        3,
        &format!(
            "{write_key}; swarm restore s3://bucket/prod --key-file wrong.key --advertise-addr h3"
        ),
    )?;
    output.fails_with("the key does not open the backups in s3://bucket/prod")?;
    ensure!(output.stderr.lines().count() == 1, "{output}");
    let info = swarm_info(site.cluster.agent(3))?;
    ensure!(info["LocalNodeState"] == "inactive", "{info}");
    Ok(())
}

fn a_rehearsal_touches_nothing(site: &ClusterWithBucket) -> Result<()> {
    let cluster = &site.cluster;
    let before = site.list_objects()?;
    let to_nodes = format!("ip daddr {{ {}, {} }}", cluster.host(1).ip(), cluster.host(2).ip());
    expect_no_packets(site, 3, &to_nodes, || {
        run_sections(cluster, GUIDE, "Rehearse", Some("A table was dropped"))
    })?;
    ensure!(site.list_objects()? == before, "the rehearsal has changed the bucket");
    let volumes = cluster.host(3).docker(&["volume", "ls", "--quiet"])?.ok()?;
    ensure!(volumes == "shop_data", "the rehearsal has restored {volumes}");
    cluster.host(3).power_off()
}

fn new_hosts_get_everything(site: &ClusterWithBucket) -> Result<()> {
    let cluster = &site.cluster;
    let read_certificate = |host| {
        let connect = format!("openssl s_client -connect h{host}:443 -servername shop.example.com");
        site.shell(host, &format!("{connect} | openssl x509 -noout -fingerprint -sha256"))?.ok()
    };
    let certificate = read_certificate(1)?;
    site.shell(1, "swarm service exec bank_db psql -c 'create table last_commit ()'; swarm backup run bank_data")?.ok()?;
    run_sections(cluster, GUIDE, "All hosts died", None)?;
    site.shell(4, "swarm service exec bank_db psql -c 'table last_commit'")?.ok()?;
    ensure!(read_certificate(5)? == certificate, "the route has a new certificate");
    // A task that started too early would have left a second container, or a volume that was set
    // aside.
    for (host, service, volume) in [(4, "shop_web", "shop_data"), (5, "bank_db", "bank_data")] {
        let containers = cluster
            .host(host)
            .docker(&["ps", "--all", "--quiet", "--filter", &format!("name={service}")])?
            .lines()?;
        let volumes = cluster.host(host).docker(&["volume", "ls", "--quiet"])?.ok()?;
        ensure!(
            containers.len() == 1 && volumes == volume,
            "h{host} has the containers {containers:?} and the volumes {volumes}"
        );
    }
    Ok(())
}

fn restic_agrees(site: &ClusterWithBucket) -> Result<()> {
    site.shell(4, "swarm backup run; swarm service scale --detach bank_teller=0; swarm volume restore --as copy bank_data")?.ok()?;
    let repositories = site.list_repositories()?;
    ensure!(
        repositories.len() == 4,
        "the restored volumes did not keep their repositories: {repositories:?}"
    );
    for repository in &repositories {
        site.restic(repository, "check --read-data")?;
    }
    site.restic(&site.find_repository("bank_data")?, "restore latest --target bank")?;
    site.expect_same_trees(5, "bank/data", &site.volume_dir(5, "copy"))
}

fn a_damaged_pack_replaces_nothing(site: &ClusterWithBucket) -> Result<()> {
    let cluster = &site.cluster;
    let before = site.list_objects()?;
    site.shell(4, "swarm service exec shop_web sh -c 'head -c 1000000 /dev/urandom >/data/photo'; swarm backup run shop_data")?.ok()?;
    let added = site
        .list_objects()?
        .into_iter()
        .filter(|object| object.0.contains("shop_data") && !before.contains(object));
    let (pack, _) = added.max_by_key(|(_, size)| *size).context("the backup has added no pack")?;
    let file = cluster.testbed().dir().join("pack");
    site.server.download(cluster.testbed(), &pack, &file)?;
    let mut bytes = std::fs::read(&file)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, bytes)?;
    site.server.upload(cluster.testbed(), &pack, &file)?;

    let containers = cluster.containers("shop_web")?;
    site.shell(4, "swarm volume restore shop_data")?.fails_with("the backup is damaged")?;
    ensure!(
        cluster.containers("shop_web")? == containers,
        "the failed restore has stopped the task"
    );
    site.shell(4, "swarm backup verify shop_data")?.fails_with("the backup is damaged")?;
    // The next backup does not build on the damaged data.
    site.shell(4, "swarm backup run shop_data; swarm volume restore --as mended shop_data")?
        .ok()?;
    site.shell(
        4,
        &format!(
            "cmp '{}/photo' '{}/photo'",
            site.volume_dir(4, "shop_data"),
            site.volume_dir(4, "mended")
        ),
    )?
    .ok()
    .map(drop)
}
