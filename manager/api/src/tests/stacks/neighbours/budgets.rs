//! Tests each budget with the writes that can exceed it.

use super::{super::plans::plan_of, *};

const EXPANSION: &str = "`swarm stack grant shop --field Expansion`";
const ADDRESSES: &str = "`swarm stack grant shop --field Addresses`";

fn large(name: &str, replicas: u64) -> Value {
    with(
        with_container(service(name), "Args", json!(["x".repeat(100_000)])),
        REPLICAS,
        json!(replicas),
    )
}

#[tokio::test]
async fn copies_of_a_spec_count_in_a_write_and_in_a_plan() {
    let (world, deployer) = shop().await;
    let job =
        with(large("shop_x", 1), "/Mode", json!({"ReplicatedJob": {"TotalCompletions": 200}}));
    let restarts =
        with(service("shop_x"), "/TaskTemplate/RestartPolicy/MaxAttempts", json!(1_u64 << 62));
    let templates = with_container(
        service("shop_x"),
        "Env",
        json!(vec![format!("A={}", "{{.Service.Labels}}".repeat(16)); 8]),
    );
    let templates =
        with(with(templates, "/Labels/text", json!("x".repeat(20_000))), REPLICAS, json!(400));
    for spec in [large("shop_x", 200), job, restarts, templates] {
        assert!(
            denied(deployer.create(&spec).await, EXPANSION)
                .contains("service shop_x takes the most")
        );
        assert!(
            plan_of(&deployer, &json!({"Stack": {"Services": [{"Spec": spec}]}}))
                .await
                .errors
                .concat()
                .contains(EXPANSION)
        );
    }
    allowed(deployer.create(&service("shop_web")).await);
    let sidecar = with(
        with(large("shop_log", 1), "/TaskTemplate/Networks", json!([])),
        "/Labels/swarm.sidecar-of",
        json!("web"),
    );
    allowed(deployer.create(&sidecar).await);
    denied(
        Client::user(&world, UserRole::Operator, Some("shop")).await.scale("shop_web", 100).await,
        "service shop_log",
    );
    allowed(deployer.create(&with(service("shop_x"), REPLICAS, json!(990))).await);
}

#[tokio::test]
async fn a_stack_above_its_budget_works_and_is_reported() {
    let (world, deployer) = shop().await;
    allowed(deployer.create(&large("shop_x", 1)).await);
    allowed(Client::admin(&world).scale("shop_x", 200).await);
    assert!(problems(&deployer, "budget").await.contains(EXPANSION));
    allowed(deployer.scale("shop_x", 190).await);
    allowed(
        deployer.update("shop_x", "", |spec| with_container(spec, "Image", json!("nginx:2"))).await,
    );
    denied(deployer.scale("shop_x", 191).await, EXPANSION);
    grant(&world, "--field Expansion").await;
    allowed(deployer.scale("shop_x", 191).await);
}

#[tokio::test]
async fn files_count_for_each_target_until_their_tasks_end() {
    let (world, deployer) = shop().await;
    set_policy(
        &world,
        json!({"Quota": {"memory": 128 << 20}, "DefaultLimits": {"MemoryBytes": 8 << 20}}),
    )
    .await;
    let id = &allowed(deployer.post("/configs/create", &config("shop_conf", 100_000)).await)["ID"];
    let with_files = |name| with(with_targets(service(name), id, 200), REPLICAS, json!(1));
    allowed(deployer.create(&with_files("shop_x")).await);
    denied(deployer.scale("shop_x", 2).await, "take 40 MiB, and its budget is 32 MiB");
    let version = &allowed(deployer.get("/configs/shop_conf").await)["Version"]["Index"];
    denied(
        deployer
            .post(
                &format!("/configs/shop_conf/update?version={version}"),
                &config("shop_conf", 200_000),
            )
            .await,
        EXPANSION,
    );
    world.task(1, stored(&world, "shop_x").id, 1, Some(2)).await;
    allowed(deployer.update("shop_x", "", |spec| with_targets(spec, id, 0)).await);
    denied(deployer.create(&with_files("shop_y")).await, EXPANSION);
}

#[tokio::test]
async fn a_stack_leaves_addresses_on_a_shared_network() {
    let (world, deployer) = shop().await;
    grant(&world, "--network bank_net --port 0").await;
    let published = with(service("shop_x"), "/EndpointSpec/Ports", json!([{"TargetPort": 80}]));
    denied(
        deployer.create(&with(published, REPLICAS, json!(126))).await,
        "127 addresses of the shared network ingress",
    );
    set_policy(&world, json!({"Quota": {"replicas": 2}})).await;
    let idle = |number| with(service(&format!("shop_{number}")), REPLICAS, json!(0));
    let guest =
        |number| with(idle(number), "/TaskTemplate/Networks", json!([{"Target": "bank_net"}]));
    for number in 0..24 {
        allowed(deployer.create(&guest(number)).await);
    }
    denied(deployer.create(&guest(24)).await, ADDRESSES);
    allowed(deployer.create(&idle(25)).await);
    grant(&world, "--field Addresses").await;
    allowed(deployer.create(&guest(24)).await);
}

#[tokio::test]
async fn a_removed_network_counts_while_it_keeps_its_subnet() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"networks": 2}})).await;
    for _ in 1..20 {
        allowed(deployer.post("/networks/create", &named("shop_x")).await);
        allowed(world.delete("/networks/shop_x").await);
    }
    denied(deployer.post("/networks/create", &named("shop_x")).await, ADDRESSES);
}
