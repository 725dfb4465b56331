//! Tests the admission, the quota and the rights of canaries.

use super::*;
use swarm_state::Task;
use swarm_types::{UpdateState, UpdateStatus};

fn with_canary(spec: Value, count: &str) -> Value {
    with_container(with(spec, "/Labels/swarm.canary", json!(count)), "Image", json!("nginx:2"))
}

#[track_caller]
fn invalid((status, body): ApiResponse, part: &str) {
    assert!(
        status == StatusCode::BAD_REQUEST && message(&body).contains(part),
        "expected {part:?}, got {status}: {body}"
    );
}

#[tokio::test]
async fn a_canary_is_refused_where_two_versions_cannot_run() {
    let (world, deployer) = shop().await;
    let admin = Client::admin(&world);
    let canary = || with_canary(service("shop_x"), "1");
    invalid(
        admin.create(&with(canary(), "/Mode", json!({"Global": {}}))).await,
        "replicated service",
    );
    allowed(admin.create(&with_bind(service("shop_x"))).await);
    for (field, value, part) in [
        ("/Labels/swarm.canary", json!("101"), "from 0 to 100"),
        ("/Labels/swarm.canary.auto", json!("-2m"), "such as 2m"),
        ("/Labels/swarm.canary.share", json!("100"), "from 1 to 99"),
        (
            "/TaskTemplate/ContainerSpec/Mounts",
            json!([{"Type": "volume", "Source": "shop_db", "Target": "/db"}]),
            "local mount /db",
        ),
        ("/EndpointSpec/Ports", json!([{"TargetPort": 80, "PublishMode": "host"}]), "host mode"),
        ("/EndpointSpec/Ports", json!([{"TargetPort": 80}]), "published ports"),
        ("/TaskTemplate/Networks", json!([]), "leave a network"),
    ] {
        invalid(admin.update("shop_x", "", |_| with(canary(), field, value)).await, part);
    }
    invalid(deployer.update("shop_x", "", |_| canary()).await, "only an admin");
    assert_eq!(allowed(admin.get("/swarm/services/shop_x/canary").await), Value::Null);
}

#[tokio::test]
async fn a_canary_counts_in_the_quota_and_an_operator_cannot_end_it() {
    let (world, deployer) = shop().await;
    let operator = Client::user(&world, UserRole::Operator, Some("shop")).await;
    set_policy(&world, json!({"Quota": {"replicas": 4}})).await;
    allowed(deployer.create(&service("shop_x")).await);
    let stable = stored(&world, "shop_x");
    denied(deployer.update("shop_x", "", |spec| with_canary(spec, "3")).await, "--replicas 5");
    allowed(deployer.update("shop_x", "", |spec| with_canary(spec, "1")).await);
    denied(operator.scale("shop_x", 4).await, "--replicas 5");
    allowed(operator.scale("shop_x", 0).await);
    allowed(operator.scale("shop_x", 3).await);
    denied(operator.update("shop_x", "", |spec| with_canary(spec, "0")).await, "'deploy'");
    let promote = "/swarm/services/shop_x/promote";
    denied(operator.post(promote, &Value::Null).await, "'deploy'");
    invalid(deployer.post(promote, &Value::Null).await, "0 of its 1 tasks run");
    let (_, stale) =
        deployer.post(&format!("{promote}?version={}", stable.version.index), &Value::Null).await;
    assert!(message(&stale).contains("out of sequence"), "{stale}");
    allowed(deployer.update("shop_x", "rollback=previous", |spec| spec).await);
    let restored = stored(&world, "shop_x");
    assert_eq!(
        (
            restored.canary,
            restored.current.template,
            swarm_specs::service_status::replicas(&restored)
        ),
        (None, stable.current.template, 3)
    );
}

#[tokio::test]
async fn an_update_without_canary_tasks_earns_no_replicas() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"replicas": 2}})).await;
    allowed(deployer.create(&with_canary(service("shop_x"), "1")).await);
    let update = Some(UpdateStatus { state: UpdateState::Updating, ..UpdateStatus::default() });
    world.put(Object::Service(Arc::new(Service { update, ..stored(&world, "shop_x") }))).await;
    denied(deployer.scale("shop_x", 3).await, "--replicas 3");
}

#[tokio::test]
async fn a_promoted_canary_task_counts_until_a_rollback_ends_it() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"replicas": 3}})).await;
    allowed(
        deployer
            .create(&with(
                with(service("shop_x"), "/Labels/swarm.canary", json!("1")),
                REPLICAS,
                json!(3),
            ))
            .await,
    );
    allowed(
        deployer
            .update("shop_x", "", |spec| with(with_canary(spec, "1"), REPLICAS, json!(2)))
            .await,
    );
    let id = world.task(1, stored(&world, "shop_x").id, 3, Some(2)).await;
    world
        .put(Object::Task(Arc::new(
            Task::clone(world.store.state().task(id).unwrap()).with(|task| task.become_canary()),
        )))
        .await;
    allowed(deployer.post("/swarm/services/shop_x/promote", &Value::Null).await);
    denied(deployer.scale("shop_x", 3).await, "--replicas 4");
    allowed(deployer.update("shop_x", "rollback=previous", |spec| spec).await);
    allowed(deployer.scale("shop_x", 3).await);
}

#[tokio::test]
async fn the_secret_of_the_stable_tasks_cannot_be_removed() {
    let (_world, deployer) = shop().await;
    let id = allowed(deployer.post("/secrets/create", &named("shop_key")).await)["ID"].clone();
    let secrets = json!([{"SecretID": id, "SecretName": "shop_key", "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 292}}]);
    allowed(deployer.create(&with_container(service("shop_x"), "Secrets", secrets)).await);
    allowed(deployer.update("shop_x", "", |_| with_canary(service("shop_x"), "1")).await);
    invalid(deployer.send(Request::delete("/secrets/shop_key"), String::new()).await, "in use");
}
