//! Tests the routing mesh together with other listeners, connections and iptables rules on the host.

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
fn published() -> DesiredState {
    let mut state = desired(1, &[(1, ONE)], &[]);
    let ports = BTreeMap::from([((Protocol::Tcp, 8080), PublishedPort { target: 80, backends: BTreeSet::from([ONE.into()]) })]);
    state.mesh = Some(Mesh { network: NET.into(), ports, snat_address: None });
    state
}

fn task(bed: &mut Testbed) -> Netns {
    let task = bed.container(1, ONE);
    ip(&format!("-n {} route add default via 10.0.1.1", bed.full_name("c3")));
    task
}

#[test]
fn a_port_in_use_on_loopback_is_published_on_other_addresses() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let loopback = Ipv4Addr::new(127, 0, 0, 53);
    let own = serve_at(&host, loopback.into(), "own", 8080, 1);
    let report = bed.planes[0].ensure(&published());
    assert_eq!((report.errors.len(), report.warnings.len()), (0, 1), "{report:?}");
    assert!(report.warnings[0].starts_with("published port 8080/tcp is not open on loopback addresses"), "{report:?}");
    let task = task(&mut bed);
    let server = serve(&task, "one", 80, 2);
    assert_eq!(query(&host, (HOST, 8080)), "one 192.0.2.1");
    assert_eq!(query(&host, (loopback, 8080)), "own 127.0.0.1");
    own.join().expect("a server that does not panic");
    // The loopback listener has closed.
    let report = bed.planes[0].ensure(&published());
    assert!(report.errors.is_empty() && report.warnings.is_empty() && report.added > 0, "{report:?}");
    assert!(query(&host, (loopback, 8080)).starts_with("one "));
    server.join().expect("a server that does not panic");
    assert_eq!(bed.planes[0].ensure(&published()), Report::default());
}

#[test]
fn a_connection_from_a_published_port_does_not_close_it() {
    let mut bed = Testbed::new();
    let (host, other) = (bed.pin("h1"), bed.pin("h2"));
    let listener = other.enter(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)).expect("a free port"))).expect("a namespace");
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
fn mesh_rules_come_after_docker_user_and_before_a_final_reject() {
    let mut bed = Testbed::new();
    let (client, host) = (bed.external_client(), bed.pin("h1"));
    let iptables = |arguments: &str| {
        let output = host.enter(|| Ok(Command::new("iptables").arg("-w").args(arguments.split_whitespace()).output()));
        let output = output.expect("a namespace").expect("iptables");
        assert!(output.status.success(), "iptables {arguments}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    };
    let (up, entry) = (format!("{}up", bed.prefix(1)), format!("{}in", bed.prefix(1)));
    let from_outside = "-s 198.51.100.2/32 -i out";
    for rule in [
        "-P FORWARD DROP",
        "-N DOCKER-USER",
        "-A FORWARD -j DOCKER-USER",
        "-A FORWARD -j REJECT",
        // Older agents put their rules here.
        &format!("-A DOCKER-USER -o {up} -j ACCEPT"),
        &format!("-A DOCKER-USER {from_outside} -j RETURN"),
        "-A DOCKER-USER -j RETURN",
    ] {
        iptables(rule);
    }
    assert_eq!(bed.planes[0].ensure(&published()).errors, Vec::<String>::new());
    assert_eq!(bed.planes[0].ensure(&published()), Report::default());
    let forward = iptables("-S FORWARD");
    let forward: Vec<_> = forward.lines().filter_map(|line| line.strip_prefix("-A FORWARD ")).collect();
    let ours = [&up, &entry].map(|device| [format!("-i {device} -j ACCEPT"), format!("-o {device} -j ACCEPT")]);
    assert_eq!((forward[0], forward.len()), ("-j DOCKER-USER", 6), "{forward:?}");
    assert!(ours.iter().flatten().all(|rule| forward[1..5].contains(&rule.as_str())), "{forward:?}");
    assert!(!iptables("-S DOCKER-USER").contains(&up));

    let task = task(&mut bed);
    let server = serve(&task, "one", 80, 2);
    assert_eq!(query(&client, (ENTRY, 8080)), "one 198.51.100.2");
    iptables(&format!("-I DOCKER-USER {from_outside} -p tcp -m conntrack --ctorigdstport 8080 -j REJECT --reject-with tcp-reset"));
    let refused = client.enter(|| Ok(TcpStream::connect_timeout(&(ENTRY, 8080).into(), Duration::from_secs(10))));
    assert_eq!(refused.expect("a namespace").map_err(|error| error.kind()).err(), Some(ErrorKind::ConnectionRefused));
    // When the jump to DOCKER-USER moves, the mesh's rules must follow it.
    iptables("-D DOCKER-USER 1");
    iptables("-D FORWARD -j DOCKER-USER");
    iptables("-A FORWARD -j DOCKER-USER");
    let report = bed.planes[0].ensure(&published());
    assert_eq!((report.added, report.repaired), (4, 4), "{report:?}");
    iptables("-D FORWARD -j REJECT");
    assert_eq!(bed.planes[0].ensure(&published()), Report::default());
    assert_eq!(query(&client, (ENTRY, 8080)), "one 198.51.100.2");
    server.join().expect("a server that does not panic");
    bed.planes[0].clear().expect("an empty host");
    assert!(!iptables("-S").contains(&up));
}
