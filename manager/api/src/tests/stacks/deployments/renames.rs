//! Tests that a rename with more replicas is refused while the old service is untouched.

use super::*;
use swarm_state::{CopyState, Volume, VolumeCopy};
use swarm_types::STACK_IMAGE_LABEL;

fn database(name: &str, replicas: u64) -> Value {
    let mounts = json!([{"Type": "volume", "Source": "shop_rows", "Target": "/rows"}]);
    let mut spec = with_container(with(service(name), REPLICAS, json!(replicas)), "Mounts", mounts);
    spec["Labels"][STACK_IMAGE_LABEL] = json!("db:1");
    spec
}

/// Returns a cluster in which the one replica of `shop_db` has filled `shop_rows`.
async fn filled_shop() -> (World, Client) {
    let (world, _) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let admin = Client::admin(&world);
    allowed(admin.create(&database("shop_db", 1)).await);

    let node = swarm_fixtures::ready_node(NodeId::from_random([9; 16]), "n9", crate::now());
    let mut copy = VolumeCopy::new(&node, CopyState::InUse, crate::now());
    copy.slots.insert("shop_db".into(), [1].into());
    let copies = [(node.id(), copy)].into();
    let record = Volume { stack: "shop".into(), copies, ..Volume::new("shop_rows") };
    world.put(Object::Volume(Arc::new(record))).await;

    (world, admin)
}

#[tokio::test]
async fn a_deployment_with_a_prune_is_refused_before_its_first_step() {
    let (world, admin) = filled_shop().await;
    let renamed = json!({"Spec": database("shop_database", 4)});

    let (_, refusal) = admin.post(DEPLOY, &file("AAAA", &[renamed])).await;

    assert!(message(&refusal).contains("more than one replica"), "{refusal}");
    assert!(message(&refusal).ends_with("Nothing was deployed."), "{refusal}");
    assert!(world.store.state().service_named("shop_db").is_some());
}

#[tokio::test]
async fn the_docker_cli_cannot_create_the_new_service() {
    let (world, admin) = filled_shop().await;
    let request = Request::post("/services/create").header(headers::CONNECTION, "7");

    let (_, refusal) = admin.send(request, database("shop_database", 4).to_string()).await;

    assert!(message(&refusal).contains("more than one replica"), "{refusal}");
    assert!(world.store.state().service_named("shop_database").is_none());
}
