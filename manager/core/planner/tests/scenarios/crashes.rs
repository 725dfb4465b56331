//! Tests what the planner makes of a crash that the node heals in place.

use crate::world::{World, label};
use swarm_planner::waiting::{count_restarts, prolong_restart};
use swarm_specs::service_status::service_status;
use swarm_types::{FailureAction, TaskState, UpdateOrder};

/// Returns an update of two replicas whose first new task is `starting`.
fn start_update(order: UpdateOrder, failure_action: FailureAction) -> World {
    let mut world = World::with_nodes(2).service_with("web", 2, |spec| {
        let config = spec.update_config.get_or_insert_default();
        config.parallelism = 1;
        config.order = Some(order);
        config.failure_action = Some(failure_action);
    });
    world.settle_for(1);

    world.image("web", "image:2");
    world.step();
    if order == UpdateOrder::StopFirst {
        // The new task becomes ready, and then the old one ends.
        for _ in 0..2 {
            world.run_agents();
            world.step();
        }
    }
    world.report("web.1", TaskState::Starting);
    world
}

#[test]
fn a_restarting_task_neither_serves_nor_counts_and_keeps_its_slot() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    let running = |world: &World| service_status(&world.state, world.get("web")).running_tasks;

    world.report_crash("web.1");

    let shown = world.newest("web.1").status.to_api();
    assert_eq!((shown.state, &*shown.err), (TaskState::Starting, "task: non-zero exit (3)"));
    assert_eq!((world.newest("web.1").is_in_service(), running(&world)), (false, 0));
    assert_eq!(world.step(), "");

    world.report_healed("web.1");

    assert_eq!((world.newest("web.1").is_in_service(), running(&world)), (true, 1));
}

#[test]
fn a_waiting_client_sees_a_short_restart_for_two_seconds() {
    let mut world = World::with_nodes(1).service("web", 1).settled();

    world.report_crash("web.1");
    world.report_healed("web.1");

    for expected in [TaskState::Starting, TaskState::Running] {
        world.advance(1);
        let shown = prolong_restart(world.newest("web.1"), world.now);
        assert_eq!(shown.status.to_api().state, expected);
    }
}

#[test]
fn a_healed_crash_pauses_or_rolls_back_an_update_also_after_an_election() {
    for (action, expected) in
        [(FailureAction::Pause, "paused"), (FailureAction::Rollback, "rollback_started")]
    {
        let mut world = start_update(UpdateOrder::StopFirst, action);
        world.report("web.1", TaskState::Running);

        world.report_crash("web.1");
        world.report_healed("web.1");
        world.elect_leader_after(60);
        world.step();

        let status = world.update_status("web");
        assert!(status.starts_with(expected) && status.ends_with("exit (3)"), "{status}");
    }
}

#[test]
fn a_crash_after_the_monitor_period_fails_no_update() {
    let mut world = start_update(UpdateOrder::StopFirst, FailureAction::Pause);
    world.report("web.1", TaskState::Running);
    world.advance(6);

    world.report_crash("web.1");
    world.report_healed("web.1");
    world.settle_for(10);

    assert_eq!(world.update_status("web"), "completed: update completed");
}

#[test]
fn an_update_that_ignores_failures_does_not_wait_for_a_restart() {
    let mut world = start_update(UpdateOrder::StopFirst, FailureAction::Continue);

    world.report_crash("web.1");

    let plan = world.step();
    assert!(plan.contains("prepare web.2"), "{plan}");
}

#[test]
fn a_crash_loop_never_displaces_the_old_task_of_a_start_first_update() {
    let mut world = start_update(UpdateOrder::StartFirst, FailureAction::Pause);
    let looping = world.newest("web.1").id;

    for _ in 0..5 {
        world.report_crash("web.1");
        world.report_healed("web.1");
        world.settle_for(3);
    }
    assert_eq!(world.running("web"), 3, "{}", world.tasks("web"));

    world.image("web", "image:3");
    world.step();

    let stopped = world.state.tasks().filter(|task| !task.desired_state.is_desired());
    assert_eq!(Vec::from_iter(stopped.map(|task| task.id)), [looping]);
}

#[test]
fn a_late_report_of_a_crash_leaves_the_task_in_service() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    world.report_crash("web.1");
    let crashed = world.newest("web.1");
    world.advance(1);
    world.report_healed("web.1");

    world.record_reports(world.node_id("n1"), &[(crashed.id, crashed.status.clone())]);

    assert!(world.newest("web.1").is_in_service());
}

#[test]
fn a_worker_chooses_neither_the_time_of_a_crash_nor_the_size_of_the_history() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    let before = world.newest("web.1");
    let mut status = swarm_fixtures::crashed(before.status.clone());
    status.restarts.get_or_insert_default().count = u64::MAX;
    world.advance(7);

    world.record_reports(world.node_id("n1"), &[(before.id, status)]);

    let after = world.newest("web.1");
    assert_eq!((after.last_crash_at(), after.failures.len()), (Some(world.now), 10));
    assert_eq!(count_restarts(&before, &after), 1 << 32);
}

#[test]
fn a_sidecar_that_rejoins_its_primary_has_not_crashed() {
    let mut world = World::with_nodes(1)
        .service("web", 1)
        .service_with("log", 1, label("swarm.sidecar-of", "web"))
        .settled();
    let sidecar = world.newest("log.1");
    let mut status = sidecar.status.clone();
    status.restarts.get_or_insert_default().count = 1;

    // Each session repeats the report.
    for _ in 0..2 {
        world.record_reports(world.node_id("n1"), &[(sidecar.id, status.clone())]);
    }

    assert!(!world.newest("log.1").has_crashed());
    assert_eq!(world.newest("log.1").status.last_crash(), None);
}
