//! Tests the isolation rules that depend on the host's bridges. The cluster tests cover the table
//! in the guide.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use crate::forged::reaches;
use crate::host::sh;
use crate::testbed::{NET, Testbed, desired, ip};
use swarm_dataplane::{Mesh, Netns, Report};

const TASK: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);

/// Creates a bridge on host 1 with a container at 172.30.`number`.2.
pub(crate) fn bridged(bed: &mut Testbed, bridge: &str, number: u8) -> (Netns, IpAddr) {
    let container = bed.pin(bridge);
    let host = bed.full_name("h1");
    let name = bed.full_name(bridge);
    ip(&format!("-n {host} link add {bridge} up type bridge"));
    ip(&format!("-n {host} addr add 172.30.{number}.1/24 dev {bridge}"));
    ip(&format!(
        "-n {host} link add port{number} up master {bridge} type veth peer name eth0 netns {name}"
    ));
    ip(&format!("-n {name} addr add 172.30.{number}.2/24 dev eth0"));
    ip(&format!("-n {name} link set eth0 up"));
    ip(&format!("-n {name} route add default via 172.30.{number}.1"));
    (container, IpAddr::from([172, 30, number, 2]))
}

#[test]
#[ignore = "needs root"]
fn containers_are_confined_and_machines_behind_a_bridge_are_not() {
    let mut bed = Testbed::new();
    let other = bed.pin("h2");
    let [gateway, renamed, lan] = [("docker_gwbridge", 1), ("shop0", 2), ("br-lan", 3)]
        .map(|(name, number)| bridged(&mut bed, name, number));
    // Any port that is not a veth device leads to other machines.
    ip(&format!(
        "-n {} link add uplink master br-lan type vxlan id 7 dstport 9",
        bed.full_name("h1")
    ));
    // The netlink library cannot decode a device with such an alias.
    sh(&bed.pin("h1"), r#"ip link set uplink alias "$(printf 'B\374ro')""#);
    ip(&format!("-n {} route add default via 192.0.2.1", bed.full_name("h2")));
    // The host is the router of those machines.
    ip(&format!("netns exec {} sysctl -w net.ipv4.ip_forward=1", bed.full_name("h1")));
    let mut state = desired(1, &[(1, TASK)], &[]);
    state.mesh = Some(Mesh { network: NET.into(), ports: BTreeMap::new(), snat_address: None });
    let report = bed.planes[0].ensure(&state);
    assert_eq!((report.errors, report.warnings), (vec![], vec![]));
    // The bridges of a default name need no pass.
    let new = bridged(&mut bed, "br-0123456789ab", 4);
    let task = (bed.container(1, TASK), IpAddr::from(TASK));
    ip(&format!("-n {} route add default via 10.0.1.1", bed.full_name("c3")));
    let node = (other, IpAddr::from([192, 0, 2, 2]));
    for (path, (sender, from), (receiver, to), port, is_open) in [
        ("from a renamed bridge to another port", &renamed, &node, 4790, true),
        ("from a renamed bridge to VXLAN", &renamed, &node, 4789, false),
        ("from a new bridge to another port", &new, &node, 4790, true),
        ("from a new bridge to VXLAN", &new, &node, 4789, false),
        ("from a machine to VXLAN", &lan, &node, 4789, true),
        ("from the ingress network to a machine", &task, &lan, 80, true),
        ("from the ingress network to a new bridge", &task, &new, 80, false),
        ("from a machine to a task's gateway address", &lan, &gateway, 80, false),
    ] {
        assert_eq!(reaches(sender, *from, receiver, (*to, port).into()), is_open, "{path}");
    }
    assert_eq!(bed.planes[0].ensure(&state), Report::default());
}
