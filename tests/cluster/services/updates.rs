//! Tests rolling updates on three managers: order, failures, rollbacks and leader failover.

mod failures;
mod leaders;
mod rolling;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use swarm_testkit::Cluster;
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::{service, words};
use swarm_tests::{LONG_TIMEOUT, text_at};

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "updates",
        CheckOrder::Independent,
        || Cluster::formed(3, 0),
        &[
            ("stop-first", rolling::stop_first),
            ("start-first", rolling::start_first),
            ("force", rolling::force),
            ("a drain follows the update order", rolling::drain),
            ("pause", failures::pause),
            ("continue", failures::continued),
            ("rollback", failures::rollback),
            ("the leader dies in the middle of an update and of a rollback", leaders::killed),
        ],
    )]
}

/// Runs `swarm` on a host and checks that it succeeds.
fn swarm_on(cluster: &Cluster, number: u8, line: &str) -> Result<String> {
    let words = words(line);
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    cluster.swarm(number, &words)?.ok()
}

/// Returns the ids of the running tasks.
fn running_task_ids(cluster: &Cluster, name: &str) -> Result<BTreeSet<String>> {
    cluster
        .running_tasks(name)?
        .iter()
        .map(|task| text_at(task, "/ID").context("a task without an id"))
        .collect()
}

/// Waits until the update reaches one of `states`, and returns the state and its message. At least
/// `running_min` tasks must run throughout.
fn wait_for_update_state(
    cluster: &Cluster,
    name: &str,
    states: &[&str],
    running_min: usize,
) -> Result<(String, String)> {
    let mut fewest = usize::MAX;
    let end = cluster.until(&format!("{name} {states:?}"), LONG_TIMEOUT, || {
        fewest = fewest.min(running_task_ids(cluster, name)?.len());
        let service = service(cluster, name)?;
        let state = text_at(&service, "/UpdateStatus/State").unwrap_or_default();
        ensure!(states.contains(&state.as_str()), "it is {}", service["UpdateStatus"]);
        Ok((state, text_at(&service, "/UpdateStatus/Message").unwrap_or_default()))
    })?;
    ensure!(fewest >= running_min, "only {fewest} tasks of {name} ran at a time");
    Ok(end)
}

/// Returns the images of the running tasks.
fn images(cluster: &Cluster, name: &str) -> Result<BTreeSet<String>> {
    let tasks = cluster.running_tasks(name)?;
    Ok(tasks.iter().filter_map(|task| text_at(task, "/Spec/ContainerSpec/Image")).collect())
}
