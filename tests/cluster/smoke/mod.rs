//! The promises of the README on one cluster. `make test` runs it, so it uses no downloaded tool.

pub(crate) mod later_engine;

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, WEB_1, WEB_2};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{swarm_stdout, tasks_per_host};
use swarm_tests::shell::{admin, run_on_host};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

use crate::deployments::{TestStack, expect_exit, get, set_up};
use crate::faults::failover::leader;

const HOSTS: [u8; 3] = [1, 2, 3];
const PUBLISHED_PORT: u16 = 8080;

const CHECKS: &[Check<Cluster>] = &[
    ("a service responds on the port and the route of every node", a_service_responds),
    ("an update replaces all tasks", an_update_replaces_all_tasks),
    ("a stack is built, planned, deployed and rolled back", a_stack_is_deployed),
    ("a drain moves the tasks", a_drain_moves_the_tasks),
    ("a volume moves with its service", a_volume_moves),
    ("a backup brings a deleted file back", a_backup_is_restored),
    ("the cluster heals without its leader", the_cluster_heals),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("smoke", CheckOrder::Sequence, set_up, CHECKS)]
}

fn a_service_responds(cluster: &Cluster) -> Result<()> {
    let flags = format!(
        "--replicas 3 --publish {PUBLISHED_PORT}:8080 --route web.example.com:8080 --update-monitor 1s"
    );
    swarm_stdout(cluster, &format!("service create --name web {flags} {WEB_1}"))?;
    wait_for_version(cluster, &HOSTS, "1")
}

fn an_update_replaces_all_tasks(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, &format!("service update --image {WEB_2} web"))?;
    let images = cluster
        .docker(
            2,
            &[
                "service",
                "ps",
                "--filter",
                "desired-state=running",
                "--format",
                "{{.Image}}",
                "web",
            ],
        )?
        .lines()?;
    ensure!(images == [WEB_2; 3], "{images:?}");
    wait_for_version(cluster, &HOSTS, "2")
}

fn a_stack_is_deployed(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "shop")?;
    let file = |version| {
        let deploy = "{labels: {swarm.route: 'shop.example.com:8080'}, update_config: {monitor: 1s}, rollback_config: {monitor: 1s}}";
        format!(
            "services: {{app: {{build: ., environment: {{VERSION: {version}}}, deploy: {deploy}}}}}"
        )
    };
    let wait_for = |version| {
        cluster.until("the shop", TIMEOUT, || {
            expect_version(&get(cluster, 2, "shop.example.com")?, version)
        })
    };
    stack.write("Dockerfile", &format!("FROM {WEB_1}\nCOPY Dockerfile /\n"))?;
    stack.deploy(&file("old"), "--build")?.ok()?;
    wait_for("old")?;
    stack.write("stack.yml", &file("new"))?;
    expect_exit(&stack.swarm("stack plan -c stack.yml shop")?, 2, &["VERSION"])?;
    stack.swarm("stack deploy -c stack.yml shop")?.ok()?;
    wait_for("new")?;
    stack.swarm("stack rollback shop")?.ok()?;
    wait_for("old")
}

fn a_drain_moves_the_tasks(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "node update --availability drain --wait h3")?;
    cluster.wait_running("web", 3, TIMEOUT)?;
    let hosts = tasks_per_host(cluster, "web")?;
    ensure!(!hosts.contains_key("h3"), "{hosts:?}");
    swarm_stdout(cluster, "node update --availability active h3").map(drop)
}

fn a_volume_moves(cluster: &Cluster) -> Result<()> {
    let flags = "--mount src=orders,dst=/data --update-monitor 1s";
    swarm_stdout(cluster, &format!("service create --name db {flags} {WEB_1}"))?;
    swarm_stdout(cluster, "service exec db sh -c 'echo jam >/data/order'")?;
    let target = if tasks_per_host(cluster, "db")?.contains_key("h2") { "h3" } else { "h2" };

    swarm_stdout(cluster, &format!("volume move orders {target}"))?;

    let hosts = tasks_per_host(cluster, "db")?;
    ensure!(hosts.keys().eq([target]), "db runs on {hosts:?}, and not on {target}");
    expect_order(cluster)
}

fn a_backup_is_restored(cluster: &Cluster) -> Result<()> {
    // The other managers lack this mount.
    admin(cluster, "mkdir own-disk; mount -t tmpfs own-disk own-disk")?;
    run_on_host(cluster, 1, "swarm backup enable file://$PWD/own-disk --key-file backups.key")?
        .fails_with("give each manager the same storage")?;
    admin(cluster, "umount own-disk")?;

    let enable = "swarm backup enable file://$PWD/backups --key-file backups.key";
    admin(cluster, &format!("{enable} | grep '^orders on .*: saved'"))?;
    swarm_stdout(cluster, "service exec db rm /data/order")?;

    swarm_stdout(cluster, "volume restore orders")?;

    expect_order(cluster)
}

fn expect_order(cluster: &Cluster) -> Result<()> {
    let order = swarm_stdout(cluster, "service exec db cat /data/order")?;
    ensure!(order.trim() == "jam", "the volume holds {order:?}");
    Ok(())
}

fn the_cluster_heals(cluster: &Cluster) -> Result<()> {
    let (lost, others) = leader(cluster)?;
    cluster.host(lost).power_off()?;
    cluster.until("the loss of the node", LONG_TIMEOUT, || {
        ensure!(cluster.node(lost)?["Status"]["State"] == "down", "it is not down");
        Ok(())
    })?;
    cluster.wait_running("web", 3, LONG_TIMEOUT)?;
    cluster.swarm(others[0], &["service", "scale", "web=4"])?.ok()?;
    wait_for_version(cluster, &others, "2")
}

fn wait_for_version(cluster: &Cluster, hosts: &[u8], version: &str) -> Result<()> {
    hosts.iter().try_for_each(|&host| {
        cluster.until(&format!("version {version} on h{host}"), TIMEOUT, || {
            expect_version(
                &cluster
                    .testbed()
                    .http_get_from_outside((cluster.host(host).ip(), PUBLISHED_PORT), "/")?
                    .ok()?,
                version,
            )?;
            expect_version(&get(cluster, host, "web.example.com")?, version)
        })
    })
}

/// The page has the name of the container and the version.
fn expect_version(page: &str, version: &str) -> Result<()> {
    ensure!(page.split_whitespace().nth(1) == Some(version), "the page is {page:?}");
    Ok(())
}
