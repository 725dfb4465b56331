//! Stops, kills and restarts dockerd, agents and a single manager.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::services::{
    all_containers, create, format_tasks, inspect, remove, service, swarm_stdout,
    wait_for_container,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, create_service, service_spec, task_containers};

use super::{expect_no_restarts, task_containers_on};

pub(crate) fn dockerd_stops_and_starts(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name engine --replicas 6 --restart-delay 1s {SLEEP}"))?;
    let line = format!("--name pinned --constraint node.hostname==h3 --restart-delay 1s {SLEEP}");
    create(cluster, &line)?;
    cluster.wait_running("engine", 6, TIMEOUT)?;
    cluster.wait_running("pinned", 1, TIMEOUT)?;
    let others = task_containers_on(cluster, [1, 2])?;
    let agent = cluster.agent(3).process().context("no agent")?.pid;
    cluster.host(3).stop_dockerd()?;
    cluster.host(3).start_dockerd()?;
    let start = Instant::now();
    let back = wait_for_container(cluster, "pinned")?;
    println!("dockerd is back, tasks run on its host again after {:?}", start.elapsed());
    ensure!(back.host == 3);
    cluster.wait_running("engine", 6, TIMEOUT)?;
    expect_no_restarts(cluster, &[1, 2], &others)?;

    // A killed dockerd leaves its containers running. They are adopted or replaced, but never
    // duplicated.
    cluster.host(3).kill_dockerd()?;
    cluster.host(3).start_dockerd()?;
    cluster.wait_running("engine", 6, LONG_TIMEOUT)?;
    cluster.wait_running("pinned", 1, LONG_TIMEOUT)?;
    let same = cluster.agent(3).process().is_some_and(|process| process.pid == agent);
    ensure!(same, "the agent ended");
    remove(cluster, &["engine", "pinned"])
}

/// A node without an engine goes down, even though its agent is healthy.
pub(crate) fn dockerd_stays_down(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name moves --replicas 6 --restart-delay 1s {SLEEP}"))?;
    cluster.wait_running("moves", 6, TIMEOUT)?;
    cluster.host(3).stop_dockerd()?;
    cluster.until("the node down, and its tasks elsewhere", LONG_TIMEOUT, || {
        let node = cluster.node(3)?;
        let state = &node["Status"]["State"];
        let running = cluster.running_tasks("moves")?;
        let elsewhere = running.iter().filter(|task| task["NodeID"] != node["ID"]).count();
        ensure!(
            state == "down" && elsewhere == 6,
            "it is {state}, {elsewhere} tasks are elsewhere"
        );
        Ok(())
    })?;
    cluster.host(3).start_dockerd()?;
    cluster.wait_ready(1, 2)?;
    remove(cluster, &["moves"])
}

/// The host keeps its containers, and new tasks go to other hosts.
pub(crate) fn dockerd_hangs_with_live_restore(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(3);
    let wait_for_engine = |field: &str, expected: serde_json::Value| {
        cluster.until("the description of the engine", LONG_TIMEOUT, || {
            let node = cluster.node(3)?;
            ensure!(
                node["Description"]["Engine"][field] == expected,
                "{field} is not {expected}: {node}"
            );
            Ok(())
        })
    };
    host.stop_dockerd()?;
    host.start_dockerd_with(&["--live-restore", "--label", "restore=live"])?;
    wait_for_engine("Labels", serde_json::json!({"restore": "live"}))?;
    create(cluster, &format!("--name stays --constraint node.hostname==h3 {SLEEP}"))?;
    cluster.wait_running("stays", 1, TIMEOUT)?;
    let before = task_containers_on(cluster, [3])?;
    let dockerd = host.dockerd().context("no dockerd")?;
    dockerd.signal(Signal::SIGSTOP)?;
    let avoided = wait_for_engine("Unresponsive", true.into()).and_then(|()| {
        create_service(cluster, 1, &service_spec("avoids", SLEEP, 3))?;
        cluster.until("three tasks on the other hosts", TIMEOUT, || {
            ensure!(
                cluster.running_tasks("avoids")?.len() == 3,
                "{}",
                format_tasks(cluster, "avoids")?
            );
            Ok(())
        })
    });
    dockerd.signal(Signal::SIGCONT)?;
    avoided?;
    wait_for_engine("Unresponsive", serde_json::Value::Null)?;
    expect_no_restarts(cluster, &[3], &before)?;
    remove(cluster, &["stays", "avoids"])
}

