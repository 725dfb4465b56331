//! Tests the checks `schedule`, `sidecar`, `placement`, `autoscale`, `secret`, `route` and `files`.

use crate::world::{DAY, START, World, at, container_of};
use std::sync::Arc;
use swarm_state::{CurrentVersion, Object, PayloadVersion, VersionContent};
use swarm_types::{
    Finding, NodeState, PayloadSpec, PayloadVersionId, Secret, SecretId, SecretReference,
    TaskState, Version,
    routes::RouteStatus,
    schedule::{Run, RunState},
};

#[test]
fn only_the_last_run_of_a_schedule_counts() {
    for (state, report) in [
        (RunState::Succeeded, ""),
        (RunState::Failed, "Warning schedule: The last run of shop_job failed"),
        (RunState::TimedOut, "Warning schedule: The last run of shop_job timed out"),
        (RunState::Skipped, "Warning schedule: The last run of shop_job was skipped"),
    ] {
        let mut world = World::new();
        let mut job = world.add_service("shop_job", |_| {});

        let runs = [RunState::Failed, RunState::Succeeded, state]
            .map(|state| Run { state, ..Default::default() });
        Arc::make_mut(job.schedule.get_or_insert_default()).runs = runs.into();
        world.put(Object::Service(job.into()));

        assert_eq!(world.report(0), report);
    }
}

#[test]
fn a_scheduled_job_that_no_node_suits_is_a_problem_and_an_outage_is_not() {
    for (hostname, is_blocked) in [("n2", false), ("n3", true)] {
        let mut world = World::new();
        world.edit_node("n2", |node| node.status.state = NodeState::Down);
        world.add_service("shop_job", |spec| {
            spec.mode.replicated = None;
            spec.mode.replicated_job.get_or_insert_default();
            spec.labels.insert("swarm.schedule".into(), "@yearly".into());
            let placement = spec.task_template.placement.get_or_insert_default();
            placement.constraints.push(format!("node.hostname=={hostname}"));
        });

        let line = "Warning schedule: The scheduled job shop_job could never run";
        assert!(!world.report(30).contains(line));
        assert_eq!(world.report(31).contains(line), is_blocked, "{hostname}");
    }
}

#[test]
fn a_label_may_name_a_missing_service_for_thirty_seconds() {
    for (label, report) in [
        ("swarm.sidecar-of", "Warning sidecar: The sidecar shop_log runs no task"),
        (
            "swarm.placement.with",
            "Warning placement: The placement of shop_log names an unknown service",
        ),
    ] {
        let mut world = World::new();

        world.add_service("shop_log", |spec| {
            spec.labels.insert(label.into(), "web".into());
        });
        assert_eq!(world.report(30), "");
        assert_eq!(world.report(31), report);

        world.add_service("shop_web", |_| {});
        assert_eq!(world.report(31), "");
    }
}

#[test]
fn an_obstacle_of_the_autoscaler_is_a_problem() {
    let mut world = World::new();
    let web = world.add_service("shop_web", |_| {});

    world.autoscale_obstacles.insert(web.id, "the quota is full".into());

    assert_eq!(world.report(0), "Warning autoscale: shop_web cannot follow its load");
    world.assert_cause(0, "The quota is full.");
}

#[test]
fn a_service_that_has_rejected_a_rotation_is_a_problem() {
    let mut world = World::new();
    let id = SecretId::from_random(world.next_id());
    let spec = PayloadSpec { name: "key".into(), ..Default::default() };
    world.put(Object::Secret(
        Secret { id, version: Version::default(), created_at: START, updated_at: START, spec }
            .into(),
    ));
    let reference = SecretReference { secret_id: id.to_string(), ..Default::default() };
    let mut web = world.add_service("shop_web", |spec| container_of(spec).secrets.push(reference));

    let rotation = PayloadVersion {
        id: PayloadVersionId { payload: id.into(), number: 2 },
        version: Version::default(),
        content: VersionContent::Current(CurrentVersion {
            number_max: 2,
            held_since: None,
            last_rotation: 2,
        }),
        limited_author: None,
    };
    world.put(Object::PayloadVersion(rotation.into()));
    assert_eq!(world.report(0), "", "the service will follow by itself");

    // A rollback leaves the service on version 1 after it has tried version 2.
    web.newest_payload_versions.insert(id.to_string(), 2);
    world.put(Object::Service(web.into()));
    assert_eq!(
        world.report(0),
        "Warning secret: shop_web stays on a replaced version of the secret key"
    );
}

#[test]
fn a_route_reports_its_own_faults_but_not_the_outage_of_its_service() {
    let mut world = World::new();
    let web = world.add_service("shop_web", |_| {});
    let problems = vec![
        Finding::error(Finding::TASKS, "no task runs", ""),
        Finding::warning(Finding::ROUTE_CERTIFICATE, "the order failed", ""),
    ];
    world.routes.routes.push(RouteStatus {
        host: "a.test".into(),
        service: "shop_web".into(),
        problems,
        ..Default::default()
    });

    let problems = world.problems(&world.admin(), 0);

    assert_eq!(problems.len(), 1);
    assert_eq!(problems[0].title, "The certificate of a.test needs attention");
    assert!(problems[0].key.ends_with(&format!("/a.test/{}", web.id)));
}

#[test]
fn the_files_of_a_planned_stop_are_no_problem() {
    let mut world = World::new();
    let wiki = world.add_service("shop_wiki", |_| {});
    world.add_task(&wiki, TaskState::Shutdown, |task| {
        task.desired_state = TaskState::Shutdown;
        task.give_up_slot();
        task.keep_files_of_planned_stop(at(DAY));
    });
    world.add_task(&wiki, TaskState::Running, |task| task.created_at = at(1));

    assert_eq!(world.report(DAY - 1), "");
}

#[test]
fn lost_files_are_reported_with_their_container_until_a_stated_time() {
    let mut world = World::new();
    let wiki = world.add_service("shop_wiki", |_| {});
    world.add_task(&wiki, TaskState::Shutdown, |task| {
        task.desired_state = TaskState::Shutdown;
        task.status.container_status.get_or_insert_default().container_id = "c".repeat(64);
        task.give_up_slot();
        task.report_lost_files(at(DAY));
    });
    world.add_task(&wiki, TaskState::Running, |task| task.created_at = at(1));

    assert_eq!(world.report(DAY - 1), "Warning files: shop_wiki has lost the files of a container");
    world.assert_cause(DAY - 1, "they are in container cccccccccccc on n1");
    assert_eq!(world.report(DAY), "");
}
