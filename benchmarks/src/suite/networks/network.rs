//! Measures throughput and request rates between two hosts, and DNS latency.
//!
//! The paths are: direct, a plain VXLAN, a cluster network, its VIP and the routing mesh. Clients
//! and server are `netload` in different network namespaces. The paths are measured in turn,
//! several times.

use super::start::start_task;
use crate::benchmark::{Benchmark, Options};
use crate::report::Measurement;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader},
    net::{Ipv4Addr, SocketAddr},
    process::{Child, Command, Stdio},
    time::Duration,
};
use swarm_testkit::{Cluster, Host, Request, Testbed, bin_dir};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "network", title: "Traffic between tasks on two hosts", run };

/// There are many short rounds, because CPU scheduling makes single samples differ by a tenth.
const ROUNDS: usize = 31;
const ROUNDS_QUICK: usize = 3;
const SPAN_MS: u64 = 200;
/// The rounds for new connections are shorter, because conntrack keeps each connection for two
/// minutes.
const CONNECTIONS_SPAN_MS: u64 = 80;
const CLIENTS: usize = 4;
const DNS_QUERIES: usize = 500;
/// The server's port, and the one the mesh publishes for it.
const PORT: u16 = 9000;
const PUBLISHED: u16 = 18_090;
const DNS_LATENCY_MAX: Duration = Duration::from_micros(500);
const TIMEOUT: Duration = Duration::from_secs(120);
/// The addresses of the plain VXLAN. Its VNI and port differ from those of cluster networks.
const VXLAN: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 251, 0, 1), Ipv4Addr::new(10, 251, 0, 2)];
const VXLAN_ID: u32 = 77;
const VXLAN_PORT: u16 = 4799;

/// The first host's address on the plain VXLAN, and the address of an outside client that the host
/// routes into it.
const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 251, 0, 254);
const ROUTED: Ipv4Addr = Ipv4Addr::new(10, 252, 0, 1);

/// A client, its destination and the samples taken between them.
struct NetworkPath<'a> {
    name: &'static str,
    from: Namespace<'a>,
    to: SocketAddr,
    /// The minimum ratio to a baseline path, and the index of that path.
    target: Option<(f64, usize)>,
    /// Bytes per second.
    bytes: Vec<f64>,
    /// Requests per second on persistent connections.
    requests: Vec<f64>,
    /// New connections per second, each for one request.
    connections: Vec<f64>,
}

