//! Tests how host 1 detects and avoids a failed path to host 2. No process answers on host 2, and
//! there is no manager.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use crate::encrypted::encrypted;
use crate::testbed::{NET, Testbed, desired, ip};
use socket2::{Domain, Socket, Type};
use swarm_dataplane::{
    ConnectionFilter, DataPath, DesiredState, Mesh, Netns, PrivateKey, ProbeTarget, Protocol,
    PublishedPort, Reachability, Report,
};

const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);
const LOCAL: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
const REMOTE: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 4);
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 5);
const TASKS: &[(u16, Ipv4Addr)] = &[(1, LOCAL), (2, REMOTE), (1, CLIENT)];
const TIMEOUT: Duration = Duration::from_secs(30);

/// Drops the UDP packets that pass a hook of host 1.
fn block(bed: &Testbed, hook: &str) {
    let chain = format!("add chain ip fault c {{ type filter hook {hook} priority -300 ; }}");
    ip(&format!(
        "netns exec {} nft -- add table ip fault ; {chain} ; add rule ip fault c ip protocol udp drop",
        bed.full_name("h1")
    ));
}

fn unblock(bed: &Testbed) {
    ip(&format!("netns exec {} nft delete table ip fault", bed.full_name("h1")));
}

fn apply(bed: &mut Testbed, state: &DesiredState) {
    assert_eq!(bed.planes[usize::from(state.node) - 1].update(state).errors, Vec::<String>::new());
}

