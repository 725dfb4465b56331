//! Tests what host 1 forwards between a neighbour and the LAN behind it. The cluster tests add real
//! engines.

use std::fs;
use std::net::{IpAddr, Ipv6Addr, SocketAddrV6};
use std::time::{Duration, Instant};

use crate::forged::reaches;
use crate::host::{published, sh};
use crate::isolation::bridged;
use crate::testbed::{NET, Testbed};
use socket2::{Domain, Protocol, Socket, Type};
use swarm_dataplane::{DesiredState, HostForwarding, Netns, Report, Subnet};

const TIMEOUT: Duration = Duration::from_secs(10);
const CLOSED: [bool; 2] = [false, false];
const OPEN: [bool; 2] = [true, true];

/// Host 1 after a boot, between two machines that use it as their router.
struct Site {
    bed: Testbed,
    host: Netns,
    neighbour: Netns,
    lan: Netns,
    /// The host's file system.
    root: tempfile::TempDir,
}

impl Site {
    fn new() -> Self {
        let mut bed = Testbed::new();
        let host = bed.pin("h1");
        sh(
            &host,
            "sysctl --quiet net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0 net.ipv6.conf.default.accept_dad=0",
        );
        let neighbour = add_machine(&mut bed, "neighbour", 1);
        let lan = add_machine(&mut bed, "lan", 2);

        let root = tempfile::tempdir().expect("a directory");
        fs::create_dir(root.path().join("run")).expect("a directory");
        fs::create_dir(root.path().join("etc")).expect("a directory");
        Self { bed, host, neighbour, lan, root }
    }

    /// Replaces the agent. The new one has run no pass yet.
    fn start_agent(&mut self) -> HostForwarding {
        let forwarding = self
            .host
            .enter(|| HostForwarding::open(self.bed.prefix(1), self.root.path()))
            .expect("a readable kernel");
        self.bed.planes[0] =
            self.bed.plane(1, self.host.clone()).with_forwarding(forwarding.clone());
        forwarding
    }

    fn run_pass(&mut self) -> Report {
        let report = self.bed.planes[0].ensure(&dual_stack_mesh());
        assert!(report.errors.is_empty() && report.warnings.is_empty(), "{report:?}");
        report
    }

    /// Returns whether the neighbour reaches the LAN over IPv4 and over IPv6.
    fn routes(&self) -> [bool; 2] {
        [("172.20.1.2", "172.20.2.2"), ("fd20:1::2", "fd20:2::2")].map(|(from, to)| {
            reaches(&self.neighbour, parse(from), &self.lan, (parse(to), 80).into())
        })
    }

    /// Runs a command of iptables for both address families.
    fn iptables(&self, arguments: &str) {
        sh(&self.host, &format!("iptables -w {arguments}; ip6tables -w {arguments}"));
    }

    fn turn_forwarding_on(&self) {
        sh(&self.host, "sysctl --quiet net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1");
    }
}

fn parse(address: &str) -> IpAddr {
    address.parse().expect("an address")
}

/// The machine has 172.20.`number`.2 and fd20:`number`::2, and the host's device has its name. Both
/// know their neighbour's MAC address.
fn add_machine(bed: &mut Testbed, name: &str, number: u8) -> Netns {
    let machine = bed.pin(name);
    let configure = |device: &str, own: u8, other: u8| {
        format!(
            "ip link set {device} address 02:00:00:00:0{number}:0{own} up
             ip address add 172.20.{number}.{own}/24 dev {device}; ip address add fd20:{number}::{own}/64 dev {device} nodad
             ip neighbour replace fd20:{number}::{other} lladdr 02:00:00:00:0{number}:0{other} dev {device}"
        )
    };

    let link = format!("ip link add {name} type veth peer name eth0 netns {}", bed.full_name(name));
    sh(&bed.pin("h1"), &format!("{link}; {}", configure(name, 1, 2)));
    sh(&machine, &configure("eth0", 2, 1));
    sh(
        &machine,
        &format!(
            "ip route add default via 172.20.{number}.1; ip route add default via fd20:{number}::1"
        ),
    );
    machine
}

