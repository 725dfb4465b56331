//! Tests the `swarm.*` labels and the version gate.

use super::{World, message, node, peer, spec, with};
use http::StatusCode;
use serde_json::{Value, json};
use std::sync::Arc;
use swarm_planner::Planner;
use swarm_state::{Batch, Change, Cluster, Home, Object, State};
use swarm_store::{Peer, ProposeError, Update};
use swarm_types::{Actor, NodeState, Release, Role, Timestamp};

const LABEL: &str = "swarm.min-release";

fn labeled(name: &str, labels: Value) -> Value {
    with(spec(name), "/Labels", labels)
}

#[tokio::test]
async fn a_malformed_label_is_rejected_at_creation_and_update() {
    let world = World::new();
    let id = world.service("web").await;
    let created = world.post("/services/create", &labeled("db", json!({LABEL: "soon"}))).await;
    let updated = world
        .update("web", world.stored(id).version.index, &labeled("web", json!({LABEL: "soon"})))
        .await;
    for (status, body) in [created, updated] {
        assert_eq!(status, StatusCode::BAD_REQUEST);
        assert!(
            message(&body).ends_with(r#"invalid value "soon" of the label swarm.min-release: expected a release such as 0.1"#),
            "{body}"
        );
    }
}

#[tokio::test]
async fn other_names_are_kept_and_a_near_miss_gets_a_warning() {
    let world = World::new();
    let cases = [
        ("swarm.cronjob.schedule", false),
        ("swarm.release", false),
        ("min-release", false),
        ("swarm.min_release", true),
        ("swam.min-relaese", true),
        ("SWARM.MIN-RELEASE", true),
    ];
    for (number, (name, is_near)) in cases.into_iter().enumerate() {
        let (status, body) = world
            .post("/services/create", &labeled(&format!("s{number}"), json!({name: "any"})))
            .await;
        let warnings =
            is_near.then(|| [format!("the label {name} has no effect; did you mean {LABEL}?")]);
        assert_eq!((status, &body["Warnings"]), (StatusCode::CREATED, &json!(warnings)), "{name}");
        assert_eq!(
            world.get(&format!("/services/s{number}")).await.1["Spec"]["Labels"],
            json!({name: "any"})
        );
    }
    let misplaced = with(spec("web"), "/TaskTemplate/ContainerSpec/Labels", json!({LABEL: "0.1"}));
    let (_, body) = world.post("/services/create", &misplaced).await;
    assert!(body["Warnings"][0].as_str().unwrap().contains("deploy.labels"), "{body}");
}

#[tokio::test]
async fn a_service_with_a_stored_malformed_label_is_planned_scaled_rolled_back_and_removed() {
    let world = World::new();
    let id = world.service("web").await;
    let mut service = world.stored(id);
    Arc::make_mut(&mut service.current.spec).labels.insert(LABEL.into(), "soon".into());
    world.put(Object::Service(Arc::new(service))).await;
    let state = world.store.state();
    let plan =
        Planner::new(&state).plan(&state, Timestamp::from_nanos(2), &mut rand::random::<[u8; 16]>);
    assert!(!plan.changes.is_empty());

    let update =
        async |body: Value| world.update("web", world.stored(id).version.index, &body).await;
    let (status, body) =
        update(with(labeled("web", json!({LABEL: "soon"})), "/Mode/Replicated/Replicas", json!(0)))
            .await;
    assert_eq!(status, StatusCode::OK, "{body}");
    assert!(body["Warnings"][0].as_str().unwrap().ends_with("the label has no effect"), "{body}");
    assert_eq!(update(labeled("web", json!({LABEL: "later"}))).await.0, StatusCode::BAD_REQUEST);
    assert_eq!(update(spec("web")).await, (StatusCode::OK, json!({"Warnings": null})));
    let rollback = format!(
        "/services/web/update?rollback=previous&version={}",
        world.stored(id).version.index
    );
    assert_eq!(world.post(&rollback, &spec("web")).await.0, StatusCode::OK);
    assert_eq!(world.delete("/services/web").await.0, StatusCode::OK);
}

#[tokio::test]
async fn a_label_of_the_first_release_needs_no_response_and_no_further_entry() {
    let world = World::new();
    world.log.set_peers(vec![peer(1, true, true), peer(2, false, false)]);
    let before = world.store.state();
    assert_eq!(
        world.post("/services/create", &labeled("web", json!({LABEL: "0.1"}))).await.0,
        StatusCode::CREATED
    );
    let after = world.store.state();
    assert_eq!((after.applied(), after.cluster()), (before.applied() + 1, before.cluster()));
}

#[tokio::test]
async fn a_newer_label_is_rejected_until_all_managers_know_it() {
    let world = World::new();
    world.put(Object::Node(Arc::new(node(2, "m2", Role::Manager)))).await;
    world.log.set_peers(vec![peer(1, true, true), Peer { voter: false, ..peer(2, false, true) }]);
    let create =
        async |name| world.post("/services/create", &labeled(name, json!({LABEL: "7.2"}))).await;
    let applied = world.store.state().applied();
    for (version, obstacle) in [
        (None, "does not respond"),
        (Some("7.1.4"), "runs 7.1"),
        (Some("?"), "reports no valid version"),
    ] {
        world
            .log
            .set_versions([(1, "7.2.0")].into_iter().chain(version.map(|version| (2, version))));
        let (status, body) = create("web").await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{body}");
        let expected = format!(
            "the label {LABEL} needs release 7.2 or later on all managers, but m2 {obstacle};"
        );
        assert!(message(&body).contains(&expected), "{body}");
        assert_eq!(world.store.state().applied(), applied);
    }

    world.log.set_versions([(1, "7.2.0"), (2, "7.3.1")]);
    assert_eq!(create("web").await.0, StatusCode::CREATED);
    assert_eq!(world.store.state().min_release(), Release::new(7, 2));

    // The state holds the decision, so the next leader needs no response from a manager that is
    // down.
    let successor = World::with(world.store.state(), Arc::new(super::NoOtherManager));
    assert_eq!(
        successor.post("/services/create", &labeled("db", json!({LABEL: "7.2"}))).await.0,
        StatusCode::CREATED
    );
    assert_eq!(successor.store.state().applied(), world.store.state().applied() + 1);
}

/// Returns a leader of this release beside the manager m2, which reports `version`.
async fn with_second_manager(state: NodeState, version: Option<&'static str>) -> World {
    let world = World::new();
    let mut second = node(2, "m2", Role::Manager);
    second.api.status.state = state;
    world.put(Object::Node(Arc::new(second))).await;

    world.log.set_peers(vec![peer(1, true, true), peer(2, false, version.is_some())]);
    let own = (1, env!("CARGO_PKG_VERSION"));
    world.log.set_versions([own].into_iter().chain(version.map(|version| (2, version))));
    world
}

#[tokio::test]
async fn a_home_needs_every_manager_except_a_silent_one_that_is_down() {
    for (state, version, obstacle) in [
        (NodeState::Down, None, None),
        (NodeState::Down, Some("0.3.0"), Some("m2 runs 0.3")),
        (NodeState::Ready, None, Some("m2 does not respond")),
        (NodeState::Unknown, None, Some("m2 does not respond")),
    ] {
        let world = with_second_manager(state, version).await;
        let home = Home {
            stack: "shop".into(),
            services: ["shop_db".to_owned()].into(),
            tie: "node.hostname==m2".into(),
            nodes: ["m1".to_owned()].into(),
        };
        let store_home = |state: &State| -> Result<Update<()>, ProposeError> {
            let stored = Cluster::clone(state.cluster().unwrap());
            let cluster = Cluster { homes: vec![home.clone()], ..stored };
            let changes = vec![Change::update(Object::Cluster(Arc::new(cluster)))];
            Ok(Update::Commit(Batch { by: Actor::Operator, guards: vec![], changes }, ()))
        };

        // The higher minimum changes the cluster, so the first attempt conflicts.
        let outcome = world.store.update(store_home).await;

        let stored = world.store.state();
        if let Some(obstacle) = obstacle {
            assert!(outcome.unwrap_err().to_string().contains(obstacle), "{obstacle}");
            assert!(stored.min_release() < Release::V0_4);
        } else {
            outcome.unwrap();
            assert_eq!(stored.min_release(), Release::V0_4);
            assert_eq!(stored.cluster().unwrap().homes.len(), 1);
        }
    }
}

#[tokio::test]
async fn a_label_also_needs_the_manager_that_is_down() {
    let world = with_second_manager(NodeState::Down, None).await;

    let (status, body) =
        world.post("/services/create", &labeled("web", json!({LABEL: "0.4"}))).await;

    assert_eq!(status, StatusCode::BAD_REQUEST, "{body}");
    assert!(message(&body).contains("but m2 does not respond"), "{body}");
}
