//! Tests the autoscaler's loop beside clients, deployments and quotas.

use super::*;
use crate::controllers::{autoscaler::AutoscaleController, driver::drive};
use swarm_admission::stacks::step::advance_stack;
use swarm_deploy::LeaderTime;
use swarm_planner::Planner;
use swarm_protocol::usage::{NodeReport, RequestRates, UsageReport, UsageRequest};
use swarm_specs::service_status::replicas;
use swarm_state::Service;
use swarm_store::sessions::OwnSessions;
use swarm_types::{
    TaskId, TaskState,
    deploy::{Outcome, StackPlan},
};

const LABEL: &str = "/Labels/swarm.autoscale";
const POLICY: &str = "min=2,max=5000,requests=1";

/// Reports these requests per second twice from the worker, and once from an unknown node.
struct FakeProxies(u32);

impl OwnSessions for FakeProxies {
    fn usage_reports(&self, request: &UsageRequest) -> Vec<NodeReport> {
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
        [2, 2, 9].map(report).into()
    }
}

async fn shop_with_proxy() -> (World, Client) {
    let (world, deployer) = shop().await;
    let swarm = allowed(world.admin.get("/swarm").await);
    let spec = with(swarm["Spec"].clone(), "/Proxy", json!({"Enabled": true}));
    allowed(
        world
            .admin
            .post(&format!("/swarm/update?version={}", swarm["Version"]["Index"]), &spec)
            .await,
    );
    set_policy(&world, json!({"Grant": [{"Kind": "host", "Value": "shop.example.com"}]})).await;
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
        AutoscaleController::new(
            world.context.status.autoscaling.clone(),
            Nodes::of_single_manager(&world.store, Arc::new(FakeProxies(requests))),
        )
    };
    // The statuses last as long as the controller.
    let mut autoscaler = std::pin::pin!(drive(world.store.clone(), Default::default(), new));
    tokio::time::timeout(Duration::from_millis(3500), &mut autoscaler).await.unwrap_err();
    let status = allowed(world.admin.get("/swarm/services/shop_web/autoscale").await);
    format!("{} {}", status["Replicas"], status["Obstacle"].as_str().unwrap_or("free"))
}

fn stored(world: &World, name: &str) -> Service {
    Service::clone(world.store.state().service_named(name).unwrap())
}

async fn set_policy(world: &World, update: Value) -> Value {
    allowed(world.admin.post("/swarm/stacks/shop/update", &update).await)
}

/// Returns the request that deploys the file with `--prune`.
async fn request_of(client: &Client, text: &str) -> Value {
    let converted =
        allowed(client.post("/swarm/stacks/shop/convert", &json!({"Text": text})).await);
    assert!(converted["Stack"].is_object(), "{text}\n{converted}");
    json!({"Stack": converted["Stack"], "Prune": true})
}

async fn plan_of(client: &Client, request: &Value) -> StackPlan {
    serde_json::from_value(allowed(client.post("/swarm/stacks/shop/plan", request).await)).unwrap()
}

/// Runs the planner, the deployer and nodes on which every task works, in steps of virtual time,
/// until the deployment has succeeded.
async fn settle(world: &World) {
    let leader_since =
        world.store.state().tasks().map(|task| task.status.timestamp).fold(crate::now(), Ord::max);
    for round in 0..100 {
        let now = leader_since.after(Duration::from_secs(5 * round));
        let state = world.store.state();
        let batch =
            Planner::new(&state).plan(&state, now, &mut rand::random::<[u8; 16]>).into_batch();
        if let Some(batch) = batch {
            world.store.propose(batch).await.unwrap();
        }
        let state = world.store.state();
        let report = |task: &Arc<swarm_state::Task>| {
            let mut task = Arc::clone(task);
            let goal = task.desired_state.min(TaskState::Shutdown);
            (swarm_specs::predicates::is_on_node(&task) && task.status.state < goal).then(|| {
                let reported = Arc::make_mut(&mut task);
                reported.status.state = goal;
                reported.status.timestamp = now;
                reported.running_since =
                    reported.running_since.or((goal == TaskState::Running).then_some(now));
                Change::update(Object::Task(task))
            })
        };
        let volumes = swarm_data::volumes::record_search(
            &state,
            &swarm_data::volumes::volumes_to_search(&state),
            &Default::default(),
        );
        let changes = state.tasks().filter_map(report).chain(volumes).collect();
        world.store.propose(Batch { by: Actor::Agent, guards: Vec::new(), changes }).await.unwrap();
        advance_stack(&world.context.committer, "shop", LeaderTime { now, leader_since })
            .await
            .unwrap();
        if world
            .store
            .state()
            .stacks()
            .named("shop")
            .is_none_or(|stack| stack.deployment.outcome == Outcome::Succeeded)
        {
            return;
        }
    }
    panic!(
        "the deployment has not succeeded: {}",
        world.admin.get("/swarm/stacks/shop/deployment").await.1
    );
}

