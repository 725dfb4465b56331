//! Tests the writes that meet an update which has not succeeded.

use super::*;
use crate::world::label;

type NamedWrite = (&'static str, fn(&mut World));

/// None of these changes a task.
const WRITES: [NamedWrite; 3] = [
    ("repetition", |world| world.image("web", "broken")),
    ("scaling", |world| world.scale("web", 4)),
    ("label", |world| world.update("web", label("build", "2"))),
];

const FORCED_WRITE: NamedWrite = ("force", |world| {
    world.update("web", |spec| spec.task_template.force_update += 1);
});

fn image_of(spec: &ServiceSpec) -> &str {
    &spec.task_template.container_spec.as_ref().expect("the spec has a container").image
}

/// `web.1` runs the image `broken`, and the update still monitors it.
fn updating(action: FailureAction) -> World {
    let policy = configure(move |config| {
        config.failure_action = Some(action);
        config.delay = seconds(30);
    });
    let mut world = World::with_nodes(3).service_with("web", 3, policy).settled();

    world.image("web", "broken");
    world.settle();
    world
}

fn paused() -> World {
    let mut world = updating(FailureAction::Pause);
    world.report("web.1", TaskState::Failed);
    world.settle();
    world
}

#[test]
fn a_failed_update_returns_to_the_spec_that_has_worked() {
    for (name, write) in WRITES.into_iter().chain([FORCED_WRITE]) {
        let mut world = updating(FailureAction::Rollback);

        write(&mut world);
        world.settle();
        world.report("web.1", TaskState::Failed);
        world.settle();

        assert_eq!(image_of(&world.get("web").current.spec), "image:1", "{name}");
    }
}

#[test]
fn a_replaced_spec_is_the_target_of_the_rollback_only_if_a_task_has_proved_it() {
    for (seconds_between, expected) in [(0, "image:1"), (40, "broken")] {
        let mut world = updating(FailureAction::Rollback);
        world.settle_for(seconds_between);

        world.image("web", "worse");
        world.settle();

        let target = world.get("web").previous.as_ref().expect("the service was updated");
        assert_eq!(image_of(&target.spec), expected, "{seconds_between}");
    }
}

#[test]
fn an_update_stays_paused_while_its_new_task_fails() {
    for (name, write) in WRITES {
        let mut world = paused();
        let untouched = ["web.2", "web.3"].map(|slot| world.newest(slot).id);

        write(&mut world);
        world.settle();

        assert!(world.update_status("web").starts_with("paused"), "{name}");
        assert_eq!(["web.2", "web.3"].map(|slot| world.newest(slot).id), untouched, "{name}");
    }
}

#[test]
fn an_update_stays_paused_after_a_scaling_has_removed_its_failed_slot() {
    let mut world = paused();
    world.scale("web", 1);
    world.settle();
    let last = world.state.tasks().find(|task| task.is_available()).map(|task| task.id);

    world.update("web", label("build", "2"));
    world.settle_for(10);

    assert_eq!(updated(&world, "web"), 0, "{}", world.tasks("web"));
    assert!(last.and_then(|id| world.state.task(id)).is_some_and(|task| task.is_available()));
}

#[test]
fn scaling_down_before_an_update_fails_keeps_an_old_replica() {
    let mut world = updating(FailureAction::Pause);
    let old = world.newest("web.2").id;

    world.scale("web", 1);
    world.settle_for(10);
    world.report("web.1", TaskState::Failed);
    world.settle_for(60);

    assert!(world.update_status("web").starts_with("paused"), "{}", world.update_status("web"));
    assert!(world.state.task(old).is_some_and(|task| task.is_available()));
    assert_eq!(world.running("web"), 1, "{}", world.tasks("web"));
}

#[test]
fn scaling_down_before_the_first_new_task_runs_keeps_an_old_replica() {
    let policy = pausing(|config| config.delay = seconds(30));
    let mut world = World::with_nodes(3).service_with("web", 3, policy).settled();
    world.image("web", "broken");
    world.step();

    world.scale("web", 1);
    world.settle_for(10);
    world.report("web.1", TaskState::Failed);
    world.settle_for(60);

    let counts = (world.running("web"), updated(&world, "web"));
    assert_eq!(counts, (1, 0), "{}", world.tasks("web"));
}

#[test]
fn scaling_down_keeps_no_new_task_after_another_one_has_failed() {
    let policy = pausing(|config| {
        config.delay = seconds(30);
        config.parallelism = 2;
    });
    let mut world = World::with_nodes(3).service_with("web", 3, policy).settled();
    world.image("web", "broken");
    world.settle();
    let old = world.newest("web.3").id;

    world.scale("web", 1);
    world.settle_for(10);
    world.report("web.2", TaskState::Failed);
    world.settle_for(60);

    assert!(world.state.task(old).is_some_and(|task| task.is_available()));
    assert_eq!(world.running("web"), 1, "{}", world.tasks("web"));
}

#[test]
fn scaling_down_to_more_than_a_batch_does_not_wait_and_keeps_an_old_replica() {
    let mut world = updating(FailureAction::Pause);

    world.scale("web", 2);
    world.settle_for(10);

    let counts = (world.running("web"), updated(&world, "web"));
    assert_eq!(counts, (2, 1), "{}", world.tasks("web"));
}

#[test]
fn scaling_down_during_a_good_update_ends_with_the_update_delay() {
    let mut world = updating(FailureAction::Pause);
    let new = world.newest("web.1").id;

    world.scale("web", 1);
    world.settle_for(29);
    let running_in_delay = world.running("web");
    world.settle_for(1);

    assert_eq!((running_in_delay, world.running("web")), (2, 1), "{}", world.tasks("web"));
    assert!(world.state.task(new).is_some_and(|task| task.is_available()));
}

#[test]
fn a_repetition_resumes_the_update_once_its_new_task_works() {
    let mut world = paused();
    world.settle_for(40);

    world.image("web", "broken");
    world.settle_for(120);

    assert_eq!(world.update_status("web"), "completed: update completed");
    assert_eq!(updated(&world, "web"), 3);
}

#[test]
fn the_spec_of_a_paused_update_is_no_target_of_a_rollback() {
    let mut world = paused();

    world.image("web", "image:3");
    world.rollback("web");

    assert_eq!(image_of(&world.get("web").current.spec), "image:1");
}
