//! Runs a web service, and sends it requests at a fixed rate. Each request has its own connection
//! and waits for no other.

use crate::benchmark::{runtime, seconds};
use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, setns};
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs::File,
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    path::PathBuf,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, Request, WEB_1, until};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpSocket,
    task::JoinSet,
};

pub(super) const REPLICAS: usize = 8;
/// A request has failed if it has no response after this time.
pub(super) const DEADLINE: Duration = Duration::from_secs(1);
/// A client waits this long for a late response, which covers at least two retransmissions of its
/// SYN.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_millis(3500);
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
const PRINTED_FAILURES_MAX: usize = 10;
pub(super) const PORT: u16 = 8080;
pub(super) const PUBLISHED_PORT: u16 = 8000;
const PROXY_PORT: u16 = 80;
/// Each request names this host, which only the proxy reads.
pub(super) const ROUTE_HOST: &str = "bench.test";
/// All clients use these ports in order, so conntrack forgets a port before its next use. Docker's
/// resolver listens above them.
const SOURCE_PORTS: Range<u16> = 10_000..32_000;

/// Creates the service `bench` on the network `bench` and in the routing mesh.
pub(super) fn create_service(cluster: &Cluster, is_encrypted: bool) -> Result<()> {
    let options = if is_encrypted { json!({"encrypted": ""}) } else { json!({}) };
    cluster
        .api(
            1,
            &Request::post(
                "/networks/create",
                &json!({"Name": "bench", "Driver": "overlay", "Options": options}),
            ),
        )?
        .ok()?;
    let spec = json!({
        "Name": "bench",
        "TaskTemplate": {
            // A file costs less CPU time than the image's CGI script.
            "ContainerSpec": {"Image": WEB_1, "Command": ["sh", "-c", "hostname >/www/name && exec web"]},
            "Networks": [{"Target": "bench"}],
        },
        "Mode": {"Replicated": {"Replicas": REPLICAS}},
        "EndpointSpec": {"Ports": [{"Protocol": "tcp", "TargetPort": PORT, "PublishedPort": PUBLISHED_PORT}]},
    });
    cluster.api(1, &Request::post("/services/create", &spec))?.ok()?;
    cluster.wait_running("bench", REPLICAS, TIMEOUT).map(drop)
}

/// The settings of one request.
#[derive(Clone, Copy)]
pub(super) struct Probe {
    pub(super) source_port: u16,
    pub(super) timeout: Duration,
}

impl Probe {
    pub(super) fn from_fresh_port(timeout: Duration) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let offset = COUNT.fetch_add(1, Ordering::Relaxed) % SOURCE_PORTS.len();
        Self { source_port: SOURCE_PORTS.start + offset as u16, timeout }
    }
}

pub(super) struct ProbeResult {
    pub(super) source_port: u16,
    pub(super) sent_at: Instant,
    /// The time until the response, the error or the timeout.
    pub(super) latency: Duration,
    /// The hostname of the task that responded.
    pub(super) task: Result<String>,
}

impl ProbeResult {
    pub(super) fn has_failed(&self) -> bool {
        self.task.is_err() || self.latency >= DEADLINE
    }
}

pub(super) struct Client {
    netns: PathBuf,
    destination: SocketAddr,
}

impl Client {
    /// A client outside the cluster that uses the published port of a host.
    pub(super) fn of_mesh(cluster: &Cluster, number: u8) -> Self {
        Self {
            netns: cluster.testbed().outside_netns(),
            destination: (cluster.host(number).ip(), PUBLISHED_PORT).into(),
        }
    }

    /// A client outside the cluster that uses the proxy of a host, without TLS.
    pub(super) fn of_route(cluster: &Cluster, number: u8) -> Self {
        Self {
            netns: cluster.testbed().outside_netns(),
            destination: (cluster.host(number).ip(), PROXY_PORT).into(),
        }
    }

