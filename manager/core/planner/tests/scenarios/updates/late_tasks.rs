//! Tests updates of a service that has no node.

use super::*;

const UPDATING: &str = "updating: update in progress";

/// `web` has waited for an hour with a new image, and the label that it needs is still missing.
fn updated_without_a_node(replicas: u64, action: FailureAction) -> World {
    let mut world = World::with_nodes(1)
        .service_with("web", replicas, |spec| {
            constrain(&["node.labels.disk==ssd"])(spec);
            configure(|c| c.failure_action = Some(action))(spec);
        })
        .settled();

    world.image("web", "image:2");
    world.settle_for(10);
    world.advance(3600);
    world.settle();
    world
}

#[test]
fn an_update_completes_only_after_a_new_task_has_run() {
    for replicas in [1, 3] {
        let mut world = updated_without_a_node(replicas, FailureAction::Pause);
        assert_eq!(world.update_status("web"), UPDATING);
        assert_eq!(updated(&world, "web") as u64, replicas, "no slot blocks another");

        world.label("n1", "disk", "ssd");
        world.settle();
        assert_eq!(world.update_status("web"), UPDATING, "the monitor period begins");

        world.settle_for(6);
        assert_eq!(world.update_status("web"), "completed: update completed");
    }
}

#[test]
fn the_crash_of_a_task_that_has_waited_for_its_node_fails_the_update() {
    for (action, expected) in
        [(FailureAction::Pause, "paused"), (FailureAction::Rollback, "rollback_completed")]
    {
        let mut world = updated_without_a_node(1, action);
        world.label("n1", "disk", "ssd");
        world.settle_for(3);

        world.report("web.1", TaskState::Failed);
        world.settle_for(12);

        let status = world.update_status("web");
        assert!(status.starts_with(expected), "{status}");
    }
}

#[test]
fn an_update_waits_for_the_only_node_that_is_lost_in_its_middle() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    world.image("web", "image:2");
    world.step();

    world.down("n1");
    world.settle_for(60);
    assert_eq!(world.update_status("web"), UPDATING);

    world.add_node("n2");
    world.settle_for(12);
    assert_eq!(world.update_status("web"), "completed: update completed");
}

#[test]
fn a_scaling_to_zero_ends_the_wait() {
    let mut world = updated_without_a_node(1, FailureAction::Rollback);

    world.scale("web", 0);
    world.settle_for(6);

    assert!(!world.get("web").is_updating(), "{}", world.update_status("web"));
}
