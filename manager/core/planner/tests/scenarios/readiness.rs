//! Tests what the planner makes of a task without a health check that does not listen yet.

use crate::networks::with_ingress;
use crate::unhealthy::{is_updated, report, service, start_successor};
use crate::world::{World, label};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::{port_rule, service_status::service_status};
use swarm_state::{Change, Object, Service, Task};
use swarm_types::{
    Actor, FailureAction, Mount, MountType, ROUTE_LABEL, ServiceSpec, TaskState, TaskStatus,
    UpdateOrder,
    readiness::{PortRule, READY_TIMEOUT_LABEL},
};

type Action = fn(&mut World);

fn miss_port(status: TaskStatus) -> TaskStatus {
    swarm_fixtures::listening(81, 80, status)
}

pub(crate) fn open_port(status: TaskStatus) -> TaskStatus {
    swarm_fixtures::listening(81, 81, status)
}

/// Returns whether the task of `web.1` that follows `action` must listen on some port.
fn successor_needs_port(world: &mut World, action: Action) -> bool {
    let old = world.newest("web.1").id;
    world.advance(1);

    action(world);
    world.step();

    let successor: &Task = &world.newest("web.1");
    assert_ne!(successor.id, old, "{}", world.tasks("web"));
    let rule = port_rule(&world.state, successor, &BTreeSet::new());
    rule.expect("the task is no member and no job").needs_any
}

#[test]
fn an_update_takes_no_further_replica_until_its_new_task_listens() {
    let mut world = service(2, UpdateOrder::StopFirst, FailureAction::Pause);
    start_successor(&mut world, "web.1");

    report(&mut world, "web.1", miss_port);
    world.settle_for(100);
    assert!(is_updated(&world, "web.1") && !is_updated(&world, "web.2"));
    assert!(world.newest("web.2").is_available());

    report(&mut world, "web.1", open_port);
    world.settle_for(10);
    assert_eq!(world.update_status("web"), "completed: update completed");
}

#[test]
fn the_timeout_of_a_deployment_ends_the_wait_for_a_port_at_once() {
    let mut world = service(1, UpdateOrder::StopFirst, FailureAction::Rollback);
    start_successor(&mut world, "web.1");
    report(&mut world, "web.1", miss_port);
    world.settle_for(100);

    let mut expired = Service::clone(world.get("web"));
    expired.rollout.as_mut().expect("the update runs").has_timed_out = true;
    world.commit(Actor::Operator, vec![Change::update(Object::Service(Arc::new(expired)))]);
    world.settle_for(1);

    let status = world.update_status("web");
    assert!(status.starts_with("rollback_"), "{status}");
}

#[test]
fn an_old_task_that_starts_first_serves_until_its_successor_listens() {
    let mut world = service(1, UpdateOrder::StartFirst, FailureAction::Pause);
    let old = world.newest("web.1").id;
    let serves = |world: &World| world.state.task(old).is_some_and(|task| task.is_in_service());
    start_successor(&mut world, "web.1");

    report(&mut world, "web.1", miss_port);
    world.settle_for(100);
    assert!(serves(&world));

    report(&mut world, "web.1", open_port);
    world.settle_for(10);
    assert!(!serves(&world));
}

#[test]
fn a_missing_port_pauses_an_update_at_the_timeout_of_the_label() {
    // The stop grace period of 10 s comes on top.
    for (timeout, seconds) in [(None, 610), (Some("1m"), 70), (Some("30m"), 1810)] {
        let mut world = service(2, UpdateOrder::StopFirst, FailureAction::Pause);
        if let Some(timeout) = timeout {
            world.update("web", label(READY_TIMEOUT_LABEL, timeout));
        }
        start_successor(&mut world, "web.1");
        report(&mut world, "web.1", miss_port);

        world.settle_for(seconds - 1);
        assert!(world.update_status("web").starts_with("updating"), "{timeout:?}");
        world.settle_for(1);

        let status = world.update_status("web");
        assert!(status.starts_with("paused"), "{timeout:?}: {status}");
        assert!(status.ends_with("listens on 80, not on 81"), "{status}");
        assert!(world.newest("web.1").awaits_port(), "nothing stops the task");
    }
}

#[test]
fn a_successor_needs_a_port_only_if_its_predecessor_has_listened() {
    let actions: [Action; 2] =
        [|world| world.image("web", "image:2"), |world| world.report("web.1", TaskState::Failed)];

    for (index, action) in actions.into_iter().enumerate() {
        for has_listened in [true, false] {
            let mut world = World::with_nodes(1).service("web", 1).settled();
            if has_listened {
                report(&mut world, "web.1", open_port);
            }

            let needs_port = successor_needs_port(&mut world, action);

            assert_eq!(needs_port, has_listened, "case {index}");
        }
    }
}

