//! Tests the node endpoints.

use super::*;

fn node_spec(role: &str, availability: &str) -> Value {
    json!({"Role": role, "Availability": availability, "Labels": {"zone": "a"}})
}

#[tokio::test]
async fn nodes_are_resolved_and_show_their_manager_status() {
    let world = World::new();
    world.worker(2, "w1").await;
    let (_, list) = world.get("/nodes").await;
    assert_eq!(field(&list, "/Description/Hostname"), ["m1", "w1"]);
    assert_eq!(
        list[0]["ManagerStatus"],
        json!({"Leader": true, "Reachability": "reachable", "Addr": "10.0.0.1:2377"})
    );
    assert_eq!(list[1].get("ManagerStatus"), None);
    let id = node_id(2).to_string();
    for input in ["w1", &id, &id[..6]] {
        let (status, node) = world.get(&format!("/nodes/{input}")).await;
        assert_eq!((status, node["ID"].as_str()), (StatusCode::OK, Some(id.as_str())), "{input}");
    }
    let (status, body) = world.get("/nodes/nope").await;
    assert_eq!((status, message(&body)), (StatusCode::NOT_FOUND, "node nope not found"));
    world.worker(3, "w1").await;
    let (status, body) = world.get("/nodes/w1").await;
    assert_eq!(
        (status, message(&body)),
        (StatusCode::BAD_REQUEST, "node w1 is ambiguous (2 matches found)")
    );
}

#[tokio::test]
async fn the_list_is_filtered() {
    let world = World::new();
    let mut labelled = node(2, "w1", Role::Worker);
    labelled.api.spec.labels.insert("zone".into(), "a".into());
    labelled.api.description.engine.labels.insert("disk".into(), "ssd".into());
    world.put(Object::Node(Arc::new(labelled))).await;
    world.worker(3, "x1").await;
    let names = async |pairs: &[(&str, &str)]| {
        let (status, list) = world.get(&format!("/nodes?{}", filter(pairs))).await;
        assert_eq!(status, StatusCode::OK, "{list}");
        field(&list, "/Description/Hostname").join(" ")
    };
    let id = node_id(3).to_string();
    for (pairs, expected) in [
        (&[][..], "m1 w1 x1"),
        (&[("role", "worker")], "w1 x1"),
        (&[("role", "Manager")], "m1"),
        (&[("name", "w")], "w1"),
        (&[("id", &id[..4])], "x1"),
        (&[("label", "disk")], "w1"),
        (&[("label", "zone")], ""),
        (&[("node.label", "zone=a")], "w1"),
        (&[("membership", "accepted")], "m1 w1 x1"),
        (&[("membership", "pending")], ""),
    ] {
        assert_eq!(names(pairs).await, expected, "{pairs:?}");
    }
    for (key, value, text) in [
        ("role", "boss", "Invalid role filter: 'boss'"),
        ("membership", "maybe", "Invalid membership filter: 'maybe'"),
        ("mode", "x", "invalid filter 'mode'"),
    ] {
        let (status, body) = world.get(&format!("/nodes?{}", filter(&[(key, value)]))).await;
        assert_eq!((status, message(&body)), (StatusCode::BAD_REQUEST, text));
    }
}

#[tokio::test]
async fn the_record_of_an_interrupted_reboot_does_not_weaken_a_later_drain() {
    let world = World::new();
    world.worker(2, "w1").await;
    let stored = || world.store.state().node(node_id(2)).unwrap().api.clone();

    for (availability, is_rebooting) in [("drain", true), ("active", false), ("drain", false)] {
        let mut spec = node_spec("worker", availability);
        spec["Labels"][swarm_types::REBOOT_LABEL] = "active,1".into();
        let path = format!("/nodes/w1/update?version={}", stored().version.index);

        assert_eq!(world.post(&path, &spec).await.0, StatusCode::OK);
        assert_eq!(stored().spec.is_rebooting(), is_rebooting);
    }
}

#[tokio::test]
async fn a_status_change_does_not_fail_a_spec_update() {
    let world = World::new();
    world.worker(2, "w1").await;
    let stored = || (**world.store.state().node(node_id(2)).unwrap()).clone();
    let read = stored();
    let mut beat = read.clone();
    beat.api.status.message = "heartbeat".into();
    world.put(Object::Node(Arc::new(beat))).await;
    let path = |version: u64| format!("/nodes/w1/update?version={version}");
    assert_eq!(
        world.post(&path(read.api.version.index), &node_spec("worker", "drain")).await,
        (StatusCode::OK, Value::Null)
    );
    let after = stored();
    assert_eq!(
        (after.api.spec.availability.as_str(), after.api.spec.labels["zone"].as_str()),
        ("drain", "a")
    );
    assert_eq!(after.api.status.message, "heartbeat");
    for version in [0, read.api.version.index, after.api.version.index + 1] {
        let (status, body) = world.post(&path(version), &node_spec("worker", "active")).await;
        assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
        assert_eq!(message(&body), "rpc error: code = Unknown desc = update out of sequence");
    }
}

