//! Tests which replacements of a task that restarts in place count as a loss of its files.

use super::reboots::{in_place, with_in_place_sidecar, with_spare_node};
use crate::world::World;
use swarm_planner::orchestrator::{describe_file_loss, predict_file_losses};
use swarm_types::{FailureAction, RestartCondition, TaskState, UpdateOrder, volumes::VolumeUse};

fn wiki() -> World {
    with_spare_node(World::with_nodes(1).service_with("wiki", 1, in_place))
}

fn count_losses(world: &World) -> usize {
    world.state.tasks().filter(|task| task.lost_files_until(world.now).is_some()).count()
}

#[test]
fn every_replacement_without_a_new_spec_is_a_loss() {
    let drain: fn(&mut World) = |world| world.drain("n1");
    let events = [
        drain,
        |world| world.down("n1"),
        |world| world.remove_node("n1"),
        |world| world.report("wiki.1", TaskState::Failed),
        |world| world.image("wiki", "image:2"),
        |world| world.scale("wiki", 0),
    ];

    let losses = events.map(|event| {
        let mut world = wiki();
        event(&mut world);
        world.settle();
        world.advance(600);
        world.settle();
        count_losses(&world)
    });

    assert_eq!(losses, [1, 1, 1, 1, 0, 0]);
}

#[test]
fn a_drain_of_a_node_that_is_up_is_no_problem() {
    for create in [wiki, with_in_place_sidecar] {
        let problems = [false, true].map(|is_down| {
            let mut world = create();
            if is_down {
                world.down("n1");
                world.settle();
            }

            world.drain("n1");
            world.settle_for(2);

            assert_eq!(count_losses(&world), 1);
            world.state.tasks().filter_map(|task| task.unplanned_loss_until(world.now)).count()
        });

        assert_eq!(problems, [0, 1]);
    }
}

#[test]
fn the_history_keeps_the_container_for_a_day_under_any_limit() {
    let mut world = wiki();
    world.history_limit(0);

    world.drain("n1");
    world.settle_for(2);
    assert_eq!(count_losses(&world), 1);

    world.advance(86_400);
    world.settle();
    assert_eq!(world.tasks("wiki"), "wiki.1 on n2 running, desired running\n");
}

#[test]
fn the_new_task_after_a_start_by_hand_is_a_loss() {
    let mut world = with_spare_node(World::with_nodes(1).service_with("wiki", 1, |spec| {
        in_place(spec);
        let policy = spec.task_template.restart_policy.get_or_insert_default();
        policy.condition = RestartCondition::None;
    }));
    let task = world.newest("wiki.1");
    world.report_task(&task, TaskState::Complete);
    world.settle_for(1);
    assert_eq!(count_losses(&world), 0);

    world.report_change(&task, |mut status| {
        status.state = TaskState::Complete;
        status.cause.get_or_insert_default().client_started = true;
        status
    });
    world.settle();

    assert_eq!(count_losses(&world), 1);
}

#[test]
fn the_sidecar_of_a_task_on_a_dead_node_is_a_loss() {
    let mut world = with_in_place_sidecar();

    world.down("n1");
    world.settle();
    world.advance(600);
    world.settle();

    assert_eq!(count_losses(&world), 1);
}

#[test]
fn a_paused_update_hides_no_loss() {
    let mut world = with_spare_node(World::with_nodes(1).service_with("wiki", 1, |spec| {
        in_place(spec);
        spec.update_config.get_or_insert_default().order = Some(UpdateOrder::StartFirst);
        spec.update_config.get_or_insert_default().failure_action = Some(FailureAction::Pause);
    }));
    world.image("wiki", "broken");
    world.step();
    world.report("wiki.1", TaskState::Rejected);
    world.step();
    assert!(world.update_status("wiki").starts_with("paused"));

    world.remove_node("n1");
    world.settle();

    assert_eq!(count_losses(&world), 1);
}

#[test]
fn a_failed_update_reports_the_container_that_its_rollback_cannot_restore() {
    let mut world = with_spare_node(World::with_nodes(1).service_with("wiki", 1, |spec| {
        in_place(spec);
        spec.update_config.get_or_insert_default().failure_action = Some(FailureAction::Rollback);
    }));
    let original = world.newest("wiki.1").id;
    world.image("wiki", "broken");
    world.settle();
    assert_eq!(count_losses(&world), 0);

    world.report("wiki.1", TaskState::Failed);
    world.settle();

    let original = world.state.task(original).expect("the history has it");
    assert!(original.lost_files_until(world.now).is_some());
    assert_eq!(count_losses(&world), 1);
}

#[test]
fn a_rollback_by_hand_reports_the_sidecar_unless_the_update_is_old() {
    for (seconds, expected) in [(60, 1), (86_400, 0)] {
        let mut world = with_in_place_sidecar();
        world.image("web", "image:2");
        world.settle_for(7);
        world.advance(seconds);

        world.rollback("web");
        world.settle();

        assert_eq!(count_losses(&world), expected);
    }
}

#[test]
fn a_move_warns_once_of_each_container_that_restarts_in_place() {
    let world = with_in_place_sidecar();
    let uses = ["data", "logs"].map(|volume| VolumeUse {
        volume: volume.into(),
        service: "web".into(),
        slot: 1,
        node: "n1".into(),
        sticky: true,
        is_unchecked: false,
    });

    let warnings = predict_file_losses(&world.state, &uses);

    assert_eq!(Vec::from_iter(warnings), [describe_file_loss("cache.1")]);
}
