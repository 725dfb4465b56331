//! Tests which clients may give a task privileges on its host, or enter such a task.

use crate::world::{NOW, World, assert_denied, service, with, with_bind};
use serde_json::Value;
use swarm_access::{check_task_access, stack_host_access};
use swarm_state::{Cluster, Object};
use swarm_types::{
    ClusterId,
    access::UserRole::{Admin, Operator},
    host_access::HostOption,
};

fn privileged_service() -> Value {
    with(service("shop_x"), "/Labels/swarm.privileged", "true")
}

#[test]
fn only_its_own_grant_allows_a_host_option() {
    let mut world = World::new();

    world.grant("--label swarm.* --host-access --field Privileges --host-option gpus");
    assert_denied(world.admit(&privileged_service()), "--host-option privileged");

    world.grant("--host-option privileged");
    world.admit(&privileged_service()).unwrap();
}

#[test]
fn a_client_has_host_options_only_with_the_setting_of_the_cluster() {
    let mut world = World::new();
    world.grant("--host-option gpus");
    assert!(stack_host_access(&world.admin(), "shop").options.is_empty());

    let mut swarm = swarm_fixtures::swarm(ClusterId::from_random([1; 16]), NOW);
    swarm.spec.host_access = Some(true);
    world.put(Object::Cluster(Cluster::new(swarm, String::new()).into()));

    assert_eq!(stack_host_access(&world.admin(), "shop").options, HostOption::ALL);
    assert_eq!(stack_host_access(&world.deployer(), "shop").options, [HostOption::Gpus]);
}

#[test]
fn an_exec_needs_the_grants_for_the_template_of_the_task() {
    for (spec, flag) in [
        (privileged_service(), "--host-option privileged"),
        (with_bind(service("shop_x")), "--bind /srv/shop"),
    ] {
        let mut world = World::new();
        let old_task = world.run(&spec);
        world.store(&service("shop_x"));

        check_task_access(&world.admin(), &old_task).unwrap();
        assert_denied(check_task_access(&world.deployer(), &old_task), flag);
        assert_denied(check_task_access(&world.view(Operator, &[]), &old_task), flag);

        world.grant(flag);
        check_task_access(&world.deployer(), &old_task).unwrap();
    }
}

#[test]
fn an_exec_gives_a_client_no_further_role_or_stack() {
    let mut world = World::new();
    let task = world.run(&with(service("shop_x"), "/Labels/swarm.api", "deployer"));

    check_task_access(&world.deployer(), &task).unwrap();
    assert_denied(check_task_access(&world.view(Operator, &["shop"]), &task), "has more rights");
    assert_denied(check_task_access(&world.view(Admin, &["bank"]), &task), "belongs to no service");
}
