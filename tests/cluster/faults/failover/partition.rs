//! Partitions the leader's host under write load. The leader steps down, and its uncommitted writes
//! never appear.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use swarm_testkit::{Cluster, Request, Response};
use swarm_tests::services::format_tasks;
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

use super::quorum::wait_for_no_leader_error;
use super::writer::{WriteRecorder, config_names, expect_on_all_managers, write_one};
use super::{
    HOSTS, MANAGERS, REPLICAS, STEADY, WORKERS, expect_no_restarts, expect_sessions_kept, leader,
    task_containers_on, wait_for_sessions,
};

/// Raft's heartbeats detect a silent host as fast as a crashed one. The limit allows for a busy
/// machine.
const NEXT_WRITE_MAX: Duration = Duration::from_secs(60);
/// Reads and writes without a quorum time out after 8 s. The limit allows for a busy machine.
const REJECTION_TIME_MAX: Duration = Duration::from_secs(60);
/// The number of concurrent writes to the leader right after the partition.
const CALLERS: usize = 4;

pub(crate) fn leader_is_partitioned(cluster: &Cluster) -> Result<()> {
    let (leader_host, others) = leader(cluster)?;
    let node = cluster.node(leader_host)?["ID"].clone();
    let kept = task_containers_on(cluster, (1..=HOSTS).filter(|number| *number != leader_host))?;
    let agents = wait_for_sessions(cluster)?;
    let written = WriteRecorder::default();
    let started_at = thread::scope(|scope| {
        let writers = others.map(|through| {
            let written = &written;
            scope.spawn(move || written.write(cluster, through, "cut"))
        });
        let cut = partition_under_load(cluster, &written, leader_host);
        written.stop();
        writers
            .into_iter()
            .try_for_each(|writer| writer.join().map_err(|_| anyhow!("a writer panicked")))?;
        cut
    })?;
    let next = written.longest_gap();
    println!("write outage during the partition: {next:?}");
    ensure!(next <= NEXT_WRITE_MAX, "the next write took {next:?}");
    wait_for_no_leader_error(cluster, leader_host)?;
    cluster.until("its tasks elsewhere", LONG_TIMEOUT, || {
        let through = cluster
            .api(
                others[0],
                &Request::get("/tasks").query("filters", r#"{"desired-state":["running"]}"#),
            )?
            .json()?;
        let tasks = through.as_array().context("not a list")?;
        let elsewhere = tasks
            .iter()
            .filter(|task| task["NodeID"] != node && task["Status"]["State"] == "running")
            .count();
        ensure!(
            elsewhere == REPLICAS && tasks.len() == REPLICAS,
            "{}",
            format_tasks(cluster, STEADY)?
        );
        Ok(())
    })?;
    println!("its tasks run elsewhere after {:?}", started_at.elapsed());
    expect_sessions_kept(cluster, &agents, leader_host)?;
    cluster.host(leader_host).reconnect()?;
    cluster.wait_ready(MANAGERS, WORKERS)?;
    cluster.wait_running(STEADY, REPLICAS, TIMEOUT)?;
    expect_no_restarts(cluster, &kept)?;
    expect_on_all_managers(cluster, &written.names())?;
    for number in 1..=MANAGERS {
        let back: BTreeSet<_> = config_names(cluster, number)?
            .into_iter()
            .filter(|name| name.starts_with("unconfirmed"))
            .collect();
        ensure!(back.is_empty(), "h{number} has writes that were refused: {back:?}");
    }
    Ok(())
}

/// Disconnects the leader and sends it requests at once. Returns the time of the partition.
fn partition_under_load(
    cluster: &Cluster,
    written: &WriteRecorder,
    leader_host: u8,
) -> Result<Instant> {
    written.wait_for_more(cluster, 20)?;
    let started_at = Instant::now();
    cluster.host(leader_host).disconnect()?;
    thread::scope(|scope| {
        let expect_rejected = |what: String, call: Box<dyn FnOnce() -> Result<Response> + Send>| {
            scope.spawn(move || -> Result<Duration> {
                let started_at = Instant::now();
                let response = call()?;
                ensure!(response.status >= 500, "{what} on a leader without a quorum: {response}");
                Ok(started_at.elapsed())
            })
        };
        let writes = (0..CALLERS).map(|n| {
            let name = format!("unconfirmed-{n}");
            expect_rejected(name.clone(), Box::new(move || write_one(cluster, leader_host, &name)))
        });
        let mut calls: Vec<_> = writes.collect();
        for path in ["/configs", "/nodes", "/services", "/tasks"] {
            calls.push(expect_rejected(
                path.to_owned(),
                Box::new(move || cluster.api(leader_host, &Request::get(path))),
            ));
        }
        let mut longest = Duration::ZERO;
        for call in calls {
            longest = longest.max(call.join().map_err(|_| anyhow!("a caller panicked"))??);
        }
        println!("the partitioned leader rejected all requests within {longest:?}");
        ensure!(longest <= REJECTION_TIME_MAX, "refused only after {longest:?}");
        Ok(())
    })?;
    written.wait_for_more(cluster, 20)?;
    Ok(started_at)
}
