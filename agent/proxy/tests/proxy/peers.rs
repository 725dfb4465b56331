//! Plays the clients and the tasks of the proxy.

use crate::support::{TIMEOUT, TestProxy};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn::http2, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use std::net::Ipv4Addr;
use swarm_protocol::proxy::Readiness;
use swarm_types::{NetworkAttachmentConfig, ServiceSpec};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    time::timeout,
};

pub(crate) const GET: &str = "GET / HTTP/1.1\r\nHost: app.test\r\n\r\n";
pub(crate) const POST: &str = "POST / HTTP/1.1\r\nHost: app.test\r\nContent-Length: 5\r\n\r\nhello";
pub(crate) const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// Routes `app.test` by HTTP and HTTPS, with the sticky cookie `task`, to the tasks with these
/// numbers.
pub(crate) async fn start_app(tasks: &[u8]) -> TestProxy {
    let mut proxy = TestProxy::start().await;
    let labels = [
        ("enable", "true"),
        ("http.routers.plain.rule", "Host(`app.test`)"),
        ("http.routers.secure.rule", "Host(`app.test`)"),
        ("http.routers.secure.tls", "true"),
        ("http.services.app.loadbalancer.sticky.cookie.name", "task"),
        ("http.services.app.loadbalancer.server.port", &proxy.task_port.to_string()),
    ];
    let labels = labels
        .iter()
        .map(|(name, value)| (format!("traefik.{name}"), (*value).to_owned()))
        .collect();
    let mut spec = ServiceSpec { name: "app".into(), labels, ..ServiceSpec::default() };
    spec.task_template
        .networks
        .push(NetworkAttachmentConfig { target: "front".into(), ..Default::default() });
    proxy.set_services(&[spec]);
    tasks.iter().for_each(|number| proxy.set_task(0, *number, Readiness::InService));
    assert!(proxy.apply().await.is_empty());
    proxy
}

pub(crate) async fn listen(proxy: &TestProxy, number: u8) -> TcpListener {
    TcpListener::bind((Ipv4Addr::new(127, 0, 0, number), proxy.task_port)).await.unwrap()
}

/// Serves HTTP/1.1 and HTTP/2. A response has the request's body and trailers, its head in
/// `Request`, and the number in `Task`.
pub(crate) async fn serve_echo(proxy: &TestProxy, number: u8) {
    let listener = listen(proxy, number).await;
    let service = service_fn(move |request: Request<Incoming>| async move {
        let (head, body) = request.into_parts();
        Response::builder()
            .header("Task", u16::from(number))
            .header("Request", format!("{head:?}"))
            .body(body)
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).unwrap();
            tokio::spawn(async move {
                auto::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), service)
                    .await
            });
        }
    });
}

pub(crate) async fn connect_http2<B>(proxy: &TestProxy) -> http2::SendRequest<B>
where
    B: hyper::body::Body<Data = Bytes, Error = std::convert::Infallible> + Send + Unpin + 'static,
{
    let mut builder = http2::Builder::new(TokioExecutor::new());
    let (sender, connection) = builder
        .max_header_list_size(1 << 20)
        .handshake(TokioIo::new(Peer::send(proxy, "").await.0))
        .await
        .unwrap();
    tokio::spawn(connection);
    sender
}

pub(crate) async fn post_http2(
    sender: &mut http2::SendRequest<Full<Bytes>>,
) -> hyper::Result<Bytes> {
    let response = sender
        .send_request(Request::post("http://app.test/").body("hello".into()).unwrap())
        .await?;
    Ok(response.collect().await?.to_bytes())
}

/// Sends one request on a new connection, and returns the response.
pub(crate) async fn fetch(proxy: &TestProxy, request: &str) -> String {
    Peer::send(proxy, request).await.read_message().await
}

pub(crate) fn get_with(headers: &str) -> String {
    format!("GET / HTTP/1.1\r\nHost: app.test\r\n{headers}\r\n\r\n")
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

/// One end of a connection to the proxy.
pub(crate) struct Peer(pub TcpStream);

impl Peer {
    pub(crate) async fn send(proxy: &TestProxy, text: &str) -> Self {
        Self::send_from(1, proxy.http_port, text).await
    }

    /// Connects from 127.0.0.`number`.
    pub(crate) async fn send_from(number: u8, port: u16, text: &str) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, number], 0).into()).unwrap();
        socket.set_nodelay(true).unwrap();
        let mut peer = Self(socket.connect((Ipv4Addr::LOCALHOST, port).into()).await.unwrap());
        peer.write(text).await;
        peer
    }

    /// Also returns the head of the first request.
    pub(crate) async fn accept(listener: &TcpListener) -> (Self, String) {
        let mut peer = Self(timeout(TIMEOUT, listener.accept()).await.unwrap().unwrap().0);
        let head = peer.read_until("\r\n\r\n").await;
        (peer, head)
    }

    pub(crate) async fn write(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    /// Returns less if the connection ends.
    pub(crate) async fn read_until(&mut self, end: &str) -> String {
        let mut text = String::new();
        while !text.ends_with(end) {
            let Ok(byte) = timeout(TIMEOUT, self.0.read_u8()).await.unwrap() else { break };
            text.push(byte.into());
        }
        text
    }

    /// Reads a head, and the body if it has a length. Returns nothing if the connection ends.
    pub(crate) async fn read_message(&mut self) -> String {
        let head = self.read_until("\r\n\r\n").await;
        let length = head
            .to_lowercase()
            .lines()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        timeout(TIMEOUT, self.0.read_exact(&mut body)).await.unwrap().unwrap();
        head + std::str::from_utf8(&body).unwrap()
    }
}
