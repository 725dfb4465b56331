//! Tests the API port over TLS on the loopback.

mod alerts;
mod backups;
mod browser;
mod connections;
mod issuers;
mod node_reports;
mod revocation;
mod route_table;
mod settings;
mod sso;
mod summaries;
mod users;

use super::*;
use crate::Port;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};
use swarm_protocol::{Caller, Subject};
use swarm_types::access::IssuedCredential;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream},
    net::{TcpListener, TcpSocket, TcpStream},
    time::{Instant, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::task::AbortOnDropHandle;

/// Only a failing test waits this long.
const DEADLINE: Duration = Duration::from_secs(60);

async fn create_user(world: &World, name: &str, rights: Value, kind: &str) -> IssuedCredential {
    let (status, body) = world
        .post(
            "/swarm/users/create",
            &json!({"Name": name, "Rights": rights, "Credential": {"Kind": kind}}),
        )
        .await;
    assert_eq!(status, 201, "{body}");
    serde_json::from_value(body).unwrap()
}

fn of_stack(role: &str, stack: &str) -> Value {
    json!({"Role": role, "Stacks": [stack]})
}

fn of_cluster(role: &str) -> Value {
    json!({"Role": role, "Cluster": true})
}

fn without_credential(user: &IssuedCredential) -> IssuedCredential {
    IssuedCredential { certificate: String::new(), token: String::new(), ..user.clone() }
}

async fn expire(world: &World, name: &str) {
    let mut user = (**world.store.state().access().user_named(name).unwrap()).clone();
    user.api.credentials[0].expires_at = crate::now();
    world.put(Object::User(Arc::new(user))).await;
}

async fn update_settings(world: &World, settings: Value) -> (StatusCode, Value) {
    let version = &world.get("/swarm").await.1["Version"]["Index"];
    world.post(&format!("/swarm/update?version={version}"), &settings).await
}

/// Returns the user, the action and the verdict of each record.
fn audit_lines(world: &World) -> Vec<String> {
    let state = world.store.state();
    state
        .access()
        .audit_log()
        .after(0)
        .iter()
        .map(|record| format!("{} {} {}", record.user, record.action, record.verdict))
        .collect()
}

/// Sends bytes on a connection without a socket, for tests on virtual time.
async fn send_in_memory(
    port: &Port,
    issued: &IssuedCredential,
    text: &str,
) -> (DuplexStream, AbortOnDropHandle<()>) {
    let (mut client, server) = tokio::io::duplex(512);
    let port = port.clone();
    let subject = Subject::User(issued.user.id, issued.user.credentials[0].id);
    let serving = tokio::spawn(async move {
        port.serve_stream(Box::new(server), subject, Caller::new("test")).await
    });
    client.write_all(text.as_bytes()).await.unwrap();
    (client, AbortOnDropHandle::new(serving))
}

async fn read_status(stream: &mut DuplexStream) -> u16 {
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).await.unwrap();
    str::from_utf8(&start[9..]).unwrap().parse().unwrap()
}

/// The way from a client to the port.
#[derive(Clone, Copy)]
struct Dialer {
    from: Ipv4Addr,
    to: SocketAddr,
    host: &'static str,
}

impl Dialer {
    /// Serves a free port until the test ends.
    async fn listen(world: &World) -> Self {
        // The credentials that users issue pass the version gate.
        world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = listener.local_addr().unwrap();
        let port = world.port.clone();
        tokio::spawn(
            async move { port.accept(listener, watch::Sender::default().subscribe()).await },
        );
        Self { from: Ipv4Addr::LOCALHOST, to, host: "localhost" }
    }

    async fn connect(self, user: &IssuedCredential) -> io::Result<TlsStream<TcpStream>> {
        let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(parse(&user.ca_certificate)).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .unwrap();
        let mut config = config.with_root_certificates(roots).with_no_client_auth();
        if !user.certificate.is_empty() {
            let key = provider
                .key_provider
                .load_private_key(PrivateKeyDer::from_pem_slice(user.key.as_bytes()).unwrap())
                .unwrap();
            let pair = rustls::sign::CertifiedKey::new(vec![parse(&user.certificate)], key);
            config.client_auth_cert_resolver = Arc::new(rustls::sign::SingleCertAndKey::from(pair));
        }
        let socket = TcpSocket::new_v4()?;
        socket.set_nodelay(true)?;
        socket.bind((self.from, 0).into())?;
        TlsConnector::from(Arc::new(config))
            .connect(self.host.try_into().unwrap(), socket.connect(self.to).await?)
            .await
    }

    async fn send(self, user: &IssuedCredential, request: Request<Body>) -> Response<Body> {
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(self.connect(user).await.unwrap())).await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request).await.unwrap().map(Body::new)
    }

    async fn call(self, user: &IssuedCredential, line: &str, body: Value) -> (StatusCode, Value) {
        read(self.send(user, new_request(user, line, &body)).await).await
    }

    async fn login(self, user: &IssuedCredential) -> StatusCode {
        self.call(user, "POST /swarm/login", Value::Null).await.0
    }
}

/// `line` has the method and the URI.
fn new_request(user: &IssuedCredential, line: &str, body: &Value) -> Request<Body> {
    let (method, uri) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(uri).header("host", "localhost");
    if !user.token.is_empty() {
        request = request.header("authorization", format!("Bearer {}", user.token));
    }
    request.body(if body.is_null() { Body::empty() } else { body.to_string().into() }).unwrap()
}
