//! Tests what the audit log records, and what it leaves out.

use super::*;
use swarm_protocol::headers;
use swarm_types::STACK_LABEL;

async fn update_swarm(world: &World, field: &str, value: Value) {
    let (_, swarm) = world.get("/swarm").await;
    let path = format!("/swarm/update?version={}", swarm["Version"]["Index"]);
    assert_eq!(
        world.post(&path, &with(swarm["Spec"].clone(), field, value)).await.0,
        StatusCode::OK
    );
}

async fn open_log(world: &World, query: &str) -> Body {
    world
        .send(Request::get(format!("/swarm/audit?{query}")).body(Body::empty()).unwrap())
        .await
        .into_body()
}

async fn read_log(world: &World, query: &str) -> Value {
    let bytes = open_log(world, query).await.collect().await.unwrap().to_bytes();
    serde_json::Deserializer::from_slice(&bytes).into_iter::<Value>().map(Result::unwrap).collect()
}

#[tokio::test]
async fn the_log_starts_with_the_port_and_records_its_own_end() {
    let world = World::new();
    world.service("before").await;
    update_swarm(&world, "/API", json!({"Enabled": true})).await;
    update_swarm(&world, "/API", json!({"Enabled": false})).await;
    world.service("between").await;
    update_swarm(&world, "/Audit", json!(false)).await;
    world.service("after").await;
    assert_eq!(
        field(&read_log(&world, "").await, "/Detail"),
        ["API", "API", "image nginx:latest, replicas 2", "Audit"]
    );
    for (name, expected) in
        [("before", Value::Null), ("between", json!("a local process")), ("after", Value::Null)]
    {
        assert_eq!(
            world.get(&format!("/services/{name}")).await.1["UpdatedBy"],
            expected,
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_write_and_its_record_are_one_entry_without_values() {
    let world = World::new();
    update_swarm(&world, "/Audit", json!(true)).await;
    let labels = json!({STACK_LABEL: "shop"});
    let service = with(
        with(spec("web"), "/Labels", labels.clone()),
        "/TaskTemplate/ContainerSpec/Env",
        json!(["KEY=c2VjcmV0"]),
    );
    let before = world.store.state().applied();
    world.post("/services/create", &service).await;
    assert_eq!(world.post("/services/create", &service).await.0, StatusCode::CONFLICT);
    world.update("web", before + 1, &with(service, "/Mode/Replicated/Replicas", json!(3))).await;
    world
        .post("/secrets/create", &json!({"Name": "key", "Labels": labels, "Data": "c2VjcmV0"}))
        .await;
    world.delete("/services/web").await;
    assert_eq!(world.store.state().applied(), before + 4);
    let records = read_log(&world, "stack=shop").await;
    assert_eq!(
        field(&records, "/Action"),
        ["service.create", "service.update", "secret.create", "service.remove"]
    );
    assert_eq!(field(&records, "/Object"), ["web", "web", "key", "web"]);
    assert_eq!(
        field(&records, "/Detail"),
        ["image nginx:latest, replicas 2", "replicas 3", "", ""]
    );
    assert_eq!(read_log(&world, "user=other").await, json!([]));
    assert_eq!(read_log(&world, "since=8000000000").await, json!([]));
}

#[tokio::test]
async fn a_follower_of_the_log_gets_each_record_once() {
    let world = World::new();
    update_swarm(&world, "/Audit", json!(true)).await;
    let mut body = open_log(&world, "follow=true").await;
    for sequence in 1..=4 {
        world.service(&format!("web{sequence}")).await;
        let line = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&line).unwrap()["Sequence"], sequence);
    }
}

#[tokio::test(start_paused = true)]
async fn refusals_are_limited_counted_and_printable() {
    let world = World::new();
    let refuse = async || {
        let request = Request::delete("/services/a%0Ab").header(headers::SUBJECT, "no subject");
        assert_eq!(
            world.send(request.body(Body::empty()).unwrap()).await.status(),
            StatusCode::UNAUTHORIZED
        );
    };
    for _ in 0..100 {
        refuse().await;
    }
    tokio::time::advance(std::time::Duration::from_secs(60)).await;
    refuse().await;
    let records = read_log(&world, "").await;
    assert_eq!(field(&records, "/Verdict"), ["denied"; 31]);
    assert_eq!((&records[0]["User"], &records[0]["Object"]), (&json!("(unknown)"), &json!("a b")));
    assert!(field(&records, "/Detail")[30].starts_with("(70 earlier refusals have no record)"));
}

#[tokio::test]
async fn an_exec_from_a_local_socket_is_recorded_without_its_arguments() {
    let world = World::new();
    let (_, created) = world
        .post("/services/create", &with(spec("web"), "/Labels", json!({STACK_LABEL: "shop"})))
        .await;
    let task = world.task(7, created["ID"].as_str().unwrap().parse().unwrap(), 1, Some(1)).await;
    let attributes =
        json!({"operation": "exec", "client": "uid 0", "command": "login --password x"});
    let access = json!({"node": node_id(1), "container_id": "c1", "container_name": format!("web.1.{task}"), "attributes": attributes});
    let record = swarm_admission::audit::describe_remote_access(
        &world.store.state(),
        &serde_json::from_value(access).unwrap(),
    )
    .unwrap();
    assert_eq!(
        [record.user, record.address, record.action, record.stack, record.detail],
        ["(local)", "uid 0", "task.exec", "shop", "login"]
    );
}

#[tokio::test]
async fn an_exec_from_a_local_socket_is_recorded_without_the_value_of_a_variable() {
    let world = World::new();
    let attributes = json!({"operation": "exec", "client": "uid 0", "command": "PASSWORD=x login"});
    let access = json!({
        "node": node_id(1), "container_id": "c1", "container_name": "web", "attributes": attributes,
    });
    let access = serde_json::from_value(access).unwrap();

    let record = swarm_admission::audit::describe_remote_access(&world.store.state(), &access);

    assert_eq!(record.unwrap().detail, "PASSWORD");
}
