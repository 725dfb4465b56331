//! Tests where a rollback leads if it names no revision.

use crate::world::World;
use swarm_deploy::{choose_service_rollback, plan_rollback, restored_spec};
use swarm_types::deploy::RollbackScope;

fn stack_target(world: &World) -> Option<u64> {
    plan_rollback(&world.view(), "shop", None).ok().map(|(number, _)| number)
}

fn service_target(world: &World, name: &str) -> String {
    let service = world.state.service_named(name).expect("the service exists");
    let (rollback, _) = choose_service_rollback(&world.state, service).expect("a target");
    format!("{}: {}", rollback.method, rollback.describe_target())
}

/// Both revisions have succeeded, and the image of the first one has stopped working since.
fn with_broken_first_revision() -> World {
    let mut world = World::new();
    world.is_cured = true;
    for file in ["web=bad", "web=2"] {
        assert_eq!(world.deploy(file), "succeeded");
    }

    world.run_for(30);
    world.is_cured = false;
    world
}

fn after_updates(files: &[&str]) -> World {
    let mut world = World::new();
    for file in files {
        world.update(file);
        world.run_for(30);
    }
    world
}

#[test]
fn a_failed_rollback_of_a_stack_is_repeated_with_the_same_target() {
    let mut world = with_broken_first_revision();
    world.roll_back();
    assert!(world.finish().starts_with("failed"));
    assert_eq!(stack_target(&world), Some(1));

    world.is_cured = true;
    world.run_for(120);
    world.roll_back();

    assert_eq!((&*world.finish(), &*world.images()), ("succeeded", "web=bad"));
}

#[test]
fn a_running_or_successful_rollback_of_a_stack_keeps_its_target() {
    let mut world = World::deployed("web=1");
    for file in ["web=2", "web=3"] {
        assert_eq!(world.deploy(file), "succeeded");
    }

    for _ in 0..2 {
        world.roll_back();
        assert_eq!(stack_target(&world), Some(2));
        assert_eq!((&*world.finish(), &*world.images()), ("succeeded", "web=2"));
    }

    assert_eq!(stack_target(&world), Some(2));
    assert_eq!(plan_rollback(&world.view(), "shop", Some(3)).map(|(number, _)| number), Ok(3));
}

#[test]
fn a_later_deployment_does_not_fall_back_to_a_left_revision() {
    let mut world = with_broken_first_revision();
    world.roll_back();
    assert!(world.finish().starts_with("failed"));

    world.start("web=stuck", RollbackScope::Stack);

    let stack = world.state.stacks().named("shop").unwrap();
    assert_eq!(stack.deployment.fallback, Some(stack.revisions[0].id));
    assert_eq!(stack_target(&world), Some(1));
}

#[test]
fn a_stack_does_not_return_to_a_spec_that_its_service_has_left() {
    let mut world = World::deployed("web=1");
    assert_eq!(world.deploy("web=2"), "succeeded");

    world.roll_back_service("web");

    assert_eq!(stack_target(&world), Some(1));
}

#[test]
fn a_second_rollback_of_a_service_or_a_job_stays() {
    for files in [["web=1", "web=2"], ["web=1 job", "web=2 job"]] {
        let mut world = after_updates(&files);
        assert_eq!(service_target(&world, "web"), "previous: revision 1");

        world.roll_back_service("web");

        assert_eq!(service_target(&world, "web"), "stay: revision 1");
    }
}

#[test]
fn the_rollback_of_a_scaling_names_the_count_and_does_not_toggle() {
    let mut world = after_updates(&["web=1", "web=1 x3"]);
    assert_eq!(service_target(&world, "web"), "previous: revision 1 with 1 replica");

    world.roll_back_service("web");

    assert_eq!(service_target(&world, "web"), "stay: revision 1");
}

#[test]
fn a_paused_rollback_of_a_service_resumes() {
    let mut world = with_broken_first_revision();

    world.roll_back_service("web");

    let web = world.state.service_named("web").unwrap();
    assert_eq!(service_target(&world, "web"), "resume: revision 1");
    assert_eq!(restored_spec(&world.state, web, None).as_ref(), Ok(&web.current));
}
