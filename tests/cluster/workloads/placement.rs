//! Tests the extended constraints, the rules between services, and `node rebalance`.

use crate::deployments::{TestStack, expect_exit};
use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::LONG_TIMEOUT;
use swarm_tests::services::{
    create, remove, service, swarm_stdout, tasks_per_host, update, wait_for_pending,
};

const STACK: &str = r#"
version: "3.8"
services:
  db:
    image: IMAGE
    deploy:
      placement: {constraints: ["node.hostname not in (h2, h3)", "node.labels.retired not exists"]}
  cache:
    image: IMAGE
    deploy:
      labels: {swarm.placement.with: db}
      update_config: {monitor: 100ms}
  scan:
    image: IMAGE
    deploy:
      mode: global
      labels: {swarm.placement.never-with: db}
"#;

pub(super) fn services_follow_and_avoid_each_other(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "near")?;
    let text = STACK.replace("IMAGE", SLEEP);
    stack.write("stack.yml", &text)?;
    stack.docker("stack deploy --resolve-image never -c stack.yml near")?.ok()?;
    wait_for_hosts(cluster, "near_cache", &["h1"])?;
    wait_for_hosts(cluster, "near_scan", &["h2", "h3"])?;
    expect_exit(
        &stack.swarm("service inspect --pretty near_scan")?,
        0,
        &["Affinity:\n Never with:\tdb\n"],
    )?;
    stack.deploy(&text.replace("not in (h2, h3)", "in (h2)"), "")?.ok()?;
    wait_for_hosts(cluster, "near_cache", &["h2"])?;
    wait_for_hosts(cluster, "near_scan", &["h1", "h3"])?;
    create(cluster, &format!("--name outsider --placement-with near_db {SLEEP}"))?;
    wait_for_pending(
        cluster,
        "outsider",
        1,
        "no suitable node (must run with near_db, missing on 3 nodes)",
    )?;
    update(cluster, "outsider", "--placement-with=")?;
    cluster.wait_running("outsider", 1, LONG_TIMEOUT)?;
    remove(cluster, &["outsider"])
}

pub(super) fn a_rebalance_fills_new_nodes(cluster: &Cluster) -> Result<()> {
    let client = TestStack::new(cluster, "rebalance")?;
    swarm_stdout(cluster, "node update --label-add cores=16 h1")?;
    swarm_stdout(cluster, "node update --label-add cores=4 h2")?;
    let create = "service create --detach --no-resolve-image --constraint 'node.labels.cores >= 8'";
    client
        .docker(&format!("{create} --name even --replicas 3 --update-monitor 100ms {SLEEP}"))?
        .ok()?;
    client
        .docker(&format!("{create} --name rooted --mount type=volume,target=/data {SLEEP}"))?
        .ok()?;
    wait_for_hosts(cluster, "even", &["h1"; 3])?;
    wait_for_hosts(cluster, "rooted", &["h1"])?;
    for host in ["h2", "h3"] {
        swarm_stdout(cluster, &format!("node update --label-add cores=8 {host}"))?;
    }
    let before = service(cluster, "even")?;
    expect_exit(
        &client.swarm("node rebalance --dry-run")?,
        0,
        &["even.2", "even.3", "rooted: it has a local volume at /data"],
    )?;
    expect_exit(&client.swarm("node rebalance")?, 0, &["moved to h2", "moved to h3"])?;
    wait_for_hosts(cluster, "even", &["h1", "h2", "h3"])?;
    expect_exit(&client.swarm("node rebalance")?, 0, &["No move improves the spread."])?;
    ensure!(service(cluster, "even")? == before, "the rebalance has changed the service");
    remove(cluster, &["even", "rooted"])?;
    ["h1", "h2", "h3"].iter().try_for_each(|host| {
        swarm_stdout(cluster, &format!("node update --label-rm cores {host}")).map(drop)
    })
}

/// `expected` has the host of each running task.
fn wait_for_hosts(cluster: &Cluster, name: &str, expected: &[&str]) -> Result<()> {
    cluster.until(&format!("{name} on {expected:?}"), LONG_TIMEOUT, || {
        let counts = tasks_per_host(cluster, name)?;
        ensure!(
            counts.iter().flat_map(|(host, count)| std::iter::repeat_n(host, *count)).eq(expected),
            "it runs on {counts:?}"
        );
        Ok(())
    })
}
