//! Tests rolling updates.

mod default_action;
mod late_tasks;
mod rollbacks;
mod second_writes;

use crate::world::{World, constrain, host_port, restart};
use std::{sync::Arc, time::Duration};
use swarm_state::{Change, Key, Object};
use swarm_types::*;

fn configure(edit: impl FnOnce(&mut UpdateConfig)) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        edit(
            spec.update_config
                .get_or_insert_with(|| UpdateConfig { parallelism: 1, ..UpdateConfig::default() }),
        )
    }
}

/// Like [`configure`], with the failure action `pause`.
pub(crate) fn pausing(edit: impl FnOnce(&mut UpdateConfig)) -> impl FnOnce(&mut ServiceSpec) {
    configure(|config| {
        config.failure_action = Some(FailureAction::Pause);
        edit(config);
    })
}

fn seconds(seconds: i64) -> Nanos {
    seconds * 1_000_000_000
}

/// Counts the desired tasks that have the service's current template.
fn updated(world: &World, service: &str) -> usize {
    let current = world.get(service).current.template;
    let tasks = world.state.tasks_of_service(world.get(service).id);
    tasks.filter(|t| t.desired_state <= TaskState::Running && t.spec == current).count()
}

#[test]
fn slots_are_replaced_one_after_the_other() {
    let mut world = World::with_nodes(3).service("web", 3).settled();
    world.image("web", "image:2");
    assert_eq!(world.update_status("web"), "none");
    // The old task runs until the new one is ready. The new task starts when the old one has ended.
    assert_eq!(
        world.step(),
        "supersede web.1\nprepare web.1 on n1\nservice web: update in progress\n"
    );
    assert_eq!(world.step(), "");
    assert_eq!(world.running("web"), 3);
    world.run_agents();
    assert_eq!(world.step(), "stop web.1 on n1\nwait web.1: \n");
    assert_eq!(world.step(), "");
    world.run_agents();
    assert_eq!(world.step(), "start web.1 on n1\n");
    assert_eq!(world.running("web"), 2);
    assert_eq!(world.step(), "");
    world.run_agents();
    assert_eq!(world.step(), "supersede web.2\nprepare web.2 on n2\n");
    world.settle();
    assert_eq!(updated(&world, "web"), 3);
    assert_eq!(world.spread("web"), [1, 1, 1]);
    // The update completes only after the last task's monitor period.
    assert_eq!(world.update_status("web"), "updating: update in progress");
    assert_eq!(world.plan().plan.next_pass_in, Some(Duration::from_secs(5)));
    world.advance(5);
    assert_eq!(world.step(), "service web: update completed\n");
    let status = world.get("web").update.clone().expect("there is one");
    assert_eq!((status.state, status.completed_at), (UpdateState::Completed, Some(world.now)));
    assert_eq!(world.step(), "");
}

#[test]
fn an_update_respects_its_parallelism() {
    for (parallelism, allowed) in [(1, 1), (2, 2), (0, 5)] {
        let mut world = World::with_nodes(2)
            .service_with("web", 5, configure(|c| c.parallelism = parallelism))
            .settled();
        world.image("web", "image:2");
        let mut fewest = 5;
        for _ in 0..50 {
            world.step();
            fewest = fewest.min(world.running("web"));
            world.run_agents();
        }
        assert_eq!((5 - fewest, updated(&world, "web")), (allowed, 5));
    }
}

#[test]
fn an_update_waits_for_its_delay_between_slots() {
    let mut world = World::with_nodes(2)
        .service_with("web", 4, pausing(|c| (c.delay, c.parallelism) = (seconds(10), 2)))
        .settled();
    world.image("web", "image:2");
    world.settle();
    assert_eq!(updated(&world, "web"), 2);
    world.settle_for(9);
    assert_eq!(updated(&world, "web"), 2);
    world.settle_for(1);
    assert_eq!(updated(&world, "web"), 4);
    // The monitor period is extended to outlast the delay.
    world.settle_for(10);
    assert_eq!(world.update_status("web"), "updating: update in progress");
    world.settle_for(1);
    assert_eq!(world.update_status("web"), "completed: update completed");
}

#[test]
fn start_first_stops_the_old_task_when_the_new_one_runs() {
    let mut world = World::with_nodes(2)
        .service_with("web", 2, configure(|c| c.order = Some(UpdateOrder::StartFirst)))
        .settled();
    world.image("web", "image:2");
    assert_eq!(
        world.step(),
        "supersede web.1\ncreate web.1 on n1\nservice web: update in progress\n"
    );
    world.run_agents();
    assert_eq!(world.running("web"), 3);
    assert_eq!(world.step(), "stop web.1 on n1\nsupersede web.2\ncreate web.2 on n2\n");
    world.settle();
    assert_eq!((world.running("web"), updated(&world, "web")), (2, 2));
    world.settle_for(6);
    assert_eq!(world.update_status("web"), "completed: update completed");
}

