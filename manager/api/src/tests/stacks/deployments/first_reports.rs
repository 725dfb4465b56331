//! Tests that more replicas wait for the first report on the volume of a new service.

use super::*;
use swarm_state::{CopyState, Volume, VolumeCopy};
use swarm_types::claims::CopyCondition;

fn web(replicas: u64) -> Value {
    let mounts = json!([{"Type": "volume", "Source": "shop_cache", "Target": "/cache"}]);
    with_container(with(service("shop_web"), REPLICAS, json!(replicas)), "Mounts", mounts)
}

/// Returns a cluster in which `shop_web.1` has just started on `shop_cache`.
async fn started_shop() -> (World, Client) {
    let (world, _) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let admin = Client::admin(&world);
    allowed(admin.create(&web(1)).await);

    let state = world.store.state();
    world.task(7, state.service_named("shop_web").unwrap().id, 1, Some(2)).await;

    let node = state.node(NodeId::from_random([2; 16])).unwrap();
    let mut copy = VolumeCopy::new(node, CopyState::InUse, crate::now());
    copy.slots.insert("shop_web".into(), [1].into());
    let copies = [(node.id(), copy)].into();
    let record = Volume { stack: "shop".into(), copies, ..Volume::new("shop_cache") };
    world.put(Object::Volume(Arc::new(record))).await;

    (world, admin)
}

/// Stores the node's report while the `request` waits.
async fn report_during(
    world: &World,
    is_blank: bool,
    request: impl Future<Output = ApiResponse>,
) -> ApiResponse {
    let mut request = Box::pin(request);
    let early = tokio::time::timeout(std::time::Duration::from_millis(200), &mut request).await;
    assert!(early.is_err(), "{early:?}");

    let mut record = Volume::clone(world.store.state().volumes().named("shop_cache").unwrap());
    for copy in record.copies.values_mut() {
        copy.condition = CopyCondition::Present;
        copy.is_blank = is_blank;
    }
    world.put(Object::Volume(Arc::new(record))).await;

    request.await
}

#[tokio::test]
async fn a_scaling_gets_the_verdict_of_the_first_report() {
    for is_blank in [true, false] {
        let (world, admin) = started_shop().await;
        let scaling = admin.update("shop_web", "", |spec| with(spec, REPLICAS, json!(3)));

        let (status, response) = report_during(&world, is_blank, scaling).await;

        assert_eq!(status.is_success(), is_blank, "{response}");
        assert_eq!(response.to_string().contains("one replica has filled"), !is_blank);
    }
}

#[tokio::test]
async fn a_deployment_waits_for_the_first_report() {
    let (world, admin) = started_shop().await;
    let scaled = file("AAAA", &[json!({"Spec": web(3)})]);

    let response = report_during(&world, true, admin.post(DEPLOY, &scaled)).await;

    allowed(response);
}