#[test]
fn a_rollback_to_a_program_that_has_never_listened_needs_no_port() {
    let cases: [(Action, bool); 2] =
        [(|world| world.rollback("web"), false), (|world| world.image("web", "image:3"), true)];

    for (action, expected) in cases {
        let mut world = service(1, UpdateOrder::StopFirst, FailureAction::Pause);
        world.image("web", "image:2");
        world.settle_for(10);
        report(&mut world, "web.1", open_port);

        let needs_port = successor_needs_port(&mut world, action);

        assert_eq!(needs_port, expected);
    }
}

#[test]
fn a_task_that_does_not_listen_runs_for_dockers_clients_but_is_not_ready() {
    let mut world = World::with_nodes(1).service("web", 2).settled();
    let count_tasks = |world: &World| {
        let status = service_status(&world.state, world.get("web"));
        (status.running_tasks, status.ready_tasks())
    };

    report(&mut world, "web.1", miss_port);
    assert_eq!(count_tasks(&world), (2, 1));

    report(&mut world, "web.1", open_port);
    assert_eq!(count_tasks(&world), (2, 2));
}

#[test]
fn the_successor_of_a_worker_that_has_closed_its_port_needs_none() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    report(&mut world, "web.1", open_port);
    report(&mut world, "web.1", |status| TaskStatus { listening: None, ..status });

    let needs_port = successor_needs_port(&mut world, |world| world.image("web", "image:2"));

    assert!(!needs_port);
}

#[test]
fn a_spec_whose_task_does_not_listen_is_no_target_of_a_rollback() {
    let mut world = service(1, UpdateOrder::StopFirst, FailureAction::Pause);
    let working = world.get("web").current.template;
    start_successor(&mut world, "web.1");
    report(&mut world, "web.1", miss_port);
    world.settle_for(30);

    world.image("web", "image:next");

    let previous = world.get("web").previous.as_ref().expect("an update keeps one");
    assert_eq!(previous.template, working);
}

pub(crate) fn miss_routed_port(status: TaskStatus) -> TaskStatus {
    let rule = PortRule { routed: [81].into(), ..PortRule::default() };
    let listening = rule.judge(&[([0; 4], 80).into()].into());
    TaskStatus { listening: Some(Box::new(listening)), ..status }
}

/// The route of `web` has changed from 80 to 81, on which its task does not listen.
fn with_wrong_route(edit: fn(&mut ServiceSpec)) -> World {
    let mut world = with_ingress(1)
        .service_with("web", 1, |spec| {
            label(ROUTE_LABEL, "web.test:80")(spec);
            edit(spec);
        })
        .settled();
    world.advance(3600);

    world.update("web", label(ROUTE_LABEL, "web.test:81"));
    world.settle_for(1);
    report(&mut world, "web.1", miss_routed_port);
    world
}

fn route_of(world: &World) -> &str {
    &world.get("web").current.spec.labels[ROUTE_LABEL]
}

#[test]
fn a_route_to_a_closed_port_rolls_back_and_replaces_no_task() {
    let edits: [fn(&mut ServiceSpec); 2] = [
        |_| {},
        |spec| {
            let (source, target) = ("data".to_owned(), "/data".to_owned());
            let mount = Mount { kind: MountType::Volume, source, target, ..Mount::default() };
            spec.task_template.container_spec.get_or_insert_default().mounts.push(mount);
        },
    ];
    for edit in edits {
        let mut world = with_wrong_route(edit);
        let task = world.newest("web.1").id;

        world.settle_for(609);
        assert_eq!(world.update_status("web"), "updating: update in progress");
        world.settle_for(1);

        assert_eq!(
            world.update_status("web"),
            "rollback_started: update rolled back because a task listens on 80, not on 81"
        );
        assert_eq!((route_of(&world), world.newest("web.1").id), ("web.test:80", task));
    }
}

#[test]
fn a_route_stays_if_its_port_opens_in_time() {
    let mut world = with_wrong_route(|_| {});
    world.settle_for(100);

    report(&mut world, "web.1", open_port);
    world.settle_for(700);

    assert_eq!(world.update_status("web"), "completed: update completed");
    assert_eq!(route_of(&world), "web.test:81");
}

#[test]
fn a_second_wrong_route_returns_to_the_one_that_has_worked() {
    let mut world = with_wrong_route(|_| {});
    world.settle_for(100);

    world.update("web", label(ROUTE_LABEL, "other.test:81"));
    world.settle_for(700);

    assert_eq!(route_of(&world), "web.test:80");
}

#[test]
fn a_wrong_route_stays_if_the_spec_names_a_pause() {
    let mut world = with_wrong_route(|spec| {
        spec.update_config.get_or_insert_default().failure_action = Some(FailureAction::Pause);
    });

    world.settle_for(700);

    assert_eq!(route_of(&world), "web.test:81");
}
