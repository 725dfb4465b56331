//! Tests routing, VIPs, published ports and repairs on one network between two hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use crate::testbed::{NET, Testbed, desired, ip, query, serve};
use socket2::{Domain, Socket, Type};
use swarm_dataplane::{Mesh, Netns, Protocol, PublishedPort, Report};

const TIMEOUT: Duration = Duration::from_secs(10);
const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);
const ONE: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
const TWO: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 4);
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 5);

fn ensure(
    bed: &mut Testbed,
    tasks: &[(u16, Ipv4Addr)],
    services: &[(Ipv4Addr, &[Ipv4Addr])],
) -> Vec<Report> {
    let reports: Vec<_> = (1..)
        .zip(&mut bed.planes)
        .map(|(node, plane)| plane.ensure(&desired(node, tasks, services)))
        .collect();
    for report in &reports {
        assert_eq!(report.errors, Vec::<String>::new());
    }
    reports
}

#[test]
#[ignore = "needs root"]
fn tasks_reach_each_other_and_a_vip_balances_connections() {
    let mut bed = Testbed::new();
    let tasks = [(1, ONE), (2, TWO)];
    let services: [(_, &[_]); 1] = [(VIP, &[ONE, TWO])];
    ensure(&mut bed, &tasks, &services);
    let one = bed.container(1, ONE);
    let two = bed.container(2, TWO);

    let servers = [serve(&one, "one", 80, 6), serve(&two, "two", 80, 6)];
    assert_eq!(query(&one, (TWO, 80)), "two 10.0.1.3");
    assert_eq!(query(&two, (ONE, 80)), "one 10.0.1.4");
    // The backends alternate. A hairpin connection has the router's source address.
    let answers: Vec<_> = (0..10).map(|_| query(&one, (VIP, 80))).collect();
    let count = |state: &str| answers.iter().filter(|answer| *answer == state).count();
    assert_eq!((count("one 10.0.1.1"), count("two 10.0.1.3")), (5, 5), "{answers:?}");
    for server in servers {
        server.join().expect("a server that does not panic");
    }
}

#[test]
#[ignore = "needs root"]
fn ensure_is_idempotent_and_repairs_external_changes() {
    let mut bed = Testbed::new();
    let tasks = [(1, ONE), (2, TWO)];
    let services: [(_, &[_]); 1] = [(VIP, &[ONE, TWO])];
    ensure(&mut bed, &tasks, &services);
    assert_eq!(ensure(&mut bed, &tasks, &services), vec![Report::default(); 2]);

    let namespace = bed.planes[0].namespace(NET).expect("the network's namespace");
    let run = |command: &str| {
        let words: Vec<_> = command.split_whitespace().collect();
        let status =
            namespace.enter(|| Ok(std::process::Command::new(words[0]).args(&words[1..]).status()));
        assert!(status.expect("a namespace").expect("a program").success(), "{command}");
    };
    run("ip route del 10.0.1.4/32");
    run("ip route add local 10.0.1.77/32 dev lo table main");
    run("ip neigh flush dev vx0 nud permanent");
    run("nft flush chain ip swarm vip_0a000102");
    let state = desired(1, &tasks, &services);
    let compared = bed.planes[0]
        .compare(&state)
        .remove(NET)
        .expect("the network")
        .expect("the kernel state is readable");
    let wrong =
        |kind: &str| (compared[kind].missing.join(", "), compared[kind].unexpected.join(", "));
    let text = |missing: &str, unexpected: &str| (missing.to_owned(), unexpected.to_owned());
    assert_eq!(wrong("routes"), text("10.0.1.4/32 via 169.254.0.2 dev vx0", "10.0.1.77/32 dev lo"));
    assert_eq!(wrong("neighbours"), text("169.254.0.2 dev vx0 lladdr 02:fe:00:00:00:02", ""));
    assert_eq!(wrong("nftables"), text("table ip swarm", "table ip swarm (modified externally)"));
    assert_eq!(
        (wrong("devices"), wrong("forwarding"), wrong("addresses")),
        (text("", ""), text("", ""), text("", ""))
    );
    let report = ensure(&mut bed, &tasks, &services).remove(0);
    assert_eq!((report.added, report.removed, report.repairs.len()), (3, 1, 4), "{report:?}");
    assert_eq!(ensure(&mut bed, &tasks, &services), vec![Report::default(); 2]);
    let compared = bed.planes[0]
        .compare(&state)
        .remove(NET)
        .expect("the network")
        .expect("the kernel state is readable");
    assert!(
        compared
            .values()
            .all(|it| it.desired == it.actual && it.missing.is_empty() && it.unexpected.is_empty()),
        "{compared:?}"
    );
    assert_eq!((compared["addresses"].desired, compared["routes"].desired), (2, 2));
}

