//! Tests an encrypted network between two hosts and captures the traffic on their link.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::testbed::{NET, Testbed, desired, ip, query, serve};
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket, sockopt,
};
use nix::unistd::Pid;
use swarm_dataplane::{
    Dataplane, DesiredState, Netns, Prefix, PrivateKey, Report, TunnelConfig, TunnelPeer,
    observe_tunnel_peer, probe_node,
};

const ONE: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
const TWO: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 4);
const PORT: u16 = 51_820;
/// A payload that must never appear in the capture.
const SECRET: &str = "confidential-payload";
const TIMEOUT: Duration = Duration::from_secs(30);

/// Captures the frames on all devices of a host.
struct Capture(OwnedFd);

impl Capture {
    fn new(host: &Netns) -> Self {
        let open = || {
            let all = socket(
                AddressFamily::Packet,
                SockType::Raw,
                SockFlag::SOCK_NONBLOCK,
                SockProtocol::EthAll,
            )
            .expect("a raw socket");
            setsockopt(&all, sockopt::RcvBufForce, &(16 << 20)).expect("a larger buffer");
            Ok(all)
        };
        Self(host.enter(open).expect("a namespace"))
    }

    /// Returns the frames since the last call.
    fn frames(&self) -> Vec<Vec<u8>> {
        let mut buffer = vec![0; 65_536];
        let mut frames = Vec::new();
        while let Ok(length) = recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
            frames.push(buffer[..length].to_vec());
        }
        frames
    }

    /// Counts the WireGuard packets since the last call. Panics if the capture contains plaintext.
    fn count_encrypted(&self) -> usize {
        let frames = self.frames();
        for frame in &frames {
            assert!(
                !contains(frame, SECRET.as_bytes()),
                "the payload is on the wire: {frame:02x?}"
            );
            assert!(!ports(frame).contains(&4789), "a VXLAN packet is on the wire: {frame:02x?}");
            assert!(
                !contains(frame, &ONE.octets()) && !contains(frame, &TWO.octets()),
                "a task's address is on the wire: {frame:02x?}"
            );
        }
        frames.iter().filter(|frame| ports(frame).contains(&PORT)).count()
    }
}

fn contains(frame: &[u8], what: &[u8]) -> bool {
    frame.windows(what.len()).any(|window| window == what)
}

/// The UDP ports of a frame, if it is UDP over IPv4.
fn ports(frame: &[u8]) -> Vec<u16> {
    let is_udp = frame.len() > 42 && frame[12..14] == [8, 0] && frame[23] == 17;
    let port = |at: usize| u16::from_be_bytes([frame[at], frame[at + 1]]);
    if is_udp { vec![port(34), port(36)] } else { Vec::new() }
}

fn vtep(node: u16) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, u8::try_from(node).expect("a small number"))
}

pub(crate) fn encrypted(node: u16, keys: [&PrivateKey; 2]) -> DesiredState {
    let mut desired = desired(node, &[(1, ONE), (2, TWO)], &[]);
    let network = desired.networks.get_mut(NET).expect("the network");
    (network.encrypted, network.mtu) = (true, 1370);
    let other = 3 - node;
    let peer = TunnelPeer {
        public_key: keys[usize::from(other) - 1].public(),
        endpoint: (vtep(other), PORT).into(),
        is_behind_nat: false,
        needs_keepalive: false,
    };
    let key = keys[usize::from(node) - 1].clone();
    desired.tunnel =
        Some(TunnelConfig { key, port: PORT, mtu: 1420, peers: BTreeMap::from([(other, peer)]) });
    desired
}

/// Returns whether a connection succeeds within a second.
fn connects(from: &Netns, to: (Ipv4Addr, u16)) -> bool {
    let try_it =
        || Ok(TcpStream::connect_timeout(&SocketAddr::from(to), Duration::from_secs(1)).is_ok());
    from.enter(try_it).expect("a namespace")
}

fn device_index(prefix: Prefix) -> String {
    let listing = Command::new("ip")
        .args(["-n", &format!("{prefix}-tunnel"), "-o", "link", "show", "sealed0"])
        .output()
        .expect("ip");
    String::from_utf8_lossy(&listing.stdout).split(':').next().unwrap_or_default().to_owned()
}