#[test]
fn start_first_keeps_the_old_task_when_the_new_one_fails() {
    let mut world = World::with_nodes(2)
        .service_with("web", 2, pausing(|c| c.order = Some(UpdateOrder::StartFirst)))
        .settled();
    world.image("web", "broken");
    world.step();
    let task = world.newest("web.1").id;
    world.report("web.1", TaskState::Rejected);
    let text = world.step();
    assert!(
        text.ends_with(&format!("service web: update paused due to failure or early termination of task {task}: it is rejected\n")),
        "{text}"
    );
    assert_eq!(world.running("web"), 2);
    // A manual rollback keeps the old task.
    world.rollback("web");
    world.settle_for(6);
    assert_eq!(world.update_status("web"), "rollback_completed: rollback completed");
    assert_eq!((world.running("web"), updated(&world, "web")), (2, 2));
    assert!(!world.newest("web.1").has_given_up_slot());
}

#[test]
fn a_second_start_first_update_keeps_only_the_running_task() {
    let mut world = World::with_nodes(2)
        .service_with("web", 1, configure(|c| c.order = Some(UpdateOrder::StartFirst)))
        .settled();
    world.image("web", "image:2");
    world.step();
    world.image("web", "image:3");
    assert_eq!(
        world.step(),
        "stop web.1 on n1\nprepare web.1 on n1\nservice web: update in progress\n"
    );
    world.settle_for(6);
    assert_eq!((world.running("web"), updated(&world, "web")), (1, 1));
}

#[test]
fn an_equivalent_template_replaces_no_task() {
    let mut world = World::with_nodes(2).service("web", 2).settled();
    world.update("web", |spec| {
        spec.labels.insert("team".into(), "a".into());
        spec.update_config = Some(UpdateConfig::default());
        spec.rollback_config = Some(UpdateConfig::default());
        // An explicit default is not a change.
        spec.endpoint_spec = Some(EndpointSpec::default());
    });
    assert_eq!(world.step(), "");
    // docker-py sends all defaults with every update, and the docker CLI sends empty privileges for
    // stacks. Neither is a change.
    world.update("web", |spec| {
        *spec = swarm_specs::insert_defaults(spec);
        spec.task_template.container_spec.as_mut().expect("has a container").privileges =
            Some(Privileges::default());
    });
    assert_eq!(world.step(), "");
    assert_eq!(world.update_status("web"), "none");
    world.scale("web", 3);
    world.settle_for(10);
    assert_eq!(world.update_status("web"), "none");
    // New tasks get the new labels, and the old tasks keep running.
    let task = world.newest("web.3");
    assert_eq!(world.state.spec(task.spec).expect("stored").service_labels["team"], "a");
    world.update("web", |spec| spec.task_template.force_update = 1);
    assert!(world.step().starts_with("supersede web.1\nprepare web.1"));
}

#[test]
fn new_constraints_move_only_the_tasks_that_violate_them() {
    let mut world = World::with_nodes(3).service("web", 3);
    world.label("n3", "old", "yes");
    world.settle();
    world.update("web", constrain(&["node.labels.old!=yes"]));
    assert_eq!(
        world.step(),
        "supersede web.3\nprepare web.3 on n1\nservice web: update in progress\n"
    );
    world.settle_for(10);
    assert_eq!(world.spread("web"), [2, 1, 0]);
    assert_eq!(updated(&world, "web"), 1);
    // A task that violates only the new constraints is moved by an update, not rejected.
    world.label("n2", "old", "yes");
    assert_eq!(
        world.step(),
        "supersede web.2\nprepare web.2 on n1\nservice web: update in progress\n"
    );
}

#[test]
fn a_change_of_published_ports_replaces_tasks() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    world.update("web", host_port(80));
    assert!(world.step().starts_with("supersede web.1\nprepare web.1 on n1\n"));
    world.settle_for(6);
    // The new task needs the old task's port, so the old task must stop first.
    world.image("web", "image:2");
    let refused = "prepare web.1: no suitable node (host-mode port already in use on 1 node)";
    assert_eq!(
        world.step(),
        format!("supersede web.1\n{refused}\nservice web: update in progress\n")
    );
    assert!(world.step().starts_with("stop web.1 on n1\n"));
    world.settle_for(6);
    assert_eq!((world.running("web"), updated(&world, "web")), (1, 1));
}

