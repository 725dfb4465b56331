//! Tests UDP and SCTP load balancing, and incremental table changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::FromRawFd as _;
use std::time::Duration;

use crate::testbed::{NET, Testbed, desired, ip};
use swarm_dataplane::{Dataplane, Mesh, Netns, PortCounters, Protocol, PublishedPort};

const TIMEOUT: Duration = Duration::from_secs(10);
const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);
const ONE: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
const TWO: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 4);
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 5);
/// `IPPROTO_SCTP`
const SCTP: i32 = 132;

fn ensure(bed: &mut Testbed, tasks: &[(u16, Ipv4Addr)], services: &[(Ipv4Addr, &[Ipv4Addr])]) {
    ensure_network(bed, tasks, services, false);
}

/// The tasks of an ingress network are behind port 5353, and do not reach each other.
fn ensure_network(
    bed: &mut Testbed,
    tasks: &[(u16, Ipv4Addr)],
    services: &[(Ipv4Addr, &[Ipv4Addr])],
    is_ingress: bool,
) {
    for (node, plane) in (1..).zip(&mut bed.planes) {
        let mut state = desired(node, tasks, services);
        let backends: BTreeSet<IpAddr> = services
            .iter()
            .flat_map(|(_, tasks)| tasks.iter().map(|task| IpAddr::V4(*task)))
            .collect();
        let ports = BTreeMap::from([((Protocol::Udp, 5353), PublishedPort::new(53, backends))]);
        state.mesh = is_ingress.then(|| Mesh { network: NET.into(), ports, snat_address: None });
        let report = plane.ensure(&state);
        assert_eq!((report.errors, report.warnings), (vec![], vec![]));
    }
}

fn socket_in(namespace: &Netns, port: u16) -> UdpSocket {
    let socket = namespace
        .enter(|| Ok(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).expect("a free port")))
        .expect("a namespace");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    socket
}

/// Replies to each datagram with `name` and the sender's address.
fn echo(namespace: &Netns, name: &'static str) {
    let socket = socket_in(namespace, 53);
    socket.set_read_timeout(None).expect("no timeout");
    std::thread::spawn(move || {
        while let Ok((_, from)) = socket.recv_from(&mut [0; 64]) {
            socket.send_to(format!("{name} {}", from.ip()).as_bytes(), from).expect("an answer");
        }
    });
}

fn query(socket: &UdpSocket, to: impl Into<SocketAddr>) -> String {
    socket.send_to(b"?", to.into()).expect("a route");
    let mut answer = [0; 64];
    let (length, _) = socket.recv_from(&mut answer).expect("an answer");
    String::from_utf8_lossy(&answer[..length]).into_owned()
}

#[test]
#[ignore = "needs root"]
fn udp_flows_are_balanced_and_leave_a_removed_backend() {
    let mut bed = Testbed::new();
    let tasks = [(1, ONE), (2, TWO), (1, CLIENT)];
    ensure(&mut bed, &tasks, &[(VIP, &[ONE, TWO])]);
    let one = bed.container(1, ONE);
    let two = bed.container(2, TWO);
    let client = bed.container(1, CLIENT);
    echo(&one, "one");
    echo(&two, "two");
    let answers: BTreeSet<_> = (0..4).map(|_| query(&socket_in(&client, 0), (VIP, 53))).collect();
    assert_eq!(answers, BTreeSet::from(["one 10.0.1.5".to_owned(), "two 10.0.1.5".to_owned()]));

    // A client with a fixed source port keeps its backend until that backend is removed.
    let socket = socket_in(&client, 4000);
    let first = query(&socket, (VIP, 53));
    assert_eq!(query(&socket, (VIP, 53)), first);
    let (left, other) = if first.starts_with("one") {
        ((2, TWO), "two 10.0.1.5")
    } else {
        ((1, ONE), "one 10.0.1.5")
    };
    ensure(&mut bed, &[left, (1, CLIENT)], &[(VIP, &[left.1])]);
    assert_eq!(query(&socket, (VIP, 53)), other);
}

#[test]
#[ignore = "needs root"]
fn a_udp_flow_without_a_backend_reaches_the_first_new_one() {
    let vip = (VIP, 53);
    let port = (Ipv4Addr::new(198, 51, 100, 1), 5353);
    for (is_ingress, to, answer) in [(false, vip, "two 10.0.1.5"), (true, port, "two 198.51.100.2")]
    {
        let mut bed = Testbed::new();
        ensure_network(&mut bed, &[(2, TWO), (1, CLIENT)], &[(VIP, &[])], is_ingress);
        let socket = socket_in(
            &if is_ingress { bed.external_client() } else { bed.container(1, CLIENT) },
            4000,
        );
        socket.send_to(b"?", to).expect("a route");
        ensure_network(&mut bed, &[(2, TWO), (1, CLIENT)], &[(VIP, &[TWO])], is_ingress);
        let two = bed.container(2, TWO);
        ip(&format!("-n {} route replace default via 10.0.1.1", bed.full_name("c4")));
        echo(&two, "two");
        assert_eq!(query(&socket, to), answer);
    }
}

