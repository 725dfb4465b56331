//! Measures the reaction of the autoscaler to a fourfold load on real hosts, and the cost of the
//! reports of hollow nodes.

use crate::benchmark::{Benchmark, Options, seconds};
use crate::{hollow, queries, report::Measurement};
use anyhow::{Result, ensure};
use serde_json::json;
use std::{
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    thread::sleep,
    time::{Duration, Instant, SystemTime},
};
use swarm_testkit::{Cluster, Request};
use swarm_types::{Timestamp, autoscale::AutoscaleStatus};

pub(crate) const BENCHMARK: Benchmark = Benchmark { name: "autoscale", title: "Autoscaling", run };

/// Requests per second: the target of a replica, and loads that need two and eight replicas.
const TARGET: u32 = 20;
const LOW_LOAD: u32 = 37;
const HIGH_LOAD: u32 = 4 * LOW_LOAD;
const ENOUGH_TASKS: u32 = HIGH_LOAD.div_ceil(TARGET);
/// A slow response delays only the requests of its own client.
const CLIENTS: u32 = 16;
const KUBERNETES_PERIOD: Duration = Duration::from_secs(15);
/// Lets the containers of the previous round stop, and the samples show the low load.
const SETTLING_TIME: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(60);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let mut lines = vec![measure_reaction(if options.quick { 1 } else { 4 })?];
    let (nodes, period) = if options.quick { (30, 5) } else { (1000, 24) };
    for tasks in [nodes, 30 * nodes] {
        let measurement = hollow::measure_usage_reports(nodes, tasks, Duration::from_secs(period));
        let hollow::ReportCost { cores, idle_cores, log_entries } =
            tokio::runtime::Runtime::new()?.block_on(measurement)?;
        let [total, idle] = [cores, idle_cores].map(|cores| cores * 100.0);
        lines.push(Measurement {
            label: format!("the leader of three managers, with the reports of {nodes} nodes on {tasks} autoscaled tasks"),
            ours: format!("{:.1} % of a core ({total:.1} % against {idle:.1} % without reports), {log_entries} log entries", total - idle),
            target: "≤ 5 %, no entry".to_owned(),
            reached: Some(total - idle <= 5.0 && log_entries == 0),
            ..Measurement::default()
        });
    }
    Ok(lines)
}

fn measure_reaction(rounds: u32) -> Result<Measurement> {
    let cluster = &Cluster::formed(1, 2)?;
    cluster.swarm(1, &["update", "--proxy=on"])?.ok()?;
    cluster.swarm(1, &["network", "create", "--driver=overlay", "front"])?.ok()?;
    let spec = json!({
        "Name": "bench",
        "Labels": {
            "traefik.enable": "true",
            "traefik.http.routers.web.rule": "PathPrefix(`/`)",
            "traefik.http.services.web.loadbalancer.server.port": "8080",
        },
        "TaskTemplate": {"ContainerSpec": {"Image": "swarm-test/web:1"}, "Networks": [{"Target": "front"}]},
    });
    cluster.api(1, &Request::post("/services/create", &spec))?.ok()?;
    cluster.until("the route", TIMEOUT, || send_request(cluster))?;
    let load = &AtomicU32::new(LOW_LOAD);
    let times = std::thread::scope(|scope| {
        let clients = Vec::from_iter(
            (0..CLIENTS).map(|client| scope.spawn(move || send_requests(cluster, load, client))),
        );
        let times: Result<Vec<_>> = (0..rounds)
            .map(|round| measure_round(cluster, load, Duration::from_secs(1) * round / rounds))
            .collect();
        load.store(0, Relaxed);
        clients
            .into_iter()
            .try_for_each(|client| client.join().expect("a client does not panic"))
            .and(times)
    })?;
    let [ours, start] =
        [0, 1].map(|index| times.iter().map(|round| round[index]).sum::<Duration>() / rounds);
    let phases = (0..100).map(|step| KUBERNETES_PERIOD.mul_f64((f64::from(step) + 0.5) / 100.0));
    let kubernetes = phases.map(|phase| model_kubernetes(phase) + start).sum::<Duration>() / 100;
    Ok(Measurement {
        label: format!("from a fourfold load to {ENOUGH_TASKS} running tasks, mean of {rounds}"),
        ours: format!("{}, of which the start takes {}", seconds(ours), seconds(start)),
        ratio: format!(
            "{:.2} × the rule of Kubernetes ({})",
            ours.div_duration_f64(kubernetes),
            seconds(kubernetes)
        ),
        target: "≤ 1/3".to_owned(),
        reached: Some(ours * 3 <= kubernetes),
        ..Measurement::default()
    })
}