fn dual_stack_mesh() -> DesiredState {
    let mut state = published();
    let subnet =
        Subnet { range: "fd00::/64".parse().expect("a subnet"), gateway: parse("fd00::1") };
    state.networks.get_mut(NET).expect("the network").subnets.push(subnet);
    state
}

#[test]
#[ignore = "needs root"]
fn the_drop_outlasts_a_flush_a_restart_and_a_leave() {
    let mut site = Site::new();
    site.start_agent();
    site.run_pass();
    assert_eq!(site.routes(), CLOSED);
    assert_eq!(site.run_pass(), Report::default());

    sh(&site.host, "nft flush ruleset");
    assert_eq!(site.routes(), OPEN);
    site.start_agent();
    site.run_pass();
    assert_eq!(site.routes(), CLOSED);

    site.bed.planes[0].clear().unwrap();
    assert_eq!(site.routes(), CLOSED);

    site.iptables("-F");
    assert_eq!(site.bed.planes[0].maintain_forwarding().unwrap().repairs.len(), 2);
    assert_eq!(site.routes(), CLOSED);
}

#[test]
#[ignore = "needs root"]
fn forwarding_stays_off_while_the_drop_fails() {
    let mut site = Site::new();
    // iptables refuses a table with a rule that it cannot express.
    sh(
        &site.host,
        "nft 'table ip filter { chain FORWARD { type filter hook forward priority 0; numgen inc mod 2 0 accept; }; }'",
    );

    let report = site.bed.planes[0].ensure(&published());

    assert!(
        report.warnings.iter().any(|warning| warning.starts_with("forwarding of IPv4: iptables")),
        "{report:?}"
    );
    assert_eq!(sh(&site.host, "cat /proc/sys/net/ipv4/ip_forward"), "0\n");
}

#[test]
#[ignore = "needs root"]
fn a_router_stays_one() {
    let mut site = Site::new();
    site.turn_forwarding_on();

    let forwarding = site.start_agent();
    site.run_pass();
    site.start_agent();
    site.run_pass();

    assert_eq!(site.routes(), OPEN);
    assert_eq!(forwarding.list_unexplained(), []);
}

#[test]
#[ignore = "needs root"]
fn a_device_that_routed_on_its_own_goes_on() {
    let mut site = Site::new();
    sh(&site.host, "sysctl --quiet net.ipv4.conf.neighbour.forwarding=1");

    site.start_agent();
    site.run_pass();
    site.start_agent();
    site.run_pass();

    assert_eq!(site.routes(), [true, false]);
    assert!(!reaches(
        &site.lan,
        parse("172.20.2.2"),
        &site.neighbour,
        (parse("172.20.1.2"), 81).into()
    ));
}

#[test]
#[ignore = "needs root"]
fn a_rule_or_a_setting_makes_a_router_later() {
    let mut site = Site::new();
    site.start_agent();
    site.run_pass();

    site.iptables("-A FORWARD -i neighbour -j ACCEPT");
    assert_eq!(site.run_pass(), Report::default());
    assert_eq!(site.routes(), OPEN);

    site.iptables("-D FORWARD -i neighbour -j ACCEPT");
    fs::write(site.root.path().join("etc/sysctl.conf"), "net.ipv6.conf.all.forwarding=1").unwrap();
    site.run_pass();
    assert_eq!(site.routes(), [false, true]);
}

#[test]
#[ignore = "needs root"]
fn the_agent_takes_over_when_a_flush_takes_the_policy_of_the_engine() {
    let mut site = Site::new();
    site.turn_forwarding_on();
    site.iptables("-P FORWARD DROP");
    site.start_agent();
    site.run_pass();

    sh(&site.host, "nft flush ruleset");
    site.run_pass();

    assert_eq!(site.routes(), CLOSED);
}

