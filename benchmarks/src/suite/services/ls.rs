//! Measures the wall time of `service ls` with 200 services.

use crate::benchmark::{Benchmark, Options, median};
use crate::{docker_swarm, report::Measurement};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, DockerRelease, Request, Response, bin_dir};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "ls", title: "`service ls` with 200 services, whole process", run };

const SERVICES: usize = 200;
const ROUNDS: usize = 21;
const DURATION_MAX: Duration = Duration::from_millis(20);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(1, 0)?;
    fill(|request| cluster.api(1, request))?;
    let socket = cluster.agent(1).url();
    let own = bin_dir()?.join("swarm");
    let docker = if options.quick {
        None
    } else {
        let client = DockerRelease::Oldest.client()?;
        docker_swarm::form(&cluster, 1)?;
        fill(|request| cluster.host(1).docker_api(request))?;
        Some((client, cluster.host(1).docker_url()))
    };
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..ROUNDS {
        ours.push(list(&own, &socket)?);
        if let Some((client, url)) = &docker {
            theirs.push(list(client, url)?);
        }
    }
    let format_value = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1000.0);
    let ours = median(&ours);
    let theirs = docker.map(|_| median(&theirs));
    Ok(vec![Measurement {
        label: format!("median of {ROUNDS}"),
        docker: theirs.map(format_value),
        ours: format_value(ours),
        ratio: crate::benchmark::ratio_to_docker(ours, theirs),
        target: format!("≤ {}", format_value(DURATION_MAX)),
        reached: Some(ours <= DURATION_MAX),
        ..Measurement::default()
    }])
}

fn fill(api: impl Fn(&Request) -> Result<Response>) -> Result<()> {
    for number in 0..SERVICES {
        let spec = json!({
            "Name": format!("service-{number}"),
            "TaskTemplate": {"ContainerSpec": {"Image": "none"}},
            "Mode": {"Replicated": {"Replicas": 0}},
        });
        api(&Request::post("/services/create", &spec))?.ok()?;
    }
    Ok(())
}

/// Times one run. The sockets have the same paths inside and outside the hosts.
fn list(client: &Path, url: &str) -> Result<Duration> {
    let mut command = Command::new(client);
    command.args(["service", "ls"]).env("DOCKER_HOST", url).stdin(Stdio::null());
    let started_at = Instant::now();
    let output = command.output().with_context(|| format!("could not run {}", client.display()))?;
    let took = started_at.elapsed();
    let lines = String::from_utf8_lossy(&output.stdout).lines().count();
    ensure!(
        output.status.success() && lines == SERVICES + 1,
        "{lines} lines: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(took)
}
