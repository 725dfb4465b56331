//! Breaks single paths in a healthy cluster, and checks that requests and writes succeed before the
//! repair.

use super::{
    RECOVERY_TIMEOUT, SeededRng,
    faults::{Fault, FaultKind},
    host_count, manager_count,
    recoveries::wait_until_healthy,
    wait_for_tasks,
    writer::WriteRecorder,
};
use crate::{networks::task_endpoints, services, text_at, texts_at};
use anyhow::{Context, Result, ensure};
use std::{
    collections::BTreeSet,
    fmt, thread,
    time::{Duration, Instant},
};
use swarm_testkit::{Cluster, WEB_1, run, until};

/// A global service. Each task responds with the name of its host.
pub(super) const WEB_SERVICE: &str = "web";
const PUBLISHED_PORT: u16 = 30_080;
/// A node avoids a peer within a second. The rest is for a busy machine.
const AVOID_TIMEOUT: Duration = Duration::from_secs(3);
/// Covers the timeout of a write that waits for the old leader.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(15);
/// A series has this many requests for each task, so that it is unlikely to miss one.
const REQUESTS_PER_TASK: u8 = 4;

#[derive(Debug, Clone, Copy)]
pub(super) enum PathFault {
    /// The overlay packets between two hosts are lost. Both hosts still reach the managers.
    DataPath { from: u8, to: u8, is_one_way: bool },
    /// The leader's host has a one-way partition.
    Leader(FaultKind),
}

impl fmt::Display for PathFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DataPath { from, to, is_one_way: true } => {
                write!(f, "h{from}: data path to h{to} broken")
            }
            Self::DataPath { from, to, is_one_way: false } => {
                write!(f, "h{from}: data path to and from h{to} broken")
            }
            Self::Leader(kind) => write!(f, "leader: {kind}"),
        }
    }
}

impl PathFault {
    /// The kinds take turns, so that a short run has all of them.
    pub(super) fn draw(rng: &mut SeededRng, turn: usize, hosts: u8) -> Self {
        let from = rng.choose(&Vec::from_iter(1..=hosts));
        let to = rng.choose(&Vec::from_iter((1..=hosts).filter(|host| *host != from)));
        let data_path = |is_one_way| Self::DataPath { from, to, is_one_way };
        [
            Self::Leader(FaultKind::CannotSend),
            data_path(false),
            Self::Leader(FaultKind::CannotReceive),
            data_path(true),
        ][turn % 4]
    }

    /// Injects and repairs the fault. Returns for how long requests or writes kept failing.
    pub(super) fn run(self, cluster: &Cluster, recorder: &WriteRecorder) -> Result<Duration> {
        wait_until_healthy(cluster)?;
        match self {
            Self::DataPath { from, to, is_one_way } => {
                break_data_path(cluster, from, to, is_one_way)
            }
            Self::Leader(kind) => partition_leader(cluster, recorder, kind),
        }
    }
}

pub(super) fn create_web_service(cluster: &Cluster) -> Result<()> {
    services::swarm_stdout(cluster, &format!("network create --driver overlay {WEB_SERVICE}"))?;
    let flags = "--mode global --hostname {{.Node.Hostname}}";
    services::create(
        cluster,
        &format!(
            "--name {WEB_SERVICE} {flags} --network {WEB_SERVICE} --publish {PUBLISHED_PORT}:8080 {WEB_1}"
        ),
    )?;
    check_all_paths(cluster)
}

/// Waits until the VIP and the mesh port of each host lead to all hosts.
pub(super) fn check_all_paths(cluster: &Cluster) -> Result<()> {
    wait_for_tasks(cluster)?;
    let clients = find_clients(cluster, &Vec::from_iter(1..=host_count(cluster)))?;
    clients.iter().try_for_each(|client| client.wait_for_all_hosts(cluster))
}

pub(super) fn wait_for_leader(cluster: &Cluster) -> Result<u8> {
    let is_leader =
        |host: &u8| cluster.node(*host).is_ok_and(|node| node["ManagerStatus"]["Leader"] == true);
    until("a leader", RECOVERY_TIMEOUT, || {
        (1..=manager_count(cluster)).find(is_leader).context("no manager leads")
    })
}

fn partition_leader(
    cluster: &Cluster,
    recorder: &WriteRecorder,
    kind: FaultKind,
) -> Result<Duration> {
    let fault = Fault { host: wait_for_leader(cluster)?, kind };
    fault.inject(cluster)?;
    let broken_at = Instant::now();
    // Each writer may still get the response to one earlier write.
    let earlier = recorder.acknowledged().len() + usize::from(manager_count(cluster));
    until("writes through the majority", FAILOVER_TIMEOUT, || {
        ensure!(recorder.acknowledged().len() > earlier, "no write is acknowledged");
        Ok(())
    })?;
    let outage = broken_at.elapsed();
    fault.undo(cluster, None)?;
    Ok(outage)
}

