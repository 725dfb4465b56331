//! Tests what a quota counts and refuses.

use super::*;
use swarm_access::{Principal, View};
use swarm_admission::stack_policy;
use swarm_types::{UpdateState, UpdateStatus};

#[tokio::test]
async fn each_resource_has_a_limit_that_also_binds_admins() {
    let ports = with(
        service("shop_x"),
        "/EndpointSpec/Ports",
        json!([{"TargetPort": 80}, {"TargetPort": 81}]),
    );
    let job = with(
        service("shop_x"),
        "/Mode",
        json!({"ReplicatedJob": {"MaxConcurrent": 3, "TotalCompletions": 9}}),
    );
    for (resource, amount, text, kind, spec) in [
        ("replicas", 2, "2", "services", with(service("shop_x"), "/Mode", json!({"Global": {}}))),
        ("replicas", 3, "3", "services", job),
        ("cpu", 2_000_000_000, "2", "services", service("shop_x")),
        ("memory", 1 << 30, "1GiB", "services", service("shop_x")),
        ("ports", 2, "2", "services", ports),
        ("networks", 2, "2", "networks", named("shop_x")),
        ("secret-bytes", 4, "4", "secrets", named("shop_x")),
        ("config-bytes", 4, "4", "configs", named("shop_x")),
    ] {
        let (world, deployer) = shop().await;
        set_policy(&world, json!({"Quota": {resource: amount - 1}})).await;
        denied(
            world.post(&format!("/{kind}/create"), &spec).await,
            &format!("`swarm stack quota shop --{resource} {text}`"),
        );
        set_policy(&world, json!({"Quota": {resource: amount}})).await;
        allowed(world.post(&format!("/{kind}/create"), &spec).await);
        assert_eq!(deployer.get("/swarm/stacks/shop").await.1["Usage"][resource], amount);
    }
}

#[tokio::test]
async fn a_stack_above_its_quota_can_only_shrink() {
    let (world, deployer) = shop().await;
    allowed(world.post("/services/create", &with(service("shop_x"), REPLICAS, json!(9))).await);
    assert!(
        set_policy(&world, json!({"Quota": {"memory": 1 << 30}}))
            .await
            .to_string()
            .contains("can only shrink")
    );
    allowed(Client::admin(&world).scale("shop_x", 8).await);
    assert!(!world.get("/services/shop_x").await.1.to_string().contains("MemoryBytes"));
    allowed(deployer.scale("shop_x", 4).await);
    denied(deployer.scale("shop_x", 5).await, "quota");
    denied(deployer.update("shop_x", "rollback=previous", |spec| spec).await, "quota");
    denied(
        deployer
            .update("shop_x", "", |spec| {
                with(spec, "/TaskTemplate/Resources/Limits/MemoryBytes", json!(1_u64 << 62))
            })
            .await,
        "quota",
    );
    allowed(
        deployer.update("shop_x", "", |spec| with_container(spec, "Image", json!("nginx:2"))).await,
    );
}

#[tokio::test]
async fn a_service_holds_what_its_automatic_rollback_needs() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"replicas": 6}})).await;
    allowed(
        deployer
            .create(&with(
                with(service("shop_x"), REPLICAS, json!(6)),
                "/UpdateConfig/FailureAction",
                json!("rollback"),
            ))
            .await,
    );
    world.task(1, stored(&world, "shop_x").id, 1, Some(2)).await;
    allowed(deployer.scale("shop_x", 4).await);
    allowed(deployer.create(&service("shop_a")).await);
    allowed(
        deployer
            .update("shop_x", "", |spec| {
                with_container(with(spec, REPLICAS, json!(1)), "Image", json!("nginx:2"))
            })
            .await,
    );
    denied(deployer.create(&service("shop_b")).await, "needs 8");
    let update = Some(UpdateStatus { state: UpdateState::Paused, ..UpdateStatus::default() });
    world.put(Object::Service(Arc::new(Service { update, ..stored(&world, "shop_x") }))).await;
    allowed(deployer.create(&service("shop_b")).await);
}

#[tokio::test]
async fn a_scaling_during_an_update_needs_the_quota_of_the_default_rollback() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"memory": 3 << 29}})).await;
    allowed(deployer.create(&service("shop_x")).await);
    let shrink = |spec| with(spec, "/TaskTemplate/Resources/Limits/MemoryBytes", json!(64 << 20));
    allowed(deployer.update("shop_x", "", shrink).await);
    let update = Some(UpdateStatus { state: UpdateState::Updating, ..UpdateStatus::default() });
    world.put(Object::Service(Arc::new(Service { update, ..stored(&world, "shop_x") }))).await;

    let beyond = deployer.scale("shop_x", 4).await;
    let within = deployer.scale("shop_x", 3).await;

    denied(beyond, "quota");
    allowed(within);
}

