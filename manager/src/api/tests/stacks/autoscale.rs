//! Tests the autoscaler's loop beside clients, deployments and quotas.

use super::{
    plans::{deploy_request, plan_of, request_of, settle},
    *,
};
use crate::{
    controllers::{autoscaler::AutoscaleController, driver::drive},
    node_reports::UsageLink,
};
use std::time::Duration;
use swarm_planner::replicas;
use swarm_protocol::usage::{NodeReport, RequestRates, UsageReport, UsageRequest};

const LABEL: &str = "/Labels/swarm.autoscale";
const POLICY: &str = "min=2,max=5000,requests=1";

/// Reports these requests per second twice from the worker, and once from an unknown node.
struct FakeProxies(u32);

impl UsageLink for FakeProxies {
    fn request_reports(&self) {}

    fn collect_reports<'a>(&'a self, request: &'a UsageRequest) -> BoxFuture<'a, Vec<NodeReport>> {
        let rates = RequestRates { requests_per_minute: self.0 * 60, errors_per_minute: 0 };
        let requests = request
            .selection
            .iter()
            .flat_map(|selection| &selection.routes_of)
            .map(|id| (*id, rates))
            .collect();
        let usage =
            Arc::new(UsageReport { has_requests: true, requests, ..UsageReport::default() });
        let report = |number| NodeReport {
            node: node_id(number),
            age: Duration::ZERO,
            usage: Arc::clone(&usage),
            volumes: None,
        };
        Box::pin(std::future::ready([2, 2, 9].map(report).into()))
    }

    fn clear_reports(&self) {}
}

async fn shop_with_proxy() -> (World, Client) {
    let (world, deployer) = shop().await;
    let swarm = allowed(world.get("/swarm").await);
    let spec = with(swarm["Spec"].clone(), "/Proxy", json!({"Enabled": true}));
    allowed(
        world.post(&format!("/swarm/update?version={}", swarm["Version"]["Index"]), &spec).await,
    );
    grant(&world, "--host shop.example.com").await;
    (world, deployer)
}

fn autoscaled() -> Value {
    with(
        with(service("shop_web"), LABEL, json!(POLICY)),
        "/Labels/swarm.route",
        json!("shop.example.com:80"),
    )
}

/// Runs the loop for some virtual time, and returns the count and the obstacle.
async fn apply_load(world: &World, requests: u32) -> String {
    let new = |_: &_| {
        AutoscaleController::new(world.context.autoscaling.clone(), Arc::new(FakeProxies(requests)))
    };
    // The statuses last as long as the controller.
    let mut autoscaler = std::pin::pin!(drive(world.store.clone(), Default::default(), new));
    tokio::time::timeout(Duration::from_millis(3500), &mut autoscaler).await.unwrap_err();
    let status = allowed(world.get("/swarm/services/shop_web/autoscale").await);
    format!("{} {}", status["Replicas"], status["Obstacle"].as_str().unwrap_or("free"))
}

#[tokio::test]
async fn the_switch_of_another_autoscaler_is_only_a_label() {
    let (world, _) = shop().await;
    let created = allowed(
        world.post("/services/create", &with(service("shop_web"), LABEL, json!("true"))).await,
    );
    assert!(created["Warnings"].to_string().contains("affects only other tools"), "{created}");
    assert_eq!(allowed(world.get("/swarm/services/shop_web/autoscale").await), Value::Null);
}

#[tokio::test]
async fn a_label_that_cannot_work_is_refused() {
    let (world, deployer) = shop().await;
    let limited =
        with(service("shop_web"), "/TaskTemplate/Resources/Limits/NanoCPUs", json!(1_000_000_000));
    let job = with(service("shop_web"), "/Mode", json!({"ReplicatedJob": {}}));
    for (spec, value, error) in [
        (&limited, "fast", "unknown option \"fast\""),
        (&limited, "max=3", "it needs max and one of"),
        (&limited, "max=3,max=4", "max is set twice"),
        (&limited, "min=0", "a count from 1"),
        (&limited, "min=4,max=3,cpu=70%", "min is above max"),
        (&limited, "max=3,cpu=NaN", "a percentage or cores"),
        (&limited, "max=3,cpu=70", "below the limit"),
        (&limited, "max=3,cpu=95%", "below the limit"),
        (&limited, "max=3,memory=80", "a percentage or a size"),
        (&limited, "max=3,memory=80%", "--reserve-memory"),
        (&limited, "max=3,requests=5", "needs a route"),
        (&job, "max=3,cpu=1", "only a replicated service"),
    ] {
        let (status, body) =
            world.post("/services/create", &with(spec.clone(), LABEL, json!(value))).await;
        assert!(
            status == StatusCode::BAD_REQUEST && message(&body).contains(error),
            "{value}: {body}"
        );
    }
    let reserved =
        with(limited, "/TaskTemplate/Resources/Reservations/NanoCPUs", json!(500_000_000));
    allowed(deployer.create(&with(reserved, LABEL, json!("max=3, cpu=150%, memory=1.5KiB"))).await);
    let status = allowed(deployer.get("/swarm/services/shop_web/autoscale").await);
    assert_eq!([&status["Metrics"][0]["Target"], &status["Metrics"][1]["Target"]], [0.75, 1536.0]);
    let without_base = Client::admin(&world)
        .update("shop_web", "", |spec| with(spec, "/TaskTemplate/Resources", json!({})))
        .await;
    assert_eq!(without_base.0, StatusCode::BAD_REQUEST);
}