#[test]
fn the_action_pause_leaves_the_other_slots_alone() {
    let mut world = World::with_nodes(3).service_with("web", 3, pausing(|_| {})).settled();
    world.image("web", "broken");
    world.step();
    let task = world.newest("web.1").id;
    world.report("web.1", TaskState::Rejected);
    world.run_agents();
    let text = world.step();
    let message =
        format!("update paused due to failure or early termination of task {task}: it is rejected");
    assert_eq!(text, format!("stop web.1 on n1\nprepare web.1 on n1\nservice web: {message}\n"));
    world.settle_for(20);
    assert_eq!(world.update_status("web"), format!("paused: {message}"));
    assert_eq!(
        updated(&world, "web"),
        1,
        "other slots are left alone, the failed one is tried again"
    );
    // The next update starts with the slot that has no running task.
    world.report("web.1", TaskState::Failed);
    world.step();
    world.image("web", "image:3");
    let text = world.step();
    assert!(
        text.starts_with("stop web.1 on n1\nprepare web.1 on n1\n")
            && text.ends_with("update in progress\n"),
        "{text}"
    );
    world.settle_for(10);
    assert_eq!((world.running("web"), updated(&world, "web")), (3, 3));
}

#[test]
fn an_early_end_counts_only_within_the_monitor() {
    let mut world = World::with_nodes(1)
        .service_with("web", 3, pausing(|c| c.monitor = Some(seconds(8))))
        .settled();
    world.image("web", "image:2");
    world.settle();
    world.advance(9);
    world.report("web.1", TaskState::Failed);
    world.settle();
    assert_eq!(world.update_status("web"), "completed: update completed");
    world.settle_for(10);
    world.image("web", "image:3");
    world.settle();
    world.advance(7);
    world.report("web.1", TaskState::Complete);
    world.settle();
    assert!(world.update_status("web").starts_with("paused"));
}

#[test]
fn failures_up_to_the_ratio_are_tolerated_and_with_continue_all_are() {
    let mut world = World::with_nodes(1)
        .service_with("web", 4, pausing(|c| c.max_failure_ratio = 0.25))
        .settled();
    world.image("web", "image:2");
    world.step();
    world.report("web.1", TaskState::Failed);
    world.settle();
    assert_eq!(updated(&world, "web"), 4, "one of four may fail");
    world.report("web.3", TaskState::Failed);
    world.step();
    assert!(world.update_status("web").starts_with("paused"));

    let mut world = World::with_nodes(1)
        .service_with("web", 3, configure(|c| c.failure_action = Some(FailureAction::Continue)))
        .settled();
    world.image("web", "broken");
    for slot in ["web.1", "web.2", "web.3"] {
        world.step();
        world.run_agents();
        world.step();
        world.report(slot, TaskState::Failed);
    }
    world.settle_for(20);
    assert_eq!(world.update_status("web"), "completed: update completed");
    assert_eq!(
        (world.running("web"), updated(&world, "web")),
        (3, 3),
        "each was tried again and runs at last"
    );
}

#[test]
fn a_tolerated_failure_holds_up_no_other_slot() {
    let tolerant = configure(|c| c.failure_action = Some(FailureAction::Continue));
    let mut world = World::with_nodes(1).service_with("web", 3, tolerant).settled();
    world.image("web", "image:2");
    for _ in 0..2 {
        world.step();
        world.run_agents();
    }
    assert_eq!(world.step(), "start web.1 on n1\n");
    // The old task has ended, and the new one fails before it was ever running.
    world.report("web.1", TaskState::Failed);
    assert_eq!(
        world.step(),
        "stop web.1 on n1\nprepare web.1 on n1\nsupersede web.2\nprepare web.2 on n1\n"
    );
    world.run_agents();
    assert_eq!(world.step(), "stop web.2 on n1\nwait web.2: \n");
}

#[test]
fn a_slot_whose_new_task_failed_first_is_still_down_on_purpose_afterwards() {
    let tolerant = configure(|c| c.failure_action = Some(FailureAction::Continue));
    let mut world = World::with_nodes(1).service_with("web", 3, tolerant).settled();
    world.image("web", "image:2");
    world.step();
    // The first pull fails, and the old task keeps running.
    world.report("web.1", TaskState::Rejected);
    world.step();
    world.run_agents();
    world.advance(5);
    // Both are prepared, and one slot may be down at a time.
    let text = world.step();
    assert_eq!(text.matches("stop web").count(), 1, "{text}");
    world.run_agents();
    assert_eq!(world.step().matches("stop web").count(), 0);
    assert_eq!(world.running("web"), 2);
}

