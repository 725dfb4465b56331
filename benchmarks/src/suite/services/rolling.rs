//! Measures an update of ten replicas that have no health check, and listen two seconds after their
//! start. Clients use a published port and a route meanwhile. The update has the default settings.
//!
//! Docker Swarm needs a health check to wait for such a program. Its tasks are on an overlay network
//! too. It gets no traffic, because it has no routes, and its routing mesh needs IPVS. The systems
//! take turns.

use crate::benchmark::{Benchmark, Options, median, ratios, seconds, summarize};
use crate::suite::traffic::{
    self, Client, PORT, PUBLISHED_PORT, Probe, ProbeResult, RESPONSE_TIMEOUT, ROUTE_HOST, TIMEOUT,
};
use crate::{baseline, docker_swarm, queries, report::Measurement};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    iter,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, Request, Response, WEB_1, bin_dir};

pub(crate) const BENCHMARK: Benchmark = Benchmark {
    name: "rolling",
    title: "Update of ten replicas that listen after 2 s, under traffic",
    run,
};

const WORKERS: u8 = 2;
const REPLICAS: usize = 10;
const DOCKER_NETWORK: &str = "docker-bench";
/// A file costs less CPU time than the image's CGI script.
const LATE_SERVER: &str = "hostname >/www/name && sleep 2 && exec web";
/// The target, as a multiple of the time of Docker Swarm.
const DOCKER_RATIO_MAX: f64 = 0.5;
const CREATE_ROUNDS: usize = 3;
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const UPDATE_TIMEOUT: Duration = Duration::from_secs(180);

type Api<'a> = &'a dyn Fn(&Request) -> Result<Response>;

struct UpdateUnderTraffic {
    duration: Duration,
    through_port: Vec<ProbeResult>,
    through_route: Vec<ProbeResult>,
}

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(1, WORKERS)?;
    let baseline = baseline::form(1, WORKERS)?;

    let mut creations = Vec::new();
    let mut baseline_creations = Vec::new();
    for _ in 0..if options.quick { 1 } else { CREATE_ROUNDS } {
        creations.push(time_creation(&cluster, &bin_dir()?)?);
        if let (Some(baseline), Some(programs)) = (&baseline, baseline::find_programs()) {
            baseline_creations.push(time_creation(baseline, &programs)?);
        }
    }

    let ours = update_under_traffic(&cluster, "this build")?;
    let old = baseline.map(|other| update_under_traffic(&other, "the baseline")).transpose()?;
    let docker = if options.quick { None } else { Some(update_in_docker_swarm(&cluster)?) };

    let old = old.as_ref();
    Ok(vec![
        report_requests("a published port", &ours.through_port, old.map(|old| &*old.through_port)),
        report_requests("a route", &ours.through_route, old.map(|old| &*old.through_route)),
        report_update(ours.duration, docker, old.map(|old| old.duration)),
        report_creation(&creations, &baseline_creations),
    ])
}

/// Returns how long the command takes for a server that listens at once. The command judges the
/// service too, so each build runs its own from `programs`.
fn time_creation(cluster: &Cluster, programs: &Path) -> Result<Duration> {
    let mut command = cluster.host(1).command(programs.join("swarm"));
    command
        .env("DOCKER_HOST", cluster.agent(1).url())
        .args(["service", "create", "--quiet", "--no-resolve-image", "--name", "bench"])
        .args(["--publish", &format!("{PUBLISHED_PORT}:{PORT}"), WEB_1]);

    let started_at = Instant::now();
    swarm_testkit::run(command)?.ok()?;
    let duration = started_at.elapsed();

    remove_service(cluster)?;
    Ok(duration)
}

fn update_under_traffic(cluster: &Cluster, build: &str) -> Result<UpdateUnderTraffic> {
    let api = |request: &Request| cluster.api(1, request);
    cluster.swarm(1, &["update", "--proxy=on"])?.ok()?;
    cluster.swarm(1, &["network", "create", "--driver=overlay", "bench"])?.ok()?;
    api(&Request::post("/services/create", &served_spec("1")))?.ok()?;

    let clients = [Client::of_mesh(cluster, 1), Client::of_route(cluster, 1)];
    clients.iter().try_for_each(|client| client.wait_for_tasks(REPLICAS))?;

    let started_at = Instant::now();
    let has_ended = AtomicBool::new(false);
    let (duration, [through_port, through_route]) = thread::scope(|scope| {
        let has_ended = &has_ended;
        let senders =
            clients.each_ref().map(|client| scope.spawn(move || send_until(client, has_ended)));
        let duration = time_update(&api, &served_spec("2"));
        has_ended.store(true, Ordering::Relaxed);
        (duration, senders.map(|sender| sender.join().expect("no client panics")))
    });
    let update = UpdateUnderTraffic {
        duration: duration?,
        through_port: through_port?,
        through_route: through_route?,
    };

    traffic::print_failures(&format!("{build}, port"), started_at, update.through_port.iter());
    traffic::print_failures(&format!("{build}, route"), started_at, update.through_route.iter());
    remove_service(cluster)?;
    Ok(update)
}