#[test]
#[ignore = "needs root"]
fn update_skips_unchanged_networks() {
    let mut bed = Testbed::new();
    let tasks = [(1, ONE), (2, TWO)];
    let services: [(_, &[_]); 1] = [(VIP, &[ONE, TWO])];
    ensure(&mut bed, &tasks, &services);
    ip(&format!("-n {}-{} route del {TWO}/32", bed.prefix(1), &NET[..12]));
    let plane = &mut bed.planes[0];
    assert_eq!(plane.update(&desired(1, &tasks, &services)), Report::default());
    let one_less = desired(1, &tasks, &[(VIP, &[ONE])]);
    let report = plane.update(&one_less);
    assert_eq!(
        (report.added, report.removed, report.repairs.len()),
        (2, 0, 0),
        "the route and the table: {report:?}"
    );
    assert_eq!(plane.ensure(&one_less), Report::default());
    let gone = swarm_dataplane::DesiredState { networks: BTreeMap::new(), ..one_less };
    assert_eq!(plane.update(&gone).removed, 1);
}

#[test]
#[ignore = "needs root"]
fn a_service_changes_in_place_and_networks_that_are_gone_leave_nothing() {
    let mut bed = Testbed::new();
    let tasks = [(1, ONE), (2, TWO)];
    ensure(&mut bed, &tasks, &[(VIP, &[ONE, TWO])]);
    let one = bed.container(1, ONE);
    let two = bed.container(2, TWO);
    ensure(&mut bed, &tasks, &[(VIP, &[TWO])]);
    let server = serve(&two, "two", 80, 4);
    for _ in 0..4 {
        assert_eq!(query(&one, (VIP, 80)), "two 10.0.1.3");
    }
    server.join().expect("a server that does not panic");
    // The flows to a removed task are purged, so that their clients get another backend.
    let reports = ensure(&mut bed, &[(1, ONE)], &[(VIP, &[ONE])]);
    assert!(reports[0].purged >= 4, "{reports:?}");

    let mut empty = desired(1, &[], &[]);
    empty.networks.clear();
    assert_eq!(bed.planes[0].ensure(&empty).errors, Vec::<String>::new());
    assert!(bed.planes[0].namespace(NET).is_err(), "the namespace is still there");
}

#[test]
#[ignore = "needs root"]
fn a_connection_lasts_as_long_as_its_backend() {
    let mut bed = Testbed::new();
    let tasks = [(1, ONE), (2, TWO), (1, CLIENT)];
    ensure(&mut bed, &tasks, &[(VIP, &[TWO])]);
    let one = bed.container(1, ONE);
    let two = bed.container(2, TWO);
    let client = bed.container(1, CLIENT);
    let listener =
        two.enter(|| Ok(TcpListener::bind((TWO, 80)).expect("a free port"))).expect("a namespace");
    let ours = client
        .enter(|| Ok(TcpStream::connect((VIP, 80)).expect("a connection")))
        .expect("a namespace");
    let (theirs, from) = listener.accept().expect("a client");
    assert_eq!(from.ip(), CLIENT);
    let talk = || {
        for (mut from, mut to) in [(&ours, &theirs), (&theirs, &ours)] {
            to.set_read_timeout(Some(Duration::from_secs(10)))?;
            from.write_all(b"?")?;
            to.read_exact(&mut [0])?;
        }
        Ok::<_, std::io::Error>(())
    };
    talk().expect("a connection that lives");
    // The backend drains: new connections go elsewhere, and the existing one continues.
    ensure(&mut bed, &tasks, &[(VIP, &[ONE])]);
    let server = serve(&one, "one", 80, 1);
    assert_eq!(query(&client, (VIP, 80)), "one 10.0.1.5");
    server.join().expect("a server that does not panic");
    talk().expect("a connection that lives on");
    // After the backend is removed, the client gets a reset.
    ensure(&mut bed, &[(1, ONE), (1, CLIENT)], &[(VIP, &[ONE])]);
    let answer = (&ours).write_all(b"?").and_then(|()| (&ours).read(&mut [0]));
    assert!(
        answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::ConnectionReset),
        "{answer:?}"
    );
}

