//! Queries the DNS server on a network's gateway from containers.

use std::collections::HashMap;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::testbed::{NET, Testbed, desired};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use swarm_dataplane::Netns;
use swarm_dataplane::dns::{Client, Forward, Server, Tables, Zone};

const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 1);
const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);
const ONE: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
const TIMEOUT: Duration = Duration::from_secs(10);

/// One host with one network and one container, whose names are served.
struct DnsFixture {
    bed: Testbed,
    server: Server,
    one: Netns,
    dir: tempfile::TempDir,
    _entered: tokio::runtime::EnterGuard<'static>,
}

impl DnsFixture {
    fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("a runtime");
        // Lives as long as the test's process.
        let entered = Box::leak(Box::new(runtime)).enter();
        let mut bed = Testbed::new();
        let dir = tempfile::tempdir().expect("a directory");
        let server = Server::new(dir.path().join("resolv.conf"));
        assert_eq!(
            bed.planes[0].ensure(&desired(1, &[(1, ONE)], &[])).errors,
            Vec::<String>::new()
        );
        let namespace = bed.planes[0].namespace(NET).expect("the network's namespace");
        server.listen(NET, &namespace, &[GATEWAY.into()]).expect("a free port");
        let one = bed.container(1, ONE);
        Self { bed, server, one, dir, _entered: entered }
    }

    /// Publishes `web` with a VIP and `count` tasks, and registers the container as a client.
    fn publish(&self, count: u32, forward: Forward) {
        let mut zone = Zone::new("front", vec!["10.0.0.0/16".parse().expect("a subnet")]);
        let tasks: Vec<_> =
            (0..count).map(|task| IpAddr::V4(Ipv4Addr::from(u32::from(ONE) + task))).collect();
        zone.add_service(["web"], &[VIP.into()], &tasks);
        let client = Arc::new(Client { networks: vec![NET.into()], forward, ..Client::default() });
        self.server.publish(Tables {
            zones: HashMap::from([(NET.into(), Arc::new(zone))]),
            clients: HashMap::from([(NET.into(), HashMap::from([(ONE.into(), client)]))]),
        });
    }

    fn query(&self, name: &str) -> Message {
        query_in(&self.one, &question(name, None))
    }
}

fn question(name: &str, payload: Option<u16>) -> Message {
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(
        Name::from_ascii(format!("{name}.")).expect("a name"),
        RecordType::A,
    ));
    if let Some(payload) = payload {
        let mut edns = Edns::new();
        edns.set_max_payload(payload);
        message.set_edns(edns);
    }
    message
}

fn query_in(namespace: &Netns, message: &Message) -> Message {
    let result = namespace.enter(|| {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("a socket");
        socket.connect((GATEWAY, 53)).expect("a route");
        Ok(exchange(&socket, message))
    });
    result.expect("a namespace to ask from")
}

fn exchange(socket: &UdpSocket, message: &Message) -> Message {
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    socket.send(&message.to_vec().expect("a message")).expect("a question sent");
    let mut buffer = [0; 65_535];
    let length = socket.recv(&mut buffer).expect("an answer");
    let answer = Message::from_vec(&buffer[..length]).expect("a message");
    assert_eq!((answer.metadata.id, &answer.queries), (message.metadata.id, &message.queries));
    answer
}

fn query_by_tcp(namespace: &Netns, message: &Message) -> Message {
    let result = namespace.enter(|| {
        let mut stream = TcpStream::connect_timeout(&SocketAddr::from((GATEWAY, 53)), TIMEOUT)
            .expect("a connection");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let bytes = message.to_vec().expect("a message");
        stream
            .write_all(&u16::try_from(bytes.len()).expect("short").to_be_bytes())
            .expect("a length sent");
        stream.write_all(&bytes).expect("a question sent");
        Ok(Message::from_vec(&read_framed(&mut stream)).expect("a message"))
    });
    result.expect("a namespace to ask from")
}

fn read_framed(stream: &mut TcpStream) -> Vec<u8> {
    let mut length = [0; 2];
    stream.read_exact(&mut length).expect("a length");
    let mut bytes = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut bytes).expect("a message");
    bytes
}

fn addresses(answer: &Message) -> Vec<String> {
    answer.answers.iter().map(|record| record.data.to_string()).collect()
}

/// Fills in an upstream server's response.
type Behaviour = fn(&mut Message, is_udp: bool);

