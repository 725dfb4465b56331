//! `swarm host ls` and `rm`, and the refusals of `upgrade` and `reboot`. Those two need systemd, so
//! `make test-packages` runs them.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use swarm_testkit::{BUSYBOX, Cluster, Output};
use swarm_tests::services::{
    create, node_id_of, swarm_stdout, wait_for_container, wait_for_replacement,
};
use swarm_tests::{LONG_TIMEOUT, expect_stdout};

use super::laptop::on_laptop;

fn host(cluster: &Cluster, arguments: &str) -> Result<Output> {
    on_laptop(cluster, &format!("swarm --context swarm host {arguments}"))
}

pub(super) fn only_the_right_host_is_touched(cluster: &Cluster) -> Result<()> {
    let worker = node_id_of(cluster, 4)?;
    swarm_stdout(cluster, &format!("node update --label-add swarm.ssh=root@h2 {worker}"))?;
    let list = host(cluster, "ls --format '{{.SSH}} {{.Role}} {{.Version}}{{.Note}}'")?;
    for row in [concat!("ops@h1 Manager ", env!("CARGO_PKG_VERSION")), "root@h2 Worker no login"] {
        ensure!(list.stdout.contains(row), "{list}");
    }
    host(cluster, &format!("rm {worker}"))?.fails_with("root@h2 is another node")?;
    swarm_stdout(cluster, &format!("node update --label-add swarm.ssh=root@h4 {worker}"))?;
    host(cluster, "upgrade --dry-run --package swarm.tar.gz root@h4")?
        .fails_with("upgrade it by hand")?;
    // The test hosts share the kernel of the laptop.
    host(cluster, "reboot --dry-run root@h4")?.fails_with("the reboot would end this command")?;
    host(cluster, "rm ops@h1 ops@h2 ops@h3")?.fails_with("the last manager cannot be removed")
}

pub(super) fn removal_keeps_the_data(cluster: &Cluster) -> Result<()> {
    cluster.swarm(4, &["volume", "create", "rows"])?.ok()?;
    let options = "--sticky-volumes --mount source=rows,target=/data --stop-signal KILL --restart-delay 100ms";
    create(cluster, &format!("--name db {options} {BUSYBOX} sleep 1000"))?;
    let db = wait_for_container(cluster, "db")?;
    db.exec(cluster, &["sh", "-c", "echo row >/data/table"])?;
    host(cluster, "rm root@h4")?.fails_with("the volume leaves with the host")?;
    ensure!(
        cluster.node(4)?["Spec"]["Availability"] == "active",
        "the refused removal has drained the node"
    );

    host(cluster, "rm --move-volumes root@h4")?.ok()?;
    expect_stdout(
        wait_for_replacement(cluster, "db", &db)?.run(cluster, &["cat", "/data/table"])?,
        "row",
    )?;
    expect_stdout(
        cluster.swarm(4, &["info", "--format", "{{.Swarm.LocalNodeState}}"])?,
        "inactive",
    )?;
    swarm_stdout(cluster, "service rm db").map(drop)
}

pub(super) fn removal_keeps_the_quorum_and_the_context(cluster: &Cluster) -> Result<()> {
    let manager = cluster.agent(3).manager().context("the manager does not run")?;
    cluster.agent(3).kill()?;
    manager.signal(Signal::SIGKILL)?;
    cluster.until("the loss of a manager", LONG_TIMEOUT, || {
        let nodes = cluster
            .swarm(1, &["node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}"])?
            .ok()?;
        ensure!(
            nodes.contains("Down Unreachable")
                && nodes.contains("Ready Reachable")
                && nodes.contains("Ready Leader"),
            "{nodes}"
        );
        Ok(())
    })?;
    host(cluster, "rm ops@h2")?.fails_with("the quorum needs 2 of the other managers")?;
    host(cluster, "rm ops@h3")?.fails_with("--force removes the node without its host")?;
    host(cluster, "rm --force ops@h1 ops@h3")?.ok()?;
    expect_stdout(host(cluster, "ls --format '{{.SSH}} {{.Role}}'")?, "ops@h2 Manager")?;
    cluster.swarm(2, &["leave", "--force"])?.ok()?;
    host(cluster, "add ops@h2")?.fails_with("ops@h2 is no longer in the swarm of the context")
}
