//! Tests the deployer's loop.

use super::*;
use crate::controllers::{deployer::Deployer, driver::drive};
use swarm_types::deploy::Outcome;

#[tokio::test(start_paused = true)]
async fn the_leader_finishes_a_deployment_and_deletes_a_stack_without_services() {
    let (world, deployer) = shop().await;
    let committer = world.context.committer.clone();
    tokio::spawn(drive(world.store.clone(), Default::default(), move |_| {
        Deployer::new(committer.clone())
    }));
    let reaches = async |outcome| {
        let mut states = world.store.watch_state();
        let reached = states.wait_for(|state| {
            state.stacks().named("shop").map(|stack| stack.deployment.outcome) == outcome
        });
        tokio::time::timeout(Duration::from_secs(60), reached).await.unwrap().unwrap();
    };

    let web = with(service("shop_web"), "/Mode/Replicated/Replicas", json!(0));
    let request = json!({"Stack": {"Services": [{"Spec": web}]}, "Source": {"Text": "services:"}});
    allowed(deployer.post(DEPLOY, &request).await);
    reaches(Some(Outcome::Succeeded)).await;
    assert_eq!(allowed(deployer.get("/swarm/stacks/shop/source").await)["Text"], "services:");
    allowed(world.admin.send(Request::delete("/services/shop_web"), String::new()).await);
    reaches(None).await;
}