#[test]
#[ignore = "needs root"]
fn forwarded_vxlan_packets_still_get_nat() {
    let mut bed = Testbed::new();
    let client = bed.external_client();
    // The host is the router of the client.
    ip(&format!("netns exec {} sysctl -w net.ipv4.ip_forward=1", bed.full_name("h1")));
    // The other host has no VXLAN device, so that its port is free.
    let mut state = desired(1, &[(1, ONE)], &[]);
    state.mesh = Some(Mesh { network: NET.into(), ports: BTreeMap::new(), snat_address: None });
    assert_eq!(bed.planes[0].ensure(&state).errors, Vec::<String>::new());
    let inside = bed.pin("h1");
    let other = bed.pin("h2");
    let rules = "add table ip other; add chain ip other post { type nat hook postrouting priority 100; }; \
                 add rule ip other post oifname wire masquerade";
    let loaded = inside.enter(|| Ok(std::process::Command::new("nft").arg(rules).status()));
    assert!(loaded.expect("a namespace").expect("nft").success());
    ip(&format!("-n {} route add 192.0.2.0/24 via 198.51.100.1", bed.full_name("client")));
    let receiver = socket_in(&other, 4789);
    socket_in(&client, 0).send_to(b"?", (Ipv4Addr::new(192, 0, 2, 2), 4789)).expect("a route");
    let (_, from) = receiver.recv_from(&mut [0; 64]).expect("a packet");
    assert_eq!(from.ip(), Ipv4Addr::new(192, 0, 2, 1));
}

#[test]
#[ignore = "needs root"]
fn a_published_udp_port_preserves_the_client_address() {
    let mut bed = Testbed::new();
    let client = bed.external_client();
    ensure_network(&mut bed, &[(1, ONE), (2, TWO)], &[(VIP, &[ONE, TWO])], true);
    let one = bed.container(1, ONE);
    let two = bed.container(2, TWO);
    for name in ["c3", "c4"] {
        ip(&format!("-n {} route replace default via 10.0.1.1", bed.full_name(name)));
    }
    echo(&one, "one");
    echo(&two, "two");
    let answers: BTreeSet<_> = (0..4)
        .map(|_| query(&socket_in(&client, 0), (Ipv4Addr::new(198, 51, 100, 1), 5353)))
        .collect();
    assert_eq!(
        answers,
        BTreeSet::from(["one 198.51.100.2".to_owned(), "two 198.51.100.2".to_owned()])
    );
}

/// Opens a raw SCTP socket. The kernel may support SCTP NAT without supporting SCTP sockets.
fn sctp_in(namespace: &Netns) -> UdpSocket {
    let created = namespace.enter(|| {
        // SAFETY: the call takes no pointer, and the returned descriptor has no other owner.
        let descriptor = unsafe {
            nix::libc::socket(
                nix::libc::AF_INET,
                nix::libc::SOCK_RAW | nix::libc::SOCK_CLOEXEC,
                SCTP,
            )
        };
        assert!(descriptor >= 0, "{}", std::io::Error::last_os_error());
        // SAFETY: as above. Sending to and receiving from addresses is the same for both kinds of
        // sockets.
        Ok(unsafe { UdpSocket::from_raw_fd(descriptor) })
    });
    let socket = created.expect("a namespace");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    socket
}

/// The first packet of an association (RFC 9260, 3.3.2), from a port to port 36412.
fn init(port: u16) -> Vec<u8> {
    let mut packet = port.to_be_bytes().to_vec();
    packet.extend(36412_u16.to_be_bytes());
    packet.extend([0; 8]);
    packet.extend([1, 0, 0, 20, 0, 0, 0, 7, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1]);
    // CRC-32C, lowest bit first.
    let sum = packet.iter().fold(u32::MAX, |sum, byte| {
        (0..8).fold(sum ^ u32::from(*byte), |sum, _| {
            if sum & 1 == 1 { sum >> 1 ^ 0x82f6_3b78 } else { sum >> 1 }
        })
    });
    packet[8..12].copy_from_slice(&(!sum).to_le_bytes());
    packet
}

#[test]
#[ignore = "needs root"]
fn sctp_associations_are_balanced() {
    let mut bed = Testbed::new();
    ensure(&mut bed, &[(1, ONE), (2, TWO), (1, CLIENT)], &[(VIP, &[ONE, TWO])]);
    let one = bed.container(1, ONE);
    let two = bed.container(2, TWO);
    let client = bed.container(1, CLIENT);
    let client = sctp_in(&client);
    let backends = [(sctp_in(&one), ONE), (sctp_in(&two), TWO)];
    for port in [5001, 5002] {
        client.send_to(&init(port), (VIP, 0)).expect("a route");
    }
    for (backend, own) in backends {
        let mut packet = [0; 128];
        let (length, from) = backend.recv_from(&mut packet).expect("a packet");
        assert_eq!(
            (from.ip(), &packet[16..20]),
            (CLIENT.into(), &own.octets()[..]),
            "{:?}",
            &packet[..length]
        );
    }
}