/// Kills the agent early, midway and late in a scale-up. No task gets two containers, and none is
/// restarted.
pub(crate) fn agent_killed_while_scaling_up(cluster: &Cluster) -> Result<()> {
    const COUNT: usize = 10;
    for enough in [1, 4, 8] {
        create(
            cluster,
            &format!("--name grows --replicas 2 --constraint node.hostname==h3 {SLEEP}"),
        )?;
        cluster.wait_running("grows", 2, TIMEOUT)?;
        let before = task_containers(cluster.host(3))?;
        swarm_stdout(cluster, &format!("service scale --detach grows={}", 2 + COUNT))?;
        cluster.until("some of the new containers", TIMEOUT, || {
            let created = all_containers(cluster, 3, "grows")?.len() - before.len();
            ensure!(created >= enough, "{created} containers");
            Ok(())
        })?;
        // The manager gives a node three seconds to reconnect. Beside a busy engine the restart can
        // take longer.
        let manager = cluster.agent(1).manager().context("no manager")?;
        manager.signal(Signal::SIGSTOP)?;
        let created = cluster.agent(3).kill().and_then(|()| all_containers(cluster, 3, "grows"));
        let restarted = cluster.agent(3).start_again();
        manager.signal(Signal::SIGCONT)?;
        let created = restarted.and(created)?;
        println!(
            "killed the agent with {} of {COUNT} containers created",
            created.len() - before.len()
        );
        cluster.wait_running("grows", 2 + COUNT, LONG_TIMEOUT)?;
        let all = all_containers(cluster, 3, "grows")?;
        let tasks: BTreeSet<_> = all.iter().map(|(task, _)| task).collect();
        ensure!(tasks.len() == all.len(), "tasks with two containers: {all:?}");
        ensure!(all.len() == 2 + COUNT, "{all:?}");
        let kept = created.iter().all(|pair| all.contains(pair));
        ensure!(kept, "containers were replaced: {created:?} {all:?}");
        expect_no_restarts(cluster, &[3], &before)?;
        let tasks = cluster.tasks("grows")?.len();
        ensure!(tasks == 2 + COUNT, "{}", format_tasks(cluster, "grows")?);
        remove(cluster, &["grows"])?;
    }
    Ok(())
}

/// A restarted agent adopts its containers and notices those that exited while it was down.
pub(crate) fn agent_is_restarted(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name adopted --mode global --restart-delay 0s {SLEEP}"))?;
    let tasks = cluster.wait_running("adopted", 3, TIMEOUT)?;
    let mut kept = task_containers_on(cluster, [1, 2, 3])?;
    cluster.agent(3).restart()?;
    cluster.agent(2).stop()?;
    let containers: Result<Vec<_>> = tasks.iter().map(|task| inspect(cluster, task)).collect();
    let victim = containers?.into_iter().find(|live| live.host == 2);
    let victim = victim.context("no task on h2")?;
    kept.remove(&victim.id()?);
    cluster.host(2).docker(&["kill", &victim.id()?])?.ok()?;
    cluster.agent(2).start_again()?;
    cluster.until("a replacement of the exited task", LONG_TIMEOUT, || {
        let running = cluster.running_tasks("adopted")?;
        let new = running.iter().all(|task| task["ID"] != victim.task["ID"]);
        ensure!(running.len() == 3 && new, "{}", format_tasks(cluster, "adopted")?);
        Ok(())
    })?;
    cluster.wait_running("adopted", 3, TIMEOUT)?;
    expect_no_restarts(cluster, &[1, 2, 3], &kept)?;
    let tasks = cluster.tasks("adopted")?.len();
    ensure!(tasks == 4, "{}", format_tasks(cluster, "adopted")?);
    remove(cluster, &["adopted"])
}

pub(crate) fn only_manager_is_killed(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name alone --mode global {SLEEP}"))?;
    cluster.wait_running("alone", 3, TIMEOUT)?;
    let before = task_containers_on(cluster, [1, 2, 3])?;
    let start = Instant::now();
    cluster.agent(1).manager().context("no manager")?.kill()?;
    let id = cluster.until("a write", LONG_TIMEOUT, || {
        create_service(cluster, 1, &service_spec("after", SLEEP, 3))
    })?;
    println!("the only manager was killed, next write after {:?}", start.elapsed());
    cluster.wait_running("after", 3, LONG_TIMEOUT)?;
    ensure!(service(cluster, "after")?["ID"] == id.as_str());
    cluster.wait_ready(1, 2)?;
    cluster.wait_running("alone", 3, TIMEOUT)?;
    expect_no_restarts(cluster, &[1, 2, 3], &before)?;
    remove(cluster, &["alone", "after"])
}
