//! A prune on the agent's socket spares the data of services. A prune on the socket of dockerd
//! causes no empty start.

use super::{
    deploy_database, expect_rows, fill_volume, prune_host, sticky_service, wait_for_doctor,
    while_drained,
};
use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, SLEEP};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{
    all_containers, create, remove, swarm_stdout, wait_for_container, wait_for_pending,
    wait_for_replacement,
};

pub(super) fn an_idle_schedule_keeps_its_volume(cluster: &Cluster) -> Result<()> {
    let flags = "--name yearly --schedule @yearly --constraint node.hostname==h3 --mount src=reports,dst=/data";
    create(cluster, &format!("{flags} {BUSYBOX} touch /data/report"))?;
    swarm_stdout(cluster, "service run yearly")?;
    cluster.docker(3, &["volume", "create", "unrelated"])?.ok()?;
    cluster.host(3).docker(&["container", "prune", "--force"])?.ok()?;
    ensure!(all_containers(cluster, 3, "yearly")?.is_empty(), "a container still holds the volume");
    prune_host(cluster, 3)?;
    cluster.docker(3, &["volume", "rm", "reports"])?.fails_with("reports")?;
    let volumes = cluster
        .host(3)
        .docker(&["volume", "ls", "--quiet", "--filter=name=reports", "--filter=name=unrelated"])?
        .lines()?;
    ensure!(volumes == ["reports"], "the prune has left {volumes:?}");

    // The data outlasts its service too, until the operator names the volume.
    remove(cluster, &["yearly"])?;
    cluster.until("the retention of the volume", TIMEOUT, || {
        let report = cluster.swarm(3, &["volume", "prune", "--all", "--force"])?.ok()?;
        ensure!(report.contains("\nreports, until "), "{report}");
        Ok(())
    })?;
    prune_host(cluster, 3)?;
    cluster.docker(3, &["volume", "rm", "reports"])?.ok().map(drop)
}

pub(super) fn a_loss_stays_until_it_is_forgotten(cluster: &Cluster) -> Result<()> {
    const CAUSE: &str = "pruned_data no longer exists on node h2";
    const ADVICE: &str = "volume forget --node h2 pruned_data";
    let (stack, old) = deploy_database(cluster, "pruned", &sticky_service())?;
    while_drained(cluster, 2, "--leave-data", |_| {
        for kind in ["container", "volume"] {
            cluster.host(2).docker(&[kind, "prune", "--force"])?.ok()?;
        }
        wait_for_doctor(cluster, |report| report.contains(CAUSE))?;
        fill_volume(cluster, 2, "pruned_data")?;
        cluster.agent(2).restart()
    })?;
    // The new agent checks its volumes, and the start of another task shows that its reports
    // arrive.
    create(
        cluster,
        &format!("--name probe --constraint node.hostname==h2 --stop-signal KILL {SLEEP}"),
    )?;
    wait_for_container(cluster, "probe")?;
    remove(cluster, &["probe"])?;
    let reason = format!(
        "volume {CAUSE}: restore it with `swarm volume import`, or start empty with `swarm {ADVICE}`"
    );
    wait_for_pending(cluster, "pruned_db", 1, &reason)?;

    cluster.host(2).docker(&["volume", "rm", "pruned_data"])?.ok()?;
    stack.swarm(ADVICE)?.ok()?;
    let new = wait_for_replacement(cluster, "pruned_db", &old)?;
    expect_rows(cluster, &new, new.host, "")?;
    wait_for_doctor(cluster, |report| !report.contains(CAUSE))
}
