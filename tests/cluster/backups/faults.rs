//! Injects a fault into a running upload. Hosts 1 to 3 are managers, and the volume is on the
//! worker.

use super::ClusterWithBucket;
use crate::faults::failover::leader;
use anyhow::{Context as _, Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, S3Server, run};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::scenario::{Check, CheckOrder, Scenario};

const WORKER: u8 = 4;
const CHECKS: &[Check<ClusterWithBucket>] = &[
    ("commands start in the task while it freezes", commands_start_during_freezes),
    ("the process of the worker crashes", |site| {
        interrupt_upload(site, || kill_backup_process(site, WORKER))
    }),
    ("the process of the leader crashes", |site| {
        interrupt_upload(site, || kill_backup_process(site, leader(&site.cluster)?.0))
    }),
    ("the agent of the worker crashes", the_agent_crashes),
    ("the leader crashes", the_leader_crashes),
    ("a deposed leader still reaches the bucket", the_leader_is_deposed),
    ("the bucket becomes unreachable", the_bucket_is_unreachable),
    ("a disk of the worker is full, and then unmounted", the_disk_of_the_worker_is_full),
    ("a dead host that returns is no second home", a_dead_host_returns),
    ("a directory is full, and then unmounted", a_directory_is_full_and_unmounted),
];

pub(super) fn scenario() -> Scenario {
    Scenario::new("faults of a backup", CheckOrder::Sequence, set_up, CHECKS)
}

fn set_up() -> Result<ClusterWithBucket> {
    let site = ClusterWithBucket::new(Cluster::formed(3, 1)?)?;
    let script = format!(
        "swarm node update --label-add disk=ssd h{WORKER}
        swarm service create --name db --no-resolve-image --sticky-volumes --constraint node.labels.disk==ssd --stop-signal KILL \
            --label swarm.backup.max-freeze=60s --mount src=rows,dst=/data {BUSYBOX} sleep infinity
        swarm service exec db sh -c 'echo first >/data/table'
        swarm backup enable s3://bucket/prod --key-file prod.key --keep last=100"
    );
    site.shell(1, &script)?.ok()?;
    Ok(site)
}

/// The engine does not respond for a container whose new process is frozen, so a thaw must not need
/// it.
fn commands_start_during_freezes(site: &ClusterWithBucket) -> Result<()> {
    let script = "touch busy; trap 'rm busy; wait' EXIT
        while [ -e busy ]; do swarm service exec db true || continue; done >/dev/null 2>&1 &
        for round in $(seq 10); do swarm backup run rows; done
        swarm service exec db true";
    site.shell(1, script)?.ok().map(drop)
}

/// Afterwards the earlier snapshots must be intact, and the next backup must work without a repair.
fn interrupt_upload(
    site: &ClusterWithBucket,
    inject_and_heal: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let cluster = &site.cluster;
    let repository = site.find_repository("rows")?;
    let snapshots = site.restic(&repository, "list snapshots")?;
    let count_packs = || {
        anyhow::Ok(
            site.list_objects()?
                .iter()
                .filter(|(key, _)| key.starts_with(&format!("{repository}/data/")))
                .count(),
        )
    };
    let packs = count_packs()?;
    let dir = site.volume_dir(WORKER, "rows");
    site.shell(WORKER, &format!("head -c 48MB /dev/urandom >'{dir}/table'"))?.ok()?;
    // The slow link leaves many seconds between the first pack and the last.
    site.shell(WORKER, "tc qdisc add dev eth0 root tbf rate 16mbit burst 256kb latency 50ms")?
        .ok()?;
    site.shell(1, "swarm backup run --detach rows")?.ok()?;
    cluster.until("the first pack", LONG_TIMEOUT, || {
        ensure!(count_packs()? > packs, "the repository has no new pack");
        Ok(())
    })?;
    inject_and_heal()?;
    site.shell(WORKER, "tc qdisc del dev eth0 root")?.ok()?;
    cluster.wait_ready(3, 1)?;
    wait_for_success(site, 1, "swarm service exec db true")?;
    wait_for_success(
        site,
        1,
        "swarm backup ls --format '{{.Status}}' >states; ! grep 'running\\|pending' states",
    )?;

    site.shell(1, "swarm backup run rows; rm -rf restored")?.ok()?;
    let remaining = site.restic(&repository, "list snapshots")?;
    ensure!(
        snapshots.lines().all(|id| remaining.contains(id)),
        "of {snapshots}, only {remaining} remain"
    );
    for repository in site.list_repositories()? {
        site.restic(&repository, "check --read-data")?;
    }
    site.restic(&repository, "restore latest --target restored")?;
    site.expect_same_trees(WORKER, "restored/data", &dir)?;
    (1..=WORKER).try_for_each(|host| wait_for_success(site, host, "! pgrep --exact swarm-backup"))
}

fn wait_for_success(site: &ClusterWithBucket, host: u8, script: &str) -> Result<()> {
    site.cluster.until(script, LONG_TIMEOUT, || site.shell(host, script)?.ok().map(drop))
}

fn kill_backup_process(site: &ClusterWithBucket, host: u8) -> Result<()> {
    let processes = site.cluster.host(host).processes();
    processes
        .iter()
        .find(|process| process.program() == "swarm-backup")
        .context("the backup has already ended")?
        .kill()
}

fn the_agent_crashes(site: &ClusterWithBucket) -> Result<()> {
    let agent = site.cluster.agent(WORKER);
    interrupt_upload(site, || {
        agent.kill()?;
        wait_for_success(site, WORKER, "! pgrep --exact swarm-backup")?;
        agent.start_again()
    })
}