#[test]
#[ignore = "needs root"]
fn the_forwarding_of_an_agent_without_a_record_waits_for_an_answer() {
    let mut site = Site::new();
    site.turn_forwarding_on();
    // This agent creates the uplink, and keeps no record.
    site.run_pass();
    let forwarding = site.start_agent();
    site.bed.planes[0].maintain_forwarding().unwrap();
    assert_eq!(site.routes(), OPEN);

    for question in forwarding.list_unexplained() {
        sh(&site.host, &question.drop_command);
    }
    site.bed.planes[0].maintain_forwarding().unwrap();

    assert_eq!(site.routes(), CLOSED);
    assert_eq!(forwarding.list_unexplained(), []);
}

#[test]
#[ignore = "needs root"]
fn guests_reach_the_outside_and_a_bridge_goes_on_switching() {
    let mut site = Site::new();
    let [default, renamed, external] = [("docker0", 1), ("shop0", 2), ("br-lan", 3)]
        .map(|(name, number)| bridged(&mut site.bed, name, number));
    let second = site.bed.pin("second");
    // Any port that is not a veth device leads to other machines.
    sh(&site.host, "ip link add uplink master br-lan type vxlan id 7 dstport 9");
    sh(
        &site.host,
        &format!(
            "ip link add second up master br-lan type veth peer name eth0 netns {}",
            site.bed.full_name("second")
        ),
    );
    sh(&second, "ip address add 172.30.3.3/24 dev eth0; ip link set eth0 up");

    site.run_pass();

    let second = (second, parse("172.30.3.3"));
    let lan = (site.lan.clone(), parse("172.20.2.2"));
    for (path, (sender, from), (receiver, to), is_open) in [
        ("from the default bridge", &default, &lan, true),
        ("from a renamed bridge", &renamed, &lan, true),
        ("within a bridge of machines", &external, &second, true),
        ("from a bridge of machines", &external, &lan, false),
        ("to an unpublished port", &lan, &default, false),
    ] {
        assert_eq!(reaches(sender, *from, receiver, (*to, 80).into()), is_open, "{path}");
    }
    assert_eq!(site.run_pass(), Report::default());
}

#[test]
#[ignore = "needs root"]
fn ipv6_is_forwarded_for_a_bridge_of_the_agent_behind_the_drop() {
    let mut site = Site::new();
    let forwarding = site.start_agent();

    site.host.enter(|| forwarding.prepare_ipv6_bridge()).unwrap();

    // dockerd 29 requires both switches if its backend is nftables.
    let switches = "cd /proc/sys/net/ipv6/conf; cat all/forwarding default/forwarding";
    assert_eq!(sh(&site.host, switches).trim(), "1\n1");
    site.turn_forwarding_on();
    assert_eq!(site.routes(), [true, false]);
}

#[test]
#[ignore = "needs root"]
fn the_host_keeps_and_renews_its_advertised_route() {
    let mut site = Site::new();
    sh(&site.neighbour, "ip address add fe80::2/64 dev eth0 nodad");
    learn_default_route(&site);

    site.run_pass();
    assert!(has_default_route(&site));

    // A network manager configures the device again.
    sh(&site.host, "sysctl --quiet net.ipv6.conf.neighbour.accept_ra=1; ip -6 route flush default");
    site.run_pass();
    learn_default_route(&site);
}

fn has_default_route(site: &Site) -> bool {
    sh(&site.host, "ip -6 route show default").contains("proto ra")
}

/// The neighbour advertises itself as a router until the host has the route.
fn learn_default_route(site: &Site) {
    // The kernel fills in the checksum. The lifetime is 1,800 s.
    const ADVERTISEMENT: [u8; 16] = [134, 0, 0, 0, 64, 0, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0];
    let socket = site
        .neighbour
        .enter(|| {
            Ok(Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6)).expect("a socket"))
        })
        .expect("a namespace");
    socket.bind_device(Some(b"eth0")).expect("the device");
    socket.set_multicast_hops_v6(255).expect("a hop limit");
    let all_nodes = SocketAddrV6::new(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1), 0, 0, 0);

    let deadline = Instant::now() + TIMEOUT;
    while !has_default_route(site) {
        assert!(Instant::now() < deadline, "the host ignores the advertisements");
        socket.send_to(&ADVERTISEMENT, &all_nodes.into()).expect("a link");
    }
}
