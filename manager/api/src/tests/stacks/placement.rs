//! Tests the admission of rules between services, and the endpoints of a rebalance.

use super::*;
use swarm_types::placement::{NEVER_WITH_LABEL, WITH_LABEL};

fn with_label(spec: Value, label: &str, names: &str) -> Value {
    with(spec, &format!("/Labels/{label}"), json!(names))
}

#[tokio::test]
async fn impossible_rules_are_rejected() {
    let (_world, deployer) = shop().await;
    for (partners, rivals, expected) in [
        ("web", "db", "names the service itself"),
        ("db", "shop_web", "--replicas-max-per-node 1"),
        ("db", "cache, shop_db", "both name the service db"),
        ("db,", "cache", "expected up to 16 names"),
        ("db cache", "x", "expected up to 16 names"),
    ] {
        let spec = with_label(
            with_label(service("shop_web"), WITH_LABEL, partners),
            NEVER_WITH_LABEL,
            rivals,
        );
        let (status, body) = deployer.create(&spec).await;
        assert!(
            status == StatusCode::BAD_REQUEST && message(&body).contains(expected),
            "{status} {body}"
        );
    }
}

#[tokio::test]
async fn a_service_of_another_stack_looks_like_a_missing_one() {
    let (world, deployer) = shop().await;
    allowed(world.post("/services/create", &service("bank_db")).await);
    allowed(deployer.create(&service("shop_db")).await);
    let response = allowed(
        deployer
            .create(&with_label(service("shop_web"), NEVER_WITH_LABEL, "db,bank_db,bank_x"))
            .await,
    );
    let warning = |name| {
        format!(
            "a swarm.placement label names the service {name}, which does not exist in stack shop yet"
        )
    };
    assert_eq!(response["Warnings"], json!(["bank_db", "bank_x"].map(warning)));
}

#[tokio::test]
async fn a_rebalance_is_one_audited_write_that_changes_no_service() {
    let world = World::new();
    let root = Client::user(&world, UserRole::Admin, None).await;
    world.worker(2, "empty").await;
    let id = world.service("web").await;
    for number in 1..=2 {
        world.task(number, id, number.into(), Some(1)).await;
    }
    let before = world.store.state();
    let plan = allowed(root.get("/swarm/rebalance/plan").await);
    assert_eq!(field(&plan["Moves"], "/To"), ["empty"]);
    assert_eq!(allowed(root.post("/swarm/rebalance", &json!({})).await), plan);
    assert_eq!(root.post("/swarm/rebalance", &json!({})).await.0, StatusCode::CONFLICT);
    let after = world.store.state();
    assert_eq!((after.applied(), after.service(id)), (before.applied() + 1, before.service(id)));
    assert_eq!(
        after.access().audit_log().last_sequence(),
        before.access().audit_log().last_sequence() + 1
    );
    allowed(world.delete("/swarm/rebalance").await);
    assert_eq!(
        field(&allowed(root.get("/swarm/rebalance").await)["Moves"], "/State"),
        ["cancelled"]
    );
}

#[tokio::test]
async fn the_rules_of_a_deployer_are_bounded() {
    let (_world, deployer) = shop().await;
    let spec = |number| {
        with_label(service(&format!("shop_{number}")), NEVER_WITH_LABEL, &["db"; 16].join(","))
    };
    for number in 0..16 {
        allowed(deployer.create(&spec(number)).await);
    }
    let (status, body) = deployer.create(&spec(16)).await;
    assert!(
        status == StatusCode::FORBIDDEN && message(&body).contains("256 names"),
        "{status} {body}"
    );
    allowed(deployer.create(&service("shop_db")).await);
}
