//! Tests what a quota counts and refuses.

use crate::world::{REPLICAS, World, assert_denied, named, service, sidecar, with};
use serde_json::{Value, json};
use swarm_access::{Denial, View, check_quota};
use swarm_state::Object;
use swarm_types::TaskState;

fn check_write(world: &World, view: &View, spec: &Value) -> Result<bool, Denial> {
    let written = Object::Service(world.clone().store(spec).into());
    check_quota(view, &world.state, &world.policy("shop"), &[&written])
}

fn check_scaling(world: &World, name: &str, replicas: u64) -> Result<bool, Denial> {
    check_write(world, &world.deployer(), &with(service(name), REPLICAS, replicas))
}

#[test]
fn each_resource_has_a_limit_that_also_binds_admins() {
    let mut after = World::new();
    after.store(&with(service("shop_x"), "/EndpointSpec/Ports", json!([{"TargetPort": 80}])));
    after.add_network("shop_x");
    after.add_secret(&named("shop_x"));
    after.add_config(&named("shop_x"));
    let objects = Vec::from_iter(after.state.stack_objects("shop"));
    let written = Vec::from_iter(&objects);
    let check =
        |world: &World| check_quota(&world.admin(), &world.state, &world.policy("shop"), &written);

    for (resource, amount, text) in [
        ("replicas", 2, "2"),
        ("cpu", 2_000_000_000, "2"),
        ("memory", 1 << 30, "1GiB"),
        ("ports", 1, "1"),
        ("networks", 2, "2"),
        ("secret-bytes", 4, "4"),
        ("config-bytes", 4, "4"),
    ] {
        let mut world = World::new();
        world.set_quota(resource, amount - 1);
        assert_denied(check(&world), &format!("`swarm stack quota shop --{resource} {text}`"));

        world.set_quota(resource, amount);
        assert_eq!(check(&world), Ok(true), "more {resource} must renew the policy");
    }
}

#[test]
fn a_job_and_a_global_service_count_the_tasks_that_run_at_once() {
    let mut world = World::new();
    world.set_quota("replicas", 1);
    let job = json!({"ReplicatedJob": {"MaxConcurrent": 3, "TotalCompletions": 9}});

    for (mode, need) in [(job, "needs 3"), (json!({"Global": {}}), "needs 2")] {
        assert_denied(
            check_write(&world, &world.admin(), &with(service("shop_x"), "/Mode", mode)),
            need,
        );
    }
}

#[test]
fn a_stack_above_its_quota_can_only_shrink() {
    let mut world = World::new();
    world.store(&with(service("shop_x"), REPLICAS, 9));

    world.set_quota("replicas", 2);

    assert_eq!(check_scaling(&world, "shop_x", 8), Ok(false));
    assert_denied(check_scaling(&world, "shop_x", 10), "needs 10");
}

#[test]
fn ceilings_bind_all_but_admins_until_a_quota_replaces_them() {
    let mut world = World::new();
    let job =
        with(service("shop_x"), "/Mode", json!({"ReplicatedJob": {"TotalCompletions": 1001}}));

    check_scaling(&world, "shop_x", 1000).unwrap();
    assert_denied(check_scaling(&world, "shop_x", 1001), "--replicas 1001");
    assert_denied(check_write(&world, &world.deployer(), &job), "completions");
    check_write(&world, &world.admin(), &job).unwrap();

    world.set_quota("replicas", 2000);
    check_scaling(&world, "shop_x", 2000).unwrap();
}

#[test]
fn a_sidecar_counts_once_for_each_task_of_its_primary() {
    let mut world = World::new();
    world.set_quota("replicas", 7);
    world.store(&sidecar("shop_log", "web"));

    check_scaling(&world, "shop_web", 3).unwrap();
    assert_denied(check_scaling(&world, "shop_web", 4), "needs 8");
}

#[test]
fn a_service_holds_what_its_automatic_rollback_needs() {
    let mut world = World::new();
    world.set_quota("replicas", 6);
    world.run(&with(service("shop_x"), REPLICAS, 6));

    let smaller = with(service("shop_x"), "Image", "nginx:2");
    world.store(&with(smaller, "/UpdateConfig/FailureAction", "rollback"));

    assert_denied(check_scaling(&world, "shop_y", 1), "needs 7");
}

#[test]
fn a_service_that_names_no_failure_action_holds_its_rollback_too() {
    let mut world = World::new();
    world.set_quota("replicas", 6);
    world.run(&with(service("shop_x"), REPLICAS, 6));

    world.store(&with(service("shop_x"), "Image", "nginx:2"));

    assert_denied(check_scaling(&world, "shop_y", 1), "needs 7");
}

#[test]
fn a_lower_limit_frees_the_quota_only_when_the_old_task_stops() {
    let mut world = World::new();
    world.set_quota("memory", 1100 << 20);
    let task = world.run(&service("shop_x"));

    let pausing = with(service("shop_x"), "/UpdateConfig/FailureAction", "pause");
    world.store(&with(pausing, "/TaskTemplate/Resources/Limits/MemoryBytes", 10 << 20));
    assert_denied(check_scaling(&world, "shop_y", 2), "needs 1546MiB");

    world.put(Object::Task(task.with(|task| task.desired_state = TaskState::Shutdown).into()));
    check_scaling(&world, "shop_y", 2).unwrap();
}
