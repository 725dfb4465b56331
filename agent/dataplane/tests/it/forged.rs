//! Tests that forged VXLAN packets for the routing mesh reach neither the host nor the networks
//! behind it.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use crate::testbed::{NET, Testbed, desired, ip};
use swarm_dataplane::{MESH_VNI, Mesh, Netns};

const TASK: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 4);
/// A private address of the host, and an address behind the host.
const INNER: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);
const BEHIND: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 17);

/// Creates a VXLAN device on host 2 that sends to `mac` on host 1.
fn forger(bed: &Testbed, device: &str, vni: u32, mac: &str, to: &[Ipv4Addr]) {
    let name = bed.full_name("h2");
    ip(&format!(
        "-n {name} link add {device} type vxlan id {vni} local 192.0.2.2 remote 192.0.2.1 dstport 4789"
    ));
    ip(&format!("-n {name} link set {device} up"));
    for address in to {
        ip(&format!("-n {name} route add {address}/32 dev {device}"));
        ip(&format!("-n {name} neigh add {address} lladdr {mac} dev {device} nud permanent"));
    }
}

/// Returns whether a datagram arrives. The link is local, so a short timeout suffices.
pub(crate) fn reaches(sender: &Netns, from: IpAddr, receiver: &Netns, to: SocketAddr) -> bool {
    let open = |namespace: &Netns, at: SocketAddr| {
        namespace.enter(|| Ok(UdpSocket::bind(at).expect("a socket"))).expect("a namespace")
    };
    let ours = open(sender, (from, 0).into());
    let theirs = open(receiver, to);
    theirs.set_read_timeout(Some(Duration::from_millis(300))).expect("a timeout");
    ours.send_to(b"?", to).expect("a route");
    match theirs.recv(&mut [0]) {
        Ok(_) => true,
        Err(error) if error.kind() == ErrorKind::WouldBlock => false,
        Err(error) => panic!("{error}"),
    }
}

#[test]
#[ignore = "needs root"]
fn forged_packets_are_dropped() {
    let mut bed = Testbed::new();
    let prefix = bed.prefix(1).to_string();
    let host = bed.pin("h1");
    let other = bed.pin("h2");
    let behind = bed.pin("behind");
    let host_name = bed.full_name("h1");
    let other_name = bed.full_name("h2");
    let behind_name = bed.full_name("behind");
    // Disable reverse path filtering, so that only the nftables rules can drop the packets.
    for setting in ["all", "default"] {
        let path = format!("/proc/sys/net/ipv4/conf/{setting}/rp_filter");
        host.enter(|| Ok(std::fs::write(path, "0"))).expect("a namespace").expect("a setting");
    }
    let mut state = desired(1, &[(2, TASK)], &[]);
    state.mesh = Some(Mesh { network: NET.into(), ports: BTreeMap::new(), snat_address: None });
    assert_eq!(bed.planes[0].ensure(&state).errors, Vec::<String>::new());
    ip(&format!("-n {host_name} addr add {INNER}/32 dev lo"));
    ip(&format!("-n {host_name} link add inside type veth peer name inside netns {behind_name}"));
    for (name, address) in [(&host_name, "203.0.113.18/30"), (&behind_name, "203.0.113.17/30")] {
        ip(&format!("-n {name} addr add {address} dev inside"));
        ip(&format!("-n {name} link set inside up"));
    }
    ip(&format!("-n {behind_name} route add default via 203.0.113.18"));
    ip(&format!("-n {other_name} addr add {TASK}/32 dev lo"));
    forger(&bed, "entry", MESH_VNI, "02:ff:00:00:00:01", &[INNER, BEHIND]);
    forger(&bed, "ingress", 4100, "02:fe:00:00:00:01", &[Ipv4Addr::new(203, 0, 113, 10)]);
    ip(&format!("-n {host_name} addr add 203.0.113.10/32 dev lo"));

    let foreign = IpAddr::from([192, 0, 2, 2]);
    let gets_in = |sender: IpAddr, to: Ipv4Addr, port: u16| {
        let receiver = if to == BEHIND { &behind } else { &host };
        reaches(&other, sender, receiver, (to, port).into())
    };
    let paths = [
        ("through the mesh device", foreign, INNER, 80),
        ("through the mesh device, as a task", TASK.into(), INNER, 80),
        // The VXLAN port is exempt from conntrack on other devices.
        ("through the mesh device, as a packet between hosts", TASK.into(), BEHIND, 4789),
        ("by the ingress network", foreign, Ipv4Addr::new(203, 0, 113, 10), 80),
    ];
    for (path, sender, to, port) in paths {
        assert!(!gets_in(sender, to, port), "{path}");
    }
    // IPv6 is off on the mesh device, which prevents neighbour discovery and router advertisements.
    let is_off = host.enter(|| {
        Ok(std::fs::read_to_string(format!("/proc/sys/net/ipv6/conf/{prefix}in/disable_ipv6")))
    });
    assert!(
        is_off.expect("a namespace").is_ok_and(|is_off| is_off.trim() == "1"),
        "IPv6 is enabled on the mesh device"
    );
    // Control: without the rules the packets arrive.
    let network = bed.planes[0].namespace(NET).expect("the network's namespace");
    for (namespace, table) in
        [(&host, prefix.as_str()), (&host, &format!("{prefix}-isolation")), (&network, "swarm")]
    {
        let removed = namespace.enter(|| {
            Ok(std::process::Command::new("nft").args(["delete", "table", "ip", table]).status())
        });
        assert!(removed.expect("a namespace").expect("nft").success());
    }
    for (path, sender, to, port) in paths {
        assert!(gets_in(sender, to, port), "{path}, with no rules");
    }
}
