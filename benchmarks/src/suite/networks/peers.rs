//! Measures what the detection of unreachable nodes costs a node with many peers. Each peer is a
//! data plane without an agent.

use super::rules::IsolatedDataplane;
use crate::benchmark::{Benchmark, Options, median};
use crate::report::Measurement;
use anyhow::{Context as _, Result, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::{IpAddr, UdpSocket},
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};
use swarm_dataplane::{DataPath, DesiredState, Netns, Network, Peer, ProbeTarget, Subnet};

pub(crate) const BENCHMARK: Benchmark =
    Benchmark { name: "peers", title: "Probing 200 peers", run };

const NETWORK: &str = "bench";
const OWN: u8 = 250;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(3);

fn run(options: Options) -> Result<Vec<Measurement>> {
    let peers = Vec::from_iter(1..=if options.quick { 20 } else { 200 });
    let mut host = IsolatedDataplane::new("peers")?;
    ip(&host, &["link add wire up type veth peer name end".into(), "link set end up".into()])?;
    ip(
        &host,
        &[
            "link add link wire name own up type macvlan mode bridge".into(),
            format!("address add {}/24 dev own", vtep(OWN)),
        ],
    )?;
    let state = desired(OWN, &peers)?;
    host.ensure(&state)?;
    let _peers = peers.iter().map(|node| add_peer(&host, *node)).collect::<Result<Vec<_>>>()?;
    let mut monitor = host.plane.peer_monitor();
    let target =
        ProbeTarget { networks: vec![NETWORK.into()], has_backends: true, is_watched: false };
    monitor.set_targets(
        &state,
        peers
            .iter()
            .map(|node| (DataPath { node: (*node).into(), is_encrypted: false }, target.clone()))
            .collect(),
    )?;
    let namespace = host.plane.namespace(NETWORK)?;
    swarm_testkit::until("the start of the monitor", ROUND, read_monitor_cpu)?;
    let mut measurements = Vec::new();
    for busy in [&peers[..], &peers[..10], &[]] {
        // The first round lets the probes of the previous peers end.
        let rounds =
            (0..=ROUNDS).map(|_| measure_round(&namespace, busy)).collect::<Result<Vec<_>>>()?;
        let percent =
            median(&Vec::from_iter(rounds[1..].iter().map(|(cpu, _)| *cpu))).as_secs_f64() * 100.0;
        let probes = rounds[1..].iter().map(|(_, probes)| probes).sum::<f64>() / ROUNDS as f64;
        measurements.push(Measurement {
            label: format!("{} of {} peers get traffic", busy.len(), peers.len()),
            ours: format!("{percent:.2} % of a core, {probes:.0} probes/s"),
            target: if busy.is_empty() { "no probe" } else { "≤ 1 %" }.into(),
            reached: Some(if busy.is_empty() { probes == 0.0 } else { percent <= 1.0 }),
            ..Measurement::default()
        });
    }
    let status = monitor.subscribe().borrow().clone();
    ensure!(status.avoidances == 0 && status.error.is_none(), "{status:?}");
    Ok(measurements)
}

/// Returns the CPU time of the monitor and its probes, both per second. The time includes the
/// replies, which run on the sender's thread.
fn measure_round(namespace: &Netns, busy: &[u8]) -> Result<(Duration, f64)> {
    let socket = namespace.enter(|| Ok(UdpSocket::bind("10.64.1.1:0")))??;
    let cpu_before = read_monitor_cpu()?;
    let mut other_packets = count_sent_packets(namespace)?;
    let started_at = Instant::now();
    while started_at.elapsed() < ROUND {
        busy.iter().try_for_each(|node| socket.send_to(b"traffic", (task(*node), 9)).map(drop))?;
        other_packets += busy.len();
        sleep(Duration::from_millis(100));
    }
    let seconds = started_at.elapsed().as_secs_f64();
    Ok((
        (read_monitor_cpu()? - cpu_before).div_f64(seconds),
        count_sent_packets(namespace)?.saturating_sub(other_packets) as f64 / seconds,
    ))
}

fn read_monitor_cpu() -> Result<Duration> {
    let mut threads = fs::read_dir("/proc/self/task")?.flatten().map(|thread| thread.path());
    let monitor = threads.find(|thread| {
        fs::read_to_string(thread.join("comm")).is_ok_and(|name| name == "peer-monitor\n")
    });
    let monitor = monitor.context("the monitor has no thread")?;
    Ok(Duration::from_nanos(
        fs::read_to_string(monitor.join("schedstat"))?
            .split(' ')
            .next()
            .context("no CPU time")?
            .parse()?,
    ))
}

fn count_sent_packets(namespace: &Netns) -> Result<usize> {
    let devices = namespace.enter(|| Ok(fs::read_to_string("/proc/thread-self/net/dev")))??;
    Ok(devices
        .split_once("vx0:")
        .and_then(|(_, counters)| counters.split_whitespace().nth(9))
        .context("no VXLAN device")?
        .parse()?)
}

fn add_peer(host: &IsolatedDataplane, node: u8) -> Result<IsolatedDataplane> {
    let mut peer = IsolatedDataplane::new(&format!("peer{node}"))?;
    ip(
        host,
        &[format!("link add link wire name peer netns {} type macvlan mode bridge", peer.name)],
    )?;
    ip(
        &peer,
        &[
            "link set peer addrgenmode none".into(),
            "link set peer up".into(),
            format!("address add {}/24 dev peer", vtep(node)),
        ],
    )?;
    peer.ensure(&desired(node, &[OWN])?)?;
    // Resolves the neighbours one at a time, because 200 broadcasts to 200 devices overflow the
    // kernel's queue.
    Netns::find(&peer.name)?
        .context("no namespace")?
        .enter(|| Ok(UdpSocket::bind((vtep(node), 0))))??
        .send_to(b"", (vtep(OWN), 9))?;
    Ok(peer)
}

fn ip(host: &IsolatedDataplane, commands: &[String]) -> Result<()> {
    for command in commands {
        ensure!(
            Command::new("ip")
                .args(["-n", &host.name])
                .args(command.split(' '))
                .status()?
                .success(),
            "ip {command} failed"
        );
    }
    Ok(())
}

fn vtep(node: u8) -> IpAddr {
    [192, 0, 2, node].into()
}

fn task(node: u8) -> IpAddr {
    [10, 64, 0, node].into()
}

fn desired(node: u8, peers: &[u8]) -> Result<DesiredState> {
    let network = Network {
        vni: 4100,
        subnets: vec![Subnet { range: "10.64.0.0/16".parse()?, gateway: [10, 64, 1, 1].into() }],
        mtu: 1450,
        tcp_mtu: None,
        encrypted: false,
        local: BTreeSet::new(),
        transit: Default::default(),
        avoided: Default::default(),
        contested: Default::default(),
        remote: peers.iter().map(|peer| (task(*peer), u16::from(*peer))).collect(),
        services: BTreeMap::new(),
    };
    Ok(DesiredState {
        checks_ingress_sources: false,
        node: node.into(),
        vtep: vtep(node),
        data_port: 4789,
        nodes: peers.iter().map(|peer| (u16::from(*peer), Peer { vtep: vtep(*peer) })).collect(),
        networks: BTreeMap::from([(NETWORK.to_owned(), network)]),
        mesh: None,
        tunnel: None,
    })
}