fn send_until(client: &Client, has_ended: &AtomicBool) -> Result<Vec<ProbeResult>> {
    let probes = iter::from_fn(|| {
        if has_ended.load(Ordering::Relaxed) {
            None
        } else {
            Some(Probe::from_fresh_port(RESPONSE_TIMEOUT))
        }
    });
    client.send(REQUEST_INTERVAL, probes)
}

fn update_in_docker_swarm(cluster: &Cluster) -> Result<Duration> {
    let api = |request: &Request| cluster.host(1).docker_api(request);
    docker_swarm::form(cluster, 1)?;

    let network = json!({"Name": DOCKER_NETWORK, "Driver": "overlay"});
    api(&Request::post("/networks/create", &network))?.ok()?;
    api(&Request::post("/services/create", &checked_spec("1")))?.ok()?;
    queries::wait_for_tasks(api, REPLICAS, TIMEOUT)?;
    time_update(&api, &checked_spec("2"))
}

fn time_update(api: Api<'_>, spec: &Value) -> Result<Duration> {
    let inspect = || api(&Request::get("/services/bench"))?.json();
    let version = inspect()?["Version"]["Index"].to_string();

    let started_at = Instant::now();
    api(&Request::post("/services/bench/update", spec).query("version", &version))?.ok()?;
    loop {
        let status = inspect()?["UpdateStatus"].clone();
        if status["State"] == "completed" {
            return Ok(started_at.elapsed());
        }
        ensure!(started_at.elapsed() < UPDATE_TIMEOUT, "the update does not end: {status}");
        thread::sleep(POLL_INTERVAL);
    }
}

fn remove_service(cluster: &Cluster) -> Result<()> {
    cluster.api(1, &Request::new("DELETE", "/services/bench"))?.ok()?;
    cluster.until("the containers to be gone", TIMEOUT, || {
        let left = cluster.containers("bench")?;
        ensure!(left.is_empty(), "{left:?} still run");
        Ok(())
    })
}

fn plain_spec(version: &str) -> Value {
    let container = json!({
        "Image": WEB_1,
        "Command": ["sh", "-c", LATE_SERVER],
        "Env": [format!("VERSION={version}")],
    });
    json!({
        "Name": "bench",
        "TaskTemplate": {"ContainerSpec": container},
        "Mode": {"Replicated": {"Replicas": REPLICAS}},
    })
}

/// Has the published port and the route.
fn served_spec(version: &str) -> Value {
    let mut spec = plain_spec(version);
    spec["Labels"] = json!({
        "traefik.enable": "true",
        "traefik.http.routers.bench.rule": format!("Host(`{ROUTE_HOST}`)"),
        "traefik.http.services.bench.loadbalancer.server.port": PORT.to_string(),
    });
    spec["TaskTemplate"]["Networks"] = json!([{"Target": "bench"}]);
    spec["EndpointSpec"] = json!({
        "Ports": [{"Protocol": "tcp", "TargetPort": PORT, "PublishedPort": PUBLISHED_PORT}],
    });
    spec
}

/// Has a health check each second. Its retries outlast the start. A virtual address would need IPVS.
fn checked_spec(version: &str) -> Value {
    let mut spec = plain_spec(version);
    spec["TaskTemplate"]["Networks"] = json!([{"Target": DOCKER_NETWORK}]);
    spec["EndpointSpec"] = json!({"Mode": "dnsrr"});
    spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] = json!({
        "Test": ["CMD", "wget", "-qO", "/dev/null", format!("http://127.0.0.1:{PORT}/name")],
        "Interval": 1_000_000_000_u64,
        "Retries": 10,
    });
    spec
}

fn report_requests(path: &str, ours: &[ProbeResult], old: Option<&[ProbeResult]>) -> Measurement {
    Measurement {
        label: format!("failed requests through {path}"),
        baseline: old.map(format_failures),
        ours: format_failures(ours),
        target: "none".to_owned(),
        reached: Some(!ours.iter().any(ProbeResult::has_failed)),
        ..Measurement::default()
    }
}

fn format_failures(results: &[ProbeResult]) -> String {
    let failures = results.iter().filter(|result| result.has_failed()).count();
    format!("{failures} of {}", results.len())
}

fn report_update(ours: Duration, docker: Option<Duration>, old: Option<Duration>) -> Measurement {
    Measurement {
        label: "the update".to_owned(),
        docker: docker.map(seconds),
        baseline: old.map(seconds),
        ours: seconds(ours),
        ratio: ratios(ours, &[("Docker", docker.as_slice()), ("baseline", old.as_slice())]),
        target: format!("≤ {DOCKER_RATIO_MAX} × Docker"),
        reached: docker.map(|docker| ours <= docker.mul_f64(DOCKER_RATIO_MAX)),
        ..Measurement::default()
    }
}

fn report_creation(ours: &[Duration], old: &[Duration]) -> Measurement {
    let measurement = Measurement {
        label: "`service create` of a server that listens at once".to_owned(),
        ours: summarize(ours),
        ..Measurement::default()
    };
    if old.is_empty() {
        return measurement;
    }

    Measurement {
        baseline: Some(summarize(old)),
        ratio: ratios(median(ours), &[("baseline", old)]),
        target: "≤ baseline".to_owned(),
        reached: Some(median(ours) <= median(old)),
        ..measurement
    }
}