async fn expect_detection(
    states: [DesiredState; 2],
    fault: impl Fn(&Testbed),
    repair: impl Fn(&Testbed),
) {
    let mut bed = Testbed::new();
    states.iter().for_each(|state| apply(&mut bed, state));
    let path = DataPath { node: 2, is_encrypted: states[0].tunnel.is_some() };
    let mut monitor = bed.planes[0].peer_monitor();
    monitor
        .set_targets(
            &states[0],
            [(
                path,
                ProbeTarget { networks: vec![NET.into()], has_backends: true, is_watched: false },
            )]
            .into(),
        )
        .expect("a thread");
    let mut status_rx = monitor.subscribe();
    let sender = bed
        .container(1, LOCAL)
        .enter(|| Ok(UdpSocket::bind((LOCAL, 0)).expect("a socket")))
        .expect("a namespace");
    fault(&bed);
    let traffic = async {
        let mut interval = tokio::time::interval(Duration::from_millis(200));
        for _ in 0..150 {
            interval.tick().await;
            sender.send_to(b"traffic", (REMOTE, 9)).expect("a datagram");
        }
    };
    tokio::select! {
        status = status_rx.wait_for(|status| status.avoided.get(&path) == Some(&Reachability::Unreachable)) => drop(status),
        () = traffic => panic!("{:?}", monitor.subscribe().borrow()),
    }
    assert_eq!(
        bed.planes[0].ensure(&states[0]),
        Report::default(),
        "a node in use is no external change"
    );
    repair(&bed);
    let restored =
        tokio::time::timeout(TIMEOUT, status_rx.wait_for(|status| status.avoided.is_empty())).await;
    assert_eq!(restored.expect("the end of the avoidance").expect("a monitor").error, None);
    monitor.stop();
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_path_that_fails_in_one_direction_is_avoided_until_the_other_kernel_replies() {
    for hook in ["input", "output"] {
        expect_detection(
            [1, 2].map(|node| desired(node, TASKS, &[])),
            |bed| block(bed, hook),
            unblock,
        )
        .await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_node_without_a_route_is_avoided() {
    let route = |verb: &'static str| {
        move |bed: &Testbed| {
            ip(&format!("-n {} route {verb} blackhole 192.0.2.2", bed.full_name("h1")))
        }
    };
    expect_detection([1, 2].map(|node| desired(node, TASKS, &[])), route("add"), route("delete"))
        .await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_failed_tunnel_is_avoided() {
    let keys = [PrivateKey::random(), PrivateKey::random()];
    expect_detection(
        [1, 2].map(|node| encrypted(node, keys.each_ref())),
        |bed| block(bed, "input"),
        unblock,
    )
    .await;
}

/// Sends the first SYN, and returns without waiting. Reading waits for the connection.
fn start_connect(client: &Netns, port: u16, to: SocketAddr) -> TcpStream {
    let socket = client
        .enter(|| Ok(Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket")))
        .expect("a namespace");
    socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into()).expect("a free port");
    socket.set_nonblocking(true).expect("an option");
    assert_eq!(
        socket.connect(&to.into()).map_err(|error| error.raw_os_error()),
        Err(Some(nix::libc::EINPROGRESS))
    );
    socket.set_nonblocking(false).and(socket.set_read_timeout(Some(TIMEOUT))).expect("options");
    socket.into()
}

fn listen(bed: &mut Testbed, host: usize, task: Ipv4Addr) -> TcpListener {
    let namespace = bed.container(host, task);
    ip(&format!(
        "-n {} route add default via 10.0.1.1",
        bed.full_name(&format!("c{}", task.octets()[3]))
    ));
    let listener = namespace
        .enter(|| Ok(TcpListener::bind((task, 80)).expect("a port")))
        .expect("a namespace");
    socket2::SockRef::from(&listener).set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    listener
}

#[test]
#[ignore = "needs root"]
fn unanswered_connections_move_to_a_live_task_and_open_ones_stay() {
    for is_mesh in [false, true] {
        let state = |node, backends: &[Ipv4Addr], is_avoided: bool| {
            let mut state = desired(node, TASKS, &[(VIP, backends)]);
            let ports = BTreeMap::from([(
                (Protocol::Tcp, 80),
                PublishedPort::new(80, backends.iter().copied().map(IpAddr::V4).collect()),
            )]);
            state.mesh = is_mesh.then(|| Mesh { network: NET.into(), ports, snat_address: None });
            state.avoid(
                &is_avoided
                    .then_some((
                        DataPath { node: 2, is_encrypted: false },
                        Reachability::Unreachable,
                    ))
                    .into_iter()
                    .collect(),
            );
            state
        };
        let mut bed = Testbed::new();
        [1, 2].into_iter().for_each(|node| apply(&mut bed, &state(node, &[REMOTE], false)));
        let local = listen(&mut bed, 1, LOCAL);
        let remote = listen(&mut bed, 2, REMOTE);
        let client = if is_mesh { bed.external_client() } else { bed.container(1, CLIENT) };
        let frontend =
            SocketAddr::from((if is_mesh { Ipv4Addr::new(198, 51, 100, 1) } else { VIP }, 80));
        apply(&mut bed, &state(1, &[REMOTE], true));
        let mut open = start_connect(&client, 5000, frontend);
        let (mut served, _) = remote.accept().expect("the last task stays");

        block(&bed, "output");
        let _waiting = start_connect(&client, 5001, frontend);
        apply(&mut bed, &state(1, &[LOCAL, REMOTE], true));
        assert_eq!(local.accept().expect("the retransmission").1.port(), 5001);
        unblock(&bed);
        served
            .write_all(b"x")
            .and_then(|()| open.read_exact(&mut [0]))
            .expect("the open connection continues");

        // The managers replace the last task, which keeps its address while its node is down.
        block(&bed, "output");
        apply(&mut bed, &state(1, &[REMOTE], true));
        drop(start_connect(&client, 5002, frontend));
        apply(&mut bed, &state(1, &[LOCAL], true));
        let _again = start_connect(&client, 5002, frontend);
        assert_eq!(local.accept().expect("a connection from the same port").1.port(), 5002);

        let mut replaced = ConnectionFilter::default();
        replaced.add_task(NET, REMOTE.into());
        let applied = state(1, &[LOCAL], true);
        let mut resetter = bed.planes[0].connection_resetter();
        resetter.reset(&applied, &replaced, &mut Report::default());
        let ended = open.read_exact(&mut [0]);
        assert_eq!(ended.map_err(|error| error.kind()), Err(std::io::ErrorKind::ConnectionReset));
    }
}
