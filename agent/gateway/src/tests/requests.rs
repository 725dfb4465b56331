//! Tests the gateway between raw HTTP clients, a fake dockerd and a fake manager.

use super::fixture::{CountingManager, Fixture, fake_manager};
use crate::{Socket, listener::Listener};
use http::Request;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use swarm_agent_peers::{
    raw::{RawConnection, call, message},
    until,
};
use swarm_backend::Endpoint;
use swarm_host::membership::{ManagerView, NodeView};
use swarm_types::{LocalNodeState, NodeId};

#[tokio::test]
async fn requests_use_a_version_that_the_engine_supports() {
    let fixture = Fixture::new().await;
    let engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.30");
    for (requests, passed) in
        [("1.56", "1.41"), ("1.41", "1.41"), ("1.40", "1.40"), ("1.24", "1.30")]
    {
        assert_eq!(
            fixture.get(&format!("/v{requests}/containers/json?all=1")).await,
            (200, "[]".into())
        );
        assert_eq!(
            engine.requests().last().map(String::as_str),
            Some(&*format!("GET /v{passed}/containers/json?all=1"))
        );
    }
    assert_eq!(fixture.get("/containers/json").await.0, 200);
    assert_eq!(engine.requests().last().map(String::as_str), Some("GET /containers/json"));
    let (status, body) = fixture.get("/v1.10/containers/json").await;
    let too_old = "client version 1.10 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version";
    assert_eq!((status, message(&body).as_str()), (400, too_old));
    let (status, body) = fixture.get("/v1.99/nodes").await;
    assert_eq!(
        (status, message(&body).as_str()),
        (400, "client version 1.99 is too new. Maximum supported API version is 1.56")
    );
}

#[tokio::test]
async fn a_replaced_engine_is_probed_and_a_missing_one_is_reported() {
    let fixture = Fixture::new().await;
    let (status, body) = fixture.get("/v1.40/containers/json").await;
    let socket = fixture.dir.path().join("docker.sock");
    let missing = format!(
        "Cannot connect to the Docker daemon at unix://{}. Is the docker daemon running?",
        socket.display()
    );
    assert_eq!((status, message(&body)), (503, missing.clone()));
    let (status, body) = fixture.get("/info").await;
    assert_eq!((status, message(&body)), (503, missing));
    // A ping succeeds without an engine.
    let (head, body) = call(&fixture.socket, "GET", "/_ping", "").await;
    assert_eq!((head.status, body.as_str(), head.header("api-version")), (200, "OK", Some("1.56")));

    let first = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    assert_eq!(fixture.get("/v1.52/containers/json").await.0, 200);
    assert_eq!(first.requests().last().map(String::as_str), Some("GET /v1.41/containers/json"));
    let gone = fixture.engine.monitor().disconnects();
    drop(first);
    let second = fixture.start_engine("Docker/29.0.0 (linux)", "1.52", "1.44");
    // The idle connection closes with the first engine, which invalidates the cached version.
    until("the loss of the first engine is noticed", || *gone.borrow() == 1).await;
    assert_eq!(fixture.get("/v1.56/containers/json").await.0, 200);
    assert_eq!(second.requests().last().map(String::as_str), Some("GET /v1.52/containers/json"));
    let (head, _) = call(&fixture.socket, "HEAD", "/v1.24/_ping", "").await;
    assert_eq!(head.header("api-version"), Some("1.52"));
    assert_eq!(head.header("server"), Some("Docker/29.0.0 (linux)"));
}

#[tokio::test]
async fn a_ping_reports_the_swarm_and_the_engine() {
    let fixture = Fixture::new().await;
    let _engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    for method in ["GET", "HEAD"] {
        let (head, _) = call(&fixture.socket, method, "/_ping", "").await;
        assert_eq!(head.status, 200);
        for (name, value) in [
            ("swarm", "inactive"),
            ("api-version", "1.41"),
            ("builder-version", "1"),
            ("docker-experimental", "false"),
            ("ostype", "linux"),
            ("server", "Docker/20.10.24 (linux)"),
            ("cache-control", "no-cache, no-store, must-revalidate"),
            ("pragma", "no-cache"),
        ] {
            assert_eq!(head.header(name), Some(value), "{name}");
        }
    }
    fixture.node.set(NodeView {
        state: LocalNodeState::Active,
        manager: ManagerView::Ready,
        ..NodeView::default()
    });
    let (head, _) = call(&fixture.socket, "GET", "/_ping", "").await;
    assert_eq!(head.header("swarm"), Some("active/manager"));
    let (head, body) = call(&fixture.socket, "POST", "/_ping", "").await;
    assert_eq!((head.status, message(&body).as_str()), (404, "page not found"));
    assert_eq!(head.header("api-version"), Some("1.41"));
}