/// Returns the times from the rise of the load, and from the deciding step, until enough tasks run.
fn measure_round(cluster: &Cluster, load: &AtomicU32, phase: Duration) -> Result<[Duration; 2]> {
    let api = |request: &Request| cluster.api(1, request);
    load.store(LOW_LOAD, Relaxed);
    let set_max = |max: u32| {
        cluster
            .swarm(
                1,
                &[
                    "service",
                    "update",
                    "--detach",
                    &format!("--autoscale=min=2,max={max},requests={TARGET}"),
                    "bench",
                ],
            )?
            .ok()
    };
    set_max(2)?;
    queries::wait_for_tasks(api, 2, TIMEOUT)?;
    sleep(SETTLING_TIME);
    set_max(10)?;
    // The phase spreads the rounds over the interval of the samples.
    sleep(SETTLING_TIME + phase);
    ensure!(queries::running_task_nodes(api)?.len() == 2, "the low load has added tasks");
    let raised_at = Timestamp::from_system(SystemTime::now());
    load.store(HIGH_LOAD, Relaxed);
    let running_at = cluster.until("enough tasks", TIMEOUT, || {
        let running = queries::running_task_nodes(api)?.len();
        ensure!(running >= ENOUGH_TASKS as usize, "{running} tasks run");
        Ok(Timestamp::from_system(SystemTime::now()))
    })?;
    let status: AutoscaleStatus =
        serde_json::from_value(api(&Request::get("/swarm/services/bench/autoscale"))?.json()?)?;
    let decision = status
        .decisions
        .iter()
        .find(|decision| decision.at > raised_at && decision.to >= ENOUGH_TASKS.into());
    Ok([raised_at, decision.map_or(running_at, |decision| decision.at)]
        .map(|time| running_at.since(time)))
}

/// Returns the time at which Kubernetes asks for enough tasks, if its first look is `phase` after
/// the rise. Its metrics have no delay here.
fn model_kubernetes(phase: Duration) -> Duration {
    let look = |count: &u32| {
        let ratio = f64::from(HIGH_LOAD) / f64::from(count * TARGET);
        (ratio > 1.1)
            .then(|| ((f64::from(*count) * ratio).ceil() as u32).min((2 * count).max(count + 4)))
    };
    phase
        + KUBERNETES_PERIOD
            * std::iter::successors(look(&2), look)
                .take_while(|count| *count < ENOUGH_TASKS)
                .count() as u32
}

/// The clients take turns in the schedule of the high load, and skip three of four turns at the low
/// one. A load of zero ends them.
fn send_requests(cluster: &Cluster, load: &AtomicU32, client: u32) -> Result<()> {
    let started = Instant::now();
    for turn in (client..).step_by(CLIENTS as usize) {
        sleep((Duration::from_secs(turn.into()) / HIGH_LOAD).saturating_sub(started.elapsed()));
        match load.load(Relaxed) {
            0 => break,
            LOW_LOAD if turn % 4 != 0 => {}
            _ => send_request(cluster)?,
        }
    }
    Ok(())
}

fn send_request(cluster: &Cluster) -> Result<()> {
    cluster.testbed().http_get_from_outside((cluster.host(1).ip(), 80), "/")?.ok().map(drop)
}
