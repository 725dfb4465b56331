//! Tests the gateway in front of an engine whose API is later or older than that of the client.

use super::fixture::{Fixture, serve_text};
use crate::{Socket, listener::Listener};
use serde_json::{Value, json};
use swarm_agent_peers::raw::{RawConnection, call, message};
use swarm_backend::Endpoint;
use swarm_host::membership::{ManagerView, NodeView};
use swarm_types::{ApiVersion, LocalNodeState};

#[tokio::test]
async fn each_offered_version_is_accepted_in_front_of_a_later_engine() {
    let ours = ApiVersion::NEWEST.to_string();
    for (oldest, offered_oldest, sent) in [("1.44", "1.44", &*ours), ("1.90", &ours, "1.90")] {
        let fixture = Fixture::new().await;
        let engine = fixture.start_engine("Docker/99.0.0 (linux)", "1.99", oldest);

        let version: Value = serde_json::from_str(&fixture.get("/version").await.1).unwrap();

        assert_eq!(version["ApiVersion"], *ours);
        assert_eq!(version["MinAPIVersion"], offered_oldest);
        assert_eq!(fixture.get(&format!("/v{offered_oldest}/info")).await.0, 200);

        for path in [format!("/v{ours}/upload"), "/upload".to_owned()] {
            let (head, _) = call(&fixture.socket, "POST", &path, "").await;

            assert_eq!((head.status, head.header("api-version")), (200, Some(&*ours)), "{path}");
            assert_eq!(engine.requests().last(), Some(&format!("POST /v{sent}/upload")));
        }
    }
}

#[tokio::test]
async fn a_node_accepts_the_old_version_that_a_manager_has_offered() {
    let fixture = Fixture::new().await;
    let engine = fixture.start_engine("Docker/29.10.2 (linux)", "1.57", "1.40");
    let socket = fixture.dir.path().join("node.sock");
    let listener = Listener::bind(&Endpoint::Unix(socket.clone()), None).await.unwrap();
    tokio::spawn(fixture.gateway.clone().serve(listener, Socket::NodeStream, fixture.stop.clone()));

    let (head, _) = call(&socket, "GET", "/v1.12/info", "").await;

    assert_eq!(head.status, 200);
    assert!(engine.requests().contains(&"GET /v1.40/info".to_owned()));
}

#[tokio::test]
async fn a_prune_of_anonymous_volumes_never_reaches_an_engine_that_would_remove_all() {
    let fixture = Fixture::new().await;
    let engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let all = "filters=%7B%22all%22%3A%7B%22true%22%3Atrue%7D%7D";

    let (status, body) = fixture.post("/v1.51/volumes/prune", "").await;
    fixture.post(&format!("/v1.51/volumes/prune?{all}"), "").await;

    assert_eq!(status, 400);
    assert!(message(&body).contains("cannot prune only anonymous volumes"), "{body}");
    let mut prunes = engine.requests();
    prunes.retain(|request| request.contains("prune"));
    assert_eq!(prunes, ["POST /v1.41/volumes/prune?filters=%7B%7D"]);
}

#[tokio::test]
async fn the_events_of_the_cluster_have_the_format_that_the_engine_has_chosen() {
    let fixture = Fixture::new().await;
    let _engine = fixture.start_engine("Docker/29.10.2 (linux)", "1.57", "1.40");
    let event = json!({"Type": "node", "Action": "create", "Actor": {"ID": "a"}, "timeNano": 1});
    let line = format!("{event}\n");
    serve_text(fixture.dir.path().join("manager.sock"), move |_| Some((200, line.clone())));
    fixture.node.set(NodeView {
        state: LocalNodeState::Active,
        manager: ManagerView::Ready,
        ..NodeView::default()
    });

    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("GET /v1.56/events HTTP/1.1\r\nHost: d\r\nAccept: application/json-seq\r\n\r\n").await;
    raw.head().await;

    let chunks = [raw.chunk().await, raw.chunk().await];
    assert!(chunks.contains(&format!("\x1e{event}\n").into_bytes()), "{chunks:?}");
}
