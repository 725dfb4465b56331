//! Tests that the gateway passes on no write whose preceding look-up has failed.

use super::fixture::Fixture;
use http::{Method, Request, Response};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{convert::Infallible, future::ready};
use swarm_agent_peers::raw::RawConnection;
use swarm_host::membership::{ManagerView, NodeView};
use swarm_types::LocalNodeState;

/// Serves a daemon that responds with `status` to each inspection, and with 200 to all else.
fn start_daemon(fixture: &Fixture, socket: &str, status: u16) {
    let listener = tokio::net::UnixListener::bind(fixture.dir.path().join(socket)).expect("binds");
    let service = service_fn(move |request: Request<Incoming>| {
        let is_inspection =
            request.method() == Method::GET && request.uri().path().contains("/web");
        let response = Response::builder()
            .status(if is_inspection { status } else { 200 })
            .header("Api-Version", "1.41")
            .body(Full::<bytes::Bytes>::from(r#"{"ApiVersion":"1.41"}"#));
        ready(Ok::<_, Infallible>(response.expect("the parts are valid")))
    });

    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
}

#[tokio::test]
async fn an_update_that_may_remove_a_digest_needs_the_stored_image() {
    for (of_inspection, expected) in [(404, 200), (503, 503)] {
        let fixture = Fixture::new().await;
        start_daemon(&fixture, "manager.sock", of_inspection);
        fixture.node.set(NodeView {
            state: LocalNodeState::Active,
            manager: ManagerView::Ready,
            ..NodeView::default()
        });
        let spec = r#"{"TaskTemplate":{"ContainerSpec":{"Image":"shop:1"}}}"#;

        let mut raw = RawConnection::connect(&fixture.socket).await;
        raw.send(&format!(
            "POST /services/web/update HTTP/1.1\r\nUser-Agent: Docker-Client/29.0.0\r\n\
             Content-Length: {}\r\n\r\n{spec}",
            spec.len()
        ))
        .await;

        assert_eq!(raw.head().await.status, expected);
    }
}

/// The image would keep the ids of a task, and the agent would remove its containers.
#[tokio::test]
async fn a_commit_needs_the_labels_of_its_container() {
    for (of_inspection, expected) in [(404, 200), (500, 500)] {
        let fixture = Fixture::new().await;
        start_daemon(&fixture, "docker.sock", of_inspection);

        let (status, _) = fixture.post("/commit?container=web", "{}").await;

        assert_eq!(status, expected);
    }
}