/// Kills a host's tunnel process and waits for it to exit. Returns false if the host uses kernel
/// WireGuard.
fn kill_userspace_tunnel(prefix: Prefix) -> bool {
    let is_its = |pid: i32| {
        fs::read_to_string(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| line.contains(&format!("\0{prefix}\0")))
    };
    let pids = fs::read_dir("/proc")
        .expect("processes")
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let Some(pid) = pids.into_iter().find(|pid| is_its(*pid)) else { return false };
    kill(Pid::from_raw(pid), Signal::SIGKILL).expect("a process");
    until("the process ends", || !is_its(pid));
    true
}

fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !is_so() {
        assert!(Instant::now() < end, "{what}");
    }
}

fn ensure(plane: &mut Dataplane, desired: &DesiredState) {
    let report = plane.ensure(desired);
    assert_eq!((&report.errors, &report.tunnel_error), (&Vec::new(), &None));
    assert_eq!(plane.ensure(desired), Report::default(), "a second pass changed something");
}

#[test]
#[ignore = "needs root"]
fn an_encrypted_network_never_sends_plaintext() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let wire = Capture::new(&host);
    let key_one = PrivateKey::random();
    let key_two = PrivateKey::random();
    let keys = [&key_one, &key_two];

    // Packets are dropped while the peer does not exist.
    ensure(&mut bed.planes[0], &encrypted(1, keys));
    let one = bed.container(1, ONE);
    assert!(!connects(&one, (TWO, 80)));
    wire.count_encrypted();

    ensure(&mut bed.planes[1], &encrypted(2, keys));
    let two = bed.container(2, TWO);
    let server = serve(&two, SECRET, 80, 5);
    assert_eq!(query(&one, (TWO, 80)), format!("{SECRET} 10.0.1.3"));
    assert!(wire.count_encrypted() >= 4, "the response bypassed the tunnel");
    // The VXLAN port is closed on the host.
    let stranger =
        host.enter(|| Ok(UdpSocket::bind((vtep(1), 0)).expect("a port"))).expect("a namespace");
    stranger.connect((vtep(2), 4789)).expect("an address");
    stranger.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    stranger.send(b"?").expect("a packet");
    let refused = stranger.recv(&mut [0; 8]).expect_err("a refusal");
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    wire.frames();

    // The tunnel survives an agent restart, and the new agent adopts it.
    let prefix = bed.prefix(1);
    bed.planes[0] = bed.plane(1, host.clone());
    assert_eq!(query(&one, (TWO, 80)), format!("{SECRET} 10.0.1.3"));
    let index = device_index(prefix);
    ensure(&mut bed.planes[0], &encrypted(1, keys));
    assert_eq!(device_index(prefix), index, "the tunnel was recreated");
    assert_eq!(query(&one, (TWO, 80)), format!("{SECRET} 10.0.1.3"));

    // Killing the tunnel process stops the traffic until the next pass.
    if kill_userspace_tunnel(prefix) {
        assert!(!connects(&one, (TWO, 80)), "packets pass without the tunnel process");
        // The peer may still send encrypted packets to close the previous connection.
        wire.count_encrypted();
    }
    let back = Instant::now();
    ensure(&mut bed.planes[0], &encrypted(1, keys));
    assert_eq!(query(&one, (TWO, 80)), format!("{SECRET} 10.0.1.3"));
    println!("{:?} until the tunnel was back", back.elapsed());

    // The next pass recreates a deleted device.
    ip(&format!("-n {prefix}-tunnel link del sealed0"));
    assert!(!connects(&one, (TWO, 80)), "packets pass without the tunnel");
    until("the loss is noticed", || bed.planes[0].ensure(&encrypted(1, keys)).added > 0);
    ensure(&mut bed.planes[0], &encrypted(1, keys));
    assert_eq!(query(&one, (TWO, 80)), format!("{SECRET} 10.0.1.3"));
    server.join().expect("a server that does not panic");
    assert!(wire.count_encrypted() > 0);
}

