//! Tests a dual-stack network with two IPv4 subnets over an IPv6-only underlay.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::testbed::{NET, Testbed, desired, ip, query, serve_at};
use swarm_dataplane::{DesiredState, Mesh, Netns, Peer, Protocol, PublishedPort, Report, Subnet};

const ONE: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
const TWO: Ipv4Addr = Ipv4Addr::new(10, 0, 9, 4);
const ANY: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

fn v6(last: u16) -> Ipv6Addr {
    Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, last)
}

fn wire(node: u16) -> IpAddr {
    Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, node).into()
}

/// One task per node, behind the VIP `fd00::2` and a published port.
fn dual(node: u16) -> DesiredState {
    let mut desired = desired(node, &[(1, ONE), (2, TWO)], &[]);
    (desired.vtep, desired.nodes) =
        (wire(node), BTreeMap::from([(3 - node, Peer { vtep: wire(3 - node) })]));
    let network = desired.networks.get_mut(NET).expect("the network");
    network.mtu = 1430;
    let subnet =
        |range: &str, gateway: IpAddr| Subnet { range: range.parse().expect("a subnet"), gateway };
    network.subnets.extend([
        subnet("10.0.9.0/24", Ipv4Addr::new(10, 0, 9, 1).into()),
        subnet("fd00::/64", v6(1).into()),
    ]);
    for (on, task) in [(1, v6(3).into()), (2, v6(4).into())] {
        if on == node {
            network.local.insert(task);
        } else {
            network.remote.insert(task, on);
        }
    }
    let tasks = BTreeSet::from([v6(3).into(), v6(4).into()]);
    network.services.insert(v6(2).into(), tasks.clone());
    let backends = tasks.into_iter().chain([ONE.into(), TWO.into()]).collect();
    let ports = BTreeMap::from([((Protocol::Tcp, 8080), PublishedPort::new(80, backends))]);
    desired.mesh = Some(Mesh { network: NET.into(), ports, snat_address: None });
    desired
}

fn ensure(bed: &mut Testbed) -> Vec<Report> {
    (1..).zip(&mut bed.planes).map(|(node, plane)| plane.ensure(&dual(node))).collect()
}

fn dual_stack_testbed() -> (Testbed, Netns, Netns) {
    let mut bed = Testbed::new();
    for node in [1, 2] {
        ip(&format!(
            "-n {} addr add {}/64 dev wire nodad",
            bed.full_name(&format!("h{node}")),
            wire(node)
        ));
    }
    for report in ensure(&mut bed) {
        assert_eq!((report.errors, report.warnings), (vec![], vec![]));
    }
    let one = bed.dual_container(1, ONE, v6(3));
    let two = bed.dual_container(2, TWO, v6(4));
    (bed, one, two)
}

#[test]
#[ignore = "needs root"]
fn tasks_reach_each_other_in_both_families_and_across_subnets() {
    let (mut bed, one, two) = dual_stack_testbed();
    let is_reached = || crate::forged::reaches(&one, v6(3).into(), &two, (v6(4), 80).into());
    assert!(!is_reached(), "tasks reach each other on the ingress network");
    let overlay = |node| DesiredState { mesh: None, ..dual(node) };
    for (node, plane) in (1..).zip(&mut bed.planes) {
        assert_eq!(plane.ensure(&overlay(node)).errors, Vec::<String>::new());
    }
    let servers = [serve_at(&one, ANY, "one", 80, 4), serve_at(&two, ANY, "two", 80, 6)];
    assert_eq!(query(&one, (TWO, 80)), "two 10.0.1.3");
    assert_eq!(query(&two, (ONE, 80)), "one 10.0.9.4");
    assert_eq!(query(&one, (v6(4), 80)), "two fd00::3");
    assert_eq!(query(&two, (v6(3), 80)), "one fd00::4");
    let mut answers: Vec<_> = (0..4).map(|_| query(&one, (v6(2), 80))).collect();
    answers.sort();
    // A hairpin connection has the router's source address.
    assert_eq!(answers, ["one fd00::1", "one fd00::1", "two fd00::3", "two fd00::3"]);
    // Remove one backend.
    let mut fewer = overlay(1);
    fewer
        .networks
        .get_mut(NET)
        .expect("the network")
        .services
        .insert(v6(2).into(), BTreeSet::from([v6(4).into()]));
    let report = bed.planes[0].ensure(&fewer);
    assert_eq!((report.added, report.errors), (1, vec![]));
    assert_eq!(
        [query(&one, (v6(2), 80)), query(&one, (v6(2), 80))],
        ["two fd00::3", "two fd00::3"]
    );
    for server in servers {
        server.join().expect("a server that does not panic");
    }
}

