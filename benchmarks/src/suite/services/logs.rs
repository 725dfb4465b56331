//! Measures the wall time of `service logs` for many tasks on three hosts.
//!
//! Each swarm is read with its own client, and ours with the docker client too. Both use the same
//! engines and logs of equal length. The last line compares two ways to find one line in our swarm.

use crate::benchmark::{Benchmark, Options, median, seconds};
use crate::{docker_swarm, queries, report::Measurement};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{
    io::Read as _,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};
use swarm_testkit::{BUSYBOX, Cluster, DockerRelease, Request, Response, bin_dir, until};

pub(crate) const BENCHMARK: Benchmark = Benchmark {
    name: "logs",
    title: "`service logs` of 100 tasks with 10,000 lines each, whole process",
    run,
};

const TASKS: usize = 100;
const TASKS_QUICK: usize = 20;
const LINES: usize = 10_000;
/// Only the last line of the task in slot 1 has it.
const NEEDLE: &str = "last line of slot 1;";
const SEARCH_ROUNDS: usize = 3;
const SEARCH_RATIO_MAX: f64 = 0.1;
const TIMEOUT: Duration = Duration::from_secs(180);
/// A client that takes longer is killed and yields no figure.
const READ_TIMEOUT_S: &str = "60";

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(1, 2)?;
    let tasks = if options.quick { TASKS_QUICK } else { TASKS };
    let url = cluster.agent(1).url();
    create_writers(tasks, |request| cluster.api(1, request))?;
    let ours = |client: &Path| {
        read_after_warm_up(client, &url, tasks)?
            .with_context(|| format!("ours did not end within {READ_TIMEOUT_S} s"))
    };
    let own = ours(&bin_dir()?.join("swarm"))?;
    let mut lines = Vec::new();
    let client = DockerRelease::Oldest.client()?;
    let by_docker = ours(&client)?;
    let search = compare_searches(&url)?;
    cluster.api(1, &Request::new("DELETE", "/services/bench"))?.ok()?;
    let theirs = if options.quick {
        None
    } else {
        docker_swarm::form(&cluster, 1)?;
        create_writers(tasks, |request| cluster.host(1).docker_api(request))?;
        Some(read_after_warm_up(&client, &cluster.host(1).docker_url(), tasks)?)
    };
    for (label, ours) in [("each by its own client", own), ("both by the docker client", by_docker)]
    {
        lines.push(Measurement {
            label: label.to_owned(),
            docker: theirs.map(|theirs| {
                theirs.map_or_else(|| format!("did not end within {READ_TIMEOUT_S} s"), seconds)
            }),
            ours: seconds(ours),
            ratio: crate::benchmark::ratio_to_docker(ours, theirs.flatten()),
            target: "≤ 1 × Docker".to_owned(),
            reached: theirs.map(|theirs| theirs.is_none_or(|theirs| ours <= theirs)),
            ..Measurement::default()
        });
    }
    lines.push(search);
    Ok(lines)
}

fn compare_searches(url: &str) -> Result<Measurement> {
    let time = |arguments: &str| -> Result<Duration> {
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("\"$0\" service logs {arguments}")])
            .arg(bin_dir()?.join("swarm"))
            .env("DOCKER_HOST", url);
        let started_at = Instant::now();
        let output = command.output()?;
        let took = started_at.elapsed();
        let found = String::from_utf8_lossy(&output.stdout);
        ensure!(
            output.status.success() && found.lines().count() == 1,
            "{arguments}: {}, {found}",
            output.status
        );
        Ok(took)
    };
    let mut piped = Vec::new();
    let mut on_nodes = Vec::new();
    for _ in 0..SEARCH_ROUNDS {
        piped.push(time(&format!("bench | grep '{NEEDLE}'"))?);
        on_nodes.push(time(&format!("--grep '{NEEDLE}' bench"))?);
    }
    let [piped, on_nodes] = [piped, on_nodes].map(|times| median(&times));
    let ratio = on_nodes.as_secs_f64() / piped.as_secs_f64();
    Ok(Measurement {
        label: format!("one line with `--grep`; a pipe to `grep` takes {}", seconds(piped)),
        ours: format!("{} ({ratio:.2} ×)", seconds(on_nodes)),
        target: format!("≤ {SEARCH_RATIO_MAX} × the pipe"),
        reached: Some(ratio <= SEARCH_RATIO_MAX),
        ..Measurement::default()
    })
}

/// Creates a service whose tasks write all their lines at once and then sleep.
fn create_writers(tasks: usize, api: impl Fn(&Request) -> Result<Response>) -> Result<()> {
    let line = "a line of a usual length, as a web server writes them for each request";
    let script = format!(
        "yes '{line}' | head -n {}; echo \"last line of slot $SLOT;\"; exec sleep infinity",
        LINES - 1
    );
    let spec = json!({
        "Name": "bench",
        "TaskTemplate": {"ContainerSpec": {"Image": BUSYBOX, "Command": ["sh", "-c", script], "Env": ["SLOT={{.Task.Slot}}"], "StopGracePeriod": 0}},
        "Mode": {"Replicated": {"Replicas": tasks}},
    });
    api(&Request::post("/services/create", &spec))?.ok()?;
    queries::wait_for_tasks(api, tasks, TIMEOUT)
}

/// Times one read after a warm-up read, during which the engines may still be writing. Returns
/// `None` if either read times out.
fn read_after_warm_up(client: &Path, url: &str, tasks: usize) -> Result<Option<Duration>> {
    match until("all lines", TIMEOUT, || read(client, url, tasks))? {
        Some(_) => read(client, url, tasks),
        None => Ok(None),
    }
}

/// Times one read, or returns `None` on a timeout. The sockets have the same paths inside and
/// outside the hosts.
fn read(client: &Path, url: &str, tasks: usize) -> Result<Option<Duration>> {
    let mut command = Command::new("timeout");
    command
        .args(["--kill-after=5", READ_TIMEOUT_S])
        .arg(client)
        .args(["service", "logs", "bench"])
        .env("DOCKER_HOST", url)
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    let started_at = Instant::now();
    let mut child =
        command.spawn().with_context(|| format!("could not run {}", client.display()))?;
    let mut out = child.stdout.take().context("no output")?;
    let mut lines = 0;
    let mut chunk = vec![0; 1 << 16];
    loop {
        let length = out.read(&mut chunk)?;
        if length == 0 {
            break;
        }
        lines += chunk[..length].iter().filter(|byte| **byte == b'\n').count();
    }
    let ended = child.wait()?;
    let took = started_at.elapsed();
    // `timeout` exits with 124 when the time is up, and with 137 when it had to send SIGKILL.
    if matches!(ended.code(), Some(124 | 137)) {
        eprintln!(
            "{} had written {lines} lines of {} when its time was up",
            client.display(),
            tasks * LINES
        );
        return Ok(None);
    }
    ensure!(ended.success() && lines == tasks * LINES, "{ended}, {lines} lines");
    Ok(Some(took))
}
