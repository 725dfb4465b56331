use crate::world::World;
use swarm_deploy::{plan_rollback, stack_history};
use swarm_types::deploy::RollbackScope::{Service, Stack};

fn lines(world: &World) -> Vec<String> {
    let revisions = stack_history(&world.view(), "shop").into_iter();
    revisions
        .map(|revision| {
            format!(
                "{} {} {}: {}",
                revision.number, revision.created_by, revision.outcome, revision.description
            )
        })
        .collect()
}

fn default_target(world: &World) -> Option<u64> {
    plan_rollback(&world.view(), "shop", None).ok().map(|(number, _)| number)
}

#[test]
fn an_unchanged_spec_or_count_is_no_revision() {
    let mut world = World::deployed("web=1");
    assert_eq!(default_target(&world), None);
    for file in ["web=2", "web=2", "web=2 x3"] {
        assert_eq!(world.deploy(file), "succeeded");
    }
    assert_eq!(lines(&world), ["2 ann succeeded: changed web", "1 ann succeeded: created"]);
    assert_eq!(
        (
            default_target(&world),
            world.running("web").len(),
            world.state.stacks().revisions().count()
        ),
        (Some(1), 3, 2)
    );
    world.update("web=fix");
    assert_eq!(default_target(&world), Some(2));
}

#[test]
fn the_history_is_bounded_and_keeps_the_last_good_revision() {
    for (padding, kept) in [(0, 10), (2 << 20, 4)] {
        let mut world = World::deployed("db=1; web=1");
        for number in 0..=kept {
            world.start(
                &format!("db=stuck; web=v{number}{} healthy:db", "x".repeat(padding)),
                Service,
            );
        }
        assert_eq!(
            (lines(&world).len(), world.state.stacks().revisions().count(), default_target(&world)),
            (kept, kept, Some(1))
        );
    }
}

#[test]
fn a_stack_returns_to_what_really_ran() {
    let mut world = World::deployed("db=1; web=1");
    world.update("db=fix");
    world.run_for(20);
    world.start("db=2; web=bad reverts", Stack);
    assert!(
        world.finish().starts_with("rolled back service web: update rolled back"),
        "{}",
        world.finish()
    );
    assert_eq!([world.running("db"), world.running("web")], [["fix"], ["1"]]);
    assert_eq!(
        lines(&world)[..2],
        [
            "3 ann rolled back: changed db, web",
            "2 bob succeeded: changed db outside a stack deployment"
        ]
    );
}

#[test]
fn a_completed_update_or_rollback_whose_tasks_all_fail_is_no_success() {
    for files in [["web=1", "web=unhealthy continues"], ["web=unhealthy", "web=bad canary reverts"]]
    {
        let mut world = World::new();
        for file in files {
            world.update(file);
            world.run_for(40);
        }
        let web = world.state.service_named("web").unwrap();
        assert!(web.update.as_ref().unwrap().completed_at.is_some(), "{:?}", web.update);
        assert_eq!(
            swarm_planner::revisions::service_revisions(&world.state, web)[0]
                .api
                .outcome
                .to_string(),
            "failed"
        );
    }
}

#[test]
fn a_service_cannot_return_to_a_removed_secret() {
    let mut world = World::new();
    world.update("web=1 removed-secret; web=2");
    let error = swarm_deploy::restored_spec(
        &world.state,
        world.state.service_named("web").unwrap(),
        Some(1),
    )
    .unwrap_err();
    assert!(
        error.to_string().ends_with("a secret or config of service web was removed"),
        "{error}"
    );
}

#[test]
fn an_outside_change_that_does_not_listen_is_no_target_of_a_rollback() {
    let mut world = World::deployed("web=1");
    world.update("web=deaf");
    world.run_for(20);

    assert_eq!(world.deploy("web=2"), "succeeded");

    assert_eq!(lines(&world)[1], "2 bob failed: changed web outside a stack deployment");
    assert_eq!(default_target(&world), Some(1));
}

#[test]
fn an_outside_change_whose_task_still_starts_is_no_target_of_a_rollback() {
    for seconds in [0, 20] {
        let mut world = World::deployed("web=1");
        world.update("web=stuck");
        world.run_for(seconds);

        assert_eq!(world.deploy("web=2"), "succeeded");

        assert_eq!(lines(&world)[1], "2 bob superseded: changed web outside a stack deployment");
        assert_eq!(default_target(&world), Some(1));
    }
}

#[test]
fn a_failed_deployment_returns_past_an_outside_change_that_has_not_worked() {
    for image in ["deaf", "stuck"] {
        let mut world = World::deployed("web=1");
        world.update(&format!("web={image}"));
        world.run_for(20);

        world.start("web=bad pauses", Stack);
        let verdict = world.finish();

        assert!(verdict.starts_with("rolled back"), "{image}: {verdict}");
        assert_eq!(world.running("web"), ["1"], "{image}");
    }
}
