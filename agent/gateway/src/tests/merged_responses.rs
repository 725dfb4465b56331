//! Tests how the gateway merges the networks and events of the engine and the cluster.

use super::fixture::{Fixture, serve_text};
use serde_json::{Value, json};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_agent_peers::{
    hasten_clock,
    raw::{RawConnection, call, message},
    until, with_timeout,
};
use swarm_host::membership::{ManagerView, NodeView};
use swarm_types::LocalNodeState;

type RequestLog = Arc<Mutex<Vec<String>>>;

fn requests(log: &RequestLog) -> Vec<String> {
    log.lock().expect("not poisoned").clone()
}

/// Serves the longest matching row of `table`, or 404.
fn serve_table(
    fixture: &Fixture,
    socket: &str,
    table: Vec<(&'static str, u16, Value)>,
) -> RequestLog {
    let log = RequestLog::default();
    let noted = Arc::clone(&log);
    serve_text(fixture.dir.path().join(socket), move |request| {
        noted.lock().expect("not poisoned").push(request.to_owned());
        let fits = table.iter().filter(|(requests, ..)| {
            request == *requests || request.starts_with(&format!("{requests}?"))
        });
        let found = fits.max_by_key(|(requests, ..)| requests.len());
        Some(
            found
                .map_or((404, json!({"message": "not found"}).to_string()), |(_, status, body)| {
                    (*status, body.to_string())
                }),
        )
    });
    log
}

fn promote(fixture: &Fixture) {
    fixture.node.set(NodeView {
        state: LocalNodeState::Active,
        manager: ManagerView::Ready,
        ..NodeView::default()
    });
}

/// Serves two local networks, and a backing network with one container.
fn engine(fixture: &Fixture) -> RequestLog {
    let own = json!({"Id": "e1", "Name": "own", "Options": {}, "Labels": {"keep": ""}});
    let idle = json!({"Id": "e2", "Name": "idle", "Options": {}, "Labels": {}});
    let labels = json!({"com.docker.swarm.network": "c3c3"});
    let mut backing = json!({"Id": "e3", "Name": "front", "Options": {"swarm.network": "c3c3"}, "Labels": labels});
    let list = json!([own, idle, backing]);
    backing["Containers"] = json!({"web": {"Name": "web.1", "IPv4Address": "10.0.1.5/24"}});
    let table = vec![
        ("GET /networks", 200, list),
        ("GET /networks/own", 200, own),
        ("GET /networks/front", 200, backing.clone()),
        ("GET /networks/e3", 200, backing),
        ("POST /networks/create", 201, json!({"Id": "new"})),
        ("POST /networks/prune", 200, json!({"NetworksDeleted": ["idle"]})),
        ("DELETE /networks/e2", 204, json!("")),
    ];
    serve_table(fixture, "docker.sock", table)
}

fn read(response: &(u16, String)) -> Value {
    serde_json::from_str(&response.1).expect("JSON")
}

#[tokio::test]
async fn a_cluster_network_shows_the_containers_of_its_own_backing_network() {
    for (id, container) in [("c3c3", json!("web.1")), ("successor", Value::Null)] {
        let fixture = Fixture::new().await;
        engine(&fixture);
        serve_table(
            &fixture,
            "manager.sock",
            vec![("GET /networks/front", 200, json!({"Id": id, "Name": "front"}))],
        );
        promote(&fixture);
        let network = read(&fixture.get("/networks/front").await);
        assert_eq!(
            (&network["Id"], &network["Containers"]["web"]["Name"]),
            (&json!(id), &container),
            "{network}"
        );
    }
}

#[tokio::test]
async fn a_removed_network_is_hidden_while_its_backing_network_remains() {
    let fixture = Fixture::new().await;
    engine(&fixture);
    serve_table(&fixture, "manager.sock", vec![("GET /networks", 200, json!([]))]);
    promote(&fixture);
    let (status, body) = fixture.get("/networks/front").await;
    assert_eq!((status, message(&body)), (404, "network front not found".to_owned()));
    assert_eq!(fixture.get("/networks/c3c3").await.0, 404);
}

#[tokio::test]
async fn a_cluster_error_does_not_fail_a_prune() {
    let fixture = Fixture::new().await;
    let seen = engine(&fixture);
    serve_table(
        &fixture,
        "manager.sock",
        vec![("POST /networks/prune", 500, json!({"message": "disk full"}))],
    );
    promote(&fixture);
    let pruned = (200, r#"{"NetworksDeleted":["idle"]}"#.to_owned());
    assert_eq!(fixture.post("/networks/prune", "").await, pruned);
    assert!(
        !requests(&seen).iter().any(|request| request.starts_with("DELETE")),
        "{:?}",
        requests(&seen)
    );
    // docker-py's form of {"label!":["keep"]}. The backing network must also survive.
    assert_eq!(
        fixture.post("/networks/prune?filters=%7B%22label!%22%3A%5B%22keep%22%5D%7D", "").await,
        pruned
    );
    let removed: Vec<_> =
        requests(&seen).into_iter().filter(|request| request.starts_with("DELETE")).collect();
    assert_eq!(removed, ["DELETE /networks/e2"]);
}

#[tokio::test]
async fn network_names_are_unique_across_engine_and_cluster() {
    let fixture = Fixture::new().await;
    engine(&fixture);
    let network = |name: &str| json!({"Id": "c3c3", "Name": name});
    let table = vec![
        ("GET /networks/front", 200, network("front")),
        ("GET /networks/c3", 200, network("front")),
        ("POST /networks/create", 201, json!({"Id": "c4"})),
    ];
    serve_table(&fixture, "manager.sock", table);
    promote(&fixture);
    let create = async |name: &str, driver: &str| {
        let (status, body) = fixture
            .post("/networks/create", &json!({"Name": name, "Driver": driver}).to_string())
            .await;
        (status, if status == 201 { String::new() } else { message(&body) })
    };
    assert_eq!(
        create("front", "bridge").await,
        (409, "network with name front already exists".to_owned())
    );
    assert_eq!(
        create("own", "overlay").await,
        (409, "network with name own already exists".to_owned())
    );
    // Neither an id prefix nor a backing network causes a name conflict.
    for (name, driver) in [("c3", "bridge"), ("front", "overlay"), ("bridge", "overlay")] {
        assert_eq!(create(name, driver).await.0, 201, "{name}");
    }
}

#[tokio::test]
async fn the_networks_of_dockers_own_swarm_are_hidden_and_kept() {
    let fixture = Fixture::new().await;
    let table = |id: &str| {
        let network = json!({"Id": id, "Name": "front", "Scope": "swarm"});
        vec![
            ("GET /networks", 200, json!([network])),
            ("GET /networks/front", 200, network),
            ("POST /networks/create", 201, json!({"Id": id})),
            ("POST /networks/prune", 200, json!({})),
        ]
    };
    let log = serve_table(&fixture, "docker.sock", table("dockers"));
    serve_table(&fixture, "manager.sock", table("ours"));
    promote(&fixture);
    assert_eq!(
        read(&fixture.post("/networks/create", r#"{"Name": "front", "Driver": "overlay"}"#).await)
            ["Id"],
        "ours"
    );
    assert_eq!(read(&fixture.get("/networks/front").await)["Id"], "ours");
    assert_eq!(
        read(&fixture.get("/networks").await),
        json!([{"Id": "ours", "Name": "front", "Scope": "swarm"}])
    );
    assert_eq!(fixture.post("/networks/prune", "").await.0, 200);
    assert!(
        !requests(&log).iter().any(|request| request.starts_with("DELETE")),
        "{:?}",
        requests(&log)
    );
}

#[tokio::test]
async fn local_networks_are_served_without_a_leader() {
    let fixture = Fixture::new().await;
    engine(&fixture);
    serve_text(fixture.dir.path().join("manager.sock"), |_| None);
    promote(&fixture);
    let status = r#"{"state":"ready","has_leader":false}"#;
    *fixture.node.status.lock().expect("not poisoned") =
        Some(serde_json::from_str(status).expect("a status"));
    hasten_clock(Duration::from_secs(3));
    for path in ["/networks", "/networks/own"] {
        assert_eq!(with_timeout(path, fixture.get(path)).await.0, 200, "{path}");
    }
}

/// The host is promoted during the stream, and its manager closes the subscription repeatedly.
#[tokio::test]
async fn events_of_the_cluster_come_whenever_there_is_a_manager_and_come_once() {
    let fixture = Fixture::new().await;
    let engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let event = |id: u8| {
        json!({"Type": "node", "Action": "create", "Actor": {"ID": id.to_string()}, "timeNano": 1})
            .to_string()
            + "\n"
    };
    let times = Mutex::new(0);
    serve_text(fixture.dir.path().join("manager.sock"), move |request| {
        assert!(
            ["/events?", "filters=x", "since="].iter().all(|part| request.contains(part)),
            "{request}"
        );
        let mut times = times.lock().expect("not poisoned");
        *times += 1;
        Some((200, (1..=*times).map(event).collect()))
    });
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("GET /v1.41/events?filters=x HTTP/1.1\r\nHost: d\r\n\r\n").await;
    assert_eq!(raw.head().await.status, 200);
    assert_eq!(raw.chunk().await, b"first\n");
    promote(&fixture);
    hasten_clock(Duration::from_secs(4));
    for id in 1..=3 {
        assert_eq!(String::from_utf8_lossy(&raw.chunk().await), event(id));
    }
    drop(raw);
    until("the engine's stream ends", || engine.open_streams() == 0).await;
    // The stream ends when the engine stops.
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send(
        "GET /v1.41/events?filters=x&since=1 HTTP/1.1\r\nHost: d\r\nConnection: close\r\n\r\n",
    )
    .await;
    assert_eq!(raw.head().await.status, 200);
    drop(engine);
    with_timeout("the end of the stream", raw.read_all()).await;
    assert_eq!(call(&fixture.socket, "GET", "/_ping", "").await.0.status, 200);
}

#[tokio::test]
async fn no_network_has_an_unknown_scope() {
    let fixture = Fixture::new().await;
    engine(&fixture);
    for (scope, status) in [("", 200), ("local", 200), ("global", 404), ("nope", 404)] {
        assert_eq!(fixture.get(&format!("/networks/own?scope={scope}")).await.0, status, "{scope}");
    }
}

#[tokio::test]
async fn a_network_plugin_of_global_scope_is_refused_by_name() {
    let fixture = Fixture::new().await;
    let refusal = json!({"message": "cannot downgrade network scope for weave networks"});
    serve_table(&fixture, "docker.sock", vec![("POST /networks/create", 403, refusal)]);
    promote(&fixture);
    for scope in ["", "swarm"] {
        let (_, body) = fixture
            .post(
                "/networks/create",
                &json!({"Name": "wide", "Driver": "weave", "Scope": scope}).to_string(),
            )
            .await;
        assert!(
            message(&body).starts_with("the network plugin weave has the scope global"),
            "{body}"
        );
        assert!(message(&body).ends_with("not supported in swarm mode"), "{body}");
    }
}
