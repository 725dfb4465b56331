//! Tests that services stay with their local volumes.

use crate::deployments::{TestStack, expect_exit};
use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::services::{
    hostnames, node_id_of, swarm_stdout, wait_for_container, wait_for_pending, wait_for_replacement,
};
use swarm_tests::{LONG_TIMEOUT, expect_stdout};

fn stack_file(labels: &str) -> String {
    let common = format!(
        "image: '{BUSYBOX}', command: [sleep, '1000'], stop_signal: SIGKILL, volumes: ['data:/data']"
    );
    let policy = "update_config: {monitor: 100ms}, restart_policy: {delay: 500ms}";
    format!(
        "version: '3.8'
services:
  db: {{{common}, deploy: {{{policy}, labels: {{{labels}}}}}}}
  backup: {{{common}, deploy: {{{policy}}}}}
volumes: {{data: }}"
    )
}

pub(super) fn services_wait_for_their_volume_or_move_with_it(cluster: &Cluster) -> Result<()> {
    let node = &hostnames(cluster)?[&node_id_of(cluster, 3)?];
    let result = drain_twice(cluster, node);
    swarm_stdout(cluster, &format!("node update --availability active {node}"))?;
    result
}

fn drain_twice(cluster: &Cluster, node: &str) -> Result<()> {
    let stack = TestStack::new(cluster, "sticky")?;
    cluster.swarm(3, &["volume", "create", "sticky_data"])?.ok()?;
    let deployed = stack.deploy(&stack_file("swarm.volume.sticky: 'true'"), "")?;
    ensure!(
        deployed.code() == Some(0) && !deployed.stderr.contains("sticky_data"),
        "should have deployed without a warning: {deployed}"
    );
    expect_exit(
        &stack.swarm("service inspect --pretty sticky_db")?,
        0,
        &[&format!("sticky_db.1:\tsticky_data on {node}")],
    )?;
    let db = wait_for_container(cluster, "sticky_db")?;
    db.exec(cluster, &["sh", "-c", "echo rows > /data/table"])?;
    let backup = wait_for_container(cluster, "sticky_backup")?;

    let wait = format!("sticky_db.1 cannot run without volume sticky_data on node {node}");
    let refused = stack.swarm(&format!("node drain {node}"))?;
    expect_exit(&refused, 1, &[&wait, "--move-volumes", "--leave-data"])?;
    expect_exit(&stack.swarm(&format!("node inspect --pretty {node}"))?, 0, &["Active"])?;

    let warning = format!("volume sticky_data stays on {node}: sticky_backup.1 stops");
    let drained = stack.swarm(&format!("node drain --leave-data {node}"))?;
    expect_exit(&drained, 0, &[&warning, "is drained.", &wait])?;
    stack
        .docker("service update --detach --no-resolve-image --label-add other=1 sticky_db")?
        .ok()?;
    let reason = format!(
        "volume sticky_data is on node {node}, which is drained: activate it, or run `swarm volume move sticky_data NODE`"
    );
    wait_for_pending(cluster, "sticky_db", 1, &reason)?;
    expect_exit(
        &stack.swarm(&format!("volume rm --node {node} sticky_data"))?,
        1,
        &["has the current data of sticky_"],
    )?;
    stack.docker(&format!("node update --availability active {node}"))?.ok()?;
    let db = wait_for_replacement(cluster, "sticky_db", &db)?;
    let backup = wait_for_replacement(cluster, "sticky_backup", &backup)?;

    expect_exit(
        &stack.swarm(&format!("node drain --move-volumes {node}"))?,
        0,
        &["Moved sticky_data", "is drained"],
    )?;
    for (name, old) in [("sticky_db", db), ("sticky_backup", backup)] {
        expect_stdout(
            wait_for_replacement(cluster, name, &old)?.run(cluster, &["cat", "/data/table"])?,
            "rows",
        )?;
    }
    Ok(())
}

pub(super) fn a_deleted_volume_is_an_error_until_it_is_forgotten(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "update --sticky-volumes=on")?;
    let result = delete_and_forget(cluster);
    swarm_stdout(cluster, "update --sticky-volumes=off")?;
    result
}

fn delete_and_forget(cluster: &Cluster) -> Result<()> {
    let stack = TestStack::new(cluster, "lost")?;
    stack.docker("swarm update --task-history-limit 5")?.ok()?;
    cluster.swarm(2, &["volume", "create", "lost_data"])?.ok()?;
    stack.deploy(&stack_file(""), "")?.ok()?;
    wait_for_container(cluster, "lost_db")?;
    expect_exit(&stack.swarm("volume forget lost_data")?, 1, &["scale it to 0 first"])?;
    stack.docker("service rm lost_db lost_backup")?.ok()?;
    cluster.until("the removal of the volume", LONG_TIMEOUT, || {
        cluster.swarm(2, &["volume", "rm", "lost_data"])?.ok()
    })?;
    stack.docker("stack deploy --resolve-image never -c stack.yml lost")?.ok()?;
    cluster.until("a rejected task", LONG_TIMEOUT, || {
        expect_exit(&stack.swarm("service ps --no-trunc lost_db")?, 0, &["no longer exists"])
    })?;
    expect_stdout(stack.swarm("volume forget lost_data")?, "lost_data")?;
    wait_for_container(cluster, "lost_db").map(drop)
}
