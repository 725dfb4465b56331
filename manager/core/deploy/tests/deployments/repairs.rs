//! Tests what the problems and the progress show after a failure, and the action that repairs it.

use crate::world::World;
use swarm_health::{Repair, RepairAction};
use swarm_types::{
    access::{Rights, UserRole},
    deploy::{RollbackScope, ServicePhase},
};

/// `api` runs the new release, and `web` has returned to the old one by itself.
fn after_mixed_deployment() -> World {
    let mut world = World::deployed("api=1; web=1");
    assert!(world.deploy("api=2; web=unhealthy reverts").starts_with("failed"));

    world.run_for(30);
    assert_eq!(world.images(), "api=2 web=1");
    world
}

fn repairs(world: &World) -> Vec<Option<Repair>> {
    world.problems(&world.view()).into_iter().map(|problem| problem.repair).collect()
}

#[test]
fn each_problem_of_a_failed_deployment_has_the_rollback_that_ends_all() {
    let mut world = after_mixed_deployment();
    let rollback = Repair {
        action: RepairAction::RollBackStack,
        name: "shop".into(),
        revision: Some(1),
        node: None,
        target: None,
    };
    assert_eq!(repairs(&world), [Some(rollback.clone()), Some(rollback)]);

    world.roll_back();

    assert_eq!((&*world.finish(), &*world.images()), ("succeeded", "api=1 web=1"));
    assert_eq!(repairs(&world), []);
}

#[test]
fn a_failed_first_deployment_needs_another_file() {
    let mut world = World::new();

    assert!(world.deploy("web=unhealthy").starts_with("failed"));

    let actions = Vec::from_iter(repairs(&world).into_iter().flatten().map(|own| own.action));
    assert_eq!(actions, [RepairAction::EditStack]);
}

#[test]
fn a_viewer_gets_the_advice_and_no_action() {
    let world = after_mixed_deployment();
    let mut view = world.view();
    view.principal.rights =
        Rights { role: UserRole::Viewer, stacks: ["shop".into()].into(), ..Rights::default() };

    let problems = world.problems(&view);

    assert_eq!(problems.len(), 2);
    for problem in problems {
        assert_eq!(problem.repair, None);
        assert!(problem.advice.ends_with("`swarm stack rollback shop` returns to revision 1."));
    }
}

#[test]
fn a_service_that_finishes_after_the_verdict_is_done() {
    let world = after_mixed_deployment();

    let phases = Vec::from_iter(world.deployment().services.iter().map(|service| service.phase));

    assert_eq!(phases, [ServicePhase::Done, ServicePhase::RolledBack]);
}

#[test]
fn a_canary_that_a_client_has_rejected_is_no_problem_of_its_service() {
    let mut world = World::deployed("web=1");
    world.start("web=2 canary", RollbackScope::Service);
    world.run_for(20);

    world.roll_back_service("web");

    let problems = world.problems(&world.view());
    assert!(problems.iter().all(|problem| problem.check == "deployment"), "{problems:?}");
}

#[test]
fn a_completed_rollback_keeps_its_cause() {
    for (image, cause) in [("deaf", "listens on 80, not on 81"), ("stuck", "did not run within")] {
        let mut world = World::deployed("web=1");
        world.update(&format!("web={image}"));

        world.run_for(700);

        let web = world.state.service_named("web").expect("the service exists");
        assert_eq!(web.update.as_ref().expect("an update").message, "rollback completed");
        let problems = world.problems(&world.view());
        assert!(problems[0].cause.contains(cause), "{problems:?}");
    }
}

#[test]
fn a_timeout_names_the_health_check_that_has_not_passed() {
    let mut world = World::deployed("web=1");

    let verdict = world.deploy("web=stuck");

    assert!(verdict.contains("it is starting: its health check has not passed"), "{verdict}");
}

