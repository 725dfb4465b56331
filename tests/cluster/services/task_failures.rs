//! Tests whether and when tasks are replaced after their containers exit, fail or are killed.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, EXIT, HEALTH, Request, SLEEP};
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::services::{
    create, expect_failure, expect_lines, format_tasks, inspect, remove, swarm_stdout, update,
    wait_for_container, wait_for_replacement,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, text_at};

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "failed tasks",
        CheckOrder::Independent,
        || Cluster::formed(1, 2),
        &[
            ("a killed container is replaced", killed_container_is_replaced),
            ("a removed container is replaced", removed_container_is_replaced),
            ("a stopped container is replaced", stopped_container_is_replaced),
            ("a backup tool stops and starts a container", started_container_gets_a_successor),
            ("an unhealthy container is replaced", unhealthy_container_is_replaced),
            ("a kept task serves only as the last resort", kept_task_is_the_last_resort),
            ("the restart delay applies", the_restart_delay_applies),
            ("attempts are limited", attempts_are_limited),
            ("a crash loop in place fails the commands", crash_loop_in_place_fails_the_commands),
            ("restart conditions", restart_conditions),
            ("a global task is replaced on its node", global_task_is_replaced_on_its_node),
            ("an image that cannot start", image_that_cannot_start),
        ],
    )]
}

/// Returns the current state of the replaced task `before`.
fn predecessor(cluster: &Cluster, name: &str, before: &Value) -> Result<Value> {
    let old = cluster.tasks(name)?.into_iter().find(|task| task["ID"] == before["ID"]);
    old.with_context(|| {
        format!("the old task is gone: {}", format_tasks(cluster, name).unwrap_or_default())
    })
}

fn killed_container_is_replaced(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name killed --replicas 3 --restart-delay 500ms {SLEEP}"))?;
    let tasks = cluster.wait_running("killed", 3, TIMEOUT)?;
    let victim = inspect(cluster, &tasks[0])?;
    let start = Instant::now();
    cluster.host(victim.host).docker(&["kill", &victim.id()?])?.ok()?;
    let after = cluster.until("a successor", TIMEOUT, || {
        let running = cluster.running_tasks("killed")?;
        ensure!(running.len() == 3, "{} run", running.len());
        let new: Vec<_> = running
            .into_iter()
            .filter(|task| !tasks.iter().any(|old| old["ID"] == task["ID"]))
            .collect();
        ensure!(new.len() == 1, "{} are new: {}", new.len(), format_tasks(cluster, "killed")?);
        Ok(new[0].clone())
    })?;
    println!("a killed container is replaced after {:?} (delay 500 ms)", start.elapsed());
    ensure!(after["Slot"] == victim.task["Slot"], "another slot: {after}");
    let old = predecessor(cluster, "killed", &victim.task)?;
    ensure!(old["Status"]["State"] == "failed" && old["DesiredState"] == "shutdown", "{old}");
    ensure!(old["Status"]["Err"] == "task: non-zero exit (137)", "{old}");
    ensure!(old["Status"]["ContainerStatus"]["ExitCode"] == 137, "{old}");
    ensure!(old["Status"]["ContainerStatus"]["ContainerID"] == victim.id()?.as_str(), "{old}");
    // The exited container stays, so that the operator can read its logs.
    let kept = cluster.host(victim.host).docker(&["logs", &victim.id()?])?.ok()?;
    ensure!(kept == "started", "{kept}");
    remove(cluster, &["killed"])
}

fn removed_container_is_replaced(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name lost --restart-delay 0s {SLEEP}"))?;
    let before = wait_for_container(cluster, "lost")?;
    cluster.host(before.host).docker(&["rm", "-f", &before.id()?])?.ok()?;
    let after = wait_for_replacement(cluster, "lost", &before)?;
    ensure!(after.task["Slot"] == before.task["Slot"], "another slot: {}", after.task);
    let old = predecessor(cluster, "lost", &before.task)?;
    ensure!(old["Status"]["State"] == "failed", "{old}");
    remove(cluster, &["lost"])
}

fn stopped_container_is_replaced(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name stopped --restart-delay 0s {SLEEP}"))?;
    let before = wait_for_container(cluster, "stopped")?;
    cluster.host(before.host).docker(&["stop", &before.id()?])?.ok()?;
    wait_for_replacement(cluster, "stopped", &before)?;
    let old = predecessor(cluster, "stopped", &before.task)?;
    // The container exited with code 0, but the cluster had not requested a shutdown.
    ensure!(
        old["Status"]["State"] == "complete" && old["Status"]["Message"] == "finished",
        "{old}"
    );
    remove(cluster, &["stopped"])
}