#[tokio::test(start_paused = true)]
async fn the_updates_and_rollbacks_of_a_client_pass_and_keep_the_count() {
    let (world, deployer) = shop_with_proxy().await;
    allowed(deployer.create(&autoscaled()).await);
    let version = stored(&world, "shop_web").version.index;
    assert_eq!(apply_load(&world, 4).await, "4 free");
    let response = allowed(
        world
            .update("shop_web", version, &with_container(autoscaled(), "Image", json!("web:2")))
            .await,
    );
    assert!(response["Warnings"].to_string().contains("the count stays at 4"), "{response}");
    assert_eq!(apply_load(&world, 9).await, "9 free");
    allowed(deployer.update("shop_web", "rollback=previous", |spec| spec).await);
    let applied = world.store.state().applied();
    assert_eq!((&*apply_load(&world, 9).await, world.store.state().applied()), ("9 free", applied));
    assert_eq!(stored(&world, "shop_web").revision.index, 2);
}

#[tokio::test(start_paused = true)]
async fn a_saved_plan_and_a_running_deployment_survive_a_decision() {
    let (world, deployer) = shop_with_proxy().await;
    let labels =
        format!("labels: {{swarm.route: 'shop.example.com:80', swarm.autoscale: '{POLICY}'}}");
    let file = async |version: u8, deploy: &str| {
        let web =
            format!("web: {{image: 'web:{version}', depends_on: [db], deploy: {{{deploy}}}}}");
        request_of(&deployer, &format!("services: {{db: {{image: 'db:{version}'}}, {web}}}")).await
    };
    deploy_request(&world, &deployer, &file(1, &labels).await).await;
    let mut request = file(2, &labels).await;
    request["Base"] = plan_of(&deployer, &request).await.base.into();
    assert_eq!(apply_load(&world, 4).await, "4 free");
    for (action, request, load, expected) in [
        ("deploy", request, 7, 7),
        ("rollback", Value::Null, 11, 11),
        ("deploy", file(3, "replicas: 3").await, 17, 3),
    ] {
        allowed(deployer.post(&format!("/swarm/stacks/shop/{action}"), &request).await);
        assert_eq!(apply_load(&world, load).await, format!("{load} free"));
        settle(&world).await;
        assert_eq!(replicas(&stored(&world, "shop_web")), expected);
    }
    assert_eq!(
        field(&allowed(deployer.get("/swarm/stacks/shop/history").await), "/Outcome"),
        ["succeeded"; 4]
    );
}

#[tokio::test(start_paused = true)]
async fn an_increase_ends_at_the_quota_and_at_the_capacity_of_the_nodes() {
    for (quota, per_node, expected) in [
        (json!({"replicas": 5}), 0, "5 quota"),
        (json!({}), 0, "1000 quota"),
        (json!({}), 3, "6 capacity"),
    ] {
        let (world, deployer) = shop_with_proxy().await;
        world.worker(3, "w2").await;
        set_policy(&world, json!({"Quota": quota})).await;
        allowed(
            deployer
                .create(&with(autoscaled(), "/TaskTemplate/Placement/MaxReplicas", json!(per_node)))
                .await,
        );
        assert_eq!(apply_load(&world, 2000).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_quota_covers_the_count_that_an_automatic_rollback_keeps() {
    let (world, deployer) = shop_with_proxy().await;
    set_policy(&world, json!({"Quota": {"memory": 1 << 30}})).await;
    let with_memory =
        |bytes: u64| with(autoscaled(), "/TaskTemplate/Resources/Limits/MemoryBytes", json!(bytes));
    allowed(deployer.create(&with_memory(256 << 20)).await);
    world.task(1, stored(&world, "shop_web").id, 1, Some(2)).await;
    let small = with(with_memory(16 << 20), "/UpdateConfig/FailureAction", json!("rollback"));
    denied(
        deployer
            .update("shop_web", "", |_| with(small.clone(), LABEL, json!("min=9,max=9,requests=1")))
            .await,
        "quota",
    );
    allowed(deployer.update("shop_web", "", |_| small).await);
    assert_eq!(apply_load(&world, 20).await, "4 quota");
}

#[tokio::test(start_paused = true)]
async fn a_revoked_grant_stops_the_growth() {
    let (world, deployer) = shop_with_proxy().await;
    grant(&world, "--capability NET_ADMIN").await;
    let spec = with_container(autoscaled(), "CapabilityAdd", json!(["NET_ADMIN"]));
    allowed(
        deployer
            .post("/swarm/stacks/shop/deploy", &json!({"Stack": {"Services": [{"Spec": spec}]}}))
            .await,
    );
    settle(&world).await;
    set_policy(&world, json!({"Revoke": grants("--capability NET_ADMIN")})).await;
    assert_eq!(apply_load(&world, 4).await, "2 quota");
}