#[tokio::test]
async fn info_is_the_engines_with_our_swarm() {
    let fixture = Fixture::new().await;
    let engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let (status, body) = fixture.get("/v1.50/info").await;
    let info: serde_json::Value = serde_json::from_str(&body).expect("JSON");
    assert_eq!((status, info["Name"].as_str()), (200, Some("engine-host")));
    assert_eq!(info["Swarm"]["LocalNodeState"], "inactive");
    assert_eq!(info["Swarm"]["NodeID"], "");
    assert_eq!(engine.requests().last().map(String::as_str), Some("GET /v1.41/info"));

    fixture.node.set(NodeView {
        state: LocalNodeState::Active,
        manager: ManagerView::Ready,
        ..NodeView::default()
    });
    let status = r#"{"state":"ready","has_leader":true,"nodes":3,"managers":2}"#;
    *fixture.node.status.lock().expect("not poisoned") =
        Some(serde_json::from_str(status).expect("a status"));
    let (_, body) = fixture.get("/info").await;
    let info: serde_json::Value = serde_json::from_str(&body).expect("JSON");
    assert_eq!(info["Swarm"]["ControlAvailable"], true);
    assert_eq!(
        (info["Swarm"]["Nodes"].as_u64(), info["Swarm"]["Managers"].as_u64()),
        (Some(3), Some(2))
    );
    assert!(info["Swarm"]["Warnings"][0].as_str().is_some_and(|w| w.contains("two-manager")));
}

#[tokio::test]
async fn an_upgraded_connection_carries_bytes_and_each_half_ends_alone() {
    let fixture = Fixture::new().await;
    let _engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("POST /v1.41/exec/1/start HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 2\r\n\r\n{}").await;
    let head = raw.head().await;
    assert_eq!((head.status, head.header("upgrade")), (101, Some("tcp")));
    raw.send("hello").await;
    assert_eq!(raw.take(5).await, b"HELLO");
    raw.send("more").await;
    assert_eq!(raw.take(4).await, b"MORE");
    raw.end_sending().await;
    assert_eq!(raw.read_all().await, b"bye");
}

#[tokio::test]
async fn bytes_sent_right_behind_an_upgrade_request_are_not_lost() {
    let fixture = Fixture::new().await;
    let _engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("POST /exec/1/start HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 2\r\n\r\n{}early").await;
    assert_eq!(raw.head().await.status, 101);
    assert_eq!(raw.take(5).await, b"EARLY");
}

#[tokio::test]
async fn a_client_that_stops_sending_gets_its_response() {
    let fixture = Fixture::new().await;
    let _engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("GET /info HTTP/1.1\r\nHost: d\r\n\r\n").await;
    raw.end_sending().await;
    assert_eq!(raw.head().await.status, 200);
    assert!(raw.read_all().await.ends_with(b"}"));
}

#[tokio::test]
async fn streams_flow_at_once_and_end_with_their_client() {
    let fixture = Fixture::new().await;
    let engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("GET /v1.41/events HTTP/1.1\r\nHost: d\r\n\r\n").await;
    assert_eq!(raw.head().await.status, 200);
    assert_eq!(raw.chunk().await, b"first\n");
    assert_eq!(engine.open_streams(), 1);
    drop(raw);
    until("the engine's stream ends", || engine.open_streams() == 0).await;
}

#[tokio::test]
async fn large_chunked_uploads_pass_through() {
    let fixture = Fixture::new().await;
    let _engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("POST /upload HTTP/1.1\r\nHost: d\r\nTransfer-Encoding: chunked\r\n\r\n").await;
    let chunk = [b"100000\r\n".as_slice(), &[b'x'; 0x10_0000], b"\r\n"].concat();
    for _ in 0..100 {
        raw.send(&chunk).await;
    }
    raw.send("0\r\n\r\n").await;
    let head = raw.head().await;
    assert_eq!((head.status, raw.body(&head).await), (200, (100 * 0x10_0000).to_string()));
}

#[tokio::test]
async fn a_client_that_expects_100_continue_gets_it() {
    let fixture = Fixture::new().await;
    let _engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send(
        "POST /upload HTTP/1.1\r\nHost: d\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n",
    )
    .await;
    assert_eq!(raw.head().await.status, 100);
    raw.send("12345").await;
    let head = raw.head().await;
    assert_eq!((head.status, raw.body(&head).await.as_str()), (200, "5"));
}