fn started_container_gets_a_successor(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name saved --restart-condition on-failure {SLEEP}"))?;
    let before = wait_for_container(cluster, "saved")?;
    let host = cluster.host(before.host);

    host.docker(&["stop", &before.id()?])?.ok()?;
    cluster.until("the end of the task", TIMEOUT, || {
        let old = predecessor(cluster, "saved", &before.task)?;
        ensure!(old["DesiredState"] == "shutdown", "{old}");
        Ok(())
    })?;
    host.docker(&["start", &before.id()?])?.ok()?;

    wait_for_replacement(cluster, "saved", &before)?;
    let containers = cluster.containers("saved")?;
    ensure!(containers.len() == 1, "these run: {containers:?}");
    remove(cluster, &["saved"])
}

/// Both tasks are unhealthy from their start, like the members of a new etcd.
fn kept_task_is_the_last_resort(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "network create --driver overlay ward")?;
    let line = format!(
        "--name kept --replicas 2 --network ward --label swarm.unhealthy=keep
         --health-cmd 'test -e /tmp/well' --health-interval 300ms --health-retries 1 {HEALTH}"
    );
    create(cluster, &line)?;
    cluster.until("two unhealthy tasks", TIMEOUT, || {
        let states = swarm_stdout(cluster, "service ps --format {{.CurrentState}} kept")?;
        ensure!(states.matches("Unhealthy").count() == 2, "{states}");
        Ok(())
    })?;

    let tasks = cluster.tasks("kept")?;
    let first = inspect(cluster, &tasks[0])?;
    let second = inspect(cluster, &tasks[1])?;
    first.exec(cluster, &["sh", "-c", "echo first >/www/name"])?;
    second.exec(cluster, &["sh", "-c", "echo second >/www/name"])?;
    let expect_answers = |expected: &[&str]| {
        let script = "for n in $(seq 12); do wget -qO- http://kept:8080/name; done | sort -u";
        cluster.until(&format!("answers from {expected:?}"), TIMEOUT, || {
            let answers = first.exec(cluster, &["sh", "-c", script])?;
            ensure!(Vec::from_iter(answers.lines()) == expected, "{answers}");
            Ok(())
        })
    };
    expect_answers(&["first", "second"])?;

    second.exec(cluster, &["touch", "/tmp/well"])?;
    expect_answers(&["second"])?;

    second.exec(cluster, &["rm", "/tmp/well"])?;
    expect_answers(&["first", "second"])?;
    expect_lines(cluster, "service ls --filter name=kept --format {{.Replicas}}", &["0/2"])?;
    remove(cluster, &["kept"])
}

fn unhealthy_container_is_replaced(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name ill --restart-delay 500ms {HEALTH}"))?;
    // The task counts as running only once it is healthy.
    let mut early = false;
    cluster.until("a healthy task", TIMEOUT, || {
        let tasks = cluster.tasks("ill")?;
        let task = tasks.first().context("no task")?;
        let healthy = match task["Status"]["ContainerStatus"]["ContainerID"].as_str() {
            Some(_) => inspect(cluster, task)?.container["State"]["Health"]["Status"] == "healthy",
            None => false,
        };
        // The task was read before the container, so a running task must have a healthy container.
        early |= task["Status"]["State"] == "running" && !healthy;
        ensure!(task["Status"]["State"] == "running", "{}", task["Status"]);
        Ok(())
    })?;
    ensure!(!early, "the task was running before it was healthy");
    let before = wait_for_container(cluster, "ill")?;
    before.exec(cluster, &["touch", "/tmp/sick"])?;
    let start = Instant::now();
    let after = wait_for_replacement(cluster, "ill", &before)?;
    println!(
        "an unhealthy container is replaced after {:?} (2 checks of 1 s, delay 500 ms)",
        start.elapsed()
    );
    ensure!(
        after.container["State"]["Health"]["Status"] == "healthy",
        "{}",
        after.container["State"]
    );
    let old = predecessor(cluster, "ill", &before.task)?;
    // The container stopped gracefully, but the task still failed because it was unhealthy.
    ensure!(
        old["Status"]["State"] == "failed"
            && old["Status"]["Err"] == "dockerexec: unhealthy container",
        "{old}"
    );
    remove(cluster, &["ill"])?;

    // A task that never becomes healthy never runs. This one also ignores the stop signal.
    let line = format!(
        "--name never --health-cmd false --health-interval 200ms --health-retries 2
         --restart-delay 200ms --restart-max-attempts 1 --stop-grace-period 1s
         --entrypoint 'sleep 1000' {SLEEP}"
    );
    create(cluster, &line)?;
    cluster.until("two failures", TIMEOUT, || {
        let tasks = cluster.tasks("never")?;
        ensure!(
            tasks.iter().all(|task| task["Status"]["State"] != "running"),
            "{}",
            format_tasks(cluster, "never")?
        );
        let reason = "task: non-zero exit (137): dockerexec: unhealthy container";
        let failed = tasks
            .iter()
            .filter(|task| task["Status"]["State"] == "failed" && task["Status"]["Err"] == reason);
        ensure!(failed.count() == 2, "{}", format_tasks(cluster, "never")?);
        Ok(())
    })?;
    remove(cluster, &["never"])
}

