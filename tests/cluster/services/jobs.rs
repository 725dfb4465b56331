//! Tests jobs with both clients and across a leader failover, and generic resources.

use anyhow::{Context, Result, ensure};
use swarm_testkit::{Cluster, EXIT, Request, SLEEP};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{
    create, expect_lines, format_tasks, remove, swarm, swarm_stdout, update, wait_for_pending,
};
use swarm_tests::{LONG_TIMEOUT, expect_stderr, expect_stdout, text_at};

fn both_clients_wait_until_a_job_is_complete(cluster: &Cluster) -> Result<()> {
    let line = |name| {
        let job =
            ["service", "create", "--name", name, "--no-resolve-image", "--mode", "replicated-job"];
        [&job[..], &["--replicas", "3", "--max-concurrent", "2", EXIT, "0", "0"]].concat()
    };
    let ours = cluster.swarm(1, &line("ours"))?.ok()?;
    let dockers = cluster.docker(1, &line("dockers"))?.ok()?;
    for printed in [ours, dockers] {
        // Without a terminal the clients omit the progress bars and their labels.
        ensure!(
            printed.ends_with("job complete")
                && printed.contains("active tasks: 0 out of 2 tasks")
                && !printed.contains("job progress"),
            "{printed}"
        );
    }
    let everywhere = [
        "service",
        "create",
        "--name",
        "spread",
        "--no-resolve-image",
        "--mode",
        "global-job",
        EXIT,
        "0",
        "0",
    ];
    ensure!(cluster.docker(1, &everywhere)?.ok()?.contains("job complete"));
    let table = "dockers replicated job 0/2 (3/3 completed)\nours replicated job 0/2 (3/3 completed)\nspread global job 0/0 (3/3 completed)";
    let list = ["service", "ls", "--format", "{{.Name}} {{.Mode}} {{.Replicas}}"];
    expect_stdout(cluster.swarm(1, &list)?, table)?;
    expect_stdout(cluster.docker(1, &list)?, table)?;
    for client in [
        cluster.swarm(1, &["service", "ps", "--format", "{{.CurrentState}}", "ours"])?,
        cluster.docker(1, &["service", "ps", "--format", "{{.CurrentState}}", "ours"])?,
    ] {
        let states = client.lines()?;
        ensure!(
            states.len() == 3 && states.iter().all(|state| state.starts_with("Complete ")),
            "{states:?}"
        );
    }
    remove(cluster, &["dockers", "ours", "spread"])
}

/// Returns a job's current iteration and the ids of its completed tasks in that iteration.
fn completed_tasks(cluster: &Cluster, name: &str) -> Result<(serde_json::Value, Vec<String>)> {
    let run = cluster.query(&Request::get(&format!("/services/{name}")))?["JobStatus"]["JobIteration"]["Index"].take();
    let done = |task: &serde_json::Value| {
        task["Status"]["State"] == "complete" && task["JobIteration"]["Index"] == run
    };
    let ids = cluster
        .tasks(name)?
        .iter()
        .filter(|task| done(task))
        .filter_map(|task| text_at(task, "/ID"))
        .collect();
    Ok((run, ids))
}

fn a_job_reruns_by_force_and_obeys_its_restart_policy(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name again --mode replicated-job --replicas 2 {EXIT} 0 0"))?;
    let all = |run: u64| {
        cluster.until("two complete tasks", LONG_TIMEOUT, || {
            let (index, ids) = completed_tasks(cluster, "again")?;
            // Docker leaves out a zero.
            ensure!(
                index.as_u64().unwrap_or_default() == run && ids.len() == 2,
                "run {index}: {}",
                format_tasks(cluster, "again")?
            );
            Ok(ids)
        })
    };
    let first = all(0)?;
    update(cluster, "again", "--force")?;
    let second = all(1)?;
    ensure!(first.iter().all(|id| !second.contains(id)), "{first:?} {second:?}");
    let refused = "update and rollback configuration is not supported for jobs";
    expect_stderr(&swarm(cluster, "service update --update-delay 1s again")?, 1, refused)?;
    create(
        cluster,
        &format!(
            "--name bad --mode replicated-job --restart-max-attempts 1 --restart-delay 100ms {EXIT} 0 3"
        ),
    )?;
    cluster.until("a job that has exhausted its attempts", LONG_TIMEOUT, || {
        let tasks = cluster.tasks("bad")?;
        let over = tasks
            .iter()
            .all(|task| task["Status"]["State"] == "failed" && task["DesiredState"] == "shutdown");
        ensure!(tasks.len() == 2 && over, "{}", format_tasks(cluster, "bad")?);
        Ok(())
    })?;
    expect_lines(
        cluster,
        "service ls --filter name=bad --format {{.Replicas}}",
        &["0/1 (0/1 completed)"],
    )?;
    remove(cluster, &["again", "bad"])
}