    /// A client in a task of a host that uses the VIP.
    pub(super) fn of_vip(cluster: &Cluster, number: u8) -> Result<Self> {
        let host = cluster.host(number);
        let (_, id) = cluster
            .containers("bench")?
            .into_iter()
            .find(|(on, _)| *on == number)
            .context("the host has no task")?;
        let container =
            host.docker_api(&Request::get(&format!("/containers/{id}/json")))?.json()?;
        // The container's PID is valid only in the /proc of its host.
        let netns = format!(
            "/proc/{}/root/proc/{}/ns/net",
            host.dockerd().context("no dockerd")?.pid,
            container["State"]["Pid"]
        );
        let network = cluster.query(&Request::get("/networks/bench"))?;
        let service = cluster.query(&Request::get("/services/bench"))?;
        let vip = service["Endpoint"]["VirtualIPs"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|vip| vip["NetworkID"] == network["Id"]);
        let (ip, _) =
            vip.and_then(|vip| vip["Addr"].as_str()?.split_once('/')).context("no VIP")?;
        Ok(Self { netns: netns.into(), destination: SocketAddr::new(ip.parse()?, PORT) })
    }

    /// Waits until each replica responds and no request fails.
    pub(super) fn wait_for_replicas(&self) -> Result<()> {
        self.wait_for_tasks(REPLICAS)
    }

    /// Waits until `count` tasks respond and no request fails.
    pub(super) fn wait_for_tasks(&self, count: usize) -> Result<()> {
        until("a response from each replica", TIMEOUT, || {
            let results = self.send(
                Duration::from_millis(5),
                (0..2 * count).map(|_| Probe::from_fresh_port(DEADLINE)),
            )?;
            let tasks =
                results.into_iter().map(|result| result.task).collect::<Result<BTreeSet<_>>>()?;
            ensure!(tasks.len() == count, "only {tasks:?} respond");
            Ok(())
        })
    }

    /// Starts one probe in each interval, and returns the results in that order.
    pub(super) fn send(
        &self,
        interval: Duration,
        probes: impl Iterator<Item = Probe> + Send,
    ) -> Result<Vec<ProbeResult>> {
        let send_all = async {
            let mut ticks = tokio::time::interval(interval);
            let mut requests = JoinSet::new();
            for probe in probes {
                ticks.tick().await;
                requests.spawn(send_probe(probe, self.destination));
            }
            let mut results = requests.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
            results.sort_by_key(|result| result.sent_at);
            Ok(results)
        };
        // Entering a namespace changes a thread permanently.
        let send_in_namespace = || {
            setns(File::open(&self.netns)?, CloneFlags::CLONE_NEWNET)?;
            runtime()?.block_on(send_all)
        };
        thread::scope(|scope| scope.spawn(send_in_namespace).join().expect("no client panics"))
    }
}

/// Fails only if the client cannot open its socket.
async fn send_probe(
    Probe { source_port, timeout }: Probe,
    destination: SocketAddr,
) -> Result<ProbeResult> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    // A closed socket must not keep its port for retransmissions.
    socket.set_zero_linger()?;
    socket
        .bind((Ipv4Addr::UNSPECIFIED, source_port).into())
        .with_context(|| format!("could not bind port {source_port}"))?;
    let sent_at = Instant::now();
    let task = tokio::time::timeout(timeout, fetch_hostname(socket, destination))
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()));
    Ok(ProbeResult { source_port, sent_at, latency: sent_at.elapsed(), task })
}

async fn fetch_hostname(socket: TcpSocket, destination: SocketAddr) -> Result<String> {
    let mut stream = socket.connect(destination).await?;
    let request = format!("GET /name HTTP/1.0\r\nHost: {ROUTE_HOST}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    stream.shutdown().await?;
    let parts = response.split_once("\r\n\r\n").filter(|(head, _)| head.contains(" 200 OK"));
    Ok(parts.with_context(|| format!("unexpected response {response:?}"))?.1.to_owned())
}

/// Formats the latency of the slowest request.
pub(super) fn format_slowest<'a>(results: impl Iterator<Item = &'a ProbeResult>) -> String {
    match results.map(|result| result.latency).max().unwrap_or_default() {
        latency if latency >= RESPONSE_TIMEOUT => format!("over {}", seconds(RESPONSE_TIMEOUT)),
        latency => seconds(latency),
    }
}

/// Prints the first failed requests, with their times since `origin`.
pub(super) fn print_failures<'a>(
    name: &str,
    origin: Instant,
    results: impl Iterator<Item = &'a ProbeResult>,
) {
    for result in results.filter(|result| result.has_failed()).take(PRINTED_FAILURES_MAX) {
        let reason =
            result.task.as_ref().map_or_else(ToString::to_string, |_| "late response".to_owned());
        eprintln!(
            "{name}: the request at {} failed after {}: {reason}",
            seconds(result.sent_at - origin),
            seconds(result.latency)
        );
    }
}
