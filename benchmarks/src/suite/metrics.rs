//! Compares the processor time of one scrape with that of `docker stats --no-stream`, for the same
//! 200 containers.
//!
//! Both figures cover all processes of the host outside the containers: the agent, the manager,
//! dockerd, containerd and its shims. They include the idle work of these processes, and exclude
//! the clients.

use crate::benchmark::{Benchmark, Options, median, millis, ratio_to_docker};
use crate::{queries, report::Measurement, usage::ResourceUsage};
use anyhow::{Result, ensure};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use swarm_testkit::{AgentOptions, Cluster, Host, METRICS_PORT, Request, SLEEP, Testbed};

pub(super) const BENCHMARK: Benchmark =
    Benchmark { name: "metrics", title: "Processor time to read the usage of 200 tasks", run };

const TASKS: usize = 200;
/// The target, as a fraction of Docker's time.
const RATIO_MAX: f64 = 0.05;
/// The kernel reports processor time in steps of 10 ms, so a round averages many scrapes.
const SCRAPES_PER_ROUND: u32 = 20;
const TIMEOUT: Duration = Duration::from_secs(900);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster =
        Cluster::with_options(Testbed::up(1)?, |_| AgentOptions::with_metrics())?.form(1, 0)?;
    let spec = json!({"Name": "bench", "TaskTemplate": {"ContainerSpec": {"Image": SLEEP}}, "Mode": {"Replicated": {"Replicas": TASKS}}});
    cluster.api(1, &Request::post("/services/create", &spec))?.ok()?;
    queries::wait_for_tasks(|request| cluster.api(1, request), TASKS, TIMEOUT)?;
    let host = cluster.host(1);
    let scrape = || {
        let text = host.http_get((host.ip(), METRICS_PORT), "/metrics")?.ok()?;
        ensure!(
            text.lines().filter(|line| line.starts_with("swarm_task_memory_bytes")).count()
                == TASKS,
            "tasks are missing: {text}"
        );
        Ok(())
    };
    let stats = || {
        let lines = host.docker(&["stats", "--no-stream"])?.lines()?;
        ensure!(lines.len() == TASKS + 1, "containers are missing: {lines:?}");
        Ok(())
    };
    let mut ours = Vec::new();
    let mut docker = Vec::new();
    for _ in 0..if options.quick { 1 } else { 5 } {
        ours.push(
            measure_cpu(host, || (0..SCRAPES_PER_ROUND).try_for_each(|_| scrape()))?
                / SCRAPES_PER_ROUND,
        );
        docker.push(measure_cpu(host, stats)?);
    }
    let rounds = ours.len();
    let ours = median(&ours);
    let docker = median(&docker);
    Ok(vec![Measurement {
        label: format!("one scrape (Docker: `docker stats --no-stream`), median of {rounds}"),
        docker: Some(millis(docker)),
        ours: millis(ours),
        ratio: ratio_to_docker(ours, Some(docker)),
        target: format!("≤ {RATIO_MAX} × Docker"),
        reached: Some(ours <= docker.mul_f64(RATIO_MAX)),
        ..Measurement::default()
    }])
}

/// Returns the processor time that the host's processes use during `work`. Skips the processes that
/// start or exit meanwhile.
fn measure_cpu(host: &Host, work: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let processes = host.processes();
    let read =
        || {
            BTreeMap::from_iter(processes.iter().filter_map(|process| {
                Some((process.pid, ResourceUsage::of(process.pid).ok()?.cpu))
            }))
        };
    let before = read();
    work()?;
    Ok(read().iter().filter_map(|(pid, after)| after.checked_sub(*before.get(pid)?)).sum())
}