#[test]
fn a_pause_for_data_says_why_nothing_rolls_back() {
    for (words, is_for_data) in [("data", true), ("data pauses", false), ("pauses", false)] {
        let mut world = World::deployed(&format!("db=1 {words}"));

        let verdict = world.deploy(&format!("db=unhealthy {words}"));

        assert_eq!(verdict.contains("converted its data"), is_for_data, "{verdict}");
        let problems = world.problems(&world.view());
        let of_tasks = problems.iter().find(|problem| problem.check == "tasks").expect("a problem");
        assert_eq!(of_tasks.cause.contains("converted its data"), is_for_data, "{of_tasks:?}");
    }
}

/// Each file has succeeded, and the image `bad` has stopped working since.
fn with_decayed_image(files: &[&str]) -> World {
    let mut world = World::new();
    world.is_cured = true;
    for file in files {
        assert_eq!(world.deploy(file), "succeeded");
    }

    world.run_for(30);
    world.is_cured = false;
    world
}

/// Returns the different commands of the problems.
fn commands(world: &World) -> Vec<String> {
    let problems = world.problems(&world.view()).into_iter();
    let mut commands = Vec::from_iter(problems.map(|problem| problem.command));
    commands.dedup();
    commands
}

#[test]
fn a_failed_rollback_is_advised_again_only_once_its_target_works() {
    for (files, command) in [
        (&["web=1", "web=bad", "web=3"][..], "swarm stack rollback --to 1 shop"),
        (&["web=bad", "web=3"], "swarm stack deploy -c FILE shop"),
        (&["db=1; web=bad", "db=2; web=bad", "db=2; web=3"], "swarm stack deploy -c FILE shop"),
    ] {
        let mut world = with_decayed_image(files);

        world.roll_back();
        assert!(world.finish().starts_with("failed"));
        world.run_for(30);
        assert_eq!(commands(&world), [command], "{files:?}");

        world.is_cured = true;
        world.run_for(600);
        assert_eq!(commands(&world), ["swarm stack rollback shop"], "{files:?}");
    }
}

#[test]
fn a_failed_rollback_explains_the_choice_of_a_revision_and_names_no_left_one() {
    let mut world = with_decayed_image(&["web=bad", "web=2"]);

    world.roll_back();
    assert!(world.finish().starts_with("failed"));
    world.run_for(30);

    let problems = world.problems(&world.view());
    let problem = problems.iter().find(|problem| problem.check == "deployment").expect("a problem");
    assert!(problem.advice.contains("`swarm stack rollback --to N shop`"), "{problem:?}");
    assert_eq!(commands(&world), ["swarm stack deploy -c FILE shop"]);
}

#[test]
fn a_paused_rollback_of_a_service_is_advised_only_once_it_can_resume() {
    let mut world = with_decayed_image(&["web=bad", "web=2"]);

    world.roll_back_service("web");
    let while_crashing = commands(&world);
    assert!(
        matches!(&while_crashing[..], [only] if !only.contains("rollback")),
        "{while_crashing:?}"
    );

    world.is_cured = true;
    world.run_for(600);
    assert_eq!(commands(&world), ["swarm service rollback web"]);
}

#[test]
fn a_failed_migration_is_no_problem_after_the_rollback() {
    let mut world = World::deployed("migrate=1 job once; web=1 completed:migrate");
    assert!(world.deploy("migrate=bad job once; web=2 completed:migrate").starts_with("failed"));
    assert!(world.problems(&world.view()).iter().any(|problem| problem.check == "tasks"));

    world.roll_back();

    assert_eq!(world.finish(), "succeeded");
    assert_eq!(repairs(&world), []);
}

#[test]
fn the_cause_of_a_rollback_does_not_repeat_its_title() {
    let mut world = World::deployed("web=1");
    world.keep_no_history();
    world.update("web=bad");

    world.run_for(60);

    let problems = world.problems(&world.view());
    assert!(!problems[0].cause.contains("rolled back"), "{problems:?}");
}
