//! Tests the routing mesh and the data path on hosts whose own networks are no flat LAN.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use crate::forged::reaches;
use crate::host::{published, sh, task};
use crate::testbed::{Testbed, desired, query, serve};
use swarm_dataplane::{DesiredState, Netns, Report, Underlay};

/// The task has this address, and so does the neighbour.
const SHARED: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
const LAN_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 10);
const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const OTHER_HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const ROUTES: &str = "ip rule; ip -4 route show table all | sed 's/ linkdown//'";

/// Gives host 1 a second LAN with the subnet of the ingress network, and strict checks of the
/// reverse path. Returns the neighbour.
fn add_overlapping_lan(bed: &mut Testbed) -> Netns {
    let neighbour = bed.pin("neighbour");
    let script = format!(
        "ip link add lan up type veth peer name eth0 netns {}; ip address add {LAN_ADDRESS}/24 dev lan
         echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter
         nft 'add table inet wall; add chain inet wall strict {{ type filter hook prerouting priority 10; }}
              add rule inet wall strict iifname \"sw*\" fib saddr . mark . iif oif missing drop'",
        bed.full_name("neighbour")
    );
    sh(&bed.pin("h1"), &script);
    sh(
        &neighbour,
        &format!(
            "ip address add {SHARED}/24 dev eth0; ip link set eth0 up; ip route add default via {LAN_ADDRESS}"
        ),
    );
    neighbour
}

fn ensure(bed: &mut Testbed, state: &DesiredState) {
    let report = bed.planes[0].ensure(state);
    assert_eq!((report.errors, report.warnings), (vec![], vec![]));
}

/// Returns the client's end and the server's end of a connection to `port`, which leads to the
/// server's port 80.
fn connect(client: &Netns, server: &Netns, to: (Ipv4Addr, u16)) -> [TcpStream; 2] {
    let listener = server
        .enter(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)).expect("a free port")))
        .expect("a namespace");
    let near = client
        .enter(|| {
            Ok(TcpStream::connect_timeout(&to.into(), Duration::from_secs(10))
                .expect("a connection"))
        })
        .expect("a namespace");
    [near, listener.accept().expect("a client").0]
}

#[track_caller]
fn expect_delivery(mut from: &TcpStream, mut to: &TcpStream) {
    from.write_all(b"?").expect("an open connection");
    to.set_read_timeout(Some(Duration::from_secs(10))).expect("a timeout");
    to.read_exact(&mut [0]).expect("the connection still works");
}

#[test]
#[ignore = "needs root"]
fn the_host_keeps_a_lan_in_the_ingress_subnet() {
    let mut bed = Testbed::new();
    let neighbour = add_overlapping_lan(&mut bed);
    let host = bed.pin("h1");
    let other = bed.pin("h2");
    sh(&other, &format!("ip route add default via {HOST}"));
    // The host is the router of that LAN.
    sh(&host, "echo 1 >/proc/sys/net/ipv4/ip_forward");
    sh(
        &host,
        &format!("iptables -w -t nat -A PREROUTING -p tcp --dport 81 -j DNAT --to {SHARED}:80"),
    );
    let routes = sh(&host, ROUTES);
    let [login, sshd] = connect(&neighbour, &host, (LAN_ADDRESS, 80));
    let mut state = published();
    // The host cannot forward to a task with its own address.
    state
        .mesh
        .iter_mut()
        .flat_map(|mesh| mesh.ports.values_mut())
        .for_each(|port| port.backends.extend([IpAddr::from(LAN_ADDRESS)]));
    ensure(&mut bed, &state);
    expect_delivery(&sshd, &login);

    let task = task(&mut bed);
    let servers = [
        serve(&task, "task", 80, 4),
        serve(&neighbour, "neighbour", 80, 3),
        serve(&host, "host", 82, 2),
        serve(&other, "other", 80, 2),
    ];
    for (client, to, expected) in [
        (&host, (SHARED, 80), "neighbour 10.0.1.10"),
        (&other, (SHARED, 80), "neighbour 192.0.2.2"),
        (&other, (HOST, 81), "neighbour 192.0.2.2"),
        (&neighbour, (HOST, 82), "host 10.0.1.3"),
        (&neighbour, (OTHER_HOST, 80), "other 10.0.1.3"),
        (&task, (HOST, 82), "host 10.0.1.3"),
        (&task, (OTHER_HOST, 80), "other 192.0.2.1"),
        (&other, (HOST, 8080), "task 192.0.2.2"),
        (&neighbour, (LAN_ADDRESS, 8080), "task 169.254."),
        (&host, (LAN_ADDRESS, 8080), "task 169.254."),
        (&task, (HOST, 8080), "task 169.254."),
    ] {
        let response = query(client, to);
        assert!(response.starts_with(expected), "{to:?}: {response} instead of {expected}");
    }
    servers.into_iter().for_each(|server| server.join().unwrap());
    assert_eq!(bed.planes[0].ensure(&state), Report::default());
    bed.planes[0].clear().unwrap();
    assert_eq!(sh(&host, ROUTES), routes);
}