/// Starts an upstream server on a loopback address. It counts its queries.
fn upstream(last: u8, behaviour: Option<Behaviour>) -> (SocketAddr, Arc<AtomicUsize>) {
    let socket = UdpSocket::bind((Ipv4Addr::new(127, 0, 77, last), 0)).expect("a socket");
    let address = socket.local_addr().expect("an address");
    let listener = TcpListener::bind(address).expect("the same port");
    let attempt = Arc::new(AtomicUsize::new(0));
    let reply = move |bytes: &[u8], is_udp: bool| {
        let mut message = Message::from_vec(bytes).expect("a question").into_response();
        behaviour.map(|behaviour| {
            behaviour(&mut message, is_udp);
            message.to_vec().expect("a message")
        })
    };
    let count = Arc::clone(&attempt);
    let reply = move |bytes: &[u8], is_udp: bool| {
        count.fetch_add(1, Ordering::Relaxed);
        reply(bytes, is_udp)
    };
    let reply_by_tcp = reply.clone();
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            if let Some(bytes) = reply(&buffer[..length], true) {
                socket.send_to(&bytes, from).expect("an answer sent");
            }
        }
    });
    thread::spawn(move || {
        while let Ok((mut stream, _)) = listener.accept() {
            if let Some(bytes) = reply_by_tcp(&read_framed(&mut stream), false) {
                stream
                    .write_all(&u16::try_from(bytes.len()).expect("fits").to_be_bytes())
                    .expect("a length sent");
                stream.write_all(&bytes).expect("an answer sent");
            }
        }
    });
    (address, attempt)
}

fn answer_with(message: &mut Message, address: [u8; 4]) {
    let name = message.queries[0].name().clone();
    message.add_answer(Record::from_rdata(name, 60, RData::A(Ipv4Addr::from(address).into())));
}

fn resolves(message: &mut Message, _is_udp: bool) {
    answer_with(message, [192, 0, 2, 80]);
}

fn fails(message: &mut Message, _is_udp: bool) {
    message.metadata.response_code = ResponseCode::ServFail;
}

fn is_long(message: &mut Message, is_udp: bool) {
    if is_udp {
        message.metadata.truncation = true;
    } else {
        (0..200).for_each(|last| answer_with(message, [192, 0, 2, last]));
    }
}

#[test]
#[ignore = "needs root"]
fn serves_udp_and_tcp_and_applies_changes_immediately() {
    let fixture = DnsFixture::new();
    fixture.publish(600, Forward::Host);
    assert_eq!(addresses(&fixture.query("WEB")), ["10.0.1.2"]);
    let cut = fixture.query("tasks.web");
    assert!(cut.metadata.truncation && cut.answers.len() >= 29, "{} answers", cut.answers.len());
    let more = query_in(&fixture.one, &question("tasks.web", Some(1232)));
    assert!(more.metadata.truncation && more.answers.len() >= 74, "{} answers", more.answers.len());
    let whole = query_by_tcp(&fixture.one, &question("tasks.web", None));
    assert_eq!((whole.metadata.truncation, whole.answers.len()), (false, 600));
    fixture.publish(1, Forward::Host);
    assert_eq!(addresses(&fixture.query("tasks.web.front")), ["10.0.1.3"]);
}

#[test]
#[ignore = "needs root"]
fn unknown_clients_are_refused() {
    let mut fixture = DnsFixture::new();
    fixture.publish(1, Forward::Host);
    let two = Ipv4Addr::new(10, 0, 1, 4);
    assert_eq!(
        fixture.bed.planes[0].ensure(&desired(1, &[(1, ONE), (1, two)], &[])).errors,
        Vec::<String>::new()
    );
    let stranger = fixture.bed.container(1, two);
    let answer = query_in(&stranger, &question("web", None));
    assert_eq!((answer.metadata.response_code, answer.answers.len()), (ResponseCode::Refused, 0));
    let answer = query_by_tcp(&stranger, &question("example.com", None));
    assert_eq!(answer.metadata.response_code, ResponseCode::Refused);
}

