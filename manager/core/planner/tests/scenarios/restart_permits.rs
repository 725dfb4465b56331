//! Tests what a node may do about an exit, and the attempts that its restarts use.

use crate::{
    sidecars::sidecar_of,
    world::{World, constrain, label, restart},
};
use std::time::Duration;
use swarm_planner::orchestrator::restart_permit;
use swarm_types::{
    Mount, MountType, RestartCondition, TaskRestarts, TaskState, TaskStatus,
    restart::{RESTART_LABEL, RestartMode, RestartPermit},
};

fn permit(world: &World, task: &str) -> RestartPermit {
    restart_permit(&world.state, &world.newest(task)).expect("the task has a permit")
}

#[test]
fn a_new_label_reaches_the_running_task_and_its_sidecar() {
    let mut world = World::with_nodes(1)
        .service("web", 1)
        .service_with("agent", 1, sidecar_of("web", 0))
        .settled();
    let tasks = Vec::from_iter(world.state.tasks().map(|task| task.id));
    assert_eq!(permit(&world, "web.1"), RestartPermit::default());

    world.update("web", label(RESTART_LABEL, "in-place"));
    world.settle();

    assert_eq!(tasks.len(), 2);
    for id in tasks {
        let task = world.state.task(id).expect("the task stays");
        let mode = restart_permit(&world.state, task).map(|permit| permit.mode);
        assert_eq!(mode, Some(RestartMode::InPlace));
    }
}

#[test]
fn only_a_single_writer_that_can_fail_over_needs_a_manager() {
    let shared = ("swarm.volume.shared", "/data");
    for (replicas, (name, value), constraint, needs_manager) in [
        (1, shared, "node.hostname!=n2", true),
        (1, shared, "node.hostname==n1", false),
        (2, shared, "node.hostname!=n2", false),
        // The node has not checked the volume yet.
        (1, ("swarm.volume.sticky", "false"), "node.hostname!=n2", true),
        (1, ("swarm.volume.sticky", "true"), "node.hostname!=n2", false),
        (1, ("swarm.volume.disposable", "/data"), "node.hostname!=n2", false),
    ] {
        let mount = Mount {
            kind: MountType::Volume,
            source: "data".into(),
            target: "/data".into(),
            ..Mount::default()
        };
        let mut world = World::with_nodes(2).service_with("db", replicas, |spec| {
            spec.task_template.container_spec.get_or_insert_default().mounts.push(mount);
            label(name, value)(spec);
            constrain(&[constraint])(spec);
        });

        world.settle();

        assert_eq!(permit(&world, "db.1").needs_manager, needs_manager, "{name} {constraint}");
    }
}

#[test]
fn an_exit_is_confirmed_until_the_task_is_replaced() {
    let mut world = World::with_nodes(2).service("web", 1).settled();
    let task = world.newest("web.1");
    let mut status = TaskStatus { timestamp: world.now, ..task.status.clone() };
    status.container_status.get_or_insert_default().has_exited = true;
    world.record_reports(world.node_id("n1"), &[(task.id, status)]);
    assert_eq!(permit(&world, "web.1").confirmed_exit, Some(world.now));

    world.down("n1");
    world.settle();

    let replaced = world.state.task(task.id).expect("the task is in the history");
    assert_eq!(restart_permit(&world.state, replaced), None);
}

#[test]
fn restarts_in_place_and_replacements_share_their_attempts() {
    let hour = Some(3_600_000_000_000);
    for (window, attempts, attempts_in_window, inherited) in
        [(None, 1, 0, Some(2)), (None, 3, 0, None), (hour, 9, 2, Some(3)), (hour, 9, 3, None)]
    {
        let mut world = World::with_nodes(1).service_with("web", 1, |spec| {
            restart(RestartCondition::Any, Duration::ZERO, 3)(spec);
            spec.task_template.restart_policy.get_or_insert_default().window = window;
        });
        world.settle();
        let task = world.newest("web.1");
        let own =
            TaskRestarts { count: attempts, attempts, attempts_in_window, ..Default::default() };
        let restarts = Some(Box::new(own));
        let status = TaskStatus { state: TaskState::Failed, restarts, ..task.status.clone() };

        world.record_reports(world.node_id("n1"), &[(task.id, status)]);
        world.settle();

        let next = world.state.tasks().find_map(|task| restart_permit(&world.state, task));
        assert_eq!(next.map(|permit| permit.inherited_attempts.len()), inherited);
    }
}
