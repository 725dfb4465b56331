//! Tests the resets of idle connections between a client at host 1 and a server on host 2.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use crate::encrypted::encrypted;
use crate::forged::reaches;
use crate::testbed::{NET, Testbed, desired, ip};
use swarm_dataplane::{
    ConnectionFilter, DesiredState, Mesh, Netns, PrimaryClients, PrivateKey, Protocol,
    PublishedPort, Report, Subnet, Transit, transit_id,
};

pub(crate) const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);
pub(crate) const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
pub(crate) const SERVER: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 4);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

fn v6(last: u16) -> Ipv6Addr {
    Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, last)
}

pub(crate) fn plain_states() -> [DesiredState; 2] {
    [1, 2].map(|node| desired(node, &[(1, CLIENT), (2, SERVER)], &[(VIP, &[SERVER])]))
}

pub(crate) fn set_up(states: &[DesiredState; 2]) -> Testbed {
    let mut bed = Testbed::new();
    for (plane, state) in bed.planes.iter_mut().zip(states) {
        assert_eq!(plane.ensure(state).errors, Vec::<String>::new());
    }
    bed
}

pub(crate) fn start_server(bed: &mut Testbed) -> TcpListener {
    let namespace = bed.container(2, SERVER);
    ip(&format!("-n {} route add default via 10.0.1.1", bed.full_name("c4")));
    listen(&namespace, SERVER.into())
}

pub(crate) fn listen(namespace: &Netns, address: IpAddr) -> TcpListener {
    namespace.enter(|| Ok(TcpListener::bind((address, 80)).expect("a port"))).expect("a namespace")
}

/// Returns the ends of the client and of the server.
pub(crate) fn connect(client: &Netns, address: IpAddr, server: &TcpListener) -> [TcpStream; 2] {
    let address = SocketAddr::new(address, 80);
    let connected = client.enter(|| Ok(TcpStream::connect_timeout(&address, TIMEOUT)));
    let of_client = connected.expect("a namespace").expect("a connection");

    let ends = [of_client, server.accept().expect("a client").0];
    for end in &ends {
        end.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    }
    ends
}

