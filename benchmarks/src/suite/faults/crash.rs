//! Measures the time from `kill -9` of a web server until it serves again.
//!
//! One worker runs the server as a plain container with `--restart always`, as a task that restarts
//! in place, and as a task of Docker Swarm. They crash in turn. A second task is behind the routing
//! mesh, for which the engine connects two networks. Its plain twin has two networks too.

use crate::benchmark::{Benchmark, Options, median, ratios, summarize};
use crate::{docker_swarm, report::Measurement};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{
    collections::BTreeMap,
    io::{Read as _, Write as _},
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, Request, WEB_1};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "crash", title: "kill -9 of a container → it serves again", run };

const MANAGER: u8 = 1;
const WORKER: u8 = 2;
const ROUNDS: usize = 7;
const PLAIN_RATIO_MAX: f64 = 1.5;
const DOCKER_RATIO_MAX: f64 = 0.15;
/// The engine resets its backoff after a container has run for 10 s.
const UPTIME_MIN: Duration = Duration::from_secs(11);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A dropped SYN would otherwise add the second until its retransmission.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(60);
/// Each start serves another id, so a late response of the killed process does not count.
const SCRIPT: &str = "cat /proc/sys/kernel/random/uuid >/www/start && exec web";

/// The value is the published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Server {
    Plain = 8001,
    Task,
    PlainWithTwoNetworks,
    TaskInMesh,
    DockerTask,
}

impl Server {
    fn port(self) -> u16 {
        self as u16
    }

    fn name(self) -> String {
        format!("web{}", self.port())
    }
}

type Outages = BTreeMap<Server, Vec<Duration>>;

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(1, 1)?;
    let rounds = if options.quick { 3 } else { ROUNDS };
    let mut servers =
        vec![Server::Plain, Server::Task, Server::PlainWithTwoNetworks, Server::TaskInMesh];
    if !options.quick {
        docker_swarm::form(&cluster, 1)?;
        servers.push(Server::DockerTask);
    }
    for server in &servers {
        start_server(&cluster, *server)?;
        wait_for_start(&cluster, *server, None)?;
    }

    let with_manager = measure_in_turn(&cluster, &servers, rounds)?;

    // Docker Swarm heals nothing without a manager, so its first figure sets both targets.
    cluster.agent(MANAGER).kill()?;
    cluster.agent(MANAGER).manager().context("no manager runs")?.kill()?;
    servers.retain(|server| *server != Server::DockerTask);
    let without_manager = measure_in_turn(&cluster, &servers, rounds)?;

    let docker = with_manager.get(&Server::DockerTask).map(Vec::as_slice);
    let mut lines = Vec::new();
    for (situation, outages) in [("with", &with_manager), ("without", &without_manager)] {
        for (path, task, plain) in [
            ("a port of the host", Server::Task, Server::Plain),
            ("the routing mesh", Server::TaskInMesh, Server::PlainWithTwoNetworks),
        ] {
            let label = format!("through {path}, {situation} a manager");
            lines.push(compare(label, &outages[&task], &outages[&plain], docker));
        }
    }
    Ok(lines)
}

fn start_server(cluster: &Cluster, server: Server) -> Result<()> {
    let worker = cluster.host(WORKER);
    let name = server.name();
    let ports = format!("--publish={}:8080", server.port());
    let run = ["run", "-d", "--restart=always", "--name", &name, &ports, "--entrypoint=sh"];
    let run = [&run[..], &[WEB_1, "-c", SCRIPT]].concat();

    match server {
        Server::Plain => {
            worker.docker(&run)?.ok()?;
        }
        Server::PlainWithTwoNetworks => {
            worker.docker(&run)?.ok()?;
            worker.docker(&["network", "create", "--internal", "second"])?.ok()?;
            worker.docker(&["network", "connect", "second", &name])?.ok()?;
        }
        Server::Task => {
            cluster.api(MANAGER, &create_request(server, "host"))?.ok()?;
        }
        Server::TaskInMesh => {
            cluster.api(MANAGER, &create_request(server, "ingress"))?.ok()?;
        }
        Server::DockerTask => {
            cluster.host(MANAGER).docker_api(&create_request(server, "host"))?.ok()?;
        }
    }
    Ok(())
}

