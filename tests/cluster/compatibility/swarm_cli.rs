//! Tests what `swarm` adds to the docker CLI's behaviour, and its commands for the objects of one
//! host.

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, HEALTH, Output, Request, Role, SLEEP, WEB_1};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{
    create, expect_failure, expect_lines, remove, swarm, swarm_stdout, words,
};
use swarm_tests::{TIMEOUT, swarm_info, text_at};

const CHECKS: &[Check<Cluster>] = &[
    ("an engine in swarm mode is rejected", engine_in_swarm_mode_is_rejected),
    ("volumes, disk usage and pruning", |cluster| host_commands(cluster, 1)),
    ("a crash ends the wait with the exit code and the log", crash_ends_the_wait),
    ("a healthy task needs no verification", healthy_task_needs_no_verification),
    ("inspect finds objects of the cluster", inspect_finds_cluster_objects),
    ("a paused update names the reason", paused_update_names_the_reason),
    ("a drain starts all replacements first", drain_starts_replacements_first),
];

/// A task of such a service converges only through its health check.
const CREATE: &str = "service create --no-resolve-image --update-monitor 1h --restart-delay 100ms";
const CRASH: &str = "sh -c 'echo no database >&2; exit 3'";

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("swarm cli", CheckOrder::Sequence, || Cluster::up(2), CHECKS)]
}

fn swarm_on(cluster: &Cluster, host: u8, line: &str) -> Result<Output> {
    cluster.swarm(host, &words(line).iter().map(String::as_str).collect::<Vec<_>>())
}

fn engine_in_swarm_mode_is_rejected(cluster: &Cluster) -> Result<()> {
    expect_failure(cluster, "node ls", 1, "Use \"swarm init\" or \"swarm join\"")?;
    cluster.init(1)?;
    let host = cluster.host(2);
    let token = cluster.join_token(Role::Worker)?.1;
    host.docker(&["swarm", "init", "--advertise-addr", &host.ip().to_string()])?.ok()?;
    let leave = format!("docker --host {} swarm leave --force", host.docker_url());
    for line in [
        format!("init --advertise-addr {}", host.ip()),
        format!("join --token {token} {}:2377", cluster.host(1).ip()),
    ] {
        swarm_on(cluster, 2, &line)?.fails_with(&leave)?;
        ensure!(
            swarm_info(cluster.agent(2))?["LocalNodeState"] == "inactive"
                && cluster.nodes()?.len() == 1
        );
    }
    host.sh(&leave)?.ok()?;
    cluster.join(2, Role::Worker)?;
    cluster.wait_ready(1, 1)
}

/// The host must have no volumes.
pub(crate) fn host_commands(cluster: &Cluster, host: u8) -> Result<()> {
    let run = |line: &str| swarm_on(cluster, host, line);
    let expect = |line: &str, expected: &str| {
        let printed = run(line)?.ok()?;
        ensure!(printed.contains(expected), "{line} should print {expected:?}: {printed}");
        Ok(())
    };
    expect("volume create --label a=b data", "data")?;
    expect("volume create --opt type=tmpfs --opt device=tmpfs spare", "spare")?;
    let anonymous = run("volume create")?.ok()?;
    let container = [
        "run",
        "--name",
        "writer",
        "--network",
        "none",
        "--volume",
        "data:/data",
        BUSYBOX,
        "sh",
        "-c",
        "echo 1234 >/data/x",
    ];
    cluster.docker(host, &container)?.ok()?;
    for line in [
        "volume ls --local --filter label=a",
        "volume inspect --format {{.Options.type}} spare",
        "inspect --format {{.Labels.a}} data",
        "inspect --format {{.ID}}{{.State.Status}} writer",
        &format!("inspect --format {{{{.Id}}}} {BUSYBOX}"),
    ] {
        let ours = run(line)?.ok()?;
        let dockers = cluster
            .docker(host, &line.split(' ').filter(|word| *word != "--local").collect::<Vec<_>>())?
            .ok()?;
        ensure!(ours == dockers, "{line}: {ours:?}, but docker prints {dockers:?}");
    }
    // The engine omits volumes that have mount options.
    expect(
        "system df --format '{{.Type}} {{.TotalCount}} {{.Active}} {{.Size}} {{.Reclaimable}}'",
        "Local Volumes 2 1 5B 0B (0%)",
    )?;
    expect("system df --verbose", "writer")?;
    run("inspect nothing")?.fails_with("no such object: nothing")?;
    run("volume rm data")?.fails_with("in use")?;
    expect("volume rm spare", "spare")?;
    run("system prune")?.fails_with("system prune has been cancelled")?;
    expect("system prune --force", "Deleted Containers:")?;
    let version = cluster.host(host).docker_api(&Request::get("/version"))?.json()?;
    if text_at(&version, "/ApiVersion").is_some_and(|api| api.as_str() < "1.42") {
        run("system prune --force --volumes")?.fails_with("cannot prune only anonymous volumes")?;
    } else {
        expect("system prune --force --volumes", &anonymous)?;
    }
    expect("volume prune --force --all", "\ndata\n")
}