#[test]
#[ignore = "needs root"]
fn a_port_in_use_is_reported_and_published_once_it_is_free() {
    let mut bed = Testbed::new();
    let host = bed.pin("h1");
    let holder = host
        .enter(|| {
            Ok(std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, 8080)).expect("a free port"))
        })
        .expect("a listener");
    let mut state = desired(1, &[(1, ONE)], &[]);
    let published =
        |port| ((Protocol::Tcp, port), PublishedPort::new(80, BTreeSet::from([ONE.into()])));
    state.mesh = Some(Mesh {
        network: NET.into(),
        ports: BTreeMap::from([published(8080), published(8081)]),
        snat_address: None,
    });
    let report = bed.planes[0].ensure(&state);
    assert_eq!((report.errors.len(), report.warnings.len()), (0, 1), "{report:?}");
    assert!(
        report.warnings[0].starts_with("published port 8080/tcp cannot be opened"),
        "{report:?}"
    );
    let mut needs_pass = || bed.planes[0].poll().expect("a poll").1;
    assert!(!needs_pass());
    drop(holder);
    // A process that another test starts holds a copy of the socket for a moment.
    let started_at = std::time::Instant::now();
    while !needs_pass() {
        assert!(started_at.elapsed() < TIMEOUT, "the port stays occupied");
    }
    let report = bed.planes[0].update(&state);
    assert!(
        report.warnings.is_empty() && report.added > 0 && report.repairs.is_empty(),
        "{report:?}"
    );
    assert_eq!(bed.planes[0].ensure(&state), Report::default());
}

#[test]
#[ignore = "needs root"]
fn a_namespace_can_be_removed_after_ip_netns_ran() {
    // Use a new mount namespace, in which `/run/netns` is not a mount point yet.
    let alone = std::thread::spawn(|| {
        use nix::mount::{MsFlags, mount};
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS)
            .expect("a mount namespace (these tests need root)");
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)
            .expect("private mounts");
        std::fs::create_dir_all("/run/netns").expect("a directory");
        mount(Some("none"), "/run", Some("tmpfs"), MsFlags::empty(), None::<&str>)
            .expect("an empty directory");
        swarm_dataplane::Netns::ensure("ours").expect("a namespace");
        ip("netns add theirs");
        swarm_dataplane::Netns::remove("ours").expect("a namespace that can be removed");
        assert!(swarm_dataplane::Netns::find("theirs").expect("a lookup").is_some());
        ip("netns del theirs");
    });
    alone.join().expect("the thread does not panic");
}

#[test]
#[ignore = "needs root"]
fn a_published_port_preserves_the_client_address_on_both_nodes() {
    let mut bed = Testbed::new();
    let client = bed.external_client();

    let tasks = [(1, ONE), (2, TWO)];
    let state = |node: u16| {
        let mut state = desired(node, &tasks, &[(VIP, &[ONE, TWO])]);
        let published = PublishedPort::new(80, BTreeSet::from([ONE.into(), TWO.into()]));
        let ports = BTreeMap::from([((Protocol::Tcp, 8080), published)]);
        state.mesh = Some(Mesh { network: NET.into(), ports, snat_address: None });
        state
    };
    for (node, plane) in (1..).zip(&mut bed.planes) {
        let state = state(node);
        assert_eq!(plane.ensure(&state).errors, Vec::<String>::new());
        assert_eq!(plane.ensure(&state), Report::default(), "a second pass changed something");
    }
    let one = bed.container(1, ONE);
    let two = bed.container(2, TWO);
    for name in ["c3", "c4"] {
        ip(&format!("-n {} route add default via 10.0.1.1", bed.full_name(name)));
    }
    let servers = [serve(&one, "one", 80, 8), serve(&two, "two", 80, 8)];
    let answers = || {
        let mut answers: Vec<_> =
            (0..4).map(|_| query(&client, (Ipv4Addr::new(198, 51, 100, 1), 8080))).collect();
        answers.sort();
        answers
    };
    assert_eq!(
        answers(),
        ["one 198.51.100.2", "one 198.51.100.2", "two 198.51.100.2", "two 198.51.100.2"]
    );
    // The host can use a VIP, even from a source port that it used before.
    let host = bed.pin("h1");
    let both = |query: &dyn Fn() -> String| {
        let mut spread: Vec<_> =
            (0..2).map(|_| query().split(' ').next().map(str::to_owned)).collect();
        spread.sort();
        assert_eq!(spread, ["one", "two"].map(|name| Some(name.to_owned())));
    };
    both(&|| query(&host, (VIP, 80)));
    for port in [40_001, 40_002] {
        query_from(&host, port, (Ipv4Addr::LOCALHOST, 8080));
    }
    for port in [40_001, 40_002] {
        both(&|| query_from(&host, port, (VIP, 80)));
    }
    // With SNAT, as in Docker, the tasks see the node's address.
    for (node, plane) in (1..).zip(&mut bed.planes) {
        let mut state = state(node);
        state.mesh.as_mut().expect("a mesh").snat_address = Some(state.vtep);
        assert_eq!(plane.ensure(&state).errors, Vec::<String>::new());
    }
    assert_eq!(answers(), ["one 192.0.2.1", "one 192.0.2.1", "two 192.0.2.1", "two 192.0.2.1"]);
    for server in servers {
        server.join().expect("a server that does not panic");
    }
}

