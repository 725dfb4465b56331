//! Tests the routing mesh together with other listeners, connections and iptables rules on the
//! host.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use crate::testbed::{NET, Testbed, desired, ip, query, serve, serve_at};
use socket2::{Domain, Socket, Type};
use swarm_dataplane::{DesiredState, Mesh, Netns, Protocol, PublishedPort, Report};

const ONE: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
/// The addresses of host 1 towards host 2 and towards the external client.
const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const ENTRY: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);

/// Node 1 with a task behind port 8080.
pub(crate) fn published() -> DesiredState {
    let mut state = desired(1, &[(1, ONE)], &[]);
    let ports = BTreeMap::from([(
        (Protocol::Tcp, 8080),
        PublishedPort::new(80, BTreeSet::from([ONE.into()])),
    )]);
    state.mesh = Some(Mesh { network: NET.into(), ports, snat_address: None });
    state
}

pub(crate) fn task(bed: &mut Testbed) -> Netns {
    let task = bed.container(1, ONE);
    ip(&format!("-n {} route add default via 10.0.1.1", bed.full_name("c3")));
    task
}

#[test]
#[ignore = "needs root"]
fn a_port_in_use_on_loopback_is_published_on_other_addresses() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let loopback = Ipv4Addr::new(127, 0, 0, 53);
    let own = serve_at(&host, loopback.into(), "own", 8080, 1);
    let report = bed.planes[0].ensure(&published());
    assert_eq!((report.errors.len(), report.warnings.len()), (0, 1), "{report:?}");
    assert!(
        report.warnings[0].starts_with("published port 8080/tcp is not open on loopback addresses"),
        "{report:?}"
    );
    let task = task(&mut bed);
    let server = serve(&task, "one", 80, 2);
    assert_eq!(query(&host, (HOST, 8080)), "one 192.0.2.1");
    assert_eq!(query(&host, (loopback, 8080)), "own 127.0.0.1");
    own.join().expect("a server that does not panic");
    // The loopback listener has closed.
    let report = bed.planes[0].ensure(&published());
    assert!(
        report.errors.is_empty() && report.warnings.is_empty() && report.added > 0,
        "{report:?}"
    );
    assert!(query(&host, (loopback, 8080)).starts_with("one "));
    server.join().expect("a server that does not panic");
    assert_eq!(bed.planes[0].ensure(&published()), Report::default());
}

#[test]
#[ignore = "needs root"]
fn a_connection_from_a_published_port_does_not_close_it() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let other = bed.pin("h2");
    let listener = other
        .enter(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)).expect("a free port")))
        .expect("a namespace");
    let connect = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 8080)).into())?;
        socket.connect(&SocketAddr::from((Ipv4Addr::new(192, 0, 2, 2), 80)).into())?;
        std::io::Result::Ok(socket)
    };
    let connection = host.enter(|| Ok(connect())).expect("a namespace").expect("a connection");
    // The connection exists before the agent starts.
    let report = bed.planes[0].ensure(&published());
    assert_eq!((report.errors, report.warnings), (vec![], vec![]));
    let task = task(&mut bed);
    let server = serve(&task, "one", 80, 1);
    assert_eq!(query(&host, (HOST, 8080)), "one 192.0.2.1");
    server.join().expect("a server that does not panic");
    drop((connection, listener));
}

