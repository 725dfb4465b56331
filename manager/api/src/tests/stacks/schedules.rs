//! Tests the admission, the quota, the rights and the deployment of jobs on a schedule.

use super::{
    deployments::{DEPLOY, ROLLBACK, file, idle, live, succeed},
    *,
};

fn scheduled(spec: Value) -> Value {
    with(
        with(spec, "/Mode", json!({"ReplicatedJob": {}})),
        "/Labels/swarm.schedule",
        json!("30 2 * * *"),
    )
}

async fn command(client: &Client, action: &str) -> ApiResponse {
    client.post(&format!("/swarm/services/shop_job/{action}"), &Value::Null).await
}

#[tokio::test]
async fn a_schedule_that_cannot_work_is_refused() {
    let (world, _) = shop().await;
    for (field, value, part) in [
        ("/Labels/swarm.schedule", json!(""), "wrong number of fields"),
        ("/Labels/swarm.schedule", json!("61 * * * *"), "such as \"30 2 * * *\""),
        ("/Labels/swarm.schedule", json!("@reboot"), "invalid label swarm.schedule"),
        ("/Labels/swarm.schedule", json!("0 0 30 2 *"), "never occurs"),
        ("/Labels/swarm.schedule.timezone", json!("Berlin"), "unknown time zone"),
        ("/Labels/swarm.schedule.overlap", json!("queue"), "forbid, replace or allow"),
        ("/Labels/swarm.schedule.timeout", json!("-1h"), "such as 1h"),
        ("/Labels", json!({"swarm.schedule.catch-up": "1h"}), "needs the label swarm.schedule"),
        ("/Mode", json!({"Replicated": {}}), "replicated-job or global-job"),
        ("/Mode/ReplicatedJob/TotalCompletions", json!(1001), "at most 1000"),
    ] {
        let (status, body) =
            Client::admin(&world).create(&with(scheduled(service("shop_job")), field, value)).await;
        assert!(
            status == StatusCode::BAD_REQUEST && message(&body).contains(part),
            "expected {part:?}, got {status}: {body}"
        );
    }
}

#[tokio::test]
async fn the_quota_covers_overlapping_runs_and_the_tasks_that_outlast_an_update() {
    let (world, deployer) = shop().await;
    let overlap = |value: &'static str| {
        move |spec| with(spec, "/Labels/swarm.schedule.overlap", json!(value))
    };
    set_policy(&world, json!({"Quota": {"replicas": 4}})).await;
    allowed(deployer.create(&scheduled(service("shop_job"))).await);
    denied(deployer.update("shop_job", "", overlap("allow")).await, "--replicas 5");
    set_policy(&world, json!({"Quota": {"replicas": 5}})).await;
    allowed(deployer.update("shop_job", "", overlap("allow")).await);
    for number in 1..=5 {
        allowed(command(&deployer, "run").await);
        world.task(number, stored(&world, "shop_job").id, 1, Some(2)).await;
    }
    assert_eq!(command(&deployer, "run").await.0, StatusCode::CONFLICT);
    allowed(deployer.update("shop_job", "", overlap("forbid")).await);
    denied(deployer.create(&service("shop_web")).await, "--replicas 7");
}

#[tokio::test]
async fn a_deployment_and_its_rollback_keep_what_an_operator_has_suspended_and_started() {
    let (world, deployer) = shop().await;
    let operator = Client::user(&world, UserRole::Operator, Some("shop")).await;
    let job = |name, image| json!({"Spec": scheduled(idle(name, image)["Spec"].take())});
    let first = file("AAAA", &[job("shop_job", "job:1")]);
    succeed(&world, &deployer, DEPLOY, &first).await;
    allowed(command(&operator, "suspend").await);
    assert_eq!(allowed(command(&operator, "run").await), json!({"Number": 1}));
    let runs = allowed(operator.get("/swarm/services/shop_job/runs").await);
    assert_eq!((&runs["Suspended"], &runs["Runs"][0]["State"]), (&json!(true), &json!("running")));
    assert_eq!(
        allowed(deployer.post("/swarm/stacks/shop/plan", &first).await)["Changes"],
        json!([])
    );

    succeed(
        &world,
        &deployer,
        DEPLOY,
        &file("BBBB", &[job("shop_job", "job:2"), job("shop_new", "new:2")]),
    )
    .await;
    assert_eq!(live(&world), "job:2/2 new:2/2 key/2");
    succeed(&world, &deployer, ROLLBACK, &Value::Null).await;
    assert_eq!(live(&world), "job:1/1 key/1");
    assert_eq!(allowed(operator.get("/swarm/services/shop_job/runs").await), runs);
}