fn expect_reset(mut end: &TcpStream) {
    assert_eq!(end.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
}

/// Cuts each host off in turn, and lets it return.
fn expect_resets_at_both_ends(
    bed: &Testbed,
    states: &[DesiredState; 2],
    open: impl Fn() -> [TcpStream; 2],
) {
    let mut resetters = [0, 1].map(|host: usize| bed.planes[host].connection_resetter());
    let others =
        [2, 1].map(|node| ConnectionFilter { nodes: [node].into(), ..ConnectionFilter::default() });
    let mut report = Report::default();

    for (survivor, absent) in [(0_usize, 1_usize), (1, 0)] {
        let host = bed.full_name(&format!("h{}", absent + 1));
        let nft = |script: &str| ip(&format!("netns exec {host} nft {script}"));
        let ends = open();

        nft("add table ip cut");
        nft("add chain ip cut c { type filter hook input priority 0 ; policy drop ; }");
        resetters[survivor].reset(&states[survivor], &others[survivor], &mut report);
        resetters[survivor].flush(&mut report);
        expect_reset(&ends[survivor]);

        nft("delete table ip cut");
        let [mut new_client, mut new_server] = open();
        for host in [survivor, absent] {
            resetters[host].verify(&states[host], &others[host], &mut report);
            resetters[host].flush(&mut report);
        }
        expect_reset(&ends[absent]);
        new_client.write_all(b"x").expect("a healthy client");
        new_server.read_exact(&mut [0]).expect("a healthy server");
    }

    assert_eq!(report.warnings, Vec::<String>::new());
}

#[test]
#[ignore = "needs root"]
fn direct_and_balanced_connections_are_reset_in_both_families() {
    let mut states = plain_states();
    for state in &mut states {
        let other = 3 - state.node;
        let network = state.networks.get_mut(NET).expect("the network");
        let range = "fd00::/64".parse().expect("a subnet");
        network.subnets.push(Subnet { range, gateway: v6(1).into() });
        network.local.insert(v6(2 + state.node).into());
        network.remote.insert(v6(2 + other).into(), other);
        network.services.insert(v6(2).into(), [IpAddr::V6(v6(4))].into());
    }
    let mut bed = set_up(&states);
    let client = bed.dual_container(1, CLIENT, v6(3));
    let server = listen(&bed.dual_container(2, SERVER, v6(4)), Ipv6Addr::UNSPECIFIED.into());

    for address in [IpAddr::V4(SERVER), VIP.into(), v6(4).into(), v6(2).into()] {
        expect_resets_at_both_ends(&bed, &states, || connect(&client, address, &server));
    }
}

#[test]
#[ignore = "needs root"]
fn encrypted_connections_are_reset() {
    let keys = [PrivateKey::random(), PrivateKey::random()];
    let states = [1, 2].map(|node| encrypted(node, keys.each_ref()));
    let mut bed = set_up(&states);
    let client = bed.container(1, CLIENT);
    let server = start_server(&mut bed);

    expect_resets_at_both_ends(&bed, &states, || connect(&client, SERVER.into(), &server));
}

#[test]
#[ignore = "needs root"]
fn connections_through_the_mesh_are_reset() {
    for hides_clients in [false, true] {
        let mut states = plain_states();
        for state in &mut states {
            let port = PublishedPort::new(80, [IpAddr::V4(SERVER)].into());
            let ports = BTreeMap::from([((Protocol::Tcp, 80), port)]);
            let snat_address = hides_clients.then_some(state.vtep);
            state.mesh = Some(Mesh { network: NET.into(), ports, snat_address });
        }
        let mut bed = set_up(&states);
        let client = bed.external_client();
        let server = start_server(&mut bed);

        let entry = IpAddr::from([198, 51, 100, 1]);
        expect_resets_at_both_ends(&bed, &states, || connect(&client, entry, &server));
    }
}

#[test]
#[ignore = "needs root"]
fn connections_of_the_proxy_are_reset() {
    let mut states = plain_states();
    let remote = [(IpAddr::V4(SERVER), 2)].into();
    states[0].add_transit(Transit { mtu: 1450, remote, ..Transit::default() });
    let local = [(SERVER, (NET.to_owned(), [80].into()))].into();
    states[1].add_transit(Transit { mtu: 1450, proxies: [1].into(), local, ..Transit::default() });
    let mut bed = set_up(&states);
    let proxy = bed.planes[0].namespace(transit_id(false)).expect("a transit network");
    let server = start_server(&mut bed);

    expect_resets_at_both_ends(&bed, &states, || connect(&proxy, SERVER.into(), &server));
}

#[test]
#[ignore = "needs root"]
fn a_replaced_task_without_an_agent_gets_the_reset_too() {
    let states = plain_states();
    let mut bed = set_up(&states);
    let client = bed.container(1, CLIENT);
    let ends = connect(&client, VIP.into(), &start_server(&mut bed));

    let mut replaced = ConnectionFilter::default();
    replaced.add_task(NET, CLIENT.into());
    bed.planes[1].connection_resetter().reset(&states[1], &replaced, &mut Report::default());

    ends.iter().for_each(expect_reset);
}

#[test]
#[ignore = "needs root"]
fn a_client_is_reset_although_the_next_pass_removes_its_server() {
    let states = plain_states();
    let mut bed = set_up(&states);
    let client = bed.container(1, CLIENT);
    let server = start_server(&mut bed);
    let connections = [VIP, SERVER].map(|address| connect(&client, address.into(), &server));

    let mut departed = ConnectionFilter::default();
    departed.add_task(NET, SERVER.into());
    let mut resetter = bed.planes[0].connection_resetter();
    resetter.reset(&states[0], &departed, &mut Report::default());
    bed.planes[0].update(&desired(1, &[(1, CLIENT)], &[]));

    for [of_client, _] in &connections {
        expect_reset(of_client);
    }
}

#[test]
#[ignore = "needs root"]
fn a_lost_backend_keeps_its_direct_connections_and_its_finished_responses() {
    let states = plain_states();
    let mut bed = set_up(&states);
    let client = bed.container(1, CLIENT);
    let server = start_server(&mut bed);
    let [mut unread, mut responder] = connect(&client, VIP.into(), &server);
    responder.write_all(b"last").expect("a response");
    drop(responder);
    let mut direct = connect(&client, SERVER.into(), &server);
    let balanced = connect(&client, VIP.into(), &server);

    let mut lost = ConnectionFilter::default();
    lost.add_backend(NET, SERVER.into());
    let mut resetter = bed.planes[0].connection_resetter();
    resetter.reset(&states[0], &lost, &mut Report::default());
    resetter.flush(&mut Report::default());

    expect_reset(&balanced[0]);
    direct[0].write_all(b"x").expect("a healthy client");
    direct[1].read_exact(&mut [0]).expect("a healthy server");
    assert!(unread.take_error().expect("a socket").is_none());
    assert_eq!(unread.read_to_end(&mut Vec::new()).expect("an orderly end"), 4);
}

#[test]
#[ignore = "needs root"]
fn only_the_new_owner_sends_from_a_contested_address() {
    let mut bed = set_up(&plain_states());
    let sender = bed.container(1, CLIENT);
    let receiver = bed.container(2, SERVER);

    // Host 1 keeps its outdated tables.
    for owner in [1, 2, 3] {
        let mut state = desired(2, &[(owner, CLIENT), (2, SERVER)], &[]);
        state.networks.get_mut(NET).expect("the network").contested.insert(CLIENT.into());
        assert_eq!(bed.planes[1].update(&state).errors, Vec::<String>::new());

        assert_eq!(reaches(&sender, CLIENT.into(), &receiver, (SERVER, 9).into()), owner == 1);
    }
}

#[test]
#[ignore = "needs root"]
fn a_former_primary_loses_the_clients_on_its_own_node_and_keeps_its_members() {
    const MEMBER: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 5);
    let tasks = [(2, CLIENT), (2, SERVER), (2, MEMBER)];
    let states = [1, 2].map(|node| desired(node, &tasks, &[(VIP, &[SERVER])]));
    let mut bed = set_up(&states);
    let client = bed.container(2, CLIENT);
    let member = bed.container(2, MEMBER);
    let server = start_server(&mut bed);
    let mut replication = connect(&member, SERVER.into(), &server);
    let without_vip = PrimaryClients::AllExcept([IpAddr::V4(MEMBER)].into());

    for (address, clients) in [(VIP, PrimaryClients::Balanced), (SERVER, without_vip)] {
        let ends = connect(&client, address.into(), &server);
        let mut demoted = ConnectionFilter::default();
        demoted.add_former_primary(NET, SERVER.into(), clients);

        let mut resetter = bed.planes[1].connection_resetter();
        resetter.reset(&states[1], &demoted, &mut Report::default());
        resetter.flush(&mut Report::default());

        ends.iter().for_each(expect_reset);
        replication[0].write_all(b"x").expect("a healthy member");
        replication[1].read_exact(&mut [0]).expect("a healthy server");
    }
}