async fn add_running_task(world: &World) {
    let service = stored(world, "shop_web");
    let id = TaskId::from_random([1; 16]);

    let mut task = swarm_fixtures::task(id, service.current.template, CREATED_AT);
    task.service_id = Some(service.id);
    task.slot = 1;
    task.node_id = Some(node_id(2));
    task.status.state = TaskState::Running;
    world.create(Object::Task(Arc::new(task))).await;
}

#[tokio::test(start_paused = true)]
async fn the_updates_and_rollbacks_of_a_client_pass_and_keep_the_count() {
    let (world, deployer) = shop_with_proxy().await;
    allowed(deployer.create(&autoscaled()).await);
    let version = stored(&world, "shop_web").version.index;
    assert_eq!(apply_load(&world, 4).await, "4 free");
    let response = allowed(
        world
            .admin
            .post(
                &format!("/services/shop_web/update?version={version}"),
                &with_container(autoscaled(), "Image", json!("web:2")),
            )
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
    let first = file(1, &labels).await;
    allowed(deployer.post(DEPLOY, &first).await);
    settle(&world).await;
    let rest = plan_of(&deployer, &first).await;
    assert!(rest.changes.is_empty() && rest.errors.is_empty());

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
    let history = allowed(deployer.get("/swarm/stacks/shop/history").await);
    let outcomes = history.as_array().unwrap().iter().map(|entry| entry["Outcome"].clone());
    assert_eq!(Vec::from_iter(outcomes), ["succeeded"; 4]);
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
    add_running_task(&world).await;
    let small = with(with_memory(16 << 20), "/UpdateConfig/FailureAction", json!("rollback"));
    let (status, body) = deployer
        .update("shop_web", "", |_| with(small.clone(), LABEL, json!("min=9,max=9,requests=1")))
        .await;
    assert!(
        status == StatusCode::FORBIDDEN && body["message"].to_string().contains("quota"),
        "{body}"
    );
    allowed(deployer.update("shop_web", "", |_| small).await);
    assert_eq!(apply_load(&world, 20).await, "4 quota");
}

#[tokio::test(start_paused = true)]
async fn a_revoked_grant_stops_the_growth() {
    let (world, deployer) = shop_with_proxy().await;
    let grants = json!([{"Kind": "capability", "Value": "NET_ADMIN"}]);
    set_policy(&world, json!({"Grant": grants})).await;
    let spec = with_container(autoscaled(), "CapabilityAdd", json!(["NET_ADMIN"]));
    allowed(
        deployer
            .post("/swarm/stacks/shop/deploy", &json!({"Stack": {"Services": [{"Spec": spec}]}}))
            .await,
    );
    settle(&world).await;
    set_policy(&world, json!({"Revoke": grants})).await;
    assert_eq!(apply_load(&world, 4).await, "2 quota");
}

#[tokio::test(start_paused = true)]
async fn the_added_replicas_refuse_no_canary_that_would_fit_without_them() {
    let (world, deployer) = shop_with_proxy().await;
    set_policy(&world, json!({"Quota": {"replicas": 5}})).await;
    allowed(deployer.create(&autoscaled()).await);
    add_running_task(&world).await;
    assert_eq!(apply_load(&world, 20).await, "5 quota");

    let updated = with_container(autoscaled(), "Image", json!("web:2"));
    let with_canaries = |count: &str| with(updated.clone(), "/Labels/swarm.canary", json!(count));
    let (too_many, _) = deployer.update("shop_web", "", |_| with_canaries("4")).await;
    allowed(deployer.update("shop_web", "", |_| with_canaries("3")).await);

    assert_eq!(too_many, StatusCode::FORBIDDEN);
    assert_eq!(apply_load(&world, 20).await, "5 quota");
    assert_eq!(deployer.create(&service("shop_other")).await.0, StatusCode::FORBIDDEN);
}
