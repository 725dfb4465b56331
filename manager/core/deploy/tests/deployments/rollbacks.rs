use crate::world::World;
use swarm_deploy::{RevisionError, plan_rollback, restored_spec};
use swarm_types::{
    Availability, TaskState,
    deploy::RollbackScope::{Service, Stack},
};

#[test]
fn a_rollback_undoes_the_count_of_a_failed_file() {
    let mut scaled = World::deployed("web=1; worker=1");
    scaled.update("web=1 x3");
    let mut world = scaled.clone();
    world.start("web=1 x0; worker=bad", Stack);
    assert!(world.finish().starts_with("rolled back"));
    assert_eq!(world.running("web").len(), 3);
    for file in ["web=1 x0; worker=bad", "web=2 x0; worker=unhealthy"] {
        assert!(scaled.deploy(file).starts_with("failed"));
    }
    scaled.roll_back();
    assert_eq!((&*scaled.finish(), scaled.running("web")), ("succeeded", vec!["1"; 3]));
}

#[test]
fn a_rollback_without_a_node_says_that_the_specs_are_restored() {
    let mut world = World::deployed("web=1");
    world.edit_nodes(|node| node.spec.availability = Availability::Drain);

    world.start("web=2", Stack);
    let verdict = world.finish();

    assert!(verdict.starts_with("failed"), "{verdict}");
    assert!(verdict.contains("the earlier specs are restored, but do not work yet"), "{verdict}");
}

#[test]
fn a_rollback_to_one_writer_takes_the_further_replicas_along() {
    let mut world = World::deployed("db=1 writers:one");
    assert_eq!(world.deploy("db=2 x3 writers:many"), "succeeded");
    let service = world.state.service_named("db").unwrap();
    let restored = restored_spec(&world.state, service, None).unwrap();

    world.roll_back();

    assert_eq!((&*world.finish(), world.running("db")), ("succeeded", vec!["1"]));
    assert_eq!(restored.spec.mode.replicated.as_ref().unwrap().replicas, Some(1));
}

#[test]
fn a_rollback_starts_what_the_file_has_stopped_and_keeps_the_count_of_a_client() {
    for (file, by_hand, expected) in
        [("web=2 x0", "web=2 x0", 1), ("web=2", "web=2 x0", 0), ("web=2 x0", "web=2 x3", 3)]
    {
        let mut world = World::deployed("web=1");
        assert_eq!(world.deploy(file), "succeeded");
        world.update(by_hand);
        world.run_for(5);
        world.roll_back();
        assert_eq!(
            (&*world.finish(), world.running("web").len()),
            ("succeeded", expected),
            "{file}, {by_hand}"
        );
    }
}

#[test]
fn a_waiting_migration_does_not_run_after_its_deployment() {
    let file = "migrate=2 job nowhere; web=2 completed:migrate";
    let mut by_hand = World::deployed("web=1");
    let mut automatic = by_hand.clone();
    by_hand.start(file, Service);
    by_hand.run_for(5);
    by_hand.roll_back();
    automatic.start(
        "other=bad job once; migrate=2 job nowhere; web=2 completed:migrate completed:other",
        Stack,
    );
    for mut world in [by_hand, automatic] {
        world.finish();
        let runs = world.job_tasks.len();
        world.edit_nodes(|node| drop(node.spec.labels.insert("ready".into(), "yes".into())));
        world.run_for(30);
        assert_eq!((world.job_tasks.len(), world.running("web")), (runs, vec!["1"]));
        assert_eq!((&*world.deploy(file), world.job_tasks.len()), ("succeeded", runs + 1));
    }
}

#[test]
fn a_running_migration_continues_after_a_rollback_and_is_not_restarted() {
    let mut world = World::deployed("web=1");
    world.start("migrate=stuck job; web=2 completed:migrate", Service);
    world.run_for(5);
    world.roll_back();
    world.run_for(30);
    assert_eq!(world.running("migrate"), ["stuck"]);
    world.report("migrate", TaskState::Failed, "exit 1");
    world.run_for(30);
    assert_eq!(world.job_tasks.len(), 1);
}

