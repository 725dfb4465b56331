//! Tests failing hosts, daemons and connections. Tasks keep running or move, and are never
//! duplicated.

mod daemons;
mod full_disk;
mod in_place;
mod locks;
mod managers;
mod recovery;
mod slow_engine;
mod workers;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use swarm_testkit::Cluster;
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::{all_containers, format_tasks};
use swarm_tests::{ContainerRun, LONG_TIMEOUT, TIMEOUT, task_containers_on};

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "slow engine",
            CheckOrder::Independent,
            || Cluster::formed(1, 0),
            &[
                ("a start that takes two minutes succeeds", slow_engine::long_start),
                ("after a power cut each service gets a replica first", slow_engine::power_cut),
            ],
        ),
        Scenario::new(
            "kept capacity",
            CheckOrder::Independent,
            recovery::set_up,
            &[
                ("names resolve while the agent restarts", recovery::agent_restarts),
                (
                    "tasks reach the outside after a flush of nftables",
                    recovery::firewall_is_flushed,
                ),
                (
                    "a job that completes without its agent outlasts a restart of dockerd",
                    recovery::job_completes_unobserved,
                ),
                ("a node that returns serves until the successors run", recovery::node_returns),
                (
                    "an absence ends no task that nothing has replaced",
                    recovery::absence_ends_no_task,
                ),
                (
                    "the mesh drops a task whose exit the engine does not report",
                    recovery::exit_is_unreported,
                ),
                ("a container returns after a crash and a power cut", in_place::container_returns),
                ("a crash is healed without a manager", in_place::crash_without_manager),
            ],
        ),
        Scenario::new(
            "full disk",
            CheckOrder::Sequence,
            full_disk::set_up,
            &[
                (
                    "disk pressure removes only fetched images",
                    full_disk::pressure_removes_only_fetched_images,
                ),
                ("a task that keeps writing is named and removed", full_disk::task_keeps_writing),
                ("the daemons start without a free byte", full_disk::daemons_restart),
            ],
        ),
        Scenario::new(
            "failed workers",
            CheckOrder::Independent,
            || Cluster::formed(1, 2),
            &[
                ("a partitioned worker", workers::partitioned),
                (
                    "a lost client frees its lock and its address",
                    locks::lost_client_on_a_full_network,
                ),
                ("a killed host", workers::killed),
                ("a host without power", workers::without_power),
                ("a host that dies in an update", workers::killed_in_an_update),
            ],
        ),
        Scenario::new(
            "failed daemons",
            CheckOrder::Independent,
            || Cluster::formed(1, 2),
            &[
                ("dockerd stops and starts", daemons::dockerd_stops_and_starts),
                ("dockerd stays down", daemons::dockerd_stays_down),
                (
                    "the agent is killed while its service grows",
                    daemons::agent_killed_while_scaling_up,
                ),
                ("the agent is restarted", daemons::agent_is_restarted),
                ("the only manager is killed", daemons::only_manager_is_killed),
                ("dockerd hangs with live-restore", daemons::dockerd_hangs_with_live_restore),
            ],
        ),
        Scenario::new(
            "three managers",
            CheckOrder::Independent,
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

/// Checks that all containers of `before` still run on these hosts and were not restarted.
fn expect_no_restarts(
    cluster: &Cluster,
    numbers: &[u8],
    before: &BTreeMap<String, ContainerRun>,
) -> Result<()> {
    let after = task_containers_on(cluster, numbers.iter().copied())?;
    let same = before.iter().all(|(id, run)| after.get(id) == Some(run));
    ensure!(same, "containers were stopped or restarted:\n{before:?}\n{after:?}");
    Ok(())
}

/// Waits until `count` tasks of a service run, none of them on `node`. Returns the time since
/// `start`.
fn wait_for_tasks_off_node(
    cluster: &Cluster,
    name: &str,
    count: usize,
    node: &str,
    start: Instant,
) -> Result<Duration> {
    cluster.until(&format!("{count} tasks of {name} elsewhere"), LONG_TIMEOUT, || {
        let tasks = cluster.running_tasks(name)?;
        let elsewhere = tasks.iter().filter(|task| task["NodeID"] != node).count();
        let all = elsewhere == count && tasks.len() == count;
        ensure!(all, "{}", format_tasks(cluster, name)?);
        Ok(())
    })?;
    Ok(start.elapsed())
}

/// Checks that exactly `count` tasks of a service run, none of them on `node`. Tasks never move
/// back by themselves.
fn expect_no_task_on_node(cluster: &Cluster, name: &str, count: usize, node: &str) -> Result<()> {
    let tasks = cluster.wait_running(name, count, TIMEOUT)?;
    let away = tasks.iter().all(|task| task["NodeID"] != node);
    ensure!(away, "{}", format_tasks(cluster, name)?);
    Ok(())
}

fn wait_for_node_state(cluster: &Cluster, number: u8, state: &str) -> Result<()> {
    cluster.until(&format!("h{number} {state}"), LONG_TIMEOUT, || {
        let node = cluster.node(number)?;
        ensure!(node["Status"]["State"] == state, "{}", node["Status"]);
        Ok(())
    })
}

/// Waits until a host has no container of the services, not even an exited one.
fn wait_for_cleanup(cluster: &Cluster, number: u8, names: &[&str]) -> Result<()> {
    cluster.until(&format!("nothing of {names:?} on h{number}"), TIMEOUT, || {
        for name in names {
            let left = all_containers(cluster, number, name)?;
            ensure!(left.is_empty(), "{name}: {left:?}");
        }
        Ok(())
    })
}

/// Runs `check` while the process is frozen.
fn while_frozen(
    cluster: &Cluster,
    number: u8,
    program: &str,
    check: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let process = cluster
        .host(number)
        .processes()
        .into_iter()
        .find(|process| process.program() == program)
        .context("no such process")?;
    process.signal(Signal::SIGSTOP)?;
    let result = check();
    result.and(process.signal(Signal::SIGCONT))
}

/// Boots a host that is off, with its agent.
fn boot(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.host(number).power_on()?;
    cluster.agent(number).start_again()
}

/// Waits until exactly `count` tasks of a service run and all satisfy `is_new`.
fn wait_for_new_tasks(
    cluster: &Cluster,
    name: &str,
    count: usize,
    is_new: impl Fn(&Value) -> bool,
) -> Result<()> {
    cluster.until(&format!("{count} new tasks of {name}"), LONG_TIMEOUT, || {
        let tasks = cluster.running_tasks(name)?;
        let all = tasks.len() == count && tasks.iter().all(&is_new);
        ensure!(all, "{}", format_tasks(cluster, name)?);
        let containers = cluster.containers(name)?;
        ensure!(containers.len() == count, "{containers:?}");
        Ok(())
    })
}