#[test]
#[ignore = "needs root"]
fn forwarding_fails_over_between_upstream_servers() {
    let fixture = DnsFixture::new();
    let (knowing, attempt) = upstream(1, Some(resolves));
    let (failing, failed) = upstream(2, Some(fails));
    let (silent, waited_for) = upstream(3, None);
    let closed = SocketAddr::from(([127, 0, 77, 4], 9));
    fixture.publish(1, Forward::Servers(vec![failing, closed, knowing]));
    assert_eq!(addresses(&fixture.query("example.com")), ["192.0.2.80"]);
    assert_eq!((failed.load(Ordering::Relaxed), attempt.load(Ordering::Relaxed)), (1, 1));
    // A silent server delays one query and then moves to the end of the order.
    fixture.publish(1, Forward::Servers(vec![silent, knowing]));
    assert_eq!(addresses(&fixture.query("example.com")), ["192.0.2.80"]);
    assert_eq!(
        addresses(&query_by_tcp(&fixture.one, &question("example.com", None))),
        ["192.0.2.80"]
    );
    assert_eq!(waited_for.load(Ordering::Relaxed), 1);
    // If no server answers, the client gets SERVFAIL before its 4 s timeout.
    fixture.publish(1, Forward::Servers(vec![failing]));
    assert_eq!(fixture.query("example.com").metadata.response_code, ResponseCode::ServFail);
    fixture.publish(1, Forward::Servers(vec![silent]));
    assert_eq!(fixture.query("example.com").metadata.response_code, ResponseCode::ServFail);
}

#[test]
#[ignore = "needs root"]
fn long_upstream_answers_use_tcp() {
    let fixture = DnsFixture::new();
    let (server, _) = upstream(5, Some(is_long));
    fixture.publish(1, Forward::Servers(vec![server]));
    assert!(fixture.query("example.com").metadata.truncation);
    let whole = query_by_tcp(&fixture.one, &question("example.com", None));
    assert_eq!((whole.metadata.truncation, whole.answers.len()), (false, 200));
}

#[test]
#[ignore = "needs root"]
fn forwarding_uses_the_hosts_current_resolv_conf() {
    let fixture = DnsFixture::new();
    fixture.publish(1, Forward::Host);
    assert_eq!(fixture.query("example.com").metadata.response_code, ResponseCode::ServFail);
    // An unusual loopback address avoids conflicts on port 53.
    let socket = UdpSocket::bind("127.0.78.1:53").expect("a free port");
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let mut message =
                Message::from_vec(&buffer[..length]).expect("a question").into_response();
            resolves(&mut message, true);
            socket.send_to(&message.to_vec().expect("a message"), from).expect("an answer sent");
        }
    });
    std::fs::write(fixture.dir.path().join("resolv.conf"), "nameserver 127.0.78.1\n")
        .expect("a file");
    assert_eq!(addresses(&fixture.query("example.com")), ["192.0.2.80"]);
}

#[test]
#[ignore = "needs root"]
fn it_listens_again_in_a_new_namespace() {
    let mut fixture = DnsFixture::new();
    fixture.publish(1, Forward::Host);
    let mut empty = desired(1, &[], &[]);
    empty.networks.clear();
    let state = desired(1, &[(1, ONE)], &[]);
    for desired in [&empty, &state] {
        assert_eq!(fixture.bed.planes[0].ensure(desired).errors, Vec::<String>::new());
    }
    let namespace = fixture.bed.planes[0].namespace(NET).expect("the network's namespace");
    fixture.server.listen(NET, &namespace, &[GATEWAY.into()]).expect("a free port");
    let host = fixture.bed.full_name("h1");
    let container = fixture.bed.full_name("c3");
    // Queries use the old link until the last socket of the old namespace closes.
    let is_there = || {
        Command::new("ip")
            .args(["-n", &container, "link", "show", "eth0"])
            .output()
            .expect("ip")
            .status
            .success()
    };
    let started = Instant::now();
    while is_there() {
        assert!(started.elapsed() < TIMEOUT, "the old link stays");
        thread::sleep(Duration::from_millis(5));
    }
    let link = fixture.bed.planes[0].create_link(NET, ONE, "again", None, 1450).expect("a link");
    crate::testbed::ip(&format!("-n {host} link set {link} netns {container}"));
    for command in ["link set LINK name eth1", "addr add 10.0.1.3/24 dev eth1", "link set eth1 up"]
    {
        crate::testbed::ip(&format!("-n {container} {}", command.replace("LINK", &link)));
    }
    assert_eq!(addresses(&fixture.query("web")), ["10.0.1.2"]);
    fixture.server.close(NET);
    assert!(fixture.server.listening().is_empty());
}