fn a_job_survives_failover(cluster: &Cluster) -> Result<()> {
    create(
        cluster,
        &format!("--name long --mode replicated-job --replicas 6 --max-concurrent 2 {EXIT} 2 0"),
    )?;
    cluster.until("a complete task", LONG_TIMEOUT, || {
        ensure!(!completed_tasks(cluster, "long")?.1.is_empty());
        Ok(())
    })?;
    let nodes = cluster.nodes()?;
    let leader = nodes
        .iter()
        .find(|node| node["ManagerStatus"]["Leader"] == true)
        .context("there is no leader")?;
    let leader_host = (1..=3).find(|n| {
        text_at(leader, "/Description/Hostname")
            .is_some_and(|name| name == cluster.host(*n).hostname())
    });
    let leader_host = leader_host.context("the leader is on no host")?;
    cluster.agent(leader_host).manager().context("the leader has no manager")?.kill()?;
    cluster.until("six complete tasks of one run", LONG_TIMEOUT, || {
        let (run, ids) = completed_tasks(cluster, "long")?;
        let tasks = cluster.tasks("long")?.len();
        ensure!(
            run.as_u64().unwrap_or_default() == 0 && ids.len() == 6 && tasks == 6,
            "run {run}: {}",
            format_tasks(cluster, "long")?
        );
        Ok(())
    })?;
    cluster.wait_ready(3, 0)?;
    remove(cluster, &["long"])
}

fn generic_resources_are_assigned_until_exhausted(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    host.stop_dockerd()?;
    host.start_dockerd_with(&[
        "--node-generic-resource",
        "GPU=red",
        "--node-generic-resource",
        "GPU=blue",
    ])?;
    create(cluster, &format!("--name painter --replicas 2 --generic-resource GPU=1 {SLEEP}"))?;
    let tasks = cluster.wait_running("painter", 2, LONG_TIMEOUT)?;
    let mut assigned = Vec::new();
    for task in &tasks {
        let live = swarm_tests::services::inspect(cluster, task)?;
        ensure!(live.host == 2, "it runs on host {}", live.host);
        assigned.push(live.exec(cluster, &["sh", "-c", "echo $DOCKER_RESOURCE_GPU"])?);
    }
    assigned.sort();
    ensure!(assigned == ["blue", "red"], "{assigned:?}");
    update(cluster, "painter", "--replicas 3")?;
    wait_for_pending(
        cluster,
        "painter",
        1,
        "no suitable node (insufficient resources on 3 nodes)",
    )?;
    let named = swarm(
        cluster,
        &format!("service create --no-resolve-image --generic-resource GPU=red {SLEEP}"),
    )?;
    ensure!(
        named.code() == Some(1) && named.stderr.contains("GPU=red needs host access"),
        "{named}"
    );
    let spec = swarm_stdout(
        cluster,
        "service inspect --format '{{json .Spec.TaskTemplate.Resources.Reservations}}' painter",
    )?;
    ensure!(
        spec == r#"{"GenericResources":[{"DiscreteResourceSpec":{"Kind":"GPU","Value":1}}]}"#,
        "{spec}"
    );
    update(cluster, "painter", "--generic-resource-rm GPU")?;
    cluster.wait_running("painter", 3, LONG_TIMEOUT)?;
    remove(cluster, &["painter"])
}

const CHECKS: &[Check<Cluster>] = &[
    ("clients wait for completion", both_clients_wait_until_a_job_is_complete),
    ("rerun and restart policy", a_job_reruns_by_force_and_obeys_its_restart_policy),
    ("leader failover", a_job_survives_failover),
    ("generic resources", generic_resources_are_assigned_until_exhausted),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("jobs", CheckOrder::Independent, || Cluster::formed(3, 0), CHECKS)]
}
