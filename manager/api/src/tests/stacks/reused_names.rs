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
