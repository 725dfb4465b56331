//! Tests the revisions of a single service.

use super::*;

const PATH: &str = "/swarm/services/shop_x";

async fn set_value(client: &Client, value: u32) {
    allowed(
        client
            .update("shop_x", "", |spec| {
                with_container(spec, "Env", json!([format!("KEY=value-{value}")]))
            })
            .await,
    );
}

async fn history(client: &Client) -> Vec<String> {
    let revisions = allowed(client.get(&format!("{PATH}/history")).await);
    let describe = |revision: &Value| {
        format!("{} {}", revision["Number"], revision["Description"].as_str().unwrap())
    };
    revisions.as_array().unwrap().iter().map(describe).collect()
}

async fn restore(client: &Client, query: &str) -> ApiResponse {
    client.post(&format!("{PATH}/rollback?{query}"), &Value::Null).await
}

#[tokio::test]
async fn only_a_changed_spec_is_a_revision_and_a_rollback_keeps_the_count() {
    let (world, deployer) = shop().await;
    allowed(deployer.create(&service("shop_x")).await);
    for value in [1, 2, 2] {
        set_value(&deployer, value).await;
    }
    allowed(deployer.scale("shop_x", 5).await);
    assert_eq!(history(&deployer).await, ["3 changed Env", "2 changed Env", "1 created"]);
    assert_eq!(
        allowed(deployer.get(&format!("{PATH}/history")).await)[0]["CreatedBy"],
        "shop-deployer"
    );
    let diff = allowed(deployer.get(&format!("{PATH}/diff?from=1&show-values=true")).await);
    assert_eq!(
        diff[0]["Fields"],
        json!([{"Path": "TaskTemplate.ContainerSpec.Env", "Old": null, "New": "KEY=value-2"}])
    );
    let viewer = Client::user(&world, UserRole::Viewer, Some("shop")).await;
    let diff = allowed(viewer.get(&format!("{PATH}/diff?show-values=true")).await).to_string();
    assert!(diff.contains("KEY=") && !diff.contains("value-"), "{diff}");

    assert_eq!(restore(&deployer, "to=9").await.0, StatusCode::NOT_FOUND);
    assert!(message(&restore(&deployer, "to=2&version=1").await.1).contains("out of sequence"));
    allowed(restore(&deployer, "to=2").await);
    let spec = json!(stored(&world, "shop_x").current.spec);
    assert_eq!(
        json!([spec.pointer(REPLICAS), spec.pointer(CONTAINER).unwrap()["Env"]]),
        json!([5, ["KEY=value-1"]])
    );
    assert_eq!(history(&deployer).await[0], "4 rollback to 2");
}

#[tokio::test]
async fn a_diff_has_the_units_of_a_stack_file() {
    let (_world, deployer) = shop().await;
    allowed(deployer.create(&service("shop_x")).await);
    let with_limit =
        |spec| with(spec, "/TaskTemplate/Resources/Limits/MemoryBytes", json!(1 << 28));
    allowed(
        deployer
            .update("shop_x", "", |spec| {
                with_container(with_limit(spec), "StopGracePeriod", json!(1_500_000_000))
            })
            .await,
    );
    let fields = &allowed(deployer.get(&format!("{PATH}/diff")).await)[0]["Fields"];
    assert_eq!(
        [field(fields, "/Old"), field(fields, "/New")],
        [["10s", "512MiB"], ["1500ms", "256MiB"]]
    );
}

#[tokio::test]
async fn the_history_is_bounded_keeps_the_last_success_and_ends_with_its_service() {
    let (world, deployer) = shop().await;
    allowed(deployer.create(&with(service("shop_x"), REPLICAS, json!(0))).await);
    set_value(&deployer, 0).await;
    allowed(deployer.scale("shop_x", 1).await);
    for value in 1..20 {
        set_value(&deployer, value).await;
    }
    assert_eq!(history(&deployer).await[9..], ["12 changed Env", "1 created"]);
    let mut snapshot = Vec::new();
    world.store.state().write_to(&mut snapshot).unwrap();
    let id = stored(&world, "shop_x").id;
    assert_eq!(
        State::read_from(&mut &snapshot[..]).unwrap().former_revisions(id),
        world.store.state().former_revisions(id)
    );
    allowed(world.delete("/services/shop_x").await);
    assert_eq!(world.store.state().former_revisions(id), []);
}

#[tokio::test]
async fn a_deployer_cannot_restore_the_privileges_of_an_old_revision() {
    let (world, deployer) = shop().await;
    allowed(world.post("/services/create", &with_bind(service("shop_x"))).await);
    allowed(deployer.update("shop_x", "", |_| service("shop_x")).await);
    denied(restore(&deployer, "to=1").await, "bind");
}

#[tokio::test]
async fn an_old_revision_of_a_job_does_not_run() {
    let (_world, deployer) = shop().await;
    allowed(deployer.create(&with(service("shop_x"), "/Mode", json!({"ReplicatedJob": {}}))).await);
    set_value(&deployer, 1).await;
    assert!(message(&restore(&deployer, "to=1").await.1).contains("is a job"));
}

#[tokio::test]
async fn only_the_rollback_of_docker_returns_to_a_left_revision() {
    let (_world, deployer) = shop().await;
    let target_path = format!("{PATH}/rollback-target");
    allowed(deployer.create(&with(service("shop_x"), REPLICAS, json!(0))).await);
    set_value(&deployer, 1).await;
    let target = allowed(deployer.get(&target_path).await);
    assert_eq!(target, json!({"Method": "previous", "Revision": 1, "Replicas": null}));

    allowed(deployer.update("shop_x", "rollback=previous", |spec| spec).await);
    assert_eq!(allowed(deployer.get(&target_path).await)["Method"], "stay");
    allowed(deployer.update("shop_x", "rollback=previous", |spec| spec).await);
    allowed(restore(&deployer, "").await);

    assert_eq!(history(&deployer).await[..2], ["4 rollback to 2", "3 rollback to 1"]);
}
