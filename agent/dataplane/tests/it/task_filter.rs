//! Tests the rules for the tasks of restricted stacks. An unrestricted container is the control of
//! each closed path.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use crate::testbed::{NET, Testbed, desired, ip, query, serve};
use swarm_dataplane::{
    FilteredTask, Mesh, Netns, PendingStart, Protocol, TaskFilter, TaskFilterConfig,
};

const NODE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));
const BRIDGES: [&str; 2] = ["docker_gwbridge", "docker0"];

/// Host 2 also stands for the internet and for a metadata service. It has an ordinary link-local
/// address for that, because no test may send to the address of a real one.
fn setup() -> (Testbed, TaskFilter, TaskFilterConfig) {
    let mut bed = Testbed::new();
    let [one, two] = ["h1", "h2"].map(|name| bed.full_name(name));
    for (host, own, other) in [(&one, 1, 2), (&two, 2, 1)] {
        ip(&format!(
            "netns exec {host} sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1"
        ));
        ip(&format!("-n {host} addr add 2001:db8::{own}/64 dev wire nodad"));
        ip(&format!("-n {host} route add default via 192.0.2.{other}"));
        ip(&format!("-n {host} route add default via 2001:db8::{other}"));
    }
    for address in ["203.0.113.1", "169.254.169.7", "2001:db8:1::1"] {
        ip(&format!("-n {two} addr add {address} dev lo"));
    }
    for (number, bridge) in BRIDGES.iter().enumerate() {
        ip(&format!("-n {one} link add {bridge} address 02:00:00:00:00:0{number} up type bridge"));
        for address in [
            format!("172.30.{number}.1/24"),
            format!("fd30:{number}::1/64 nodad"),
            "fe80::1/64 nodad".into(),
        ] {
            ip(&format!("-n {one} addr add {address} dev {bridge}"));
        }
    }
    let config = TaskFilterConfig {
        hosts: [NODE, "2001:db8::2".parse().expect("an address")].into(),
        mesh_ports: [(Protocol::Udp, 8000)].into(),
        local_ports: [(Protocol::Udp, 8001)].into(),
        host_ports: [(NODE, Protocol::Udp, 8002)].into(),
        ..TaskFilterConfig::default()
    };
    let filter = TaskFilter::new(bed.prefix(1), bed.pin("h1"));
    (bed, filter, config)
}

/// Creates a container at 172.30.`bridge`.`number`. Its interface has the index 99.
fn bridged(
    bed: &mut Testbed,
    filter: &TaskFilter,
    bridge: usize,
    number: u8,
) -> (Netns, FilteredTask) {
    let port = format!("port{number}");
    let container = bed.pin(&port);
    let [host, name] = ["h1", &port].map(|name| bed.full_name(name));
    ip(&format!("-n {name} link add eth0 index 99 up type veth peer name {port} netns {host}"));
    ip(&format!("-n {host} link set {port} up master {}", BRIDGES[bridge]));
    ip(&format!("-n {name} addr add 172.30.{bridge}.{number}/24 dev eth0"));
    ip(&format!("-n {name} addr add fd30:{bridge}::{number}/64 dev eth0 nodad"));
    ip(&format!("-n {name} addr add fe80::{number}/64 dev eth0 nodad"));
    ip(&format!("-n {name} route add default via 172.30.{bridge}.1"));
    ip(&format!("-n {name} route add default via fd30:{bridge}::1"));
    let ports =
        filter.observe_container_ports(&Path::new("/run/netns").join(name)).expect("the ports");
    assert_eq!(ports.len(), 1);
    (container, FilteredTask { ports, ..FilteredTask::default() })
}

#[track_caller]
fn assert_path(sender: &Netns, receiver: &Netns, to: &str, is_open: bool) {
    let to: SocketAddr = to.parse().expect("an address");
    let any = if to.is_ipv4() { "0.0.0.0" } else { "::" };
    let open = |namespace: &Netns, port| {
        namespace
            .enter(|| Ok(UdpSocket::bind((any, port)).expect("a socket")))
            .expect("a namespace")
    };
    let server = open(receiver, to.port());
    server
        .set_read_timeout(Some(Duration::from_millis(if is_open { 10_000 } else { 100 })))
        .expect("a timeout");
    open(sender, 0).send_to(b"?", to).expect("a route");
    assert_eq!(server.recv(&mut [0]).is_ok(), is_open, "from {sender:?} to {to}");
}

