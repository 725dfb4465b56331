//! Tests what the users of `shop` get of an earlier stack with that name.

use super::*;
use swarm_access::{Principal, View, kept_logs_start};

#[tokio::test]
async fn a_new_user_reads_kept_logs_only_from_the_oldest_present_service() {
    let (world, deployer) = shop().await;
    let start_for = |client: &Client| {
        let state = world.store.state();
        let principal = Principal::of(&state, client.subject, crate::now()).unwrap();
        kept_logs_start(&View { state, principal }, "shop")
    };
    allowed(deployer.create(&service("shop_web")).await);
    let created_at = stored(&world, "shop_web").created_at;
    let newcomer = Client::user(&world, UserRole::Operator, Some("shop")).await;
    assert_eq!(start_for(&newcomer), created_at);

    allowed(world.delete("/services/shop_web").await);

    assert!(start_for(&deployer) <= created_at);
    assert!(start_for(&newcomer) > created_at);
}

async fn create_deployer(world: &World, name: &str) -> ApiResponse {
    let user = json!({"Name": name, "Rights": {"Role": "deployer", "Stacks": ["shop"]}});
    world.post("/swarm/users/create", &user).await
}

#[tokio::test]
async fn a_new_deployer_gets_neither_the_login_nor_the_grants_of_a_removed_stack() {
    let (world, deployer) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let login = json!({"Username": "former", "Password": "hidden"});
    allowed(deployer.post("/swarm/registries/docker.io/login?stack=shop", &login).await);
    grant(&world, "--host shop.test").await;
    allowed(deployer.create(&service("shop_web")).await);

    // The successor in a running stack needs both.
    allowed(world.delete("/swarm/users/shop-deployer").await);
    allowed(create_deployer(&world, "ann").await);

    allowed(world.delete("/services/shop_web").await);
    allowed(world.delete("/swarm/users/ann").await);
    denied(create_deployer(&world, "bob").await, "`swarm registry logout --stack shop docker.io`");
    allowed(world.delete("/swarm/registries/docker.io?stack=shop").await);
    denied(create_deployer(&world, "bob").await, "`swarm stack reset shop`");
    set_policy(&world, json!({"Revoke": grants("--host shop.test")})).await;
    allowed(create_deployer(&world, "bob").await);
}

#[tokio::test]
async fn a_remaining_deployer_passes_on_no_login_and_keeps_its_own_rights() {
    let (world, deployer) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let login = json!({"Username": "former", "Password": "hidden"});
    allowed(deployer.post("/swarm/registries/docker.io/login?stack=shop", &login).await);
    Client::user(&world, UserRole::Viewer, Some("shop")).await;
    let promotion_path = |name: &str| {
        let version = world.store.state().access().user_named(name).unwrap().api.version.index;
        format!("/swarm/users/{name}/update?version={version}")
    };
    let rights = json!({"Role": "deployer", "Stacks": ["shop"]});

    let created = create_deployer(&world, "bob").await;
    let promoted = world.post(&promotion_path("shop-viewer"), &rights).await;
    let unchanged = world.post(&promotion_path("shop-deployer"), &rights).await;

    denied(created, "swarm registry logout");
    denied(promoted, "swarm registry logout");
    allowed(unchanged);
}