#[tokio::test]
async fn an_early_refusal_reaches_a_client_that_is_still_sending() {
    let fixture = Fixture::new().await;
    let _engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("POST /refuse HTTP/1.1\r\nHost: d\r\nContent-Length: 100000000\r\n\r\n").await;
    raw.send([b'x'; 65536]).await;
    let head = raw.head().await;
    assert_eq!((head.status, message(&raw.body(&head).await).as_str()), (400, "refused"));
}

#[tokio::test]
async fn cluster_calls_go_to_the_local_manager() {
    let fixture = Fixture::new().await;
    let _engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let requests = fake_manager(&fixture);
    assert_eq!(fixture.get("/_ping").await.0, 200);
    fixture.node.set(NodeView {
        state: LocalNodeState::Active,
        manager: ManagerView::Ready,
        ..NodeView::default()
    });
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("POST /v1.44/services/create?x=1 HTTP/1.1\r\nHost: d\r\nX-Registry-Auth: abc\r\nX-Swarm-Api-Version: 9.9\r\nContent-Length: 2\r\n\r\n{}").await;
    let head = raw.head().await;
    assert_eq!(
        (head.status, head.header("api-version"), head.header("ostype")),
        (201, Some("1.41"), Some("linux"))
    );
    assert_eq!(fixture.get("/nodes").await.0, 201);
    let seen = requests.lock().expect("not poisoned").clone();
    assert_eq!(seen, ["POST /services/create?x=1 1.44 abc 2", "GET /nodes 1.56 - 0"]);
}

#[tokio::test]
async fn a_request_with_more_headers_than_the_manager_accepts_reaches_it() {
    let fixture = Fixture::new().await;
    let requests = fake_manager(&fixture);
    fixture.node.set(NodeView {
        state: LocalNodeState::Active,
        manager: ManagerView::Ready,
        ..NodeView::default()
    });
    let headers = "X-Other: a\r\nX-Registry-Auth: b\r\n".repeat(200);
    for (path, user_agent) in [("create", "curl"), ("web/update", "Docker-Client/29.0.0 (linux)")] {
        let mut raw = RawConnection::connect(&fixture.socket).await;
        raw.send(&format!("POST /services/{path} HTTP/1.1\r\nUser-Agent: {user_agent}\r\n{headers}Content-Length: 2\r\n\r\n{{}}")).await;
        assert_eq!(raw.head().await.status, 201, "{path}");
    }
    assert_eq!(
        *requests.lock().expect("not poisoned"),
        ["POST /services/create 1.56 b 2", "POST /services/web/update 1.56 b 2"]
    );
}

/// dockerd matches decoded paths, and would start its own swarm mode.
#[tokio::test]
async fn no_spelling_of_a_cluster_path_reaches_the_engine() {
    let fixture = Fixture::new().await;
    let engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let requests = fake_manager(&fixture);
    for path in [
        "/swarm%2Finit",
        "/%73warm/init",
        "/v1.41/swarm%2finit",
        "/v1%2E41/swarm/init",
        "/%76%31.41%2Fswarm%2Finit",
    ] {
        assert_eq!(fixture.post(path, "{}").await.0, 200, "{path}");
    }
    assert_eq!(
        fixture.node.calls.lock().expect("not poisoned").len(),
        5,
        "the node handles each request"
    );
    fixture.node.set(NodeView {
        state: LocalNodeState::Active,
        manager: ManagerView::Ready,
        ..NodeView::default()
    });
    assert_eq!(fixture.post("/service%73%2Fcreate", "{}").await.0, 201);
    assert_eq!(fixture.get("/nodes/a%252Fb").await.0, 201);
    assert_eq!(
        *requests.lock().expect("not poisoned"),
        ["POST /services/create 1.56 - 2", "GET /nodes/a%252Fb 1.56 - 0"]
    );
    assert!(
        !engine.requests().iter().any(|request| request.starts_with("POST")),
        "{:?}",
        engine.requests()
    );
    // The engine gets the path that the gateway routed.
    assert_eq!(fixture.get("/v1%2E41/images/a%2fb:1%3F/json").await.0, 404);
    assert_eq!(
        engine.requests().last().map(String::as_str),
        Some("GET /v1.41/images/a/b:1%3F/json")
    );
    assert_eq!(fixture.get("/swarm%zz").await.0, 400);
}

