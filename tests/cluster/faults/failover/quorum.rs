//! Kills two of three managers. Reads and writes fail, tasks keep running, and the cluster recovers
//! when the managers return.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::Value;
use swarm_testkit::{Cluster, Request};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, task_containers, text, text_at};

use super::writer::{config_names, expect_on_all_managers, write_one};
use super::{
    HOSTS, MANAGERS, REPLICAS, STEADY, WORKERS, expect_no_restarts, kill_agent_and_manager, leader,
    task_containers_on,
};

/// Reads and writes without a quorum time out after 8 s. The limit allows for a busy machine.
const REJECTION_TIME_MAX: Duration = Duration::from_secs(60);

pub(crate) fn is_lost(cluster: &Cluster) -> Result<()> {
    let (leader_host, others) = leader(cluster)?;
    let before = task_containers_on(cluster, 1..=HOSTS)?;
    ensure!(write_one(cluster, leader_host, "before-the-loss")?.status == 201);
    for number in others {
        kill_agent_and_manager(cluster, number)?;
    }
    // The leader has not stepped down yet. It appends this write to its log and may commit it when
    // the others return.
    let mut refused = vec![expect_no_leader_errors(cluster, leader_host, "perhaps")?];
    wait_for_no_leader_error(cluster, leader_host)?;
    cluster.agent(leader_host).manager().context("the last manager is gone")?.kill()?;
    let alone = cluster.until("the last manager again", TIMEOUT, || {
        cluster.agent(leader_host).manager().context("no manager")
    })?;
    wait_for_no_leader_error(cluster, leader_host)?;
    refused.push(expect_no_leader_errors(cluster, leader_host, "never")?);
    println!("without a quorum calls were refused after {refused:.1?}");
    // A task that exits without a quorum is not replaced yet.
    let worker = cluster.host(HOSTS);
    let (victim, _) =
        task_containers(worker)?.into_iter().next().context("no task on the last host")?;
    worker.docker(&["kill", &victim])?.ok()?;
    expect_no_restarts(
        cluster,
        &before
            .iter()
            .filter(|(id, _)| **id != victim)
            .map(|(id, run)| (id.clone(), run.clone()))
            .collect(),
    )?;
    // All three managers start at once, as after a power cut.
    cluster.agent(leader_host).kill()?;
    alone.kill()?;
    let started_at = Instant::now();
    thread::scope(|scope| {
        let starts: Vec<_> =
            (1..=MANAGERS).map(|n| scope.spawn(move || cluster.agent(n).start_again())).collect();
        starts
            .into_iter()
            .try_for_each(|start| start.join().map_err(|_| anyhow!("a start panicked"))?)
    })?;
    cluster.until("a write", LONG_TIMEOUT, || {
        let response = write_one(cluster, others[0], "after-the-loss")?;
        ensure!(response.status == 201 || response.text().contains("already exists"), "{response}");
        Ok(())
    })?;
    println!(
        "all three managers started at once: the first write was accepted after {:?}",
        started_at.elapsed()
    );
    cluster.wait_ready(MANAGERS, WORKERS)?;
    cluster.wait_running(STEADY, REPLICAS, LONG_TIMEOUT)?;
    println!("recovered after {:?}", started_at.elapsed());
    let kept = before.into_iter().filter(|(id, _)| *id != victim).collect();
    expect_no_restarts(cluster, &kept)?;
    let tasks: Vec<Value> = cluster.tasks(STEADY)?;
    ensure!(tasks.len() == REPLICAS + 1, "one task was to be replaced: {tasks:?}");
    expect_on_all_managers(
        cluster,
        &BTreeSet::from(["before-the-loss", "after-the-loss"].map(str::to_owned)),
    )?;
    ensure!(
        !config_names(cluster, 1)?.contains("never"),
        "a write that was rejected without a leader was committed"
    );
    Ok(())
}

/// Checks that concurrent reads and writes on this manager fail in time with Docker's message.
/// Returns the longest duration.
fn expect_no_leader_errors(cluster: &Cluster, number: u8, name: &str) -> Result<Duration> {
    let call = |read: Option<&str>| -> Result<Duration> {
        let started_at = Instant::now();
        let response = match read {
            None => write_one(cluster, number, name)?,
            Some(path) => cluster.api(number, &Request::get(path))?,
        };
        ensure!(
            response.status >= 500 && response.text().contains(text::NO_LEADER),
            "{read:?}: {response}"
        );
        Ok(started_at.elapsed())
    };
    let longest = thread::scope(|scope| {
        let calls: Vec<_> = [None, Some("/nodes"), Some("/services")]
            .map(|read| scope.spawn(move || call(read)))
            .into();
        let times: Result<Vec<_>> = calls
            .into_iter()
            .map(|call| call.join().map_err(|_| anyhow!("a caller panicked"))?)
            .collect();
        times.map(|times| times.into_iter().max().unwrap_or_default())
    })?;
    ensure!(longest <= REJECTION_TIME_MAX, "refused only after {longest:?}");
    Ok(longest)
}

/// Waits until `/info` reports that there is no leader.
pub(crate) fn wait_for_no_leader_error(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.until("a manager that reports no leader", TIMEOUT, || {
        let info = cluster.api(number, &Request::get("/info"))?.json()?;
        let error = text_at(&info, "/Swarm/Error").unwrap_or_default();
        ensure!(error.contains("does not have a leader"), "/info says {error:?}");
        Ok(())
    })
}
