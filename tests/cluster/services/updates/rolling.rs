//! Tests rolling updates without failures.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, WEB_1, WEB_2};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{create, node_id_of, remove, swarm_stdout, update};

use super::{images, running_task_ids, service, wait_for_update_state};

const FAST: &str = "--update-monitor 300ms --stop-grace-period 1s --restart-delay 0s";

pub(crate) fn stop_first(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name stop --replicas 4 --update-parallelism 2 {FAST} {WEB_1}"))?;
    cluster.wait_running("stop", 4, TIMEOUT)?;
    let before = service(cluster, "stop")?;
    ensure!(before["UpdateStatus"].is_null(), "{before}");
    update(cluster, "stop", &format!("--image {WEB_2}"))?;
    let (_, message) = wait_for_update_state(cluster, "stop", &["completed"], 2)?;
    ensure!(message == "update completed", "{message}");
    ensure!(images(cluster, "stop")? == [WEB_2.to_owned()].into());
    let pretty = swarm_stdout(cluster, "service inspect --pretty stop")?;
    for line in ["UpdateStatus:", " State:\t\tcompleted", " Message:\tupdate completed"] {
        ensure!(pretty.contains(line), "{line:?} is not in {pretty}");
    }
    // Each old task ran until its replacement was ready to start.
    for task in cluster.tasks("stop")?.iter().filter(|task| task["DesiredState"] == "shutdown") {
        ensure!(task["Status"]["State"] == "shutdown", "{task}");
    }
    remove(cluster, &["stop"])
}

pub(crate) fn start_first(cluster: &Cluster) -> Result<()> {
    create(
        cluster,
        &format!(
            "--name start --replicas 3 --update-order start-first --update-parallelism 2 {FAST} {WEB_1}"
        ),
    )?;
    cluster.wait_running("start", 3, TIMEOUT)?;
    update(cluster, "start", &format!("--image {WEB_2}"))?;
    wait_for_update_state(cluster, "start", &["completed"], 3)?;
    ensure!(images(cluster, "start")? == [WEB_2.to_owned()].into());
    remove(cluster, &["start"])
}

pub(crate) fn force(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name forced --replicas 2 --update-parallelism 0 {FAST} {WEB_1}"))?;
    cluster.wait_running("forced", 2, TIMEOUT)?;
    let before = running_task_ids(cluster, "forced")?;
    update(cluster, "forced", "--label-add nothing=new")?;
    ensure!(
        running_task_ids(cluster, "forced")? == before,
        "a label of the service touched a task"
    );
    update(cluster, "forced", "--force")?;
    wait_for_update_state(cluster, "forced", &["completed"], 0)?;
    let after = running_task_ids(cluster, "forced")?;
    ensure!(after.len() == 2 && after.is_disjoint(&before), "{before:?} and {after:?}");
    remove(cluster, &["forced"])
}

pub(crate) fn drain(cluster: &Cluster) -> Result<()> {
    create(
        cluster,
        &format!("--name moved --replicas 3 --update-order start-first {FAST} {WEB_1}"),
    )?;
    cluster.wait_running("moved", 3, TIMEOUT)?;
    swarm_stdout(cluster, "node update --detach --availability drain h3")?;
    let drained = node_id_of(cluster, 3)?;
    let mut fewest = usize::MAX;
    let left = cluster.until("h3 is empty", TIMEOUT, || {
        fewest = fewest.min(running_task_ids(cluster, "moved")?.len());
        let tasks = cluster.tasks("moved")?;
        let there = tasks
            .iter()
            .filter(|task| {
                task["NodeID"] == drained.as_str() && task["Status"]["State"] == "running"
            })
            .count();
        ensure!(there == 0, "{there} tasks are there");
        Ok(())
    });
    swarm_stdout(cluster, "node update --availability active h3")?;
    left?;
    ensure!(fewest >= 3, "only {fewest} ran at a time");
    ensure!(
        service(cluster, "moved")?["UpdateStatus"].is_null(),
        "a drain must not set the update status"
    );
    remove(cluster, &["moved"])
}
