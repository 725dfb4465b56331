//! Tests how services follow the versions of a secret.

use crate::world::World;
use std::sync::Arc;
use swarm_planner::{
    commands::update_service_with,
    payloads::{
        choose_payload_versions, make_payload_current, plan_payloads, replace_payload_data,
        stage_payload,
    },
};
use swarm_state::{Change, Object};
use swarm_types::*;

fn key() -> PayloadId {
    PayloadId::from_random([7; 16])
}

/// Returns a stack with the secret `key` and two tasks of `web`, which uses it.
fn world_with(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = World::with_nodes(3);
    let labels = Labels::from([(STACK_LABEL.into(), "shop".into())]);
    let spec = PayloadSpec {
        name: "key".into(),
        labels: labels.clone(),
        data: vec![1].into(),
        ..PayloadSpec::default()
    };
    let secret = Secret {
        id: key().into(),
        version: Version::default(),
        created_at: world.now,
        updated_at: world.now,
        spec,
    };
    world.commit(Actor::Operator, vec![Change::create(Object::Secret(Arc::new(secret)))]);
    let world = world
        .service_with("other", 0, |spec| spec.labels.clone_from(&labels))
        .service_with("web", 2, |spec| {
            spec.labels = labels;
            container(spec).secrets.push(SecretReference {
                secret_id: key().to_string(),
                secret_name: "key".into(),
                file: None,
            });
            edit(spec);
        });
    world.settled()
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task_template.container_spec.get_or_insert_default()
}

fn label(name: &str, value: &str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| drop(spec.labels.insert(name.into(), value.into()))
}

fn publish(world: &mut World, is_held: bool) {
    world.commit(
        Actor::Operator,
        replace_payload_data(&world.state, key(), is_held.then_some(world.now)).1,
    );
}

/// Updates `web` as admission does.
fn update(world: &mut World, edit: impl FnOnce(&mut ServiceSpec)) {
    let service = Arc::clone(world.get("web"));
    let mut spec = ServiceSpec::clone(&service.current.spec);
    edit(&mut spec);
    let versions = choose_payload_versions(&world.state, Some(&service), &spec, None);
    let mut changes = update_service_with(&service, spec, versions, world.now, &mut world.ids);
    if let Some(Change::Put { object: Object::Service(updated), .. }) = changes.last_mut() {
        swarm_planner::revisions::record_revision(
            &world.state,
            Arc::make_mut(updated),
            "ann",
            world.now,
        );
    }
    world.commit(Actor::Operator, changes);
}

fn follow(world: &mut World) {
    for batch in plan_payloads(&world.state, world.now, &mut world.ids).batches {
        world.commit(batch.by, batch.changes);
    }
}

/// Returns the versions of the running tasks after some seconds.
fn settled_versions(world: &mut World) -> Vec<u64> {
    for _ in 0..2 {
        follow(world);
        world.settle_for(7);
    }
    let running = world.state.tasks().filter(|task| task.status.state == TaskState::Running);
    let templates = running.filter_map(|task| world.state.spec(task.spec));
    templates.map(|spec| PayloadVersionId::selected(key(), &spec.payload_versions).number).collect()
}

#[test]
fn a_rollback_lasts_until_a_newer_version_or_template() {
    let mut world = world_with(|_| {});
    publish(&mut world, false);
    assert_eq!(settled_versions(&mut world), [2, 2]);
    assert_eq!(world.get("web").revision.index, 1);
    world.rollback("web");
    update(&mut world, |spec| spec.mode.replicated = Some(ReplicatedService { replicas: Some(1) }));
    update(&mut world, |spec| spec.task_template.force_update += 1);
    assert_eq!(settled_versions(&mut world), [1]);
    update(&mut world, |spec| container(spec).image = "image:2".into());
    assert_eq!(settled_versions(&mut world), [2]);
    world.rollback("web");
    publish(&mut world, false);
    assert_eq!(settled_versions(&mut world), [3]);
}

#[test]
fn a_failed_version_is_not_tried_again_and_is_no_target_of_a_rollback() {
    for action in [FailureAction::Rollback, FailureAction::Pause] {
        let config = UpdateConfig {
            parallelism: 1,
            failure_action: Some(action),
            ..UpdateConfig::default()
        };
        let mut world = world_with(|spec| spec.update_config = Some(config));
        publish(&mut world, false);
        follow(&mut world);
        world.step();
        world.report("web.1", TaskState::Failed);
        assert_eq!(settled_versions(&mut world) == [1, 1], action == FailureAction::Rollback);
        publish(&mut world, false);
        assert_eq!(settled_versions(&mut world), [3, 3]);
        world.rollback("web");
        assert_eq!(settled_versions(&mut world), [1, 1]);
    }
}