/// Like [`query`], from a fixed source port.
fn query_from(namespace: &Netns, port: u16, to: (Ipv4Addr, u16)) -> String {
    let attempt = namespace.enter(|| {
        let query = || {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.set_reuse_address(true)?;
            socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())?;
            socket.connect_timeout(&SocketAddr::from(to).into(), TIMEOUT)?;
            let mut stream = TcpStream::from(socket);
            stream.set_read_timeout(Some(TIMEOUT))?;
            std::io::read_to_string(&mut stream)
        };
        Ok(query())
    });
    attempt
        .expect("a namespace")
        .unwrap_or_else(|error| panic!("no answer from {to:?} at port {port}: {error}"))
}

#[test]
#[ignore = "needs root"]
fn one_source_port_towards_two_nodes_yields_two_connections() {
    let mut bed = Testbed::new();
    let client = bed.pin("client");
    let external_client = bed.full_name("client");
    let own = Ipv4Addr::new(198, 51, 100, 1);
    ip(&format!("-n {external_client} addr add {own}/32 dev lo"));
    let entries = [(1, Ipv4Addr::new(203, 0, 113, 1)), (2, Ipv4Addr::new(203, 0, 113, 2))];
    for (host, entry) in entries {
        let name = bed.full_name(&format!("h{host}"));
        ip(&format!(
            "-n {external_client} link add out{host} type veth peer name out netns {name}"
        ));
        ip(&format!("-n {external_client} link set out{host} up"));
        ip(&format!("-n {external_client} route add {entry} dev out{host}"));
        ip(&format!("-n {name} addr add {entry}/32 dev out"));
        ip(&format!("-n {name} link set out up"));
        ip(&format!("-n {name} route add {own} dev out"));
    }
    for (node, plane) in (1..).zip(&mut bed.planes) {
        let mut state = desired(node, &[(1, ONE)], &[]);
        let ports = BTreeMap::from([(
            (Protocol::Tcp, 8080),
            PublishedPort::new(80, BTreeSet::from([ONE.into()])),
        )]);
        state.mesh = Some(Mesh { network: NET.into(), ports, snat_address: None });
        assert_eq!(plane.ensure(&state).errors, Vec::<String>::new());
    }
    let task = bed.container(1, ONE);
    ip(&format!("-n {} route add default via 10.0.1.1", bed.full_name("c3")));
    let listener =
        task.enter(|| Ok(TcpListener::bind((ONE, 80)).expect("a free port"))).expect("a namespace");
    let connect = |to: Ipv4Addr| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((own, 40_000)).into())?;
        socket.connect_timeout(&SocketAddr::from((to, 8080)).into(), TIMEOUT)?;
        Ok::<_, std::io::Error>(TcpStream::from(socket))
    };
    let mut ports = BTreeSet::new();
    let mut talks = Vec::new();
    // Connect through the task's own node last, so that this connection collides with one from the
    // mesh device.
    for (_, entry) in entries.into_iter().rev() {
        let ours = client.enter(|| Ok(connect(entry))).expect("a namespace").expect("a connection");
        let (theirs, from) = listener.accept().expect("a client");
        assert_eq!(from.ip(), own);
        ports.insert(from.port());
        talks.push((ours, theirs));
    }
    assert!(ports.len() == 2 && ports.contains(&40_000), "{ports:?}");
    for (ours, theirs) in &talks {
        for (mut from, mut to) in [(ours, theirs), (theirs, ours)] {
            to.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
            from.write_all(b"?").expect("a route");
            to.read_exact(&mut [0]).expect("the sent byte");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn the_mesh_works_with_an_mtu_below_the_ipv6_minimum() {
    let mut bed = Testbed::new();
    let mut state = desired(1, &[(2, TWO)], &[]);
    state.networks.get_mut(NET).expect("the network").mtu = 1200;
    state.mesh = Some(Mesh { network: NET.into(), ports: BTreeMap::new(), snat_address: None });
    assert_eq!(bed.planes[0].ensure(&state).errors, Vec::<String>::new());
    assert_eq!(bed.planes[0].ensure(&state), Report::default());
    let host = bed.pin("h1");
    let entry = format!("{}in", bed.prefix(1));
    let path = host.enter(|| {
        Ok(std::process::Command::new("ip").args(["route", "get", &TWO.to_string()]).output())
    });
    let path = String::from_utf8(path.expect("a namespace").expect("ip").stdout).expect("text");
    assert!(path.contains(&entry), "{path}");
}