fn crash_ends_the_wait(cluster: &Cluster) -> Result<()> {
    let report = "crash.1 on h2: exit 3\n  | no database\n";
    let output = swarm(
        cluster,
        &format!("{CREATE} --name crash --constraint node.hostname==h2 {BUSYBOX} {CRASH}"),
    )?;
    output.fails_with(&format!("times; the cluster keeps restarting it\n{report}"))?;
    let output = swarm(
        cluster,
        &format!("{CREATE} --name once --restart-condition none --tty {BUSYBOX} {CRASH}"),
    )?;
    output.fails_with("allows no further attempt")?;
    output.fails_with(": exit 3\n  | no database\n")?;
    remove(cluster, &["crash", "once"])
}

/// The command of the health check comes from the image.
fn healthy_task_needs_no_verification(cluster: &Cluster) -> Result<()> {
    let printed =
        swarm_stdout(cluster, &format!("{CREATE} --name web --health-retries 100 {HEALTH}"))?;
    ensure!(printed.ends_with("converged") && !printed.contains("Waiting"), "{printed}");
    Ok(())
}

fn inspect_finds_cluster_objects(cluster: &Cluster) -> Result<()> {
    let task = swarm_stdout(cluster, "service ps --quiet web")?;
    expect_lines(cluster, "inspect --format {{.Spec.Name}} web", &["web"])?;
    expect_lines(
        cluster,
        &format!("inspect --format {{{{.Status.State}}}} h2 {task}"),
        &["ready", "running"],
    )?;
    expect_failure(cluster, "inspect wbe", 1, "no such object: wbe\nDid you mean 'web'?")
}

fn paused_update_names_the_reason(cluster: &Cluster) -> Result<()> {
    let output = swarm(
        cluster,
        &format!(
            "service update --no-resolve-image --update-failure-action pause --restart-delay 1h --entrypoint \"{CRASH}\" web"
        ),
    )?;
    output.fails_with("early termination of a task: non-zero exit (3)")?;
    output.fails_with("\n  | no database\n")?;
    remove(cluster, &["web"])
}

fn drain_starts_replacements_first(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name moves --replicas 4 --publish 8099:8080 {WEB_1}"))?;
    create(cluster, &format!("--name pinned --constraint node.hostname==h2 {SLEEP}"))?;
    cluster.wait_running("moves", 4, TIMEOUT)?;
    cluster.wait_running("pinned", 1, TIMEOUT)?;
    let output = swarm(cluster, "node update --availability drain --wait h2")?;
    ensure!(
        output.code() == Some(1)
            && output.stderr.contains("pinned does not work: there is no suitable node"),
        "{output}"
    );
    ensure!(output.stdout.contains("Node h2 is drained."), "{output}");
    let tasks = cluster.tasks("moves")?;
    let (new, old): (Vec<_>, Vec<_>) =
        tasks.iter().partition(|task| task["Status"]["State"] == "running");
    ensure!(new.len() == 4 && old.len() == 2, "{tasks:?}");
    // Versions are log indexes, so they order the last reports of two tasks.
    let version = |task: &serde_json::Value| task["Version"]["Index"].as_u64();
    ensure!(
        old.iter().all(|old| new
            .iter()
            .any(|new| new["Slot"] == old["Slot"] && version(new) < version(old))),
        "{tasks:?}"
    );
    Ok(())
}
