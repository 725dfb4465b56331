//! Tests the output, the waiting and the image resolution of `service create`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use swarm_testkit::{Cluster, SLEEP};
use swarm_tests::services::{
    create, expect_failure, expect_lines, format_tasks, hostnames, remove, service, swarm,
    swarm_lines, swarm_stdout, update, wait_for_container, words,
};
use swarm_tests::{TIMEOUT, text_at};

use super::expect_tasks_per_host;

pub(crate) fn local_images(cluster: &Cluster) -> Result<()> {
    let start = Instant::now();
    let line = format!("service create --detach --name local --replicas 3 {SLEEP}");
    let output = swarm(cluster, &line)?;
    let created = start.elapsed();
    cluster.wait_running("local", 3, TIMEOUT)?;
    let run = start.elapsed();
    println!("an image of the host: created after {created:?}, 3 tasks run after {run:?}");
    // The image of the host is pinned, so there is no warning.
    ensure!(output.stderr.is_empty(), "{output}");
    let id = output.ok()?;
    ensure!(id.len() == 25, "{id}");
    // `--no-resolve-image` causes no warning, and a name without a tag means `latest`.
    let short = SLEEP.trim_end_matches(":latest");
    let line = format!("service create --detach --no-resolve-image --name short {short}");
    let quiet = swarm(cluster, &line)?;
    ensure!(quiet.status.success() && quiet.stderr.is_empty(), "{quiet}");
    let container = wait_for_container(cluster, "short")?.container;
    ensure!(container["Config"]["Image"] == SLEEP);
    remove(cluster, &["local", "short"])
}

pub(crate) fn progress(cluster: &Cluster) -> Result<()> {
    let line = format!("service create --no-resolve-image --name shown --replicas 2 {SLEEP}");
    let shown = swarm_lines(cluster, &line)?;
    ensure!(cluster.running_tasks("shown")?.len() == 2, "it ended early");
    let id = text_at(&service(cluster, "shown")?, "/ID").context("no id")?;
    ensure!(shown.first() == Some(&id), "{shown:?}");
    let overall = |done: u8| format!("overall progress: {done} out of 2 tasks");
    ensure!(shown.get(1) == Some(&overall(0)), "{shown:?}");
    let all = shown.iter().position(|line| *line == overall(2));
    let rest = &shown[all.context("the progress never shows all tasks")? + 1..];
    let [waits @ .., last] = rest else { anyhow::bail!("nothing was verified: {shown:?}") };
    let tail = " seconds to verify that tasks are stable...";
    let is_wait = |line: &String| line.starts_with("verify: Waiting ") && line.ends_with(tail);
    // On a busy machine the monitoring period may pass between two polls.
    let verified = waits.len() <= 6 && waits.iter().all(is_wait);
    ensure!(verified, "{shown:?}");
    ensure!(*last == format!("verify: Service {id} converged"), "{last}");
    remove(cluster, &["shown"])
}

pub(crate) fn quiet(cluster: &Cluster) -> Result<()> {
    let start = Instant::now();
    let line = format!("service create --quiet --no-resolve-image --name quiet {SLEEP}");
    let id = swarm_stdout(cluster, &line)?;
    ensure!(id.len() == 25, "should print the id only: {id}");
    ensure!(cluster.running_tasks("quiet")?.len() == 1, "it ended early");
    ensure!(start.elapsed() >= Duration::from_secs(5), "not verified");
    remove(cluster, &["quiet"])
}

/// The progress shows the reason. Interrupting the client does not affect the service.
pub(crate) fn progress_of_a_pending_task(cluster: &Cluster) -> Result<()> {
    let line = format!(
        "service create --no-resolve-image --name stuck --constraint node.hostname==none {SLEEP}"
    );
    let directory = cluster.host(1).dir();
    let log = directory.join("stuck.out");
    let mut command = cluster.agent(1).swarm_command()?;
    command
        .args(words(&line))
        .stdin(Stdio::null())
        .stdout(File::create(&log)?)
        .stderr(File::create(directory.join("stuck.err"))?);
    let mut child = command.spawn()?;
    let reason = "1/1: no suitable node (scheduling constraints not satisfied on 3 nodes)";
    let shown = cluster.until("the reason in the progress", TIMEOUT, || {
        let text = fs::read_to_string(&log)?;
        ensure!(text.contains(reason), "{text}");
        Ok(())
    });
    let mut processes = cluster.host(1).processes().into_iter();
    let client = processes.find(|process| {
        process.program() == "swarm" && process.args.iter().any(|word| word == "stuck")
    });
    client.context("the client is gone")?.signal(Signal::SIGINT)?;
    let status = child.wait()?;
    shown?;
    let text = fs::read_to_string(&log)?;
    ensure!(status.code() == Some(130), "{status}: {text}");
    let id = text_at(&service(cluster, "stuck")?, "/ID").context("no id")?;
    let words = format!(
        "Operation continuing in background.\nUse `swarm service ps {id}` to check progress.\n"
    );
    ensure!(text.ends_with(&words), "{text}");
    remove(cluster, &["stuck"])
}

pub(crate) fn global(cluster: &Cluster) -> Result<()> {
    let line = format!("service create --no-resolve-image --name each --mode global {SLEEP}");
    let shown = swarm_lines(cluster, &line)?;
    let all = "overall progress: 3 out of 3 tasks".to_owned();
    ensure!(shown.contains(&all), "{shown:?}");
    let tasks = cluster.wait_running("each", 3, TIMEOUT)?;
    expect_tasks_per_host(cluster, "each", &[("h1", 1), ("h2", 1), ("h3", 1)])?;
    let slots = tasks.iter().filter(|task| !task["Slot"].is_null());
    ensure!(slots.count() == 0, "{}", format_tasks(cluster, "each")?);
    let ls = "service ls --filter name=each --format '{{.Mode}} {{.Replicas}}'";
    expect_lines(cluster, ls, &["global 3/3"])?;
    let names = swarm_lines(cluster, "service ps --format {{.Name}} each")?;
    let expected = hostnames(cluster)?.into_keys();
    let expected: BTreeSet<_> = expected.map(|id| format!("each.{id}")).collect();
    ensure!(BTreeSet::from_iter(names) == expected);
    let reason = "scale can only be used with replicated or replicated-job mode";
    expect_failure(cluster, "service scale --detach each=2", 1, reason)?;
    let reason = "replicas can only be used with replicated";
    expect_failure(cluster, "service update --detach --replicas 2 each", 1, reason)?;
    // A new constraint removes the tasks from the nodes that do not match.
    update(cluster, "each", "--constraint-add node.role==worker")?;
    cluster.wait_running("each", 2, TIMEOUT)?;
    expect_tasks_per_host(cluster, "each", &[("h2", 1), ("h3", 1)])?;
    remove(cluster, &["each"])
}

/// Creates a service on `h2` and waits for its tasks.
pub(crate) fn create_on_h2(
    cluster: &Cluster,
    name: &str,
    replicas: usize,
    more: &str,
) -> Result<String> {
    let line = format!(
        "--name {name} --replicas {replicas} --constraint node.hostname==h2 {more} {SLEEP}"
    );
    let id = create(cluster, &line)?;
    cluster.wait_running(name, replicas, TIMEOUT)?;
    Ok(id)
}
