//! Measures `stack deploy` of 50 services. They have no tasks, so that only the control plane
//! counts.

use crate::benchmark::{Benchmark, Options, seconds};
use crate::{docker_swarm, report::Measurement};
use anyhow::{Context, Result, ensure};
use std::{
    fmt::Write as _,
    fs,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, DockerRelease, SLEEP, bin_dir};

pub(crate) const BENCHMARK: Benchmark = Benchmark {
    name: "stack",
    title: "`stack deploy` of 50 services without tasks, whole process",
    run,
};

const SERVICES: usize = 50;
const DURATION_MAX: Duration = Duration::from_secs(2);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(1, 0)?;
    let file = tempfile::Builder::new().suffix(".yml").tempfile()?;
    fs::write(file.path(), compose())?;
    let own = bin_dir()?.join("swarm");
    let url = cluster.agent(1).url();
    let first = deploy(&own, &url, file.path())?;
    let again = deploy(&own, &url, file.path())?;
    let theirs = if options.quick {
        None
    } else {
        let client = DockerRelease::Oldest.client()?;
        docker_swarm::form(&cluster, 1)?;
        let url = cluster.host(1).docker_url();
        Some((deploy(&client, &url, file.path())?, deploy(&client, &url, file.path())?))
    };
    Ok(vec![
        line("new", first, theirs.map(|t| t.0)),
        line("again, unchanged", again, theirs.map(|t| t.1)),
    ])
}

fn line(label: &str, ours: Duration, theirs: Option<Duration>) -> Measurement {
    Measurement {
        label: label.to_owned(),
        docker: theirs.map(seconds),
        ours: seconds(ours),
        ratio: crate::benchmark::ratio_to_docker(ours, theirs),
        target: format!("≤ {}", seconds(DURATION_MAX)),
        reached: Some(ours <= DURATION_MAX),
        ..Measurement::default()
    }
}

fn compose() -> String {
    let mut text = "version: \"3.8\"\nservices:\n".to_owned();
    for number in 0..SERVICES {
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "  service{number}:\n    image: {SLEEP}\n    environment:\n      NUMBER: \"{number}\"\n    deploy:\n      replicas: 0\n"
        );
    }
    text
}

fn deploy(client: &Path, url: &str, file: &Path) -> Result<Duration> {
    let mut command = Command::new(client);
    command
        .args(["stack", "deploy", "--resolve-image", "never", "--compose-file"])
        .arg(file)
        .arg("bench");
    command.env("DOCKER_HOST", url).stdin(Stdio::null());
    let started_at = Instant::now();
    let output = command.output().with_context(|| format!("could not run {}", client.display()))?;
    let took = started_at.elapsed();
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(took)
}