#[tokio::test]
async fn an_update_needs_a_valid_role_and_availability() {
    let world = World::new();
    world.worker(2, "w1").await;
    let cases = [
        (json!({}), "invalid Role: \"\""),
        (node_spec("boss", "active"), "invalid Role: \"boss\""),
        (node_spec("worker", ""), "invalid Availability: \"\""),
        (node_spec("worker", "busy"), "invalid Availability: \"busy\""),
        (
            json!({"Role": 1}),
            "invalid JSON: cannot unmarshal number 1 into field Role of type a string",
        ),
    ];
    for (body, text) in cases {
        let (status, response) = world.post("/nodes/w1/update?version=3", &body).await;
        assert_eq!((status, message(&response)), (StatusCode::BAD_REQUEST, text));
    }
    let (status, body) = world.post("/nodes/w1/update", &node_spec("worker", "active")).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert_eq!(
        message(&body),
        "invalid node version '': strconv.ParseUint: parsing \"\": invalid syntax"
    );
}

#[tokio::test]
async fn roles_change_unless_that_leaves_too_few_managers() {
    let world = World::new();
    world.worker(2, "w1").await;
    let change = async |name: &str, number: u8, role: &str| {
        let version = world.store.state().node(node_id(number)).unwrap().api.version.index;
        let (status, body) = world
            .post(&format!("/nodes/{name}/update?version={version}"), &node_spec(role, "active"))
            .await;
        (status, body["message"].as_str().unwrap_or_default().to_owned())
    };
    let roles = |number: u8| {
        let state = world.store.state();
        let node = state.node(node_id(number)).unwrap();
        (node.api.spec.role, node.role)
    };
    let refused = |text: &str| {
        (StatusCode::BAD_REQUEST, format!("rpc error: code = FailedPrecondition desc = {text}"))
    };
    let last = refused("attempting to demote the last manager of the swarm");
    let quorum =
        refused("can't remove member from the raft: this would result in a loss of quorum");
    assert_eq!(change("m1", 1, "worker").await, last);
    world.put(Object::Node(Arc::new(node(3, "m2", Role::Manager)))).await;
    world.put(Object::Node(Arc::new(node(4, "m3", Role::Manager)))).await;
    world.log.set_peers(vec![peer(1, true, true), peer(3, false, true), peer(4, false, false)]);
    assert_eq!(change("m1", 1, "worker").await, quorum);
    // The API writes only the desired role. The leader changes the effective role later.
    assert_eq!(change("m3", 4, "worker").await.0, StatusCode::OK);
    assert_eq!(roles(4), (Role::Worker, Role::Manager));
    // A manager with a pending demotion does not count for the quorum.
    assert_eq!(change("m2", 3, "worker").await.0, StatusCode::OK);
    assert_eq!(change("m1", 1, "worker").await, last);
    assert_eq!(change("w1", 2, "manager").await.0, StatusCode::OK);
    assert_eq!(roles(2), (Role::Manager, Role::Worker));
    // The promoted node is no voter yet. It cannot replace the last voter, but it can be demoted.
    assert_eq!(change("m1", 1, "worker").await, quorum);
    assert_eq!(change("w1", 2, "worker").await.0, StatusCode::OK);
}

#[tokio::test]
async fn only_a_worker_that_is_down_is_removed_unless_forced() {
    let world = World::new();
    world.worker(2, "w1").await;
    world.worker(3, "w2").await;
    let refused = |text: String| format!("rpc error: code = FailedPrecondition desc = {text}");
    let (status, body) = world.delete("/nodes/m1?force=1").await;
    let text = format!(
        "node {} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal",
        node_id(1)
    );
    assert_eq!((status, message(&body)), (StatusCode::BAD_REQUEST, refused(text).as_str()));
    let (status, body) = world.delete("/nodes/w1?force=0").await;
    let text = format!("node {} is not down and can't be removed", node_id(2));
    assert_eq!((status, message(&body)), (StatusCode::BAD_REQUEST, refused(text).as_str()));

    let mut down = (**world.store.state().node(node_id(2)).unwrap()).clone();
    down.api.status.state = NodeState::Down;
    world.put(Object::Node(Arc::new(down))).await;
    let web = world.service("web").await;
    let task = world.task(1, web, 1, Some(2)).await;
    assert_eq!(world.delete("/nodes/w1").await, (StatusCode::OK, Value::Null));
    let state = world.store.state();
    assert!(state.node(node_id(2)).is_none());
    assert!(state.cluster().unwrap().removed_nodes.contains_key(&node_id(2)));
    let task = state.task(task).unwrap();
    assert_eq!(
        (task.status.state, task.status.message.as_str()),
        (TaskState::Orphaned, "Task belonged to a node that has been deleted")
    );

    assert_eq!(world.delete("/nodes/w2?force=true").await.0, StatusCode::OK);
    let (status, body) = world.delete("/nodes/w2").await;
    assert_eq!((status, message(&body)), (StatusCode::NOT_FOUND, "node w2 not found"));
}

#[tokio::test]
async fn a_drain_remembers_its_slots_until_it_ends() {
    let world = World::new();
    world.worker(2, "w1").await;
    let web = world.service("web").await;
    let moved = world.task(1, web, 1, Some(2)).await;
    world.task(2, web, 2, Some(1)).await;
    for (availability, expected) in
        [("drain", json!({"web": [1]})), ("drain", json!({"web": [1]})), ("active", json!({}))]
    {
        let version = world.store.state().node(node_id(2)).unwrap().api.version.index;
        world
            .post(
                &format!("/nodes/w1/update?version={version}"),
                &node_spec("worker", availability),
            )
            .await;
        let mut task = (**world.store.state().task(moved).unwrap()).clone();
        task.desired_state = swarm_types::TaskState::Shutdown;
        world.put(Object::Task(Arc::new(task))).await;
        assert_eq!(
            world.get("/swarm/summaries/drain?node=w1").await.1["MovedSlots"],
            expected,
            "{availability}"
        );
    }
}
