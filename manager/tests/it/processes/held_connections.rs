//! Peers that keep connections and unfinished requests open, against a manager that may open few
//! files.

use super::world::{Manager, World, certify, until};
use bytes::Bytes;
use futures_util::{StreamExt, future::join_all, stream};
use http::Request;
use http_body_util::StreamBody;
use hyper::{body::Frame, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    convert::Infallible,
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use swarm_pki::{CertStore, LiveIdentity};
use swarm_protocol::{Call as _, calls};
use swarm_types::limits::NODE_MESSAGE_BYTES_MAX;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::{TlsConnector, client::TlsStream, rustls::ClientConfig};

/// Files that the manager may open: the usual limit of a shell.
const FILES: u32 = 1024;
/// Hosts, and the connections that each keeps open: together more than the manager may have files.
const HOSTS: u8 = 5;
const CONNECTIONS: usize = 250;
const CHUNK_BYTES: usize = 16 << 10;
/// The manager has stopped reading after this many polls without progress.
const QUIET_POLLS: usize = 20;
/// Limits the memory growth from unfinished requests.
const MEMORY_BYTES_MAX: u64 = 100 << 20;

/// A connection from one of several hosts; `None` if the manager closes it.
async fn connect(addr: &str, tls: &Arc<ClientConfig>, host: u8) -> Option<TlsStream<TcpStream>> {
    TlsConnector::from(Arc::clone(tls))
        .connect(swarm_pki::manager_server_name(), connect_tcp(addr, host).await?)
        .await
        .ok()
}

async fn connect_tcp(addr: &str, host: u8) -> Option<TcpStream> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::new(127, 254, 0, host), 0).into()).unwrap();
    socket.connect(addr.parse().unwrap()).await.ok()
}

type RequestSender =
    http2::SendRequest<StreamBody<stream::BoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;

/// Opens one connection from each host. Beside a flood, a handshake of this process could outlast
/// the manager's time limit.
async fn connect_all(addr: &str, tls: &Arc<ClientConfig>, hosts: &[u8]) -> Vec<RequestSender> {
    let mut senders = Vec::new();
    for host in hosts {
        let stream = connect(addr, tls, *host).await.expect("a few connections are taken");
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        senders.push(sender);
    }
    senders
}

/// Sends the first `bytes` of several requests and never finishes them. Counts the bytes that the
/// manager accepts.
fn begin_requests(
    sender: &RequestSender,
    path: &str,
    requests: usize,
    bytes: usize,
    accepted: &Arc<AtomicU64>,
) {
    for _ in 0..requests {
        let accepted = Arc::clone(accepted);
        let chunk = move |_| {
            accepted.fetch_add(CHUNK_BYTES as u64, Ordering::Relaxed);
            Ok::<_, Infallible>(Frame::data(Bytes::from_static(&[b'x'; CHUNK_BYTES])))
        };
        let body = StreamBody::new(
            stream::iter(0..bytes / CHUNK_BYTES).map(chunk).chain(stream::pending()).boxed(),
        );
        let request = Request::post(format!("https://manager{path}")).body(body).unwrap();
        let mut sender = sender.clone();
        // The response is irrelevant.
        tokio::spawn(async move { drop(sender.send_request(request).await) });
    }
}

/// Waits until the manager stops reading, and returns its memory growth.
fn growth(manager: &Manager, before: u64, accepted: &AtomicU64) -> u64 {
    let mut last = 0;
    let mut quiet = 0;
    until("the manager takes no more bytes", || {
        let now = accepted.load(Ordering::Relaxed);
        quiet = if now == last && now > 0 { quiet + 1 } else { 0 };
        last = now;
        (quiet >= QUIET_POLLS).then_some(())
    });
    let grown = manager.memory().0.saturating_sub(before);
    println!(
        "{last} bytes of unfinished requests were taken, and the memory grew by {grown} bytes"
    );
    grown
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an optimized build"]
async fn a_manager_survives_idle_connections_and_unfinished_requests() {
    let mut world = World::start(1, &[]).await;
    let manager = &mut world.managers[0];
    manager.kill();
    manager.start_with_files(FILES);
    manager.ready();
    let roots = CertStore::new(&manager.dir).load_roots().unwrap().unwrap();
    let anonymous = Arc::new(swarm_pki::client_config_ca(&roots));

    let before = manager.memory().0;
    let accepted = Arc::default();
    for sender in connect_all(&manager.addr, &anonymous, &[1, 2, 3, 4, 5, 6]).await {
        begin_requests(&sender, calls::IssueCertificate::PATH, 1000, 64 << 10, &accepted);
    }
    assert!(growth(manager, before, &accepted) < MEMORY_BYTES_MAX);

    let node_dir = manager.dir.with_file_name("worker");
    certify(manager, &node_dir, "Worker").await;
    let worker = CertStore::new(&node_dir).load().unwrap().unwrap().credentials;
    let worker = Arc::new(swarm_pki::client_config(Arc::new(LiveIdentity::new(worker)), &roots));
    let before = manager.memory().0;
    let accepted = Arc::default();
    for (index, sender) in connect_all(&manager.addr, &worker, &[7; 4]).await.iter().enumerate() {
        let (requests, bytes) =
            if index == 0 { (20, 60 << 20) } else { (60, NODE_MESSAGE_BYTES_MAX) };
        begin_requests(sender, calls::AttachContainer::PATH, requests, bytes, &accepted);
    }
    assert!(growth(manager, before, &accepted) < MEMORY_BYTES_MAX);

    let keep = |host| {
        let addr = manager.addr.clone();
        let anonymous = Arc::clone(&anonymous);
        async move {
            let mut open = Vec::new();
            for _ in 0..CONNECTIONS {
                open.extend(connect(&addr, &anonymous, host).await);
            }
            open
        }
    };
    let open: Vec<_> = join_all((10..10 + HOSTS).map(keep)).await.into_iter().flatten().collect();
    println!("{} idle connections were taken", open.len());
    for n in 0..20 {
        manager.write(&format!("config{n}"), b"content");
    }
    assert!(manager.is_running());
    // A new host still joins.
    certify(manager, &manager.dir.with_file_name("newcomer"), "Worker").await;
    drop(open);

    // The containers of a host share its address. They stay silent, or stay anonymous.
    let mut held = Vec::new();
    for _ in 0..CONNECTIONS {
        held.push((
            connect_tcp(&manager.addr, 7).await,
            connect(&manager.addr, &anonymous, 7).await,
        ));
    }
    let stream = connect(&manager.addr, &worker, 7).await.expect("the agent of that host connects");
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get(format!("https://manager{}", calls::GetRootCertificates::PATH))
        .body(String::new())
        .unwrap();
    assert_eq!(sender.send_request(request).await.unwrap().status(), 200);
}