#[test]
fn a_second_update_takes_over_from_the_first() {
    let mut world = World::with_nodes(3).service("web", 3).settled();
    world.image("web", "image:2");
    world.step();
    world.run_agents();
    world.step();
    world.image("web", "image:3");
    // Slot 1 has no running task, so it goes first again. No other task stops meanwhile.
    let text = world.step();
    assert!(text.starts_with("stop web.1 on n1\nprepare web.1 on n1\n"), "{text}");
    assert_eq!(world.running("web"), 2);
    world.settle_for(6);
    assert_eq!((updated(&world, "web"), world.running("web")), (3, 3));
}

#[test]
fn an_update_waits_for_a_task_whose_node_was_lost() {
    let mut world = World::with_nodes(3).service("web", 3).settled();
    world.image("web", "image:2");
    world.step();
    world.down("n1");
    let text = world.step();
    assert_eq!(text, "stop web.1 on n1\nstop web.1 on n1\ncreate web.1 on n2\n");
    assert_eq!(world.step(), "", "slot 2 has to wait for slot 1");
    world.run_agents();
    assert!(world.step().starts_with("supersede web.2\n"));
}

#[test]
fn an_update_continues_under_a_new_leader() {
    let mut world =
        World::with_nodes(2).service_with("web", 3, configure(|c| c.delay = seconds(3))).settled();
    world.image("web", "image:2");
    for _ in 0..20 {
        world.planner = swarm_planner::Planner::new(&world.state);
        world.settle();
        world.advance(1);
    }
    assert_eq!(world.update_status("web"), "completed: update completed");
    assert_eq!(updated(&world, "web"), 3);
}

#[test]
fn an_exhausted_slot_is_updated_too() {
    let policy = restart(RestartCondition::Any, Duration::ZERO, 1);
    let mut world = World::with_nodes(1).service_with("web", 2, policy).settled();
    for _ in 0..2 {
        world.report("web.1", TaskState::Failed);
        world.settle();
    }
    assert_eq!(world.running("web"), 1);
    world.image("web", "image:2");
    assert!(
        world.step().contains("create web.1 on n1\n"),
        "the slot without a running task goes first"
    );
    world.settle_for(6);
    assert_eq!(world.running("web"), 2);
}

#[test]
fn scaling_during_an_update_gives_new_slots_the_new_template() {
    let mut world = World::with_nodes(2).service("web", 2).settled();
    world.image("web", "image:2");
    world.step();
    world.scale("web", 4);
    world.settle_for(6);
    assert_eq!((updated(&world, "web"), world.running("web")), (4, 4));
    assert_eq!(world.update_status("web"), "completed: update completed");
    world.image("web", "image:3");
    world.step();
    world.scale("web", 0);
    world.settle_for(6);
    assert_eq!(world.tasks("web"), "");
}

#[test]
fn a_task_that_cannot_start_does_not_hang_the_update() {
    let stuck = |action: FailureAction| {
        let mut world = World::with_nodes(2)
            .service_with("web", 2, configure(|c| c.failure_action = Some(action)))
            .settled();
        world.update("web", constrain(&["node.labels.disk==ssd"]));
        world.settle_for(600);
        assert_eq!(world.update_status("web"), "updating: update in progress");
        let late = world.newest("web.1").id;
        world.settle_for(20);
        (world, late)
    };
    let (world, late) = stuck(FailureAction::Pause);
    let why = "it is pending: no suitable node (scheduling constraints not satisfied on 2 nodes)";
    assert_eq!(
        world.update_status("web"),
        format!("paused: update paused because task {late} did not run within 610 s; {why}")
    );
    assert_eq!(world.running("web"), 2, "nothing is stopped for an unschedulable task");

    let (world, late) = stuck(FailureAction::Rollback);
    assert_eq!(world.update_status("web"), "rollback_completed: rollback completed");
    assert!(world.state.task(late).is_none_or(|t| t.desired_state > TaskState::Running));
    assert_eq!((world.running("web"), updated(&world, "web")), (2, 2));

    // With `continue`, the other slots proceed after the deadline. The tasks that could not be
    // replaced keep running.
    let (mut world, _) = stuck(FailureAction::Continue);
    assert_eq!(updated(&world, "web"), 2);
    world.settle_for(620);
    assert!(
        world.update_status("web").starts_with("paused: update paused because task "),
        "{}",
        world.update_status("web")
    );
    assert_eq!(world.running("web"), 2);
}