#[test]
fn a_write_under_a_fast_clock_does_not_extend_a_hold() {
    const DAY: i64 = 86_400;
    let mut world = world_with(|_| {});
    world.set_clock_back(-DAY);
    world.update("other", |_| {});
    world.set_clock_back(DAY);

    publish(&mut world, true);
    world.elect_leader_after(130);

    assert_eq!(settled_versions(&mut world), [2, 2]);
}

#[test]
fn a_slow_docker_stack_deploy_rolls_once_and_an_abandoned_one_is_finished() {
    let mut world = world_with(|_| {});
    publish(&mut world, true);
    for _ in 0..10 {
        world.elect_leader_after(90);
        assert_eq!(settled_versions(&mut world), [1, 1]);
        world.update("other", |_| {});
    }
    update(&mut world, |spec| container(spec).image = "image:2".into());
    assert_eq!((settled_versions(&mut world), world.state.task_count()), (vec![2, 2], 4));
    publish(&mut world, true);
    world.now = plan_payloads(&world.state, world.now, &mut world.ids).next_pass_at.unwrap();
    assert_eq!(settled_versions(&mut world), [3, 3]);
}

#[test]
fn a_reload_and_its_rollback_keep_the_tasks() {
    let mut world = world_with(|_| {});
    update(&mut world, label(RELOAD_LABEL, "HUP"));
    publish(&mut world, false);
    assert_eq!(settled_versions(&mut world), [2, 2]);
    world.rollback("web");
    assert_eq!(settled_versions(&mut world), [1, 1]);
    publish(&mut world, false);
    assert_eq!(settled_versions(&mut world), [3, 3]);
    update(&mut world, |spec| drop(spec.labels.remove(RELOAD_LABEL)));
    assert_eq!((settled_versions(&mut world), world.state.task_count()), (vec![3, 3], 2));
}

#[test]
fn another_version_revives_a_slot_that_a_reload_has_ended() {
    for version in [1, 3] {
        let mut world = world_with(crate::world::restart(
            RestartCondition::OnFailure,
            std::time::Duration::ZERO,
            0,
        ));
        update(&mut world, label(RELOAD_LABEL, "HUP"));
        publish(&mut world, false);
        assert_eq!(settled_versions(&mut world), [2, 2]);
        let ended = world.newest("web.1").id;
        world.report("web.1", TaskState::Complete);
        assert_eq!(settled_versions(&mut world), [2]);
        if version == 1 {
            world.rollback("web");
        } else {
            publish(&mut world, false);
            follow(&mut world);
        }
        assert!(!swarm_specs::is_up_to_date(&world.state, world.state.task(ended).unwrap()));
        assert_eq!((settled_versions(&mut world), world.state.task_count()), (vec![version; 2], 3));
    }
}

#[test]
fn a_canary_keeps_its_version_to_itself_and_delays_the_next() {
    let mut world = world_with(label(RELOAD_LABEL, "HUP"));
    update(&mut world, label("swarm.canary", "1"));
    publish(&mut world, true);
    update(&mut world, |spec| container(spec).image = "image:2".into());
    publish(&mut world, false);
    update(&mut world, |_| {});
    assert_eq!(settled_versions(&mut world), [1, 1, 2]);
    world.commit(
        Actor::Operator,
        vec![
            swarm_planner::canary::promote_canary(&world.state, world.get("web"), world.now)
                .unwrap(),
        ],
    );
    assert_eq!(settled_versions(&mut world), [3, 3]);
}

#[test]
fn a_pin_holds_until_its_text_changes() {
    let mut world = world_with(label(PIN_LABEL, "a"));
    publish(&mut world, false);
    update(&mut world, |spec| container(spec).image = "image:2".into());
    assert_eq!(settled_versions(&mut world), [1, 1]);
    update(&mut world, label(PIN_LABEL, "b"));
    publish(&mut world, false);
    assert_eq!(settled_versions(&mut world), [2, 2]);
}

#[test]
fn a_job_gets_a_new_version_with_its_next_run() {
    let mut world = world_with(|spec| {
        spec.mode =
            ServiceMode { replicated_job: Some(ReplicatedJob::default()), ..ServiceMode::default() }
    });
    publish(&mut world, false);
    assert_eq!(settled_versions(&mut world), [1]);
    update(&mut world, |_| {});
    assert_eq!(settled_versions(&mut world), [2]);
}

#[test]
fn only_the_versions_of_the_history_are_kept() {
    let mut world = world_with(label(RELOAD_LABEL, "HUP"));
    for _ in 2..=14 {
        publish(&mut world, false);
        settled_versions(&mut world);
    }
    let stored = |world: &World| {
        Vec::from_iter(world.state.payload_versions().map(|stored| stored.id.number))
    };
    assert_eq!(stored(&world), Vec::from_iter(4..=14));
    world.remove("web");
    settled_versions(&mut world);
    assert_eq!(stored(&world), [14]);
}

