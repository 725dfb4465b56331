//! Measures the time from the engine's event that a task is healthy to the task's first response.
//! Both proxies watch the same task.

use super::servers::labels;
use crate::benchmark::{median, millis};
use crate::report::Measurement;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Write as _},
    thread::sleep,
    time::{Duration, Instant, UNIX_EPOCH},
};
use swarm_testkit::{BUSYBOX, Cluster, HEALTH, Host, Request};

const ROUNDS: u32 = 5;
const TRAEFIK_PORT: u16 = 8000;
/// The default of Traefik's swarm provider.
const TRAEFIK_POLL_INTERVAL: Duration = Duration::from_secs(15);
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(120);
const RATIO_MAX: f64 = 0.1;

pub(super) fn measure() -> Result<Measurement> {
    let cluster = Cluster::formed(1, 0)?;
    cluster.swarm(1, &["update", "--proxy=on"])?.ok()?;
    cluster.swarm(1, &["network", "create", "--driver=overlay", "front"])?.ok()?;
    start_traefik(&cluster)?;
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        // A round ends at a poll of Traefik. The pauses spread the tasks evenly over its interval.
        sleep(TRAEFIK_POLL_INTERVAL * round / ROUNDS);
        rounds.push(measure_round(&cluster, &format!("web{round}"))?);
    }
    let [ours, traefik] =
        [0, 1].map(|index| median(&Vec::from_iter(rounds.iter().map(|delays| delays[index]))));
    Ok(Measurement {
        label: format!("from a healthy task to its first response, median of {ROUNDS}"),
        ours: millis(ours),
        ratio: format!("{:.3} × Traefik ({})", ours.div_duration_f64(traefik), millis(traefik)),
        target: format!("≤ {RATIO_MAX} × Traefik"),
        reached: Some(ours <= traefik.mul_f64(RATIO_MAX)),
        ..Measurement::default()
    })
}

/// Runs the host's Traefik as a service, with the host's libraries.
fn start_traefik(cluster: &Cluster) -> Result<()> {
    let path = std::env::var("PATH")?;
    let program = std::env::split_paths(&path)
        .map(|directory| directory.join("traefik"))
        .find(|file| file.exists());
    let mut mounts = vec![
        (program.context("traefik is not in PATH")?, "/traefik"),
        (cluster.agent(1).socket(), "/var/run/docker.sock"),
    ];
    mounts.extend(
        ["/lib", "/lib64"]
            .into_iter()
            .filter_map(|directory| Some((std::fs::canonicalize(directory).ok()?, directory))),
    );
    let mounts =
        Vec::from_iter(mounts.iter().map(|(source, target)| json!({"Type": "bind", "Source": source, "Target": target, "ReadOnly": true})));
    let command =
        ["/traefik", "--global.checknewversion=false", "--providers.swarm.exposedbydefault=false"];
    let spec = json!({
        "Name": "traefik",
        "TaskTemplate": {"ContainerSpec": {"Image": BUSYBOX, "Command": command, "Mounts": mounts}, "Networks": [{"Target": "front"}]},
        "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": TRAEFIK_PORT}]},
    });
    cluster.api(1, &Request::post("/services/create", &spec))?.ok()?;
    for port in [80, TRAEFIK_PORT] {
        cluster.until("a response of each proxy", TIMEOUT, || {
            is_served(cluster.host(1), port, "none")
        })?;
    }
    Ok(())
}

/// Returns our delay and Traefik's.
fn measure_round(cluster: &Cluster, name: &str) -> Result<[Duration; 2]> {
    let host = cluster.host(1);
    let template = json!({"ContainerSpec": {"Image": HEALTH}, "Networks": [{"Target": "front"}]});
    let spec = json!({"Name": name, "Labels": BTreeMap::from(labels(name, 8080)), "TaskTemplate": template});
    cluster.api(1, &Request::post("/services/create", &spec))?.ok()?;
    let started_at = Instant::now();
    let mut served_at = [None; 2];
    while served_at.contains(&None) {
        ensure!(started_at.elapsed() < TIMEOUT, "a proxy does not serve {name}: {served_at:?}");
        for (port, time) in [80, TRAEFIK_PORT].into_iter().zip(&mut served_at) {
            if time.is_none() && is_served(host, port, name)? {
                *time = Some(UNIX_EPOCH.elapsed()?);
            }
        }
        sleep(PROBE_INTERVAL);
    }
    let events = host
        .docker(&[
            "events",
            "--since=10m",
            "--until=0s",
            "--filter=event=health_status",
            "--format={{.TimeNano}}",
        ])?
        .lines()?;
    let healthy_at =
        Duration::from_nanos(events.last().context("the engine has no health event")?.parse()?);
    cluster.swarm(1, &["service", "rm", name])?.ok()?;
    Ok(served_at.map(|time| time.unwrap_or_default().saturating_sub(healthy_at)))
}

fn is_served(host: &Host, port: u16, name: &str) -> Result<bool> {
    let mut stream = host.connect((host.ip(), port), TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET / HTTP/1.1\r\nHost: {name}.bench.test\r\n\r\n").as_bytes())?;
    Ok(BufReader::new(stream).lines().next().context("no response")??.starts_with("HTTP/1.1 200"))
}