#[test]
#[ignore = "needs root"]
fn a_task_on_a_bridge_reaches_only_published_ports_and_the_internet() {
    let (mut bed, mut filter, mut config) = setup();
    let [host, other] = ["h1", "h2"].map(|name| bed.pin(name));
    let [restricted, granted, control, neighbour, standalone, without_overlay] =
        [(0, 2), (0, 3), (0, 4), (0, 5), (1, 6), (1, 7)]
            .map(|(bridge, number)| bridged(&mut bed, &filter, bridge, number));
    config.tasks =
        vec![restricted.1, FilteredTask { has_host_access: true, ..granted.1 }, without_overlay.1];
    filter.ensure(&config).expect("the rules");
    for (receiver, targets, is_open, is_open_with_grant) in [
        (
            &other,
            &["203.0.113.1:9", "[2001:db8:1::1]:9", "192.0.2.2:8000", "192.0.2.2:8002"][..],
            true,
            true,
        ),
        (&host, &["172.30.0.1:8000", "192.0.2.1:8001"], true, true),
        (
            &host,
            &[
                "172.30.0.1:53",
                "172.30.1.1:9",
                "192.0.2.1:8002",
                "[fd30::1]:9",
                "[fe80::1%99]:9",
                "[ff02::1%99]:9",
            ],
            false,
            true,
        ),
        (&other, &["192.0.2.2:8001", "[2001:db8::2]:9", "169.254.169.7:8000"], false, true),
        (&neighbour.0, &["172.30.0.5:8000", "[fe80::5%99]:9"], false, false),
        (&standalone.0, &["172.30.1.6:8000", "[fd30:1::6]:9"], false, false),
    ] {
        for to in targets {
            assert_path(&control.0, receiver, to, true);
            assert_path(&granted.0, receiver, to, is_open_with_grant);
            assert_path(&restricted.0, receiver, to, is_open);
        }
    }
    assert_path(&without_overlay.0, &other, "169.254.169.7:53", true);
    assert_path(&without_overlay.0, &standalone.0, "172.30.1.6:53", false);
    serve(&restricted.0, "task", 80, 1);
    assert_eq!(query(&other, ([172, 30, 0, 2], 80)), "task 192.0.2.2");
}

#[test]
#[ignore = "needs root"]
fn the_rules_precede_the_port_and_return_after_a_flush() {
    let (mut bed, mut filter, mut config) = setup();
    let [host, other] = ["h1", "h2"].map(|name| bed.pin(name));
    let (earlier, _) = bridged(&mut bed, &filter, 0, 2);
    config.starts = vec![PendingStart {
        earlier_ports: filter.observe_ports().expect("the ports"),
        joins_any_bridge: false,
    }];
    filter.ensure(&config).expect("the rules");
    let [(starting, task), (standalone, _)] =
        [(0, 3), (1, 4)].map(|(bridge, number)| bridged(&mut bed, &filter, bridge, number));
    assert_path(&starting, &other, "203.0.113.1:9", true);
    assert_path(&starting, &earlier, "172.30.0.2:9", false);
    for (sender, is_open) in [(&earlier, true), (&standalone, true), (&starting, false)] {
        assert_path(sender, &host, "192.0.2.1:9", is_open);
    }
    let config = TaskFilterConfig { tasks: vec![task], starts: vec![], ..config };
    filter.ensure(&config).expect("the rules");
    ip(&format!("netns exec {} nft flush ruleset", bed.full_name("h1")));
    filter.ensure(&config).expect("the rules");
    assert_path(&starting, &host, "192.0.2.1:9", false);
    filter.ensure(&TaskFilterConfig::default()).expect("no rules");
    assert_path(&starting, &host, "192.0.2.1:9", true);
}

#[test]
#[ignore = "needs root"]
fn a_task_on_the_ingress_network_is_known_by_an_address_that_it_cannot_change() {
    let (mut bed, mut filter, mut config) = setup();
    let [host, other] = ["h1", "h2"].map(|name| bed.pin(name));
    let addresses = [3, 4].map(|number| Ipv4Addr::new(10, 0, 1, number));
    let mut state = desired(1, &addresses.map(|address| (1, address)), &[]);
    state.mesh = Some(Mesh { network: NET.into(), ports: BTreeMap::new(), snat_address: None });
    assert!(bed.planes[0].ensure(&state).errors.is_empty());
    let [restricted, control] = addresses.map(|address| bed.container(1, address));
    let names = ["c3", "c4"].map(|name| bed.full_name(name));
    names.iter().for_each(|name| ip(&format!("-n {name} route add default via 10.0.1.1")));
    config.tasks = vec![FilteredTask {
        ingress_addresses: vec![addresses[0].into()],
        ..FilteredTask::default()
    }];
    filter.ensure(&config).expect("the rules");
    for (receiver, to, is_open) in [
        (&other, "203.0.113.1:9", true),
        (&host, "192.0.2.1:53", false),
        (&other, "192.0.2.2:9", false),
    ] {
        assert_path(&control, receiver, to, true);
        assert_path(&restricted, receiver, to, is_open);
    }
    ip(&format!("-n {} addr add 10.0.1.4/32 dev eth0", names[0]));
    ip(&format!("-n {} route replace default via 10.0.1.1 src 10.0.1.4", names[0]));
    assert_path(&restricted, &host, "192.0.2.1:9", true);
    state.checks_ingress_sources = true;
    assert!(bed.planes[0].update(&state).errors.is_empty());
    assert_path(&restricted, &host, "192.0.2.1:9", false);
    assert_path(&control, &host, "192.0.2.1:9", true);
}