#[test]
fn a_rollback_removes_a_scheduled_job_after_its_active_run() {
    let mut world = World::deployed("web=1");
    assert_eq!(world.deploy("web=2; backup=stuck job minutely"), "succeeded");
    world.run_until(|world| !world.running("backup").is_empty());
    world.roll_back();
    world.run_for(90);
    assert_eq!([world.running("web"), world.running("backup")], [["1"], ["stuck"]]);
    assert_eq!(world.deployment().message, "waits for run 1 of backup to end");
    world.report("backup", TaskState::Complete, "");
    assert_eq!((&*world.finish(), &*world.images()), ("succeeded", "web=1"));
}

#[test]
fn a_run_that_outlasts_the_timeout_ends_the_wait_and_keeps_its_job() {
    let mut world = World::deployed("web=1");
    assert_eq!(world.deploy("web=2; cache=1; backup=stuck job minutely"), "succeeded");
    world.run_until(|world| !world.running("backup").is_empty());
    world.roll_back();
    let verdict = world.finish();
    assert!(
        verdict.starts_with("failed") && verdict.contains("`swarm service rm backup`"),
        "{verdict}"
    );
    assert_eq!((&*world.images(), world.running("backup")), ("backup=stuck web=1", vec!["stuck"]));
    world.roll_back();
    world.run_for(20);
    assert_eq!(world.running("web"), ["1"], "a second attempt has the same target");
}

#[test]
fn no_rollback_returns_to_a_rejected_canary() {
    let mut world = World::deployed("web=1");
    world.start("web=2 canary", Service);
    world.run_for(10);
    world.roll_back();
    assert_eq!(world.finish(), "succeeded");
    let rejected = Some(RevisionError::RejectedCanary { number: 2, service: "web".into() });
    assert_eq!(plan_rollback(&world.view(), "shop", Some(2)).err(), rejected);
    assert_eq!(
        restored_spec(&world.state, world.state.service_named("web").unwrap(), Some(2)).err(),
        rejected
    );

    let mut world = World::deployed("cache=1; web=1 started:cache");
    world.start("cache=bad canary reverts; web=1 wanted:cache", Service);
    assert!(
        world.finish().starts_with("failed service cache: canary rolled back"),
        "{}",
        world.finish()
    );
}

#[track_caller]
fn expect_rollback_with_rotation(mut world: World) {
    assert_eq!(world.secret_versions("web"), [2, 1]);
    world.roll_back();
    assert_eq!(world.finish(), "succeeded");
    world.run_for(30);
    assert_eq!(world.images(), "other=1 web=1");
    assert_eq!(
        (world.secret_versions("other"), world.secret_versions("web")),
        (vec![2], vec![2, 1])
    );
    world.roll_back_service("web");
    assert_eq!(
        world.secret_versions("web"),
        [1],
        "the rejection of the rotation's own canary lasts"
    );
}

#[test]
fn the_canary_of_a_rotation_does_not_change_the_target_of_a_rollback() {
    let mut world = World::with_secret();
    for file in ["other=1 secret; web=1 secret canary", "other=2 secret; web=1 secret canary"] {
        assert_eq!(world.deploy(file), "succeeded");
    }
    world.rotate_secret();
    expect_rollback_with_rotation(world);
}

#[test]
fn a_rollback_after_a_rejected_canary_keeps_the_rotation() {
    let mut world = World::with_secret();
    assert_eq!(world.deploy("other=1 secret; web=1 secret canary"), "succeeded");
    world.start("other=2 secret; web=2 secret canary", Service);
    world.run_for(30);
    world.rotate_secret();
    world.roll_back_service("web");
    expect_rollback_with_rotation(world);
}

#[test]
fn a_deployment_fails_only_when_the_former_spec_has_served_for_a_while() {
    let mut world = World::deployed("web=1");

    assert!(world.deploy("web=bad").starts_with("failed service web: update rolled back"));

    let serving = world.state.tasks().find_map(|task| task.available_since());
    let uptime = world.now().since(serving.expect("a task serves"));
    assert!(uptime.as_secs() >= 5, "{uptime:?}");
}

#[test]
fn a_port_returns_to_its_service_if_the_new_holder_rolls_back() {
    for (image, holder, images) in [("bad", "web", "api=1 web=1"), ("2", "api", "api=2 web=2")] {
        let mut world = World::deployed("web=1 port; api=1");

        let verdict = world.deploy(&format!("web=2; api={image} port"));

        let service = world.state.service_named(holder).expect("the service exists");
        assert_eq!(service.current.spec.claimed_ports().count(), 1, "{verdict}");
        assert_eq!(world.images(), images);
        assert_eq!(verdict.ends_with("service web serves its port again"), holder == "web");
    }
}