enum Namespace<'a> {
    Host(&'a Host),
    /// The namespace of a container, given by the PID of its first process on the host.
    Task(&'a Host, u64),
    /// The namespace of the switch, where external clients are.
    Outside(&'a Testbed),
}

impl Namespace<'_> {
    fn command(&self, arguments: &[&str]) -> Result<Command> {
        let program = bin_dir()?.join("netload");
        let program = program.to_str().context("the path of netload is not UTF-8")?;
        let mut command = match self {
            Self::Host(host) => host.command(program),
            Self::Task(host, pid) => {
                let mut command = host.command("nsenter");
                command.args(["--target", &pid.to_string(), "--net", "--"]).arg(program);
                command
            }
            Self::Outside(testbed) => testbed.outside_command(program),
        };
        command.args(arguments).stdin(Stdio::null());
        Ok(command)
    }

    fn run_client(&self, arguments: &[&str]) -> Result<f64> {
        let output = self.command(arguments)?.output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        text.trim().parse().with_context(|| format!("{arguments:?} printed {text}"))
    }
}

/// A server process that is killed on drop.
struct Server(Child);

impl Server {
    fn start(namespace: &Namespace<'_>) -> Result<Self> {
        let mut server =
            Self(namespace.command(&["serve", &PORT.to_string()])?.stdout(Stdio::piped()).spawn()?);
        let output = server.0.stdout.take().context("no output")?;
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        ensure!(line.trim() == "listening", "the server did not start: {line}");
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn run(options: Options) -> Result<Vec<Measurement>> {
    let cluster = Cluster::formed(1, 1)?;
    let one = cluster.host(1);
    let two = cluster.host(2);
    cluster
        .api(1, &Request::post("/networks/create", &json!({"Name": "bench", "Driver": "overlay"})))?
        .ok()?;
    let client = task(&cluster, "client", 1, &json!({}))?;
    let ports = json!({"Ports": [{"Protocol": "tcp", "TargetPort": PORT, "PublishedPort": PUBLISHED, "PublishMode": "ingress"}]});
    let server = task(&cluster, "server", 2, &ports)?;
    let service = cluster.query(&Request::get("/services/server"))?;
    let addresses = service["Endpoint"]["VirtualIPs"].as_array().context("no VIPs")?;
    let network = cluster.query(&Request::get("/networks/bench"))?["Id"].clone();
    let virtual_ip = addresses
        .iter()
        .find(|a| a["NetworkID"] == network)
        .map(|a| address(&a["Addr"]))
        .context("no VIP")??;
    let _servers =
        [Server::start(&Namespace::Host(two))?, Server::start(&Namespace::Task(two, server.pid))?];

    plain_vxlan([(one, client.pid), (two, server.pid)])?;
    route_plain_vxlan(cluster.testbed(), one, two, server.pid)?;

    let at = |ip: Ipv4Addr, port: u16| SocketAddr::from((ip, port));
    let path = |name, from, to, target| NetworkPath {
        name,
        from,
        to,
        target,
        bytes: Vec::new(),
        requests: Vec::new(),
        connections: Vec::new(),
    };
    let mut paths = [
        path("directly from host to host", Namespace::Host(one), at(two.ip(), PORT), None),
        path(
            "the same tasks over a plain VXLAN",
            Namespace::Task(one, client.pid),
            at(VXLAN[1], PORT),
            None,
        ),
        path(
            "cluster network, task to task",
            Namespace::Task(one, client.pid),
            at(server.ip, PORT),
            Some((0.9, 1)),
        ),
        path("VIP", Namespace::Task(one, client.pid), at(virtual_ip, PORT), Some((0.95, 2))),
        path(
            "routing mesh, from the other host by its own address",
            Namespace::Host(one),
            at(one.ip(), PUBLISHED),
            Some((0.9, 2)),
        ),
        path(
            "from outside, routed by the other host over the plain VXLAN",
            Namespace::Outside(cluster.testbed()),
            at(VXLAN[1], PORT),
            None,
        ),
        path(
            "routing mesh, from outside over the other host",
            Namespace::Outside(cluster.testbed()),
            at(one.ip(), PUBLISHED),
            Some((0.9, 2)),
        ),
    ];
    for path in &paths {
        let first = || path.from.run_client(&["connections", &path.to.to_string(), "1", "1"]);
        swarm_testkit::until(path.name, TIMEOUT, first)?;
    }
    for _ in 0..if options.quick { ROUNDS_QUICK } else { ROUNDS } {
        for path in &mut paths {
            let to = path.to.to_string();
            let span = SPAN_MS.to_string();
            let shorter = CONNECTIONS_SPAN_MS.to_string();
            path.bytes.push(path.from.run_client(&["send", &to, &span])?);
            path.requests.push(path.from.run_client(&[
                "requests",
                &to,
                &span,
                &CLIENTS.to_string(),
            ])?);
            path.connections.push(path.from.run_client(&[
                "connections",
                &to,
                &shorter,
                &CLIENTS.to_string(),
            ])?);
        }
    }
    let name = Namespace::Task(one, client.pid).run_client(&[
        "resolve",
        "server",
        &DNS_QUERIES.to_string(),
    ])?;
    let mut lines = lines(&paths);
    lines.push(Measurement {
        label: format!(
            "a service's name, by the engine's resolver in a container, median of {DNS_QUERIES}"
        ),
        ours: format!("{:.2} ms", name / 1000.0),
        target: format!("≤ {} ms", DNS_LATENCY_MAX.as_secs_f64() * 1000.0),
        reached: Some(name <= DNS_LATENCY_MAX.as_micros() as f64),
        ..Measurement::default()
    });
    Ok(lines)
}

fn lines(paths: &[NetworkPath<'_>]) -> Vec<Measurement> {
    let line = |path: &NetworkPath<'_>| {
        let figures =
            |of: &NetworkPath<'_>| [of.bytes.clone(), of.requests.clone(), of.connections.clone()];
        let own = figures(path);
        // Only samples of the same round are compared, because the machine's load varies between
        // rounds.
        let ratios = path.target.map(|(share, other)| {
            let others = figures(&paths[other]);
            let ratio = |kind: usize| {
                median(own[kind].iter().zip(&others[kind]).map(|(own, other)| own / other))
            };
            (share, ratio(0), ratio(1), ratio(2), paths[other].name)
        });
        let [bytes, requests, connections] = own.map(|figures| median(figures.into_iter()));
        Measurement {
            label: path.name.to_owned(),
            ours: format!(
                "{:.2} Gbit/s, {requests:.0} requests/s, {connections:.0} new connections/s",
                bytes * 8.0 / 1e9
            ),
            ratio: ratios.map_or_else(String::new, |(_, b, r, c, other)| {
                format!("{b:.2}, {r:.2} and {c:.2} × {other}")
            }),
            target: ratios
                .map_or_else(String::new, |(share, ..)| format!("≥ {share} (bytes, requests)")),
            reached: ratios.map(|(share, b, r, ..)| b >= share && r >= share),
            ..Measurement::default()
        }
    };
    paths.iter().map(line).collect()
}

fn median(figures: impl Iterator<Item = f64>) -> f64 {
    let mut figures: Vec<_> = figures.collect();
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or_default()
}

/// Connects two containers with the minimum that any overlay needs: a VXLAN device, a bridge and a
/// veth on each host.
fn plain_vxlan(ends: [(&Host, u64); 2]) -> Result<()> {
    let [(one, _), (two, _)] = ends;
    for ((host, pid), other, own) in [(ends[0], two, VXLAN[0]), (ends[1], one, VXLAN[1])] {
        // dockerd sends bridged frames through its iptables rules, which would drop these.
        let add = format!(
            "echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables && ip link add plain type vxlan id {VXLAN_ID} remote {} dstport \
             {VXLAN_PORT} dev eth0 && ip link add plainbr type bridge && ip link add plain0 type veth peer name plain1 netns {pid} && \
             for link in plain plain0; do ip link set $link master plainbr && ip link set $link up; done && ip link set plainbr up && \
             nsenter --target {pid} --net ip addr add {own}/24 dev plain1 && \
             nsenter --target {pid} --net ip link set plain1 mtu $(cat /sys/class/net/plain/mtu) up",
            other.ip()
        );
        host.sh(&add)?.ok()?;
    }
    Ok(())
}

/// Routes an outside client through the first host to the second host's end of the plain VXLAN.
fn route_plain_vxlan(testbed: &Testbed, by: &Host, to: &Host, pid: u64) -> Result<()> {
    let outside = format!(
        "ip addr add {ROUTED}/32 dev lo && ip route add {}/32 via {} src {ROUTED}",
        VXLAN[1],
        by.ip()
    );
    let status = testbed.outside_command("sh").args(["-c", &outside]).status()?;
    ensure!(status.success(), "no route from outside: {status}");
    let router = format!(
        "ip addr add {ROUTER}/24 dev plainbr && ip route add {ROUTED}/32 via {} && iptables -I DOCKER-USER -i plainbr -j ACCEPT && \
         iptables -I DOCKER-USER -o plainbr -j ACCEPT",
        testbed.outside_address()
    );
    by.sh(&router)?.ok()?;
    to.sh(&format!("nsenter --target {pid} --net ip route add {ROUTED}/32 via {ROUTER}"))?.ok()?;
    Ok(())
}

struct Task {
    pid: u64,
    ip: Ipv4Addr,
}

/// Starts a task on the measured network.
fn task(cluster: &Cluster, name: &str, host: u8, endpoint: &Value) -> Result<Task> {
    let task = start_task(cluster, name, host, &["bench"], endpoint)?;
    let id = task["Status"]["ContainerStatus"]["ContainerID"].as_str().context("no container")?;
    let container =
        cluster.host(host).docker_api(&Request::get(&format!("/containers/{id}/json")))?.json()?;
    let network = cluster.query(&Request::get("/networks/bench"))?["Id"].clone();
    let attached = task["NetworksAttachments"].as_array().context("no networks")?;
    let own =
        attached.iter().find(|a| a["Network"]["ID"] == network).context("not on the network")?;
    Ok(Task {
        pid: container["State"]["Pid"].as_u64().context("no process")?,
        ip: address(&own["Addresses"][0])?,
    })
}

/// Parses the address in a string such as `10.0.1.2/24`.
fn address(text: &Value) -> Result<Ipv4Addr> {
    let text = text.as_str().context("no address")?;
    text.split('/')
        .next()
        .unwrap_or(text)
        .parse()
        .with_context(|| format!("invalid address {text}"))
}
