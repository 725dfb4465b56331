//! Tests how a stack with running services gets its first deployer. The manager compiles the
//! routes, so its API tests have the cases with a proxy.

use crate::world::{World, assert_denied, service, with, with_bind};
use serde_json::json;
use swarm_access::{Denial, ProxyCompiler, check_restriction};
use swarm_types::access::StackPolicy;

fn check_first_deployer(world: &World) -> Result<(), Denial> {
    let proxy =
        ProxyCompiler { compile_routes: |_| Default::default(), certificate_hosts: |_| Vec::new() };
    let policy = StackPolicy { restricted: true, ..world.policy("shop") };
    check_restriction(&world.admin(), &policy.into(), proxy)
}

#[test]
fn a_restriction_needs_only_the_grants_for_the_next_start_of_each_task() {
    let mut world = World::new();
    world.set_restricted("shop", false);
    world.store(&with(service("shop_a"), "/TaskTemplate/Networks", json!([{"Target": "host"}])));
    world.store(&with(service("shop_b"), "Image", format!("app:1@sha256:{}", "1".repeat(64))));
    world.store(&with_bind(service("shop_c")));
    assert_denied(
        check_first_deployer(&world),
        "`swarm stack grant shop --image app --host-access`",
    );

    world.grant("--image app --host-access");
    check_first_deployer(&world).unwrap();

    world.grant("--bind /srv");
    assert_denied(check_first_deployer(&world), "/srv/shop is inside of a writable grant");
}
