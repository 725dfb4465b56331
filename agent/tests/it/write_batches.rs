//! Tests that the gateway passes concurrent writes to the manager in batches, and each at most once.

use crate::support::{
    gateway::{Fixture, log_and_respond},
    raw::{RawConnection, message},
    until,
};
use futures_util::future::join_all;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{
    io,
    sync::{Arc, Mutex},
};
use swarm_agent::membership::{ManagerView, NodeView};
use swarm_protocol::{
    api_batch::{BatchedRequest, BatchedResponse},
    paths,
};
use swarm_types::LocalNodeState;

const HELD_WRITES: usize = 3;
const WRITES: usize = 200;

#[derive(Clone, Copy)]
enum BatchHandling {
    /// Responds to each write with its own request.
    Echo,
    NotFound,
    CloseConnection,
}

/// A gateway with enough writes in progress that it batches all further ones.
struct BusyGateway {
    fixture: Fixture,
    /// The requests that the manager received outside a batch.
    requests: Arc<Mutex<Vec<String>>>,
    _held: Vec<RawConnection>,
}

impl BusyGateway {
    async fn start(handling: BatchHandling) -> Self {
        let fixture = Fixture::new().await;
        fixture.node.set(NodeView { state: LocalNodeState::Active, manager: ManagerView::Ready, ..NodeView::default() });
        let listener = tokio::net::UnixListener::bind(fixture.dir.path().join("manager.sock")).expect("binds");
        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&requests);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let log = Arc::clone(&log);
                let service = service_fn(move |request| serve(request, handling, Arc::clone(&log)));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        let mut held = Vec::new();
        for _ in 0..HELD_WRITES {
            let mut connection = RawConnection::connect(&fixture.socket).await;
            connection.send("DELETE /configs/hold HTTP/1.1\r\nHost: docker\r\n\r\n").await;
            held.push(connection);
        }
        until("the manager holds the writes", || requests.lock().expect("not poisoned").len() == HELD_WRITES).await;
        requests.lock().expect("not poisoned").clear();
        Self { fixture, requests, _held: held }
    }

    async fn write_concurrently(&self) -> Vec<(u16, String)> {
        let write = async |number| self.fixture.post(&format!("/v1.44/configs/{number}/update?version=1"), &format!("[{number}]")).await;
        join_all((0..WRITES).map(write)).await
    }

    fn request_count(&self) -> usize {
        self.requests.lock().expect("not poisoned").len()
    }
}

async fn serve(
    request: Request<Incoming>,
    handling: BatchHandling,
    log: Arc<Mutex<Vec<String>>>,
) -> io::Result<Response<Full<bytes::Bytes>>> {
    if request.uri() != paths::INTERNAL_API_BATCH {
        let is_held = request.uri() == "/configs/hold";
        let response = log_and_respond(request, &log).await;
        return if is_held { std::future::pending().await } else { Ok(response) };
    }
    let body = request.into_body().collect().await.expect("has a body").to_bytes();
    let requests: Vec<BatchedRequest> = rmp_serde::from_slice(&body).expect("is a batch");
    let echo = |BatchedRequest { method, uri, api_version, content_type, registry_auth, body }| {
        let body = format!("{method} {uri} {api_version} {content_type} {registry_auth} {}", String::from_utf8_lossy(&body));
        BatchedResponse { status: 409, headers: vec![("x-echo".into(), "yes".into())], body: body.into() }
    };
    match handling {
        BatchHandling::Echo => {
            Ok(Response::new(rmp_serde::to_vec_named(&Vec::from_iter(requests.into_iter().map(echo))).expect("encodes").into()))
        }
        BatchHandling::NotFound => Ok(Response::builder().status(StatusCode::NOT_FOUND).body(Full::default()).expect("is valid")),
        BatchHandling::CloseConnection => Err(io::Error::other("closes")),
    }
}

#[tokio::test]
async fn each_client_gets_the_response_to_its_own_write() {
    let gateway = BusyGateway::start(BatchHandling::Echo).await;
    for (number, response) in gateway.write_concurrently().await.into_iter().enumerate() {
        assert_eq!(response, (409, format!("POST /configs/{number}/update?version=1 1.44   [{number}]")));
    }
    let mut connection = RawConnection::connect(&gateway.fixture.socket).await;
    connection.send("POST /services/create HTTP/1.1\r\nContent-Type: a/b\r\nX-Registry-Auth: c\r\nContent-Length: 1\r\n\r\nd").await;
    let head = connection.head().await;
    assert_eq!(head.header("x-echo"), Some("yes"));
    assert_eq!(connection.body(&head).await, "POST /services/create 1.56 a/b c d");
    assert_eq!(gateway.request_count(), 0);
}

#[tokio::test]
async fn reads_and_large_or_slow_writes_are_sent_alone() {
    let gateway = BusyGateway::start(BatchHandling::Echo).await;
    assert_eq!(gateway.fixture.get("/configs/a").await.0, 201);
    assert_eq!(gateway.fixture.post("/configs/create", &"a".repeat(100_000)).await.0, 201);
    assert_eq!(gateway.fixture.post(&format!("/configs/create?{}", "a".repeat(100_000)), "{}").await.0, 201);
    assert_eq!(gateway.fixture.post("/swarm/update", "{}").await.0, 201);
}

#[tokio::test]
async fn a_manager_without_batches_gets_each_write_once() {
    let gateway = BusyGateway::start(BatchHandling::NotFound).await;
    assert!(gateway.write_concurrently().await.iter().all(|(status, _)| *status == 201));
    assert_eq!(gateway.request_count(), WRITES);
}

#[tokio::test]
async fn the_writes_of_a_broken_batch_are_not_sent_again() {
    let gateway = BusyGateway::start(BatchHandling::CloseConnection).await;
    for (status, body) in gateway.write_concurrently().await {
        assert!(status == 500 && message(&body).starts_with("the manager of this node did not complete the request"), "{body}");
    }
    assert_eq!(gateway.request_count(), 0);
}
