//! Tests automatic and manual rollbacks.

use super::*;

#[test]
fn the_action_rollback_goes_back_and_leaves_untouched_tasks_alone() {
    let mut world = World::with_nodes(3)
        .service_with("web", 3, configure(|c| c.failure_action = Some(FailureAction::Rollback)))
        .settled();
    let untouched = world.newest("web.3").id;
    world.image("web", "broken");
    world.step();
    let task = world.newest("web.1").id;
    world.report("web.1", TaskState::Failed);
    world.run_agents();
    let text = world.step();
    let message = format!(
        "update rolled back due to failure or early termination of task {task}: it is failed"
    );
    assert_eq!(text, format!("keep web.1\nstop web.1 on n1\nservice web: {message}\n"));
    assert_eq!(world.running("web"), 3, "the pull failed, so nothing was stopped");
    assert_eq!(world.get("web").previous, None);
    let failed_task = |world: &World| world.get("web").update.as_ref().unwrap().failed_task;
    assert_eq!(failed_task(&world), Some(task));
    world.settle_for(12);
    assert_eq!(world.update_status("web"), "rollback_completed: rollback completed");
    assert_eq!(failed_task(&world), None);
    assert_eq!((world.running("web"), updated(&world, "web")), (3, 3));
    assert_eq!(world.newest("web.3").id, untouched);
    assert_eq!(world.state.specs().count(), 2, "history still names the broken one");
}

#[test]
fn a_rollback_that_fails_pauses() {
    let mut world = World::with_nodes(1)
        .service_with("web", 2, configure(|c| c.failure_action = Some(FailureAction::Rollback)))
        .settled();
    world.image("web", "broken");
    world.settle();
    for prefix in ["rollback_started: update rolled back", "rollback_paused: rollback paused"] {
        world.report("web.2", TaskState::Failed);
        world.step();
        assert!(world.update_status("web").starts_with(prefix), "{}", world.update_status("web"));
        world.settle();
    }
}

#[test]
fn no_rollback_goes_to_a_spec_whose_secret_or_config_is_gone() {
    let payload = |name: &str| PayloadSpec { name: name.into(), ..PayloadSpec::default() };
    let time = Timestamp::default();
    let secret = |number: u8, name: &str| {
        let id = SecretId::from_random([number; 16]);
        Arc::new(Secret {
            id,
            version: Version::default(),
            created_at: time,
            updated_at: time,
            spec: payload(name),
        })
    };
    let config = Config {
        id: ConfigId::from_random([3; 16]),
        version: Version::default(),
        created_at: time,
        updated_at: time,
        spec: payload("c"),
    };
    let old = secret(1, "a");
    let new = secret(2, "b");
    let config = Arc::new(config);
    let container = |spec: &mut ServiceSpec, secret: &Secret, configs: Vec<ConfigReference>| {
        let container = spec.task_template.container_spec.get_or_insert_default();
        let reference = SecretReference {
            secret_id: secret.id.to_string(),
            secret_name: secret.spec.name.clone(),
            file: None,
        };
        (container.secrets, container.configs) = (vec![reference], configs);
    };
    let of_config = ConfigReference {
        config_id: config.id.to_string(),
        config_name: "c".into(),
        ..ConfigReference::default()
    };
    for gone in
        [vec![], vec![Key::Secret(old.id)], vec![Key::Secret(old.id), Key::Config(config.id)]]
    {
        let mut world = World::with_nodes(1);
        let stored = [
            Object::Secret(old.clone()),
            Object::Secret(new.clone()),
            Object::Config(config.clone()),
        ];
        world.commit(Actor::Operator, stored.map(Change::create).into());
        let mut world = world
            .service_with("web", 1, |spec| {
                container(spec, &old, vec![of_config.clone()]);
                configure(|c| c.failure_action = Some(FailureAction::Rollback))(spec);
            })
            .settled();
        world.update("web", |spec| container(spec, &new, vec![]));
        world.settle();
        let removed =
            gone.iter().map(|key| Change::delete(&world.state.get(*key).expect("is stored")));
        world.commit(Actor::Operator, removed.collect());
        let failed = world.newest("web.1").id;
        world.report("web.1", TaskState::Failed);
        world.settle_for(12);
        let paused = format!(
            "paused: update paused due to failure or early termination of task {failed}: it is failed; it cannot be rolled back without"
        );
        let expected = match gone.len() {
            0 => "rollback_completed: rollback completed".to_owned(),
            1 => format!("{paused} secret a"),
            _ => format!("{paused} secret a, config c"),
        };
        assert_eq!((world.update_status("web"), world.running("web")), (expected, 1));
        assert_eq!(
            world.get("web").previous.is_some(),
            !gone.is_empty(),
            "it can still be looked up"
        );
    }
}

#[test]
fn the_action_rollback_without_a_previous_spec_pauses() {
    let mut world = World::with_nodes(1)
        .service_with("web", 1, configure(|c| c.failure_action = Some(FailureAction::Rollback)))
        .settled();
    world.image("web", "broken");
    world.step();
    world.report("web.1", TaskState::Failed);
    world.settle_for(10);
    assert!(world.update_status("web").starts_with("rollback_completed"));
    // The rollback has consumed the previous spec. A new constraint starts another update.
    world.update("web", constrain(&["node.hostname!=n1"]));
    world.step();
    assert!(world.update_status("web").starts_with("updating"));
}

#[test]
fn a_second_manual_rollback_undoes_the_first() {
    let mut world = World::with_nodes(2).service("web", 2).settled();
    world.image("web", "image:2");
    world.settle_for(6);
    world.rollback("web");
    assert_eq!(world.update_status("web"), "rollback_started: manually requested rollback");
    world.settle_for(6);
    assert_eq!(world.update_status("web"), "rollback_completed: rollback completed");
    assert_eq!(updated(&world, "web"), 2);
    let image = |world: &World| {
        world.get("web").current.spec.task_template.container_spec.clone().expect("set").image
    };
    assert_eq!(image(&world), "image:1");
    world.rollback("web");
    world.settle_for(6);
    assert_eq!((image(&world).as_str(), updated(&world, "web")), ("image:2", 2));
}

#[test]
fn a_rollback_that_changes_no_task_is_done_at_once() {
    let mut world = World::with_nodes(2).service("web", 2).settled();
    world.scale("web", 3);
    world.settle();
    world.rollback("web");
    let text = world.step();
    assert!(text.ends_with("service web: rollback completed\n"), "{text}");
}