fn break_data_path(cluster: &Cluster, from: u8, to: u8, is_one_way: bool) -> Result<Duration> {
    let tasks = texts_at(&wait_for_tasks(cluster)?, "/ID");
    let clients = find_clients(cluster, &[from, to])?;
    clients.iter().try_for_each(|client| client.wait_for_all_hosts(cluster))?;
    let directions = if is_one_way { vec![(from, to)] } else { vec![(from, to), (to, from)] };
    directions
        .iter()
        .try_for_each(|(from, to)| cluster.host(*from).block_data_path_to(cluster.host(*to)))?;
    let outages: Vec<Duration> = thread::scope(|scope| {
        let threads: Vec<_> = clients
            .iter()
            .map(|client| scope.spawn(|| client.measure_outage(cluster, [from, to])))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a client does not panic"))
            .collect::<Result<_>>()
    })?;
    directions
        .iter()
        .try_for_each(|(from, to)| cluster.host(*from).unblock_data_path_to(cluster.host(*to)))?;
    clients.iter().try_for_each(|client| client.wait_for_all_hosts(cluster))?;
    ensure!(texts_at(&wait_for_tasks(cluster)?, "/ID") == tasks, "a task was replaced");
    Ok(outages.into_iter().max().unwrap_or_default())
}

/// Sends requests that one host balances.
#[derive(Debug)]
struct WebClient {
    host: u8,
    /// `None` for a client outside the cluster.
    container: Option<String>,
    address: String,
    port: u16,
}

/// Returns a client of the VIP and a client of the mesh port for each host.
fn find_clients(cluster: &Cluster, hosts: &[u8]) -> Result<Vec<WebClient>> {
    let service = services::service(cluster, WEB_SERVICE)?;
    let network = &service["Spec"]["TaskTemplate"]["Networks"][0]["Target"];
    let vip = service["Endpoint"]["VirtualIPs"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|vip| vip["NetworkID"] == *network);
    let vip = vip.and_then(|vip| text_at(vip, "/Addr")).context("the service has no VIP")?;
    let (vip, _) = vip.split_once('/').context("the VIP has no prefix length")?;
    let endpoints = task_endpoints(cluster, WEB_SERVICE)?;
    let mut clients = Vec::new();
    for &host in hosts {
        let endpoint = endpoints
            .iter()
            .find(|endpoint| endpoint.host == host)
            .with_context(|| format!("h{host} has no web task"))?;
        clients.push(WebClient {
            host,
            container: Some(endpoint.container.clone()),
            address: vip.to_owned(),
            port: 8080,
        });
        clients.push(WebClient {
            host,
            container: None,
            address: cluster.host(host).ip().to_string(),
            port: PUBLISHED_PORT,
        });
    }
    Ok(clients)
}

impl WebClient {
    fn wait_for_all_hosts(&self, cluster: &Cluster) -> Result<()> {
        until(&format!("responses of all hosts to {self:?}"), RECOVERY_TIMEOUT, || {
            let hosts = self.send_series(cluster)?;
            ensure!(hosts.len() == usize::from(host_count(cluster)), "only {hosts:?} respond");
            Ok(())
        })
    }

    /// Returns the time from the first failure to the start of the first series without one. `ends`
    /// are the hosts of the broken path.
    ///
    /// The time does not start with the fault, because a node probes a path only after it has used
    /// it.
    fn measure_outage(&self, cluster: &Cluster, ends: [u8; 2]) -> Result<Duration> {
        let mut failed_at: Option<Instant> = None;
        loop {
            let outage = failed_at.map_or(Duration::ZERO, |at| at.elapsed());
            match self.send_series(cluster) {
                Ok(hosts) => {
                    ensure!(
                        !ends.iter().all(|end| hosts.contains(cluster.host(*end).hostname())),
                        "the path is not broken"
                    );
                    return Ok(outage);
                }
                Err(error) => ensure!(
                    outage < AVOID_TIMEOUT,
                    "the requests of {self:?} still fail after {outage:.1?}: {error:#}"
                ),
            }
            failed_at.get_or_insert_with(Instant::now);
        }
    }

    /// Returns the names of the hosts that responded. Fails at the first request that cannot
    /// connect within a second.
    fn send_series(&self, cluster: &Cluster) -> Result<BTreeSet<String>> {
        let count = usize::from(REQUESTS_PER_TASK) * usize::from(host_count(cluster));
        let request = format!(
            "printf 'GET / HTTP/1.0\\r\\n\\r\\n' | busybox nc -w 1 {} {}",
            self.address, self.port
        );
        let script = format!("for _ in $(seq {count}); do {request} || exit; done");
        let output = if let Some(container) = &self.container {
            cluster.host(self.host).docker(&["exec", container, "sh", "-c", &script])?
        } else {
            let mut command = cluster.testbed().outside_command("sh");
            command.args(["-c", &script]);
            run(command)?
        };
        let responses = output.ok()?;
        let hosts: Vec<_> = responses
            .lines()
            .filter_map(|line| line.strip_suffix(" 1"))
            .map(str::to_owned)
            .collect();
        ensure!(hosts.len() == count, "{} of {count} requests got a response", hosts.len());
        Ok(BTreeSet::from_iter(hosts))
    }
}
