//! Tests the limits and the constraints that admission adds to a spec.

use crate::world::{World, service, with};
use serde_json::json;
use swarm_access::complete_admin_limits;
use swarm_types::TaskSpec;

#[test]
fn the_service_of_a_deployer_gets_limits_and_stays_off_the_managers() {
    let world = World::new();

    let spec = world.admit(&service("shop_x")).unwrap();

    let template = &spec["TaskTemplate"];
    assert_eq!(template["Resources"]["Limits"], json!({"MemoryBytes": 512 << 20, "Pids": 4096}));
    assert_eq!(template["Placement"]["Constraints"], json!(["node.role!=manager"]));
    assert_eq!(template["LogDriver"]["Options"], json!({"max-file": "3", "max-size": "10m"}));
    assert_eq!(world.admit(&spec).unwrap(), spec, "a second completion must restart no task");
}

#[test]
fn a_default_limit_is_never_below_the_reservation() {
    let spec = with(service("shop_x"), "/TaskTemplate/Resources/Reservations/MemoryBytes", 1 << 30);

    let spec = World::new().admit(&spec).unwrap();

    assert_eq!(spec["TaskTemplate"]["Resources"]["Limits"]["MemoryBytes"], 1 << 30);
}

#[test]
fn the_service_of_an_admin_gets_only_the_limit_that_the_quota_needs() {
    let mut world = World::new();
    world.set_quota("cpu", 4_000_000_000);
    let mut template = TaskSpec::default();

    complete_admin_limits(&world.policy("shop"), &mut template);

    assert_eq!(json!(template)["Resources"]["Limits"], json!({"NanoCPUs": 1_000_000_000}));
}