#[test]
fn an_old_task_that_waits_for_a_stuck_one_leaves_the_update_paused() {
    let edit = configure(|c| {
        (c.order, c.failure_action) = (Some(UpdateOrder::StartFirst), Some(FailureAction::Continue))
    });
    let mut world = World::with_nodes(2).service_with("web", 1, edit).settled();
    world.update("web", constrain(&["node.labels.disk==ssd"]));
    world.settle_for(620);
    assert!(
        world.update_status("web").starts_with("paused: update paused because task "),
        "{}",
        world.update_status("web")
    );
    assert_eq!(world.running("web"), 1);
}

#[test]
fn the_default_monitor_covers_the_health_check_without_its_start_period() {
    let mut world = World::with_nodes(1)
        .service_with("web", 1, pausing(|c| c.monitor = Some(seconds(5))))
        .settled();
    world.update("web", |spec| {
        let health = HealthConfig {
            interval: seconds(10),
            timeout: seconds(1),
            start_period: seconds(20),
            retries: 2,
            ..HealthConfig::default()
        };
        spec.task_template.container_spec.get_or_insert_default().healthcheck = Some(health);
    });
    world.settle_for(20);
    assert_eq!(world.update_status("web"), "updating: update in progress");
    world.settle_for(2);
    assert_eq!(world.update_status("web"), "completed: update completed");
}

#[test]
fn prepared_tasks_give_up_their_nodes_for_a_slot_that_is_down() {
    let mut world = World::with_nodes(5).service_with("web", 3, host_port(80)).settled();
    assert_eq!(world.newest("web.3").node_id, Some(world.node_id("n3")));
    world.update("web", configure(|config| config.parallelism = 0));
    world.image("web", "image:2");
    // Two successors take the free nodes. The third one needs the node of its predecessor, which
    // therefore stops.
    while !world.step().is_empty() {}
    assert_eq!(world.running("web"), 2);
    world.availability("n3", Availability::Pause);
    world.update("web", configure(|config| config.parallelism = 1));
    for _ in 0..30 {
        world.run_agents();
        world.step();
        assert!(world.running("web") >= 2, "{}", world.tasks("web"));
    }
    assert_eq!((world.running("web"), updated(&world, "web")), (3, 3), "{}", world.tasks("web"));
    world.settle_for(5);
    assert_eq!(world.update_status("web"), "completed: update completed");
}

#[test]
fn a_paused_update_stops_the_old_task_once_its_late_successor_is_stable() {
    let mut world = World::with_nodes(2)
        .service_with("web", 2, pausing(|c| c.order = Some(UpdateOrder::StartFirst)))
        .settled();
    world.image("web", "image:2");
    world.step();
    world.report("web.1", TaskState::Rejected);
    world.settle_for(5);
    assert_eq!(world.running("web"), 3, "the second attempt runs beside the old task");
    world.elect_leader_after(60);
    assert_eq!(world.step(), "", "the agent could not report a failure");
    world.report("web.1", TaskState::Failed);
    world.settle_for(4);
    assert_eq!(
        (world.running("web"), updated(&world, "web")),
        (2, 1),
        "the old task outlives an early failure"
    );
    world.settle_for(6);
    assert_eq!((world.running("web"), updated(&world, "web")), (2, 1), "{}", world.tasks("web"));
    assert!(world.update_status("web").starts_with("paused"), "{}", world.update_status("web"));
}

#[test]
fn a_paused_update_leaves_one_task_in_a_slot_that_an_earlier_update_started() {
    let mut world = World::with_nodes(2)
        .service_with("web", 2, pausing(|c| c.order = Some(UpdateOrder::StartFirst)))
        .settled();
    world.image("web", "image:2");
    world.step();
    world.run_agents();
    world.step();
    world.report("web.2", TaskState::Running);
    world.update("web", constrain(&["node.labels.disk==ssd"]));
    world.settle_for(640);
    assert!(world.update_status("web").starts_with("paused"), "{}", world.update_status("web"));
    assert_eq!(world.running("web"), 2, "{}", world.tasks("web"));
}

#[test]
fn each_change_of_the_service_account_replaces_the_tasks() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    for role in [Some("viewer"), Some("operator"), None] {
        let old = world.newest("web.1").id;
        world.update("web", |spec| {
            spec.labels = role.map(|role| ("swarm.api".into(), role.into())).into_iter().collect()
        });
        world.settle_for(60);
        assert_ne!(world.newest("web.1").id, old, "{role:?}");
    }
}
