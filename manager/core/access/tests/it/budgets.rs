//! Tests the bounds on what the objects of a stack expand to.

use crate::world::{REPLICAS, World, assert_denied, named, service, with, with_secret};
use serde_json::{Value, json};
use swarm_access::{Denial, check_budget, find_budget_excesses};
use swarm_state::Object;

fn check_scaling(world: &World, spec: &Value, replicas: u64) -> Result<bool, Denial> {
    let mut after = world.clone();
    let written = Object::Service(after.store(&with(spec.clone(), REPLICAS, replicas)).into());
    check_budget(&world.deployer(), &after.state, &world.state, &world.policy("shop"), &[&written])
}

#[test]
fn a_stack_with_too_many_copies_of_a_spec_can_only_shrink() {
    let mut world = World::new();
    let spec = with(service("shop_x"), "Args", ["x".repeat(100_000)]);
    world.store(&with(spec.clone(), REPLICAS, 900));

    check_scaling(&world, &spec, 899).unwrap();
    assert_denied(check_scaling(&world, &spec, 901), "--field Expansion");

    world.grant("--field Expansion");
    check_scaling(&world, &spec, 901).unwrap();
}

#[test]
fn a_secret_counts_once_for_each_task() {
    let mut world = World::new();
    world.set_quota("memory", 128 << 20);
    let secret = world.add_secret(&with(named("shop_key"), "/Data", "AAAA".repeat(100_000)));
    let spec = with_secret(service("shop_x"), secret);

    check_scaling(&world, &spec, 100).unwrap();
    assert_denied(check_scaling(&world, &spec, 120), "its budget is 32 MiB");
}

#[test]
fn a_stack_takes_at_most_half_of_a_shared_network() {
    let world = World::new();
    let spec = with(service("shop_x"), "/EndpointSpec/Ports", json!([{"TargetPort": 80}]));

    check_scaling(&world, &spec, 125).unwrap();
    assert_denied(check_scaling(&world, &spec, 126), "127 addresses of the shared network ingress");
}

#[test]
fn the_quota_for_networks_bounds_the_subnets() {
    let mut world = World::new();
    world.set_quota("networks", 2);
    for number in 1..20 {
        world.add_network(&format!("shop_{number}"));
    }
    assert!(find_budget_excesses(&world.state, &world.policy("shop")).is_empty());

    world.add_network("shop_last");

    let excesses = find_budget_excesses(&world.state, &world.policy("shop"));
    assert!(excesses[0].message.contains("21 subnets, and its budget is 20"));
}