#[test]
fn a_staged_version_changes_no_service_and_its_number_is_not_reused() {
    let mut world = world_with(|_| {});
    let stage = |world: &mut World, byte: u8| {
        let (number, changes) = stage_payload(&world.state, key(), &vec![byte].into());
        world.commit(Actor::Operator, changes);
        number
    };
    assert_eq!([1, 2, 2].map(|byte| stage(&mut world, byte)), [1, 2, 2]);
    assert_eq!(settled_versions(&mut world), [1, 1]);
    assert_eq!(stage(&mut world, 3), 3);
    world.commit(Actor::Operator, make_payload_current(&world.state, key(), 3, world.now).unwrap());
    assert_eq!(settled_versions(&mut world), [3, 3]);
    assert_eq!(
        [1, 2, 3].map(|number| world.state.payload_data(key(), number).map(|data| data.bytes()[0])),
        [Some(1), None, Some(3)]
    );
}

#[test]
fn a_job_on_a_schedule_follows_a_version_without_a_run() {
    let mut world = world_with(|spec| {
        spec.mode = ServiceMode {
            replicated_job: Some(ReplicatedJob::default()),
            ..ServiceMode::default()
        };
        label(schedule::SCHEDULE_LABEL, "@daily")(spec);
    });
    publish(&mut world, false);
    follow(&mut world);
    world.settle();
    assert_eq!(
        (world.get("web").current.payload_versions.values().next(), world.state.tasks().count()),
        (Some(&2), 0)
    );
}

#[test]
fn a_rotation_outlasts_the_rollback_of_the_update_that_took_it_along() {
    let config = UpdateConfig {
        parallelism: 1,
        failure_action: Some(FailureAction::Rollback),
        ..UpdateConfig::default()
    };
    for (is_held, expected) in [(false, [2, 2]), (true, [1, 1])] {
        let mut world = world_with(|spec| spec.update_config = Some(config.clone()));
        publish(&mut world, is_held);
        update(&mut world, |spec| container(spec).image = "image:2".into());
        world.step();
        world.report("web.1", TaskState::Failed);
        settled_versions(&mut world);
        assert_eq!(settled_versions(&mut world), expected);
    }
}

fn with_automatic_rollback() -> World {
    let config = UpdateConfig {
        parallelism: 1,
        failure_action: Some(FailureAction::Rollback),
        ..UpdateConfig::default()
    };
    world_with(|spec| spec.update_config = Some(config))
}

fn fail_first_new_task(world: &mut World) {
    let known = Vec::from_iter(world.state.tasks().map(|task| task.id));
    for _ in 0..20 {
        world.step();
        world.run_agents();
        if let Some(task) = world
            .state
            .clone()
            .tasks()
            .find(|task| !known.contains(&task.id) && task.status.state == TaskState::Running)
        {
            return world.report_task(task, TaskState::Failed);
        }
    }
    panic!("no new task runs:\n{}", world.tasks("web"));
}

#[test]
fn an_automatic_rollback_starts_no_task_with_a_revoked_secret() {
    for (has_canary, rotates_first) in [(false, true), (false, false), (true, true), (true, false)]
    {
        let mut world = with_automatic_rollback();
        if has_canary {
            update(&mut world, label("swarm.canary", "1"));
        }
        if rotates_first {
            publish(&mut world, false);
        }
        update(&mut world, |spec| container(spec).image = "image:2".into());
        fail_first_new_task(&mut world);
        if !rotates_first {
            publish(&mut world, false);
        }
        let known = Vec::from_iter(world.state.tasks().map(|task| task.id));
        world.settle_for(20);
        assert!(
            world.update_status("web").starts_with("rollback_completed"),
            "{}",
            world.update_status("web")
        );
        settled_versions(&mut world);
        let new = world
            .state
            .tasks()
            .filter(|task| !known.contains(&task.id))
            .filter_map(|task| world.state.spec(task.spec));
        let versions = Vec::from_iter(
            new.map(|spec| PayloadVersionId::selected(key(), &spec.payload_versions).number),
        );
        assert_eq!(
            versions,
            vec![2; if has_canary { 1 } else { 2 }],
            "{has_canary} {rotates_first}"
        );
    }
}

#[test]
fn a_rotation_that_has_failed_does_not_break_a_later_rollback() {
    let mut world = with_automatic_rollback();
    publish(&mut world, false);
    follow(&mut world);
    fail_first_new_task(&mut world);
    assert_eq!(settled_versions(&mut world), [1, 1]);
    update(&mut world, |spec| container(spec).image = "image:2".into());
    fail_first_new_task(&mut world);
    assert_eq!(settled_versions(&mut world), [1, 1]);
}

#[test]
fn a_rotation_reports_the_files_of_containers_that_restart_in_place() {
    let mut world = world_with(label("swarm.restart", "in-place"));

    publish(&mut world, false);

    assert_eq!(settled_versions(&mut world), [2, 2]);
    let losses = world.state.tasks().filter(|task| task.lost_files_until(world.now).is_some());
    assert_eq!(losses.count(), 2);
}