#[tokio::test]
async fn calls_share_a_connection_to_the_manager_and_outlive_its_restarts() {
    let fixture = Fixture::new().await;
    fixture.node.set(NodeView {
        state: LocalNodeState::Active,
        manager: ManagerView::Ready,
        ..NodeView::default()
    });
    let first = CountingManager::start(&fixture);
    for _ in 0..5 {
        assert_eq!(fixture.post("/services/create", "{}").await.0, 201);
        assert_eq!(fixture.get("/nodes").await.0, 201);
    }
    assert_eq!(first.counts(), (1, 10));
    // Concurrent requests need one connection each, and the pool keeps them all.
    for _ in 0..3 {
        let calls = (0..4).map(|_| fixture.get("/tasks/hold"));
        futures_util::future::join_all(calls)
            .await
            .iter()
            .for_each(|response| assert_eq!(response.0, 201));
    }
    assert_eq!(first.counts(), (4, 22));
    first.stop().await;
    let second = CountingManager::start(&fixture);
    assert_eq!(fixture.post("/services/create", "{}").await.0, 201);
    assert_eq!(second.counts(), (1, 1));
}

#[tokio::test]
async fn a_write_is_never_sent_twice_and_a_read_is_retried_once() {
    let fixture = Fixture::new().await;
    fixture.node.set(NodeView {
        state: LocalNodeState::Active,
        manager: ManagerView::Ready,
        ..NodeView::default()
    });
    let manager = CountingManager::start(&fixture);
    assert_eq!(fixture.get("/nodes").await.0, 201);
    let (status, body) = fixture.post("/services/break", "{}").await;
    assert_eq!(status, 500);
    assert!(
        message(&body).starts_with("the manager of this node did not complete the request"),
        "{body}"
    );
    assert_eq!(manager.counts(), (1, 2), "the write is not retried");
    assert_eq!(fixture.get("/nodes").await.0, 201);
    assert_eq!(fixture.get("/services/break").await.0, 500, "the retry also fails");
    assert_eq!(manager.counts(), (3, 5), "the read is retried once");
}

#[tokio::test]
async fn errors_without_a_manager_match_docker() {
    let fixture = Fixture::new().await;
    let outside = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.";
    let worker = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.";
    let preparing = "This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster.";
    let expired = "Swarm certificates have expired. To replace them, run `swarm ca --renew-expired` on a manager, or leave the swarm and join again.";
    let clock_fault = swarm_pki::ClockFault::not_yet_valid(
        std::time::SystemTime::UNIX_EPOCH,
        std::time::SystemTime::now(),
    );
    let node_id = Some(NodeId::from_random([1; 16]));
    let active = NodeView { state: LocalNodeState::Active, node_id, ..NodeView::default() };
    for (view, expected) in [
        (NodeView::default(), outside),
        (
            NodeView { state: LocalNodeState::Error, error: "x".into(), ..NodeView::default() },
            outside,
        ),
        (active.clone(), worker),
        (NodeView { manager: ManagerView::NotReady, ..active.clone() }, preparing),
        // The view shows a ready manager, but its socket is missing.
        (NodeView { manager: ManagerView::Ready, ..active.clone() }, preparing),
        (NodeView { is_expired: true, ..active.clone() }, expired),
        (
            NodeView {
                state: LocalNodeState::Error,
                clock_fault: Some(clock_fault),
                ..active.clone()
            },
            &clock_fault.to_string(),
        ),
    ] {
        fixture.node.set(view);
        let (status, body) = fixture.get("/v1.41/services").await;
        assert_eq!((status, message(&body).as_str()), (503, expected));
    }
    fixture.node.set(NodeView { manager: ManagerView::Ready, ..active });
    let (status, body) = fixture.post("/swarm/unlock", "{}").await;
    assert_eq!((status, message(&body).as_str()), (409, "swarm is not locked"));
}

#[tokio::test]
async fn the_manager_learns_the_caller_from_the_listener() {
    let fixture = Fixture::new().await;
    let _requests = fake_manager(&fixture);
    fixture.node.set(NodeView {
        state: LocalNodeState::Active,
        manager: ManagerView::Ready,
        ..NodeView::default()
    });
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("GET /services HTTP/1.1\r\nHost: d\r\nX-Swarm-Caller: another user\r\n\r\n").await;
    assert_eq!(
        raw.head().await.header("seen-caller"),
        Some(format!("uid {}", nix::unistd::Uid::effective()).as_str())
    );
}