#[test]
#[ignore = "needs root"]
fn the_tunnel_shows_from_which_address_a_peer_replies() {
    let mut bed = Testbed::new();
    let key_one = PrivateKey::random();
    let key_two = PrivateKey::random();
    let keys = [&key_one, &key_two];

    let prefix = bed.prefix(1);
    let tunnel = bed.userspace_tunnel(1);
    let observe = || observe_tunnel_peer(prefix, &tunnel, 2).expect("the tunnel runs");
    let gateway = Ipv4Addr::new(10, 0, 1, 1);

    let mut outdated = encrypted(1, keys);
    let peers = &mut outdated.tunnel.as_mut().expect("the state has a tunnel").peers;
    peers.get_mut(&2).expect("host 2 is a peer").endpoint = (vtep(9), PORT).into();
    ensure(&mut bed.planes[0], &outdated);
    assert_eq!(observe(), Some(std::net::IpAddr::V4(vtep(9))));

    ensure(&mut bed.planes[1], &encrypted(2, keys));

    until("host 2 replies", || probe_node(prefix, NET, gateway, 1, 2).expect("the network exists"));
    assert_eq!(observe(), Some(std::net::IpAddr::V4(vtep(2))));
}

#[test]
#[ignore = "needs root"]
fn only_configured_peer_keys_are_accepted() {
    let mut bed = Testbed::new();
    let own = PrivateKey::random();
    let other = PrivateKey::random();
    let stranger = PrivateKey::random();
    ensure(&mut bed.planes[0], &encrypted(1, [&own, &other]));
    ensure(&mut bed.planes[1], &encrypted(2, [&own, &stranger]));
    let one = bed.container(1, ONE);
    let two = bed.container(2, TWO);
    let listener =
        one.enter(|| Ok(TcpListener::bind((ONE, 80)).expect("a port"))).expect("a namespace");
    assert!(!connects(&two, (ONE, 80)), "an unknown key was accepted");
    ensure(&mut bed.planes[1], &encrypted(2, [&own, &other]));
    until("the configured key is accepted", || connects(&two, (ONE, 80)));
    drop(listener);
}

#[test]
#[ignore = "needs root"]
fn a_tunnel_port_in_use_is_reported_and_nothing_is_sent() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let taken =
        host.enter(|| Ok(UdpSocket::bind((vtep(1), PORT)).expect("a port"))).expect("a namespace");
    let wire = Capture::new(&host);
    let keys = [&PrivateKey::random(), &PrivateKey::random()];
    let report = bed.planes[0].ensure(&encrypted(1, keys));
    let reason = report.tunnel_error.expect("a reason");
    assert!(reason.contains("192.0.2.1:51820") && reason.contains("in use"), "{reason}");
    let one = bed.container(1, ONE);
    assert!(!connects(&one, (TWO, 80)));
    assert_eq!(wire.count_encrypted(), 0);
    drop(taken);
    ensure(&mut bed.planes[0], &encrypted(1, keys));
}

/// `tests/system/wireguard.sh` runs this in a VM whose kernel cannot load WireGuard while a marker
/// file exists.
#[test]
#[ignore = "long: tests/system/wireguard.sh runs it on a kernel with WireGuard"]
fn the_kernel_and_a_process_interoperate() {
    let hidden = Path::new("/run/no-wireguard");
    fs::write(hidden, "").expect("a file");
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let wire = Capture::new(&host);
    let key_one = PrivateKey::random();
    let key_two = PrivateKey::random();
    let keys = [&key_one, &key_two];
    ensure(&mut bed.planes[1], &encrypted(2, keys));
    fs::remove_file(hidden).expect("a file");
    ensure(&mut bed.planes[0], &encrypted(1, keys));
    let kinds = [1, 2].map(|host| {
        let listing = Command::new("ip")
            .args(["-n", &format!("{}-tunnel", bed.prefix(host)), "-d", "link", "show", "sealed0"])
            .output();
        String::from_utf8_lossy(&listing.expect("ip").stdout).into_owned()
    });
    assert!(kinds[0].contains("wireguard") && kinds[1].contains("tun"), "{kinds:?}");

    let one = bed.container(1, ONE);
    let two = bed.container(2, TWO);
    let servers = [serve(&one, SECRET, 80, 2), serve(&two, SECRET, 80, 2)];
    for _ in 0..2 {
        assert_eq!(query(&one, (TWO, 80)), format!("{SECRET} 10.0.1.3"));
        assert_eq!(query(&two, (ONE, 80)), format!("{SECRET} 10.0.1.4"));
        // A restarted agent adopts the tunnel.
        bed.planes[0] = bed.plane(1, host.clone());
        ensure(&mut bed.planes[0], &encrypted(1, keys));
    }
    servers.into_iter().for_each(|server| server.join().expect("a server that does not panic"));
    let encrypted = wire.count_encrypted();
    assert!(encrypted >= 16, "the responses bypassed the tunnel");
    println!("{encrypted} encrypted packets between the kernel and a process, none in clear");
}