/// Parses a dockerd timestamp as nanoseconds since midnight, which is enough to compare times
/// within one test.
fn nanos(container: &Value, pointer: &str) -> Result<i64> {
    let text =
        text_at(container, pointer).with_context(|| format!("no {pointer} in {container}"))?;
    let clock =
        text.split_once('T').and_then(|(_, rest)| rest.strip_suffix('Z')).context("not in UTC")?;
    let (hms, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let seconds = hms
        .split(':')
        .try_fold(0_i64, |sum, part| Ok::<_, anyhow::Error>(sum * 60 + part.parse::<i64>()?))?;
    Ok(seconds * 1_000_000_000 + format!("{fraction:0<9}").parse::<i64>()?)
}

fn the_restart_delay_applies(cluster: &Cluster) -> Result<()> {
    const DAY: i64 = 24 * 3600 * 1_000_000_000;
    create(cluster, &format!("--name slow --restart-delay 3s {SLEEP}"))?;
    let before = wait_for_container(cluster, "slow")?;
    let host = cluster.host(before.host);
    host.docker(&["kill", &before.id()?])?.ok()?;
    // The replacement is prepared during the delay.
    cluster.until("a task that is ready", TIMEOUT, || {
        let tasks = cluster.tasks("slow")?;
        let is_ready =
            |task: &Value| task["Status"]["State"] == "ready" && task["DesiredState"] == "ready";
        ensure!(tasks.iter().any(is_ready), "{}", format_tasks(cluster, "slow")?);
        Ok(())
    })?;
    let after = wait_for_replacement(cluster, "slow", &before)?;
    let ended =
        host.docker_api(&Request::get(&format!("/containers/{}/json", before.id()?)))?.json()?;
    let waited = (nanos(&after.container, "/State/StartedAt")?
        - nanos(&ended, "/State/FinishedAt")?)
    .rem_euclid(DAY);
    println!("restarted {} ms after the end (delay 3 s)", waited / 1_000_000);
    ensure!((2_990_000_000..8_000_000_000).contains(&waited), "it waited for {waited} ns");
    remove(cluster, &["slow"])
}

fn attempts_are_limited(cluster: &Cluster) -> Result<()> {
    let line = format!("--name thrice --restart-delay 100ms --restart-max-attempts 2 {EXIT} 0 3");
    create(cluster, &line)?;
    let settled = || {
        cluster.until("three failed tasks", TIMEOUT, || {
            let tasks = cluster.tasks("thrice")?;
            let failed = |task: &&Value| task["Status"]["Err"] == "task: non-zero exit (3)";
            let failed = tasks.iter().filter(failed).count();
            ensure!(failed == 3 && tasks.len() == 3, "{}", format_tasks(cluster, "thrice")?);
            Ok(())
        })
    };
    settled()?;
    expect_lines(cluster, "service ls --format {{.Replicas}} --filter name=thrice", &["0/1"])?;
    // Unrelated changes cause no further attempt. A new spec resets the count.
    create(cluster, &format!("--name other {SLEEP}"))?;
    wait_for_container(cluster, "other")?;
    remove(cluster, &["other"])?;
    settled()?;
    update(cluster, "thrice", "--args 1000")?;
    wait_for_container(cluster, "thrice")?;
    remove(cluster, &["thrice"])
}

fn crash_loop_in_place_fails_the_commands(cluster: &Cluster) -> Result<()> {
    let flags = "--no-resolve-image --label swarm.restart=in-place --update-monitor 20s \
                 --update-failure-action pause";
    let line = format!("service create --name looping --restart-delay 1s {flags} {EXIT} 1 3");
    expect_failure(cluster, &line, 1, "the cluster keeps restarting it")?;

    let states = swarm_stdout(cluster, "service ps --format {{.CurrentState}} looping")?;
    ensure!(states.lines().count() == 1 && states.ends_with(" restarts)"), "{states}");

    let forced = ["service", "update", "--no-resolve-image", "--force", "looping"];
    cluster.docker(1, &forced)?.fails_with("update paused due to failure")?;
    remove(cluster, &["looping"])
}

fn restart_conditions(cluster: &Cluster) -> Result<()> {
    let services = [
        ("on-failure-good", "on-failure", 0),
        ("none-good", "none", 0),
        ("none-bad", "none", 7),
        ("any-good", "any", 0),
        ("on-failure-bad", "on-failure", 7),
    ];
    for (name, condition, code) in services {
        let policy = format!("--restart-delay 100ms --restart-condition {condition}");
        create(cluster, &format!("--name {name} {policy} {EXIT} 0 {code}"))?;
    }
    // These services are restarted.
    for (name, state) in [("any-good", "complete"), ("on-failure-bad", "failed")] {
        cluster.until(&format!("{name} three times"), LONG_TIMEOUT, || {
            let tasks = cluster.tasks(name)?;
            let ended = tasks.iter().filter(|task| task["Status"]["State"] == state).count();
            ensure!(ended >= 3, "{}", format_tasks(cluster, name)?);
            Ok(())
        })?;
    }
    // By now the other services would have been restarted too.
    for (name, state) in
        [("on-failure-good", "complete"), ("none-good", "complete"), ("none-bad", "failed")]
    {
        let tasks = cluster.tasks(name)?;
        let ended = tasks.len() == 1 && tasks[0]["Status"]["State"] == state;
        ensure!(ended, "{name}: {}", format_tasks(cluster, name)?);
        ensure!(cluster.containers(name)?.is_empty());
    }
    let line = "service ps --format '{{.DesiredState}} {{.CurrentState}}' on-failure-good";
    let shown = swarm_stdout(cluster, line)?;
    ensure!(shown.starts_with("Shutdown Complete "), "{shown}");
    remove(cluster, &services.map(|(name, ..)| name))
}

fn global_task_is_replaced_on_its_node(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name all --mode global --restart-delay 500ms {SLEEP}"))?;
    let tasks = cluster.wait_running("all", 3, TIMEOUT)?;
    let victim = inspect(cluster, &tasks[1])?;
    cluster.host(victim.host).docker(&["kill", &victim.id()?])?.ok()?;
    cluster.until("a successor on the same node", TIMEOUT, || {
        let running = cluster.running_tasks("all")?;
        let new = running.iter().find(|task| !tasks.iter().any(|old| old["ID"] == task["ID"]));
        let new = new.with_context(|| format_tasks(cluster, "all").unwrap_or_default())?;
        ensure!(new["NodeID"] == victim.task["NodeID"] && running.len() == 3, "{new}");
        Ok(())
    })?;
    remove(cluster, &["all"])
}

fn image_that_cannot_start(cluster: &Cluster) -> Result<()> {
    let line = format!(
        "--name broken --restart-delay 100ms --restart-max-attempts 1 --entrypoint /not/there {SLEEP}"
    );
    create(cluster, &line)?;
    cluster.until("two tasks that report the reason", Duration::from_secs(30), || {
        let tasks = cluster.tasks("broken")?;
        let names_path = |task: &Value| {
            text_at(task, "/Status/Err").is_some_and(|text| text.contains("/not/there"))
        };
        let failed = tasks
            .iter()
            .filter(|task| task["Status"]["State"] == "failed" && names_path(task))
            .count();
        ensure!(failed == 2 && tasks.len() == 2, "{}", format_tasks(cluster, "broken")?);
        Ok(())
    })?;
    ensure!(json!(cluster.containers("broken")?) == json!([]), "something runs");
    remove(cluster, &["broken"])
}