fn create_request(server: Server, publish_mode: &str) -> Request {
    let port = json!({
        "Protocol": "tcp",
        "TargetPort": 8080,
        "PublishedPort": server.port(),
        "PublishMode": publish_mode,
    });
    let spec = json!({
        "Name": server.name(),
        "Labels": {"swarm.restart": "in-place"},
        "TaskTemplate": {
            "ContainerSpec": {"Image": WEB_1, "Command": ["sh", "-c", SCRIPT]},
            "Placement": {"Constraints": ["node.role==worker"]},
        },
        "EndpointSpec": {"Ports": [port]},
    });
    Request::post("/services/create", &spec)
}

fn measure_in_turn(cluster: &Cluster, servers: &[Server], rounds: usize) -> Result<Outages> {
    let mut outages = Outages::new();
    for _ in 0..rounds {
        thread::sleep(UPTIME_MIN);
        for server in servers {
            outages.entry(*server).or_default().push(measure_crash(cluster, *server)?);
        }
    }
    Ok(outages)
}

fn measure_crash(cluster: &Cluster, server: Server) -> Result<Duration> {
    let worker = cluster.host(WORKER);
    let filter = format!("--filter=name={}", server.name());
    let container = worker.docker(&["ps", "--quiet", &filter])?.ok()?;
    let pid = worker.docker(&["inspect", "--format={{.State.Pid}}", container.trim()])?.ok()?;
    let old_start = wait_for_start(cluster, server, None)?;

    worker.sh(&format!("kill -9 {pid}"))?.ok()?;
    let killed_at = Instant::now();
    wait_for_start(cluster, server, Some(&old_start))?;
    Ok(killed_at.elapsed())
}

/// Returns the id of the server's start, as soon as it differs from `old_start`.
fn wait_for_start(cluster: &Cluster, server: Server, old_start: Option<&str>) -> Result<String> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match fetch_start(cluster, server) {
            Ok(start) if Some(start.as_str()) != old_start => return Ok(start),
            other => ensure!(Instant::now() < deadline, "{server:?} does not start: {other:?}"),
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn fetch_start(cluster: &Cluster, server: Server) -> Result<String> {
    let address = (cluster.host(WORKER).ip(), server.port());
    let mut stream = cluster.host(MANAGER).connect(address, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;

    let mut response = String::new();
    stream.write_all(b"GET /start HTTP/1.0\r\n\r\n")?;
    stream.read_to_string(&mut response)?;

    let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
    ensure!(head.contains(" 200 OK"), "unexpected response {head:?}");
    Ok(body.to_owned())
}

/// The plain container is the baseline of the table.
fn compare(
    label: String,
    ours: &[Duration],
    plain: &[Duration],
    docker: Option<&[Duration]>,
) -> Measurement {
    let ratio_to = |theirs| median(ours).div_duration_f64(median(theirs));
    let is_reached = ratio_to(plain) <= PLAIN_RATIO_MAX
        && docker.is_none_or(|docker| ratio_to(docker) <= DOCKER_RATIO_MAX);

    Measurement {
        label,
        docker: docker.map(summarize),
        baseline: Some(format!("plain container: {}", summarize(plain))),
        ours: summarize(ours),
        ratio: ratios(median(ours), &[("plain", plain), ("Docker", docker.unwrap_or_default())]),
        target: format!("≤ {PLAIN_RATIO_MAX} × plain, ≤ {DOCKER_RATIO_MAX} × Docker"),
        reached: Some(is_reached),
        ..Measurement::default()
    }
}