#[tokio::test]
async fn membership_requests_go_to_the_node() {
    let fixture = Fixture::new().await;
    let (status, body) =
        fixture.post("/v1.41/swarm/init", r#"{"ListenAddr":"a","Spec":{"Labels":null}}"#).await;
    assert_eq!((status, body), (200, format!("\"{}\"", NodeId::from_random([1; 16]))));
    let (status, body) = fixture.post("/swarm/join", r#"{"RemoteAddrs":["b"]}"#).await;
    assert_eq!(status, 503);
    assert!(message(&body).starts_with("Timeout was reached before node joined."));
    assert_eq!(fixture.post("/swarm/leave?force=1", "").await.0, 503);
    assert_eq!(fixture.get("/swarm/init").await.0, 404);
    assert_eq!(
        *fixture.node.calls.lock().expect("not poisoned"),
        ["init a", "join b", "leave true"]
    );
}

#[tokio::test]
async fn invalid_bodies_never_reach_the_node() {
    let fixture = Fixture::new().await;
    for (body, expected) in [
        ("", "got EOF while reading request body"),
        ("{bad", "invalid request body: key must be a string at line 1 column 2"),
        ("[]", "invalid request body: expected an object"),
        (
            r#"{"ListenAddr":5}"#,
            "invalid JSON: cannot unmarshal number 5 into field ListenAddr of type a string",
        ),
        (r#"{"Availability":"foo"}"#, "invalid Availability: \"foo\""),
    ] {
        let (status, response) = fixture.post("/swarm/join", body).await;
        assert_eq!((status, message(&response).as_str()), (400, expected));
    }
    let mut raw = RawConnection::connect(&fixture.socket).await;
    raw.send("POST /swarm/init HTTP/1.1\r\nHost: d\r\nContent-Length: 104857600\r\n\r\n").await;
    for _ in 0..100 {
        raw.send(vec![b' '; 1 << 20]).await;
    }
    let head = raw.head().await;
    let expected = "request body too large: at most 4194304 bytes are accepted";
    assert_eq!((head.status, message(&raw.body(&head).await).as_str()), (413, expected));
    assert!(fixture.node.calls.lock().expect("not poisoned").is_empty());
}

#[tokio::test]
async fn mutual_tls_rejects_clients_without_a_certificate() {
    let fixture = Fixture::new().await;
    let _engine = fixture.start_engine("Docker/20.10.24 (linux)", "1.41", "1.12");
    let now = std::time::SystemTime::now();
    let ca = swarm_pki::RootCa::create(now).expect("a root");
    let key = swarm_pki::NodeKey::generate().expect("a key");
    let subject = swarm_pki::NodeSubject {
        node_id: "n",
        role: swarm_pki::Role::Manager,
        cluster_id: "c",
        issued_from: None,
    };
    let csr = key.csr_pem().expect("a request");
    let chain =
        ca.sign_csr(&csr, subject, swarm_agent_peers::cluster::VALIDITY, now).expect("signs");
    let file = |name: &str, text: &str| {
        let path = fixture.dir.path().join(name);
        std::fs::write(&path, text).expect("writes");
        path
    };
    let files = crate::listener::TlsFiles {
        cert: file("cert.pem", &chain),
        key: file("key.pem", key.pem()),
        client_ca: Some(file("ca.pem", ca.cert_pem())),
    };
    let tls = crate::listener::server_tls(&files).expect("a configuration");
    let listener = Listener::bind(&Endpoint::Tcp("127.0.0.1:0".into()), Some(Arc::new(tls)))
        .await
        .expect("binds");
    let port = listener.tcp_port().expect("a port");
    tokio::spawn(fixture.gateway.clone().serve(listener, Socket::Host, fixture.stop.clone()));

    let ping = async |mut config: rustls::ClientConfig| {
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.expect("connects");
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let tls = connector.connect(swarm_pki::manager_server_name(), stream).await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(tls)).await.expect("shakes hands");
        tokio::spawn(connection);
        let request = Request::get("/_ping")
            .header("host", "d")
            .body(Full::<bytes::Bytes>::default())
            .expect("a request");
        let response = sender.send_request(request).await.map_err(std::io::Error::other)?;
        Ok::<_, std::io::Error>(response.status().as_u16())
    };
    let credentials = swarm_pki::Credentials::new(&chain, key).expect("credentials");
    let identity = Arc::new(swarm_pki::LiveIdentity::new(credentials));
    assert_eq!(ping(swarm_pki::client_config(identity, ca.roots())).await.expect("is let in"), 200);
    ping(swarm_pki::client_config_ca(ca.roots())).await.expect_err("is kept out");
}