#[test]
#[ignore = "needs root"]
fn a_peer_behind_a_nat_is_reached_at_the_source_of_its_packets() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let keys = [&PrivateKey::random(), &PrivateKey::random()];
    let [mut public, mut hidden] = [1, 2].map(|node| encrypted(node, keys));
    for peer in public.tunnel.iter_mut().flat_map(|tunnel| tunnel.peers.values_mut()) {
        (peer.endpoint, peer.is_behind_nat) = ((vtep(99), PORT).into(), true);
    }
    hidden
        .tunnel
        .iter_mut()
        .flat_map(|tunnel| tunnel.peers.values_mut())
        .for_each(|peer| peer.needs_keepalive = true);
    ensure(&mut bed.planes[0], &public);
    ensure(&mut bed.planes[1], &hidden);
    let one = bed.container(1, ONE);
    let two = bed.container(2, TWO);
    let server = serve(&two, SECRET, 80, 2);
    assert_eq!(query(&one, (TWO, 80)), format!("{SECRET} 10.0.1.3"));
    // A restarted agent keeps the learned address.
    bed.planes[0] = bed.plane(1, host);
    ensure(&mut bed.planes[0], &public);
    assert_eq!(query(&one, (TWO, 80)), format!("{SECRET} 10.0.1.3"));
    server.join().expect("a server that does not panic");
}

/// Prints the throughput of one TCP stream. It saturates the CPU for several seconds.
#[test]
#[ignore = "not a test: a measurement"]
fn throughput() {
    use std::io::{Read as _, Write as _};
    for is_encrypted in [false, true] {
        let mut bed = Testbed::new();
        let keys = [&PrivateKey::random(), &PrivateKey::random()];
        for node in [1, 2] {
            let mut state = encrypted(node, keys);
            if !is_encrypted {
                state.networks.get_mut(NET).expect("the network").encrypted = false;
                state.tunnel = None;
            }
            ensure(&mut bed.planes[usize::from(node) - 1], &state);
        }
        let one = bed.container(1, ONE);
        let two = bed.container(2, TWO);
        let listener =
            two.enter(|| Ok(TcpListener::bind((TWO, 80)).expect("a port"))).expect("a namespace");
        let sender = std::thread::spawn(move || {
            let stream = one
                .enter(|| Ok(TcpStream::connect((TWO, 80)).expect("a connection")))
                .expect("a namespace");
            let end = Instant::now() + Duration::from_secs(5);
            let block = vec![7; 1 << 17];
            while Instant::now() < end && (&stream).write_all(&block).is_ok() {}
        });
        let (mut stream, _) = listener.accept().expect("a client");
        let begin = Instant::now();
        let mut total = 0_u64;
        let mut block = vec![0; 1 << 17];
        loop {
            match stream.read(&mut block).expect("bytes") {
                0 => break,
                count => total += count as u64,
            }
        }
        let megabits =
            total * 8 / u64::try_from(begin.elapsed().as_micros()).expect("a short time");
        sender.join().expect("a sender that does not panic");
        eprintln!("{}: {megabits} Mbit/s", if is_encrypted { "encrypted" } else { "plain" });
    }
}
