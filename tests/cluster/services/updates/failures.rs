//! Tests the failure actions of updates.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, EXIT, WEB_1, WEB_2};
use swarm_tests::TIMEOUT;
use swarm_tests::services::{create, remove, swarm_stdout, update};

use super::{images, running_task_ids, wait_for_update_state};

const MISSING_IMAGE: &str = "swarm-test/nowhere:1";
const FAST: &str =
    "--update-monitor 500ms --rollback-monitor 300ms --stop-grace-period 1s --restart-delay 0s";

pub(crate) fn pause(cluster: &Cluster) -> Result<()> {
    let flags = "--update-failure-action pause --restart-delay 60s";
    create(cluster, &format!("--name paused --replicas 2 {FAST} {flags} {WEB_1}"))?;
    cluster.wait_running("paused", 2, TIMEOUT)?;
    let before = running_task_ids(cluster, "paused")?;
    update(cluster, "paused", &format!("--image {MISSING_IMAGE}"))?;
    let (_, message) = wait_for_update_state(cluster, "paused", &["paused"], 2)?;
    ensure!(
        message.starts_with("update paused due to failure or early termination of task "),
        "{message}"
    );
    // The pull failed, so no old task was stopped.
    ensure!(running_task_ids(cluster, "paused")? == before);
    let rejected =
        cluster.tasks("paused")?.into_iter().find(|task| task["Status"]["State"] == "rejected");
    let err = rejected.map(|task| task["Status"]["Err"].clone()).unwrap_or_default();
    ensure!(
        err.as_str().unwrap_or_default().contains(&format!("No such image: {MISSING_IMAGE}")),
        "{err}"
    );
    ensure!(
        swarm_stdout(cluster, "service inspect --pretty paused")?.contains(" State:\t\tpaused")
    );
    swarm_stdout(cluster, "service rollback --detach paused")?;
    let (_, message) = wait_for_update_state(cluster, "paused", &["rollback_completed"], 2)?;
    ensure!(message == "rollback completed", "{message}");
    ensure!(running_task_ids(cluster, "paused")? == before, "the rollback replaced running tasks");
    remove(cluster, &["paused"])
}

pub(crate) fn continued(cluster: &Cluster) -> Result<()> {
    let flags = "--update-failure-action continue --update-parallelism 0 --restart-condition none";
    create(cluster, &format!("--name continued --replicas 2 {FAST} {flags} {WEB_1}"))?;
    cluster.wait_running("continued", 2, TIMEOUT)?;
    update(cluster, "continued", &format!("--image {EXIT}"))?;
    wait_for_update_state(cluster, "continued", &["completed"], 0)?;
    // The exit of a task may be reported after the monitor period.
    cluster.until("the exit of all new tasks", TIMEOUT, || {
        ensure!(running_task_ids(cluster, "continued")?.is_empty(), "a task still runs");
        Ok(())
    })?;
    update(cluster, "continued", &format!("--image {WEB_2}"))?;
    cluster.wait_running("continued", 2, TIMEOUT)?;
    ensure!(images(cluster, "continued")? == [WEB_2.to_owned()].into());
    remove(cluster, &["continued"])
}

pub(crate) fn rollback(cluster: &Cluster) -> Result<()> {
    create(
        cluster,
        &format!("--name back --replicas 3 --update-failure-action rollback {FAST} {WEB_1}"),
    )?;
    cluster.wait_running("back", 3, TIMEOUT)?;
    let before = running_task_ids(cluster, "back")?;
    // The health check keeps a task that exits at once from being reported as running, which would
    // let the update continue.
    update(cluster, "back", &format!("--image {EXIT} --health-cmd true"))?;
    let (_, message) = wait_for_update_state(cluster, "back", &["rollback_completed"], 2)?;
    ensure!(message == "rollback completed", "{message}");
    cluster.wait_running("back", 3, TIMEOUT)?;
    let after = running_task_ids(cluster, "back")?;
    ensure!(after.intersection(&before).count() == 2, "two were healthy: {before:?} and {after:?}");
    ensure!(images(cluster, "back")? == [WEB_1.to_owned()].into());
    remove(cluster, &["back"])
}
