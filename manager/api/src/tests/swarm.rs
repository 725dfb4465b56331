//! Tests the swarm endpoints.

use super::*;
use crate::cluster_info;

#[tokio::test]
async fn the_cluster_is_shown_without_the_ca_key() {
    let world = World::new();
    let (status, swarm) = world.get("/swarm").await;
    assert_eq!(status, StatusCode::OK);
    assert_eq!(swarm["JoinTokens"], json!({"Worker": "worker-token", "Manager": "manager-token"}));
    assert_eq!(swarm["Spec"]["Name"], "default");
    assert_eq!(swarm["Spec"]["Orchestration"]["TaskHistoryRetentionLimit"], 5);
    assert_eq!(swarm["Spec"]["CAConfig"]["NodeCertExpiry"], 7_776_000_000_000_000_u64);
    assert!(!swarm.to_string().contains("secret key"));
    assert_eq!(world.get("/swarm/unlockkey").await, (StatusCode::OK, json!({"UnlockKey": ""})));
    world.worker(2, "w1").await;
    let (nodes, managers, cluster) = cluster_info(&world.store.state(), &world.store.peers());
    assert_eq!((nodes, managers), (2, 1));
    assert_eq!(cluster.unwrap().join_tokens, None);
    assert_eq!(cluster_info(&State::default(), &[]), (0, 0, None));
}

#[tokio::test]
async fn an_update_is_a_whole_spec_and_names_the_version() {
    let world = World::new();
    let body = json!({"Labels": {"a": "b"}, "Orchestration": {"TaskHistoryRetentionLimit": 0}, "Dispatcher": {"HeartbeatPeriod": 3_000_000_000_u64}});
    assert_eq!(world.post("/swarm/update?version=1", &body).await, (StatusCode::OK, Value::Null));
    let (_, swarm) = world.get("/swarm").await;
    assert_eq!(swarm["Spec"]["Labels"], json!({"a": "b"}));
    assert_eq!(swarm["Spec"]["Orchestration"]["TaskHistoryRetentionLimit"], 0);
    assert_eq!(swarm["Spec"]["Raft"]["SnapshotInterval"], 10_000);
    assert_eq!(swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"], 3_000_000_000_u64);
    assert_eq!(swarm["JoinTokens"]["Worker"], "worker-token");
    let (status, body) = world.post("/swarm/update?version=1", &json!({})).await;
    assert_eq!(
        (status, message(&body)),
        (
            StatusCode::INTERNAL_SERVER_ERROR,
            "rpc error: code = Unknown desc = update out of sequence"
        )
    );
}

#[tokio::test]
async fn a_renewed_certificate_does_not_outdate_the_clients_version() {
    let world = World::new();
    let mut cluster = (**world.store.state().cluster().unwrap()).clone();
    cluster.certificates_until = crate::now();
    let changes = vec![Change::update(Object::Cluster(Arc::new(cluster)))];
    world.store.propose(Batch { by: Actor::Operator, guards: vec![], changes }).await.unwrap();
    for (version, status) in [(9, 500), (1, 200), (2, 500)] {
        assert_eq!(
            world.post(&format!("/swarm/update?version={version}"), &json!({})).await.0,
            status,
            "{version}"
        );
    }
    assert!(!world.store.state().cluster().unwrap().certificates_until.is_zero());
}

/// Docker's client sends back only what it knows of the spec.
#[tokio::test]
async fn an_update_without_the_join_timeout_keeps_it() {
    let world = World::new();
    for body in
        [json!({"Dispatcher": {"JoinTimeout": 7}}), json!({"Dispatcher": {"HeartbeatPeriod": 1}})]
    {
        let version = world.get("/swarm").await.1["Version"]["Index"].clone();
        assert_eq!(
            world.post(&format!("/swarm/update?version={version}"), &body).await.0,
            StatusCode::OK
        );
        assert_eq!(world.get("/swarm").await.1["Spec"]["Dispatcher"]["JoinTimeout"], 7);
    }
}

#[tokio::test]
async fn each_token_rotates_on_its_own() {
    let world = World::new();
    let tokens = async || world.get("/swarm").await.1["JoinTokens"].clone();
    world.post("/swarm/update?version=1&rotateWorkerToken=true", &json!({})).await;
    let first = tokens().await;
    assert!(first["Worker"].as_str().unwrap().starts_with("SWMTKN-1-"));
    assert_eq!(first["Manager"], "manager-token");
    world
        .post("/swarm/update?version=2&rotateManagerToken=1&rotateWorkerToken=false", &json!({}))
        .await;
    let second = tokens().await;
    assert_eq!(second["Worker"], first["Worker"]);
    assert!(second["Manager"].as_str().unwrap().parse::<swarm_pki::JoinToken>().is_ok());
}

#[tokio::test]
async fn invalid_updates_are_rejected() {
    let world = World::new();
    let rpc = "rpc error: code = InvalidArgument desc = ";
    let cases = [
        (
            "version=x",
            json!({}),
            400,
            "invalid swarm version 'x': strconv.ParseUint: parsing \"x\": invalid syntax"
                .to_owned(),
        ),
        (
            "version=1&rotateWorkerToken=maybe",
            json!({}),
            400,
            "invalid value for rotateWorkerToken: maybe".into(),
        ),
        ("version=1", json!({"Name": "other"}), 400, "swarm spec must be named \"default\"".into()),
        (
            "version=1",
            json!({"CAConfig": {"NodeCertExpiry": 1}}),
            400,
            format!("{rpc}minimum certificate expiry time is: 1h0m0s"),
        ),
        (
            "version=1",
            json!({"Dispatcher": {"HeartbeatPeriod": -1}}),
            400,
            format!("{rpc}heartbeat time period cannot be a negative duration"),
        ),
        (
            "version=1",
            json!([]),
            400,
            "invalid JSON: cannot unmarshal array into struct SwarmSpec".into(),
        ),
        (
            "version=1",
            json!({"CAConfig": {"SigningCAKey": "x"}}),
            400,
            format!(
                "{rpc}if a signing CA key is provided, the signing CA cert must also be provided"
            ),
        ),
    ];
    for (query, body, status, text) in cases {
        let (got, response) = world.post(&format!("/swarm/update?{query}"), &body).await;
        assert_eq!((got.as_u16(), message(&response)), (status, text.as_str()), "{body}");
    }
    assert_eq!(world.store.state().applied(), 1);
}