#[test]
#[ignore = "needs root"]
fn a_published_port_stays_ours_while_the_agent_restarts() {
    let mut bed = Testbed::new();
    let client = bed.external_client();
    let host = bed.pin("h1");
    assert_eq!(bed.planes[0].ensure(&published()).errors, Vec::<String>::new());
    let mut state = published();
    state
        .mesh
        .as_mut()
        .expect("a mesh")
        .ports
        .insert((Protocol::Tcp, 8081), PublishedPort::new(80, BTreeSet::new()));
    assert_eq!(bed.planes[0].update(&state).errors, Vec::<String>::new());
    let task = task(&mut bed);
    let server = serve(&task, "one", 80, 4);
    bed.planes[0] = bed.plane(1, host.clone());
    // A process that another test starts holds a copy of the reservation for a moment.
    let bind = |port| {
        (0..10_000).find_map(|_| {
            host.enter(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))).ok()?.ok()
        })
    };
    let _intruders = [8080, 8081].map(|port| bind(port).expect("a port without a reservation"));
    let expect_no_intrusion = || {
        for (from, to) in [(&client, ENTRY), (&host, Ipv4Addr::LOCALHOST)] {
            assert!(query(from, (to, 8080)).starts_with("one "));
            let refused = from.enter(|| {
                Ok(TcpStream::connect_timeout(&(to, 8081).into(), Duration::from_secs(10)))
            });
            assert_eq!(
                refused.expect("a namespace").map_err(|error| error.kind()).err(),
                Some(ErrorKind::ConnectionRefused)
            );
        }
    };
    expect_no_intrusion();
    // A reboot removes the rules.
    sh(&host, "nft flush ruleset");
    let report = bed.planes[0].ensure(&state);
    assert!(
        report.warnings[0].starts_with("published port 8080/tcp is open, but another program"),
        "{report:?}"
    );
    expect_no_intrusion();
    server.join().expect("a server that does not panic");
    // A port that the node has given up belongs to the other program.
    assert_eq!(bed.planes[0].update(&published()).errors, Vec::<String>::new());
    let report = bed.planes[0].update(&state);
    assert!(
        report.warnings[1].starts_with("published port 8081/tcp cannot be opened"),
        "{report:?}"
    );
    client
        .enter(|| Ok(TcpStream::connect((ENTRY, 8081))))
        .expect("a namespace")
        .expect("a connection to the other program");
}

#[test]
#[ignore = "needs root"]
fn an_overriding_port_wins_over_dockers_rules_while_it_has_a_backend() {
    let mut bed = Testbed::new();
    let client = bed.external_client();
    let host = bed.pin("h1");
    let _dockerd = host
        .enter(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, 8080)).expect("a free port")))
        .expect("a namespace");
    sh(
        &host,
        &format!(
            "for chain in PREROUTING OUTPUT; do iptables -w -t nat -A $chain -p tcp --dport 8080 -j DNAT --to {HOST}:81; done"
        ),
    );
    let with_backends = |backends: &[Ipv4Addr]| {
        let mut state = published();
        let port = PublishedPort {
            target: 80,
            backends: backends.iter().map(|task| (*task).into()).collect(),
            overrides_docker: true,
        };
        state.mesh.as_mut().expect("a mesh").ports.insert((Protocol::Tcp, 8080), port);
        state
    };
    assert_eq!(bed.planes[0].ensure(&with_backends(&[])).errors, Vec::<String>::new());
    let task = task(&mut bed);
    let servers = [serve(&task, "ours", 80, 4), serve(&host, "dockers", 81, 2)];
    // The last step ends the override while dockerd still holds the port.
    for (state, expected, warnings) in [
        (with_backends(&[ONE]), "ours", 0),
        (with_backends(&[]), "dockers", 0),
        (published(), "ours", 1),
    ] {
        let report = bed.planes[0].update(&state);
        assert_eq!((report.errors.len(), report.warnings.len()), (0, warnings), "{report:?}");
        for from in [&client, &host] {
            assert_eq!(query(from, (ENTRY, 8080)).split(' ').next(), Some(expected));
        }
    }
    servers.into_iter().for_each(|server| server.join().expect("a server that does not panic"));
}