#[test]
#[ignore = "needs root"]
fn an_icmp_error_from_the_overlapping_lan_does_not_capture_the_flow_of_a_task() {
    let mut bed = Testbed::new();
    let neighbour = add_overlapping_lan(&mut bed);
    sh(&neighbour, "ip address add 203.0.113.1 dev lo");
    sh(&bed.pin("h1"), &format!("ip route add 203.0.113.1 via {SHARED}"));
    ensure(&mut bed, &published());
    let [client, server] = [(task(&mut bed), "0.0.0.0:0"), (neighbour, "203.0.113.1:53")].map(
        |(namespace, address)| {
            let socket = namespace.enter(|| Ok(UdpSocket::bind(address).unwrap())).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            socket
        },
    );
    client.send_to(b"?", server.local_addr().unwrap()).unwrap();
    let (_, from) = server.recv_from(&mut [0]).unwrap();
    // The first reply exceeds the MTU of the ingress network.
    for bytes in [1472, 1] {
        server.send_to(&vec![0; bytes], from).unwrap();
    }
    client.recv(&mut [0]).expect("the second reply arrives");
}

#[test]
#[ignore = "needs root"]
fn the_mesh_works_on_a_host_that_rejects_private_addresses() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    sh(&host, "ip route add blackhole 10.0.0.0/8; echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter");
    ensure(&mut bed, &published());
    let task = task(&mut bed);
    connect(&bed.pin("h2"), &task, (HOST, 8080));
    connect(&task, &host, (HOST, 80));
    sh(&host, &format!("ip route add {SHARED} via {OTHER_HOST}"));
    ensure(&mut bed, &published());
    assert!(sh(&host, &format!("ip route get {SHARED}")).contains("dev wire"));
}

#[test]
#[ignore = "needs root"]
fn a_later_policy_rule_does_not_capture_the_mesh() {
    let mut bed = Testbed::new();
    ensure(&mut bed, &published());
    sh(
        &bed.pin("h1"),
        &format!("ip route add default via {OTHER_HOST} table 7; ip rule add table 7"),
    );
    ensure(&mut bed, &published());
    let task = task(&mut bed);
    connect(&bed.pin("h2"), &task, (HOST, 8080));
    assert_eq!(bed.planes[0].ensure(&published()), Report::default());
}

#[test]
#[ignore = "needs root"]
fn only_nodes_reach_a_task_and_other_vxlan_networks_stay_open() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let node = bed.pin("h2");
    let stranger = bed.external_client();
    ensure(&mut bed, &desired(1, &[(1, SHARED)], &[]));
    let task = task(&mut bed);
    sh(&host, "for device in all out; do echo 0 >/proc/sys/net/ipv4/conf/$device/rp_filter; done");
    sh(
        &host,
        "ip link add theirs up address 02:fe:00:00:00:01 type vxlan id 4096 dstport 4789; ip address add 10.0.1.3/24 dev theirs",
    );
    let entry = Ipv4Addr::new(198, 51, 100, 1);
    for (case, sender, from, to, vni, receiver, is_open) in [
        ("a node", &node, "192.0.2.2", HOST, 4100, &task, true),
        ("a stranger on the LAN of the nodes", &node, "192.0.2.9", HOST, 4100, &task, false),
        ("a stranger on another interface", &stranger, "198.51.100.2", entry, 4100, &task, false),
        (
            "the address of a node on another interface",
            &stranger,
            "192.0.2.2",
            entry,
            4100,
            &task,
            false,
        ),
        ("the network of another program", &stranger, "198.51.100.2", entry, 4096, &host, true),
    ] {
        let script = format!(
            "ip address replace {from} dev lo; ip link add test up type vxlan id {vni} local {from} remote {to} dstport 4789
             ip address add 10.0.1.99/24 dev test; ip neighbour add {SHARED} lladdr 02:fe:00:00:00:01 dev test"
        );
        sh(sender, &script);
        assert_eq!(
            reaches(sender, [10, 0, 1, 99].into(), receiver, (SHARED, 80).into()),
            is_open,
            "{case}"
        );
        sh(sender, "ip link del test");
    }
}

#[test]
#[ignore = "needs root"]
fn a_task_on_the_gateway_bridge_gets_segments_that_fit_the_host() {
    let mut bed = Testbed::new();
    let (task, _) = crate::isolation::bridged(&mut bed, "docker_gwbridge", 1);
    let other = bed.pin("h2");
    sh(&bed.pin("h1"), "ip link set wire mtu 1400");
    sh(&other, &format!("ip route add default via {HOST}"));
    ensure(&mut bed, &published());
    // The link drops a larger frame silently.
    let [mut client, mut server] = connect(&task, &other, (OTHER_HOST, 80));
    server.write_all(&[0; 1440]).unwrap();
    client.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    client.read_exact(&mut [0; 1440]).expect("the download ends");
}

#[test]
#[ignore = "needs root"]
fn a_missing_address_gets_another_interface_only_behind_a_nat() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let public = IpAddr::from([203, 0, 113, 1]);
    let observe = |beyond_nat: &[IpAddr]| {
        host.enter(|| Underlay::observe(public, beyond_nat.iter().copied())).unwrap()
    };
    assert_eq!(
        observe(&[public, OTHER_HOST.into()]),
        Some(Underlay { address: HOST.into(), mtu: 1500 })
    );
    assert_eq!(observe(&[]), None);
}