fn the_leader_crashes(site: &ClusterWithBucket) -> Result<()> {
    let (host, _) = leader(&site.cluster)?;
    interrupt_upload(site, || site.cluster.agent(host).manager().context("no manager runs")?.kill())
}

fn the_leader_is_deposed(site: &ClusterWithBucket) -> Result<()> {
    let cluster = &site.cluster;
    let (deposed, others) = leader(cluster)?;
    interrupt_upload(site, || {
        others.iter().try_for_each(|other| cluster.host(deposed).block_to(cluster.host(*other)))?;
        wait_for_success(site, others[0], "swarm node update --label-add elected=yes h1")?;
        others.iter().try_for_each(|other| cluster.host(deposed).unblock_to(cluster.host(*other)))
    })
}

fn the_bucket_is_unreachable(site: &ClusterWithBucket) -> Result<()> {
    let run_nft = |script: &str| {
        let mut command = site.cluster.testbed().outside_command("nft");
        command.arg(script);
        run(command)?.ok().map(drop)
    };
    interrupt_upload(site, || {
        run_nft(
            "add table ip lost; add chain ip lost bucket { type filter hook input priority 0; }",
        )?;
        run_nft(&format!(
            "add rule ip lost bucket tcp dport {} reject with tcp reset",
            S3Server::PORT
        ))?;
        wait_for_success(site, 1, "swarm doctor | grep 'backup.*rows.*failed'")?;
        run_nft("delete table ip lost")
    })
}

fn the_disk_of_the_worker_is_full(site: &ClusterWithBucket) -> Result<()> {
    site.shell(WORKER, "mkdir small; mount -t tmpfs -o size=20m small small; head -c 15MB /dev/urandom >small/table")?.ok()?;
    let flags = "--constraint node.role==worker --init --label swarm.backup.include=/data --mount type=bind,src=$PWD/small,dst=/data";
    site.shell(
        1,
        &format!(
            "swarm service create --name bound --no-resolve-image {flags} {BUSYBOX} sleep infinity"
        ),
    )?
    .ok()?;
    site.shell(1, "swarm backup run")?.fails_with("a consistent copy needs")?;
    site.shell(WORKER, "mount -o remount,size=40m small")?.ok()?;
    site.shell(1, "swarm backup run")?.ok()?;

    site.shell(WORKER, "umount --lazy small")?.ok()?;
    site.shell(1, "swarm backup run")?.fails_with("is not mounted")?;
    site.shell(1, "swarm service rm -d bound")?.ok().map(drop)
}

fn a_dead_host_returns(site: &ClusterWithBucket) -> Result<()> {
    let cluster = &site.cluster;
    site.shell(
        1,
        "swarm service exec db touch /data/newer; swarm node update --label-add disk=ssd h1",
    )?
    .ok()?;
    cluster.host(WORKER).power_off()?;
    wait_for_success(site, 1, "swarm doctor | grep 'swarm volume restore'")?;
    let restore = site.shell(1, "swarm volume restore --node h1 rows")?;
    ensure!(restore.stderr.contains("may still accept writes"), "{restore}");
    restore.ok()?;
    cluster.host(WORKER).power_on()?;
    cluster.agent(WORKER).start_again()?;
    cluster.wait_ready(3, 1)?;
    site.shell(1, "swarm service update --force db; swarm service exec db test ! -e /data/newer; swarm backup run rows")?.ok()?;
    site.shell(1, "swarm volume ls | grep 'rows .*newer copy'")?.ok()?;
    site.shell(1, &format!("swarm volume rm --node h{WORKER} rows"))?
        .fails_with("is a newer copy")?;
    let containers = cluster.containers("db")?;
    ensure!(matches!(containers[..], [(1, _)]), "{containers:?}");
    let files = site.restic(&site.find_repository("rows")?, "ls latest")?;
    ensure!(!files.contains("newer"), "the outdated copy was saved: {files}");
    site.shell(WORKER, &format!("test -e '{}/newer'", site.volume_dir(WORKER, "rows")))?
        .ok()
        .map(drop)
}

/// The hosts share no mount, so only one manager remains.
fn a_directory_is_full_and_unmounted(site: &ClusterWithBucket) -> Result<()> {
    let succeed = |script: &str| site.shell(1, script)?.ok().map(drop);
    succeed("mkdir disk; mount -t tmpfs -o size=80m disk disk")?;
    let enable = "swarm backup enable --force file://$PWD/disk --key-file prod.key";
    site.shell(1, enable)?.fails_with("give each manager the same storage")?;

    succeed("swarm node demote h2 h3")?;
    site.cluster.wait_ready(1, 3)?;
    wait_for_success(site, 1, "swarm service exec db true")?;
    succeed(enable)?;
    succeed("swarm service exec db sh -c 'head -c 48000000 /dev/urandom >/data/table'")?;
    site.shell(1, "swarm backup run rows")?.fails_with("could not write")?;
    succeed(
        "restic --repo disk/volumes/rows* --password-file prod.key --no-lock --no-cache check --read-data",
    )?;
    succeed("mount -o remount,size=200m disk; swarm backup run; swarm backup verify; umount disk")?;
    site.shell(1, "swarm backup run rows")?.fails_with("has no backups")?;
    // This fails if a backup went to the bare mount point.
    succeed("test -z \"$(find disk -type f)\"")
}