/// Runs a shell command in a namespace and returns its output.
pub(crate) fn sh(namespace: &Netns, command: &str) -> String {
    let output = namespace
        .enter(|| Ok(Command::new("sh").args(["-ec", command]).output()))
        .expect("a namespace")
        .expect("a shell");
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

#[test]
#[ignore = "needs root"]
fn the_mesh_passes_a_dropping_forward_chain_and_obeys_docker_user() {
    let mut bed = Testbed::new();
    let client = bed.external_client();
    let host = bed.pin("h1");
    let chain = format!("{}-forward", bed.prefix(1));
    sh(
        &host,
        "echo 1 >/proc/sys/net/ipv4/ip_forward; iptables -w -P FORWARD DROP; iptables -w -A FORWARD -j REJECT",
    );
    assert_eq!(bed.planes[0].ensure(&published()).errors, Vec::<String>::new());
    assert_eq!(bed.planes[0].ensure(&published()), Report::default());
    let task = task(&mut bed);
    let server = serve(&task, "one", 80, 2);
    assert_eq!(query(&client, (ENTRY, 8080)), "one 198.51.100.2");

    // dockerd creates DOCKER-USER later. The operator's rule keeps its precedence, and packets pass
    // DOCKER-USER once.
    sh(
        &host,
        "iptables -w -I FORWARD -s 203.0.113.9 -j DROP; iptables -w -N DOCKER-USER; iptables -w -I FORWARD -j DOCKER-USER",
    );
    assert_eq!(bed.planes[0].ensure(&published()), Report::default());
    let forward = sh(&host, "iptables -w -S FORWARD | cut -d ' ' -f 3- | sed -n 2,4p");
    assert_eq!(forward, format!("-j DOCKER-USER\n-s 203.0.113.9/32 -j DROP\n-j {chain}\n"));
    assert!(!sh(&host, &format!("iptables -w -S {chain}")).contains("DOCKER-USER"));

    sh(&host, "iptables -w -F");
    let compared =
        bed.planes[0].compare(&published()).remove(NET).expect("a network").expect("a comparison");
    assert_eq!(
        compared["nftables"].missing,
        [format!("iptables chain {chain}"), format!("iptables rule FORWARD -j {chain}")]
    );
    let repairs = bed.planes[0].ensure(&published()).repairs;
    let expected = compared["nftables"]
        .missing
        .iter()
        .map(|subject| format!("network {NET}: {subject} was missing and is restored"));
    assert_eq!(repairs, Vec::from_iter(expected));
    assert_eq!(query(&client, (ENTRY, 8080)), "one 198.51.100.2");
    server.join().expect("a server that does not panic");

    // FORWARD itself no longer leads to DOCKER-USER.
    sh(
        &host,
        "iptables -w -I DOCKER-USER -i out -p tcp -m conntrack --ctorigdstport 8080 -j REJECT --reject-with tcp-reset",
    );
    let refused = client
        .enter(|| Ok(TcpStream::connect_timeout(&(ENTRY, 8080).into(), Duration::from_secs(10))));
    assert_eq!(
        refused.expect("a namespace").map_err(|error| error.kind()).err(),
        Some(ErrorKind::ConnectionRefused)
    );
    bed.planes[0].clear().expect("an empty host");
    assert!(!sh(&host, "iptables -w -S").contains(&chain));
}

#[test]
#[ignore = "needs root"]
fn a_neighbour_cannot_route_to_a_task() {
    let mut bed = Testbed::new();
    let client = bed.external_client();
    assert_eq!(bed.planes[0].ensure(&published()).errors, Vec::<String>::new());
    let task = task(&mut bed);
    let server = serve(&task, "one", 80, 1);
    sh(&client, &format!("ip route add {ONE} via {ENTRY}"));
    let direct =
        client.enter(|| Ok(TcpStream::connect_timeout(&(ONE, 80).into(), Duration::from_secs(2))));
    assert_eq!(
        direct.expect("a namespace").map_err(|error| error.kind()).err(),
        Some(ErrorKind::TimedOut)
    );
    assert_eq!(query(&client, (ENTRY, 8080)), "one 198.51.100.2");
    server.join().expect("a server that does not panic");
}

#[test]
#[ignore = "needs root"]
fn each_repair_of_the_host_is_described() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let uplink = format!("{}up", bed.prefix(1));
    // A lasting warning must not hide the repairs.
    let _occupant = host
        .enter(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, 8080)).expect("a free port")))
        .expect("a namespace");
    assert_eq!(bed.planes[0].ensure(&published()).repairs, Vec::<String>::new());
    for (change, description) in [
        (
            "echo 0 >/proc/sys/net/ipv4/ip_forward".to_owned(),
            "sysctl net/ipv4/ip_forward=1 was changed".to_owned(),
        ),
        (
            format!("ip route del 10.0.1.0/24 table {}", bed.prefix(1).mesh_table()),
            "the route to 10.0.1.0/24 was missing".to_owned(),
        ),
        (format!("ip link set {uplink} down"), format!("the state of device {uplink} was changed")),
        (format!("ip address flush dev {uplink}"), "/30 was missing".to_owned()),
        (
            format!("nft delete table ip {}-isolation", bed.prefix(1)),
            "-isolation was changed".to_owned(),
        ),
        (
            format!("nft delete table ip {}", bed.prefix(1)),
            format!("nftables table ip {} was changed", bed.prefix(1)),
        ),
    ] {
        sh(&host, &change);
        let report = bed.planes[0].ensure(&published());
        assert!(
            report.repairs.iter().any(|repair| repair.contains(&description)),
            "{change}: {report:?}"
        );
        let report = bed.planes[0].ensure(&published());
        assert_eq!((report.added, report.warnings.len()), (0, 1), "{change}: {report:?}");
    }
}