#[tokio::test]
async fn of_two_batches_from_one_state_only_one_takes_the_quota() {
    let (world, _) = shop().await;
    set_policy(&world, json!({"Quota": {"replicas": 2}})).await;
    let mut state = world.store.state();
    let view = View { state: state.clone(), principal: Principal::local() };
    let batches = ["shop_a", "shop_b"].map(|name| {
        let spec = serde_json::from_value(service(name)).unwrap();
        let (_, mut changes) =
            swarm_planner::commands::new_service(spec, crate::now(), &mut rand::random::<[u8; 16]>);
        let guards = Vec::from_iter(stack_policy::enforce(&view, &mut changes, false).unwrap());
        Batch { by: Actor::Operator, guards, changes }
    });
    assert!(matches!(
        state.apply(state.applied() + 1, batches.into()).results[..],
        [Ok(_), Err(_)]
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn concurrent_writers_fill_the_quota_exactly() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"replicas": 60}})).await;
    let mut writers = tokio::task::JoinSet::new();
    for number in 0..40 {
        let client = Client { subject: deployer.subject, ..Client::admin(&world) };
        writers.spawn(async move {
            client.create(&service(&format!("shop_{number}"))).await.0.as_u16()
        });
    }
    let mut statuses = writers.join_all().await;
    statuses.sort_unstable();
    assert_eq!(statuses, [[201; 30].as_slice(), &[403; 10]].concat());
}

#[tokio::test]
async fn ceilings_bind_all_but_admins_until_a_quota_replaces_them() {
    let (world, deployer) = shop().await;
    allowed(deployer.create(&service("shop_x")).await);
    denied(deployer.scale("shop_x", 1001).await, "--replicas 1001");
    denied(
        deployer
            .create(&with(
                service("shop_y"),
                "/Mode",
                json!({"ReplicatedJob": {"TotalCompletions": 1001}}),
            ))
            .await,
        "completions",
    );
    denied(
        deployer
            .create(&with_container(service("shop_y"), "Args", json!(["a".repeat(128 << 10)])))
            .await,
        "--field Size",
    );
    world.service("stackless").await;
    denied(
        Client::user(&world, UserRole::Operator, None).await.scale("stackless", 1001).await,
        "built-in quota",
    );
    allowed(Client::admin(&world).scale("shop_x", 1001).await);
    set_policy(&world, json!({"Quota": {"replicas": 2000}})).await;
    allowed(deployer.scale("shop_x", 2000).await);
}

#[tokio::test]
async fn a_lower_limit_frees_the_quota_only_when_the_old_task_stops() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"memory": 1100 << 20}})).await;
    allowed(deployer.create(&service("shop_x")).await);
    let id = world.task(1, stored(&world, "shop_x").id, 1, Some(2)).await;
    allowed(
        deployer
            .update("shop_x", "", |spec| {
                let spec = with(spec, "/UpdateConfig/FailureAction", json!("pause"));
                with(spec, "/TaskTemplate/Resources/Limits/MemoryBytes", json!(10 << 20))
            })
            .await,
    );
    denied(deployer.create(&service("shop_y")).await, "needs 1546MiB");
    denied(
        deployer
            .update("shop_x", "", |spec| with(spec, "/Mode/Replicated/Replicas", json!(100)))
            .await,
        "needs 1502MiB",
    );
    let mut task = (**world.store.state().task(id).unwrap()).clone();
    task.desired_state = TaskState::Shutdown;
    world.put(Object::Task(Arc::new(task))).await;
    allowed(deployer.create(&service("shop_y")).await);
}

#[tokio::test]
async fn the_quota_for_backups_stays_out_of_the_maps_that_the_last_release_reads() {
    let (world, deployer) = shop().await;

    set_policy(&world, json!({"Quota": {"backup-bytes": 1000}})).await;
    let limited = allowed(deployer.get("/swarm/stacks/shop").await);
    set_policy(&world, json!({"Unlimited": ["backup-bytes"]})).await;
    let unlimited = allowed(deployer.get("/swarm/stacks/shop").await);

    assert_eq!(limited["Backups"], json!({"UsedBytes": 0, "LimitBytes": 1000}));
    assert_eq!(unlimited["Backups"]["LimitBytes"], Value::Null);
    assert!(!limited.to_string().contains("backup-bytes"), "{limited}");
}
