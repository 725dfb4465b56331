//! Tests that each translated path survives a segment beyond the window, and the count of tracked
//! connections.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};

use crate::connections::{
    CLIENT, SERVER, TIMEOUT, VIP, connect, listen, plain_states, set_up, start_server,
};
use crate::testbed::{NET, ip};
use socket2::{Domain, Socket, Type};
use swarm_dataplane::{
    Mesh, Netns, Protocol, PublishedPort, TrackedConnections, Transit, transit_id,
};

/// The receiver's socket only answers with an ACK, so the segment is harmless where it arrives
/// with the right addresses.
fn expect_survival(client: &Netns, address: IpAddr, server: &Netns, listener: &TcpListener) {
    for (sender, namespace) in [client, server].into_iter().enumerate() {
        let ends = connect(client, address, listener);
        let (own, other) = (&ends[sender], &ends[1 - sender]);
        let raw = open_raw_socket(namespace, own);
        send_byte(other, own);

        let peer = SocketAddr::new(own.peer_addr().expect("a peer").ip(), 0);
        raw.send_to(&build_stray_segment(&raw, own), &peer.into()).expect("a sent segment");

        send_byte(own, other);
        send_byte(other, own);
    }
}

fn send_byte(mut from: &TcpStream, mut to: &TcpStream) {
    from.write_all(b"x").expect("an open connection");
    to.read_exact(&mut [0]).expect("an open connection");
}

fn open_raw_socket(namespace: &Netns, end: &TcpStream) -> Socket {
    let open = || Ok(Socket::new(Domain::IPV4, Type::RAW, Some(socket2::Protocol::TCP)));
    let raw = namespace.enter(open).expect("a namespace").expect("a raw socket");
    raw.bind(&end.local_addr().expect("an address").into()).expect("a local address");
    raw.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    raw
}

/// Acknowledges the byte that `end` has received, with a sequence number far ahead.
fn build_stray_segment(mut raw: &Socket, end: &TcpStream) -> Vec<u8> {
    const PSH_ACK: u8 = 0x18;
    let (Ok(SocketAddr::V4(own)), Ok(SocketAddr::V4(peer))) = (end.local_addr(), end.peer_addr())
    else {
        panic!("no connection over IPv4");
    };

    let mut packet = [0; 128];
    while packet[33] != PSH_ACK {
        assert!(raw.read(&mut packet).expect("a segment") >= 40);
    }
    let number_at = |at: usize| u32::from_be_bytes(*packet[at..].first_chunk().expect("a number"));

    let mut segment = [own.port().to_be_bytes(), peer.port().to_be_bytes()].concat();
    segment.extend(number_at(28).wrapping_add(1 << 28).to_be_bytes());
    segment.extend(number_at(24).wrapping_add(1).to_be_bytes());
    segment.extend([0x50, 0x10, 1, 0]);

    let summed = [&own.ip().octets()[..], &peer.ip().octets(), &[0, 6, 0, 20], &segment].concat();
    let sum: u32 = summed.chunks(2).map(|pair| u32::from(pair[0]) * 256 + u32::from(pair[1])).sum();
    let checksum = !u16::try_from(sum % 0xffff).expect("16 bits");
    segment.extend(checksum.to_be_bytes());
    segment.extend([0, 0]);
    segment
}

#[test]
#[ignore = "needs root"]
fn a_vip_survives_a_stray_segment_also_in_the_namespace_of_an_older_release() {
    let states = plain_states();
    let mut bed = set_up(&states);
    let client = bed.container(1, CLIENT);
    let listener = start_server(&mut bed);
    let server = bed.pin("c4");
    expect_survival(&client, VIP.into(), &server, &listener);

    let setting = "/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal";
    let network = bed.planes[0].namespace(NET).expect("the network");
    network.enter(|| Ok(std::fs::write(setting, "0"))).expect("a namespace").expect("a setting");
    let host = bed.pin("h1");
    bed.planes[0] = bed.plane(1, host);
    assert_eq!(bed.planes[0].update(&states[0]).errors, Vec::<String>::new());

    expect_survival(&client, VIP.into(), &server, &listener);
}

#[test]
#[ignore = "needs root"]
fn the_mesh_and_the_way_out_survive_a_stray_segment() {
    for task in [CLIENT, SERVER] {
        let mut states = plain_states();
        for state in &mut states {
            let port = PublishedPort::new(80, [IpAddr::V4(task)].into());
            let ports = [((Protocol::Tcp, 80), port)].into();
            state.mesh = Some(Mesh { network: NET.into(), ports, snat_address: None });
        }
        let mut bed = set_up(&states);
        let outside = bed.external_client();
        let (host, name) = if task == CLIENT { (1, "c3") } else { (2, "c4") };
        let container = bed.container(host, task);
        ip(&format!("-n {} route add default via 10.0.1.1", bed.full_name(name)));

        let entry = IpAddr::from([198, 51, 100, 1]);
        expect_survival(&outside, entry, &container, &listen(&container, task.into()));

        // Only host 1 has a link to the outside.
        if host == 1 {
            let address = IpAddr::from([198, 51, 100, 2]);
            expect_survival(&container, address, &outside, &listen(&outside, address));
        }
    }
}

#[test]
#[ignore = "needs root"]
fn the_path_of_the_proxy_survives_a_stray_segment() {
    let mut states = plain_states();
    let remote = [(IpAddr::V4(SERVER), 2)].into();
    states[0].add_transit(Transit { mtu: 1450, remote, ..Transit::default() });
    let local = [(SERVER, (NET.to_owned(), [80].into()))].into();
    states[1].add_transit(Transit { mtu: 1450, proxies: [1].into(), local, ..Transit::default() });
    let mut bed = set_up(&states);
    let proxy = bed.planes[0].namespace(transit_id(false)).expect("a transit network");
    let listener = start_server(&mut bed);

    expect_survival(&proxy, SERVER.into(), &bed.pin("c4"), &listener);
}

#[test]
#[ignore = "needs root"]
fn a_half_closed_connection_is_tracked_for_an_hour_or_for_the_longer_time_of_the_operator() {
    let states = plain_states();
    let mut bed = set_up(&states);
    let setting = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait";
    let host = bed.pin("h1");
    host.enter(|| Ok(std::fs::write(setting, "7200"))).expect("a namespace").expect("a setting");

    bed.planes[0] = bed.plane(1, host);
    assert_eq!(bed.planes[0].update(&states[0]).errors, Vec::<String>::new());

    let network = bed.planes[0].namespace(NET).expect("the network");
    let read = || Ok(std::fs::read_to_string(setting).expect("a setting"));
    assert_eq!(network.enter(read).expect("a namespace"), "3600\n");
    assert_eq!(bed.pin("h1").enter(read).expect("a namespace"), "7200\n");
}

#[test]
#[ignore = "needs root"]
fn the_connections_of_an_overlay_are_counted() {
    let mut bed = set_up(&plain_states());
    let client = bed.container(1, CLIENT);
    let listener = start_server(&mut bed);
    let _open = Vec::from_iter((0..20).map(|_| connect(&client, VIP.into(), &listener)));

    let tracked = TrackedConnections::observe(bed.prefix(1)).expect("the counts");

    assert!(matches!(tracked.in_namespaces[..], [(_, 20..)]), "{tracked:?}");
}
