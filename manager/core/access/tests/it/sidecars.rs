//! Tests that shared namespaces give a deployer nothing beyond the grants.

use crate::world::{World, assert_denied, parse, service, sidecar, with_bind};
use swarm_access::{check_sidecar_group, check_task_access};

#[test]
fn a_deployer_neither_deploys_nor_enters_a_sidecar_of_a_service_beyond_the_grants() {
    let mut world = World::new();
    world.run(&with_bind(service("shop_web")));
    let spec = sidecar("shop_log", "web");
    let task = world.run(&spec);

    assert_denied(
        check_sidecar_group(&world.deployer(), &parse(&spec), None),
        "exceeds the grants",
    );
    assert_denied(check_task_access(&world.deployer(), &task), "--bind /srv/shop");

    world.grant("--bind /srv/shop");
    check_sidecar_group(&world.deployer(), &parse(&spec), None).unwrap();
    check_task_access(&world.deployer(), &task).unwrap();
}

#[test]
fn an_admin_gives_no_privileges_to_a_sidecar_that_waits_for_its_primary() {
    let mut world = World::new();
    world.store(&sidecar("shop_log", "web"));
    let check = |spec| check_sidecar_group(&world.admin(), &parse(&spec), None);

    check(service("shop_web")).unwrap();
    assert_denied(check(with_bind(service("shop_web"))), "cannot be a sidecar or have one");
}
