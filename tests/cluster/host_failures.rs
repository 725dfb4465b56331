//! Tests failing hosts, daemons and connections. Tasks keep running or move, and are never duplicated.

mod daemons;
mod managers;
mod workers;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;
use swarm_testkit::Cluster;
use swarm_tests::scenario::{Order, Scenario};
use swarm_tests::services::{all_containers, task_lines};
use swarm_tests::{LATER, Life, SOON, task_containers};

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "failed workers",
            Order::Independent,
            || Cluster::formed(1, 2),
            &[
                ("a worker that is cut off", workers::cut_off),
                ("a killed host", workers::killed),
                ("a host without power", workers::without_power),
                ("a host that dies in an update", workers::killed_in_an_update),
            ],
        ),
        Scenario::new(
            "failed daemons",
            Order::Independent,
            || Cluster::formed(1, 2),
            &[
                ("dockerd stops and starts", daemons::dockerd_stops_and_starts),
                ("dockerd stays away", daemons::dockerd_stays_away),
                ("the agent is killed while its service grows", daemons::agent_killed_while_scaling_up),
                ("the agent is restarted", daemons::agent_is_restarted),
                ("the only manager is killed", daemons::only_manager_is_killed),
                ("dockerd hangs with live-restore", daemons::dockerd_hangs_with_live_restore),
            ],
        ),
        Scenario::new(
            "three managers",
            Order::Independent,
            || Cluster::formed(3, 0),
            &[
                ("the leader's manager is killed", managers::leader_is_killed),
                ("the leader is killed in an update", managers::leader_is_killed_in_an_update),
                ("a manager's host is killed", managers::host_is_killed),
                ("all hosts lose power", managers::all_hosts_lose_power),
            ],
        ),
    ]
}

/// The running containers of tasks on hosts, with their starts.
fn lives(cluster: &Cluster, numbers: &[u8]) -> Result<BTreeMap<String, Life>> {
    let mut all = BTreeMap::new();
    for number in numbers {
        all.extend(task_containers(cluster.host(*number))?);
    }
    Ok(all)
}

/// Checks that all containers of `before` still run on these hosts and were not restarted.
fn untouched(cluster: &Cluster, numbers: &[u8], before: &BTreeMap<String, Life>) -> Result<()> {
    let after = lives(cluster, numbers)?;
    let same = before.iter().all(|(id, life)| after.get(id) == Some(life));
    ensure!(same, "containers were touched:\n{before:?}\n{after:?}");
    Ok(())
}

/// Waits until `count` tasks of a service run, none of them on `node`. Returns the time since `start`.
fn moved_away(cluster: &Cluster, name: &str, count: usize, node: &str, start: Instant) -> Result<Duration> {
    cluster.until(&format!("{count} tasks of {name} elsewhere"), LATER, || {
        let tasks = cluster.running_tasks(name)?;
        let elsewhere = tasks.iter().filter(|task| task["NodeID"] != node).count();
        let all = elsewhere == count && tasks.len() == count;
        ensure!(all, "{}", task_lines(cluster, name)?);
        Ok(())
    })?;
    Ok(start.elapsed())
}

/// Checks that exactly `count` tasks of a service run, none of them on `node`. Tasks never move back by themselves.
fn stays_away(cluster: &Cluster, name: &str, count: usize, node: &str) -> Result<()> {
    let tasks = cluster.wait_running(name, count, SOON)?;
    let away = tasks.iter().all(|task| task["NodeID"] != node);
    ensure!(away, "{}", task_lines(cluster, name)?);
    Ok(())
}

fn wait_state(cluster: &Cluster, number: u8, state: &str) -> Result<()> {
    cluster.until(&format!("h{number} {state}"), LATER, || {
        let node = cluster.node(number)?;
        ensure!(node["Status"]["State"] == state, "{}", node["Status"]);
        Ok(())
    })
}

/// Waits until a host has no container of the services, not even an exited one.
fn nothing_left(cluster: &Cluster, number: u8, names: &[&str]) -> Result<()> {
    cluster.until(&format!("nothing of {names:?} on h{number}"), SOON, || {
        for name in names {
            let left = all_containers(cluster, number, name)?;
            ensure!(left.is_empty(), "{name}: {left:?}");
        }
        Ok(())
    })
}

/// Boots a host that is off, with its agent.
fn boot(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.host(number).power_on()?;
    cluster.agent(number).start_again()
}

/// Waits until exactly `count` tasks of a service run and all satisfy `is_new`.
fn wait_all_new(cluster: &Cluster, name: &str, count: usize, is_new: impl Fn(&Value) -> bool) -> Result<()> {
    cluster.until(&format!("{count} new tasks of {name}"), LATER, || {
        let tasks = cluster.running_tasks(name)?;
        let all = tasks.len() == count && tasks.iter().all(&is_new);
        ensure!(all, "{}", task_lines(cluster, name)?);
        let containers = cluster.containers(name)?;
        ensure!(containers.len() == count, "{containers:?}");
        Ok(())
    })
}