#[test]
#[ignore = "needs root"]
fn external_changes_are_repaired() {
    let (mut bed, ..) = dual_stack_testbed();
    assert_eq!(ensure(&mut bed), vec![Report::default(); 2]);
    let namespace = bed.planes[0].namespace(NET).expect("the network's namespace");
    let run = |command: &str| {
        let words: Vec<_> = command.split_whitespace().collect();
        let status =
            namespace.enter(|| Ok(std::process::Command::new(words[0]).args(&words[1..]).status()));
        assert!(status.expect("a namespace").expect("a program").success(), "{command}");
    };
    run("ip -6 route del fd00::4/128");
    run("ip -6 route add fd00::77/128 dev lo");
    run("ip addr del fd00::1/128 dev t0a000103");
    run("nft flush chain ip6 swarm pre");
    let compared = bed.planes[0]
        .compare(&dual(1))
        .remove(NET)
        .expect("the network")
        .expect("the kernel state is readable");
    let wrong =
        |kind: &str| (compared[kind].missing.join(", "), compared[kind].unexpected.join(", "));
    let text = |missing: &str, unexpected: &str| (missing.to_owned(), unexpected.to_owned());
    assert_eq!(
        wrong("routes"),
        text("fd00::4/128 via fe80::fe:ff:fe00:2 dev vx0", "fd00::77/128 dev lo")
    );
    assert_eq!(wrong("addresses"), text("fd00::1/128 dev t0a000103", ""));
    assert_eq!(wrong("nftables"), text("table ip6 swarm", "table ip6 swarm (modified externally)"));
    let report = ensure(&mut bed).remove(0);
    assert_eq!((report.added, report.removed, report.repairs.len()), (3, 1, 4), "{report:?}");
    assert_eq!(ensure(&mut bed), vec![Report::default(); 2]);
}

#[test]
#[ignore = "needs root"]
fn a_published_port_preserves_the_ipv6_client_address() {
    let (mut bed, one, two) = dual_stack_testbed();
    let client = bed.pin("client");
    let entry = bed.full_name("h1");
    let external_client = bed.full_name("client");
    ip(&format!("-n {external_client} link add eth0 type veth peer name out netns {entry}"));
    for (host, device, last) in [(&external_client, "eth0", 2), (&entry, "out", 1)] {
        ip(&format!("-n {host} addr add 2001:db8:1::{last}/64 dev {device} nodad"));
        ip(&format!("-n {host} link set {device} up"));
    }
    let servers = [serve_at(&one, ANY, "one", 80, 3), serve_at(&two, ANY, "two", 80, 3)];
    let at: Ipv6Addr = "2001:db8:1::1".parse().expect("an address");
    let mut answers: Vec<_> = (0..4).map(|_| query(&client, (at, 8080))).collect();
    answers.sort();
    assert_eq!(
        answers,
        ["one 2001:db8:1::2", "one 2001:db8:1::2", "two 2001:db8:1::2", "two 2001:db8:1::2"]
    );
    // The port also works from the host's loopback address.
    let host = bed.pin("h1");
    let mut answers: Vec<_> = (0..2).map(|_| query(&host, (Ipv6Addr::LOCALHOST, 8080))).collect();
    answers.sort();
    assert!(
        answers[0].starts_with("one fdfe:7377:72") && answers[1].starts_with("two fdfe:7377:72"),
        "{answers:?}"
    );
    for server in servers {
        server.join().expect("a server that does not panic");
    }
}