/// Returns the sorted words of the network's `nft` listing.
fn listing(plane: &Dataplane) -> Vec<String> {
    let namespace = plane.namespace(NET).expect("the network's namespace");
    let list = || {
        Ok(std::process::Command::new("nft")
            .args(["--stateless", "list", "table", "ip", "swarm"])
            .output()
            .expect("nft"))
    };
    let output = namespace.enter(list).expect("a namespace");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut words: Vec<String> = text
        .split([' ', '\n', '\t', ','])
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect();
    words.sort();
    words
}

#[test]
#[ignore = "needs root"]
fn the_counter_of_a_port_survives_changes_of_backends_and_of_other_ports() {
    let mut bed = Testbed::new();
    let client = bed.external_client();
    let host = bed.pin("h1");
    let prefix = bed.prefix(1);
    let mut publish = |ports: &[u16], backends: &[Ipv4Addr]| {
        let mut state = desired(1, &[(1, ONE), (2, TWO)], &[]);
        let to = || PublishedPort::new(53, backends.iter().map(|task| IpAddr::V4(*task)).collect());
        let ports = ports.iter().map(|port| ((Protocol::Udp, *port), to())).collect();
        state.mesh = Some(Mesh { network: NET.into(), ports, snat_address: None });
        assert_eq!(bed.planes[0].ensure(&state).errors, Vec::<String>::new());
    };
    // The kernel handles the datagram before the call returns.
    let send = |from, to| {
        socket_in(&client, from)
            .send_to(b"?", (Ipv4Addr::new(198, 51, 100, 1), to))
            .expect("a route")
    };
    let counts = || {
        let counters = host.enter(|| PortCounters::observe(prefix)).expect("the counters");
        [5353, 5354].map(|port| counters.connections(Protocol::Udp, port))
    };
    publish(&[5353], &[ONE]);
    send(4000, 5353);
    publish(&[5353, 5354], &[ONE, TWO]);
    send(4001, 5353);
    send(4002, 5354);
    assert_eq!(counts(), [Some(2), Some(1)]);
    publish(&[5353], &[TWO]);
    assert_eq!(counts(), [Some(2), None]);
}

#[test]
#[ignore = "needs root"]
fn a_table_that_was_changed_is_the_same_as_one_that_was_loaded() {
    let mut bed = Testbed::new();
    let third = Ipv4Addr::new(10, 0, 1, 9);
    let tasks = [(1, ONE), (2, TWO)];
    ensure(&mut bed, &tasks, &[(VIP, &[ONE]), (third, &[TWO])]);
    let other = Ipv4Addr::new(10, 0, 1, 10);
    ensure(
        &mut bed,
        &[(1, ONE), (2, TWO), (1, CLIENT)],
        &[(VIP, &[ONE, TWO, CLIENT]), (other, &[CLIENT])],
    );
    let changed = listing(&bed.planes[0]);
    assert!(!changed.contains(&"typeof".to_owned()), "nft 0.9.3 of Ubuntu 20.04 cannot read that");
    // A restarted agent loads the full table.
    let host = bed.pin("h1");
    bed.planes[0] = bed.plane(1, host);
    ensure(
        &mut bed,
        &[(1, ONE), (2, TWO), (1, CLIENT)],
        &[(VIP, &[ONE, TWO, CLIENT]), (other, &[CLIENT])],
    );
    assert_eq!(changed, listing(&bed.planes[0]));
}

#[test]
#[ignore = "needs root"]
fn a_change_among_many_services_is_small() {
    let mut bed = Testbed::new();
    let address = |number: u32| Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 0, 0, 0)) + number);
    let state = |changed: bool| {
        let mut state = desired(1, &[], &[]);
        let network = state.networks.get_mut(NET).expect("the network");
        network.subnets[0].range = "10.0.0.0/16".parse().expect("a subnet");
        for service in 0..500 {
            let tasks =
                [1000 + 2 * service, 1001 + 2 * service].map(|task| IpAddr::V4(address(task)));
            network.remote.extend(tasks.map(|task| (task, 2)));
            let count = if changed && service == 250 { 1 } else { 2 };
            network
                .services
                .insert(address(300 + service).into(), tasks.into_iter().take(count).collect());
        }
        state
    };
    assert_eq!(bed.planes[0].ensure(&state(false)).errors, Vec::<String>::new());
    let mut quickest = TIMEOUT;
    for round in 0..10 {
        let started = std::time::Instant::now();
        let report = bed.planes[0].ensure(&state(round % 2 == 0));
        quickest = quickest.min(started.elapsed());
        assert_eq!(
            (report.added, report.removed, report.repairs.len(), report.errors),
            (1, 0, 0, vec![])
        );
    }
    println!("{quickest:?} for a change");
}
