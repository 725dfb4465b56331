//! Tests the verdict for the commands that wait for one service.

use crate::world::World;
use std::collections::BTreeSet;
use swarm_health::Selection;
use swarm_types::{
    Availability, NodeId, NodeState, TaskCause, TaskState, TaskStatus,
    deploy::{ProgressCause, RollbackScope, ServicePhase, ServiceProgress},
};

fn describe(progress: &ServiceProgress) -> String {
    let cause = progress.cause.map(|cause| format!(", {cause}")).unwrap_or_default();
    format!("{} {}/{}{cause}", progress.phase, progress.ready, progress.desired)
}

#[test]
fn a_new_service_is_done_only_if_it_serves() {
    for (file, expected, seconds) in [
        ("web=1", "done 1/1", 5..10),
        ("web=late", "done 1/1", 65..70),
        ("web=brief once", "done 1/1", 0..10),
        ("web=1 job", "done 1/1", 0..10),
        ("web=1 x0", "done 0/0", 0..1),
        ("web=bad", "failed 0/1, crashing", 10..40),
        ("web=bad once", "failed 0/1, not restarted", 0..10),
        ("web=deaf", "failed 0/1, not listening", 600..620),
        ("web=stuck", "failed 0/1, starting", 600..620),
        ("web=1 nowhere", "failed 0/1, no node", 600..620),
        ("web=1 global nowhere", "failed 0/0, no node", 600..620),
        ("web=1 global-job nowhere", "failed 0/1, no node", 600..620),
    ] {
        let mut world = World::new();
        world.update(file);

        let progress = world.await_verdict("web");

        assert_eq!(describe(&progress), expected, "{file}: {progress:?}");
        assert!(seconds.contains(&world.seconds), "{file}: {} s", world.seconds);
    }
}

#[test]
fn a_missing_port_is_named_after_a_few_seconds() {
    let mut world = World::new();
    let since = world.now();
    world.update("web=deaf");

    world.run_until(|world| world.running("web").len() == 1);
    let at_start = world.progress("web", since);
    world.run_for(3);

    assert_eq!(at_start.cause, Some(ProgressCause::Starting));
    assert_eq!(world.progress("web", since).message, "the task listens on 80, not on 81");
}

#[test]
fn a_broken_update_ends_with_the_former_spec_serving() {
    for image in ["bad", "deaf", "stuck"] {
        let mut world = World::deployed("web=1");
        world.update(&format!("web={image}"));

        let progress = world.await_verdict("web");

        assert_eq!(describe(&progress), "rolled back 1/1", "{image}");
        assert_eq!(world.running("web"), ["1"], "{image}");
    }
}

#[test]
fn a_broken_update_returns_to_a_first_spec_only_if_that_has_been_ready() {
    for (first, phase, images) in [
        ("web=deaf", ServicePhase::Failed, "web=bad"),
        ("web=1 nowhere", ServicePhase::Failed, "web=bad"),
        ("web=stuck", ServicePhase::Failed, "web=bad"),
        ("web=late", ServicePhase::RolledBack, "web=late"),
        ("web=slow", ServicePhase::RolledBack, "web=slow"),
    ] {
        let mut world = World::new();
        world.update(first);
        world.run_for(100);

        world.update("web=bad");
        let progress = world.await_verdict("web");

        assert_eq!(progress.phase, phase, "{first}: {progress:?}");
        assert_eq!(world.images(), images, "{first}");
    }
}

#[test]
fn an_update_does_not_pass_a_task_that_does_not_listen() {
    let mut world = World::deployed("web=1 x3");

    world.update("web=deaf x3");
    world.run_for(300);

    let mut running = world.running("web");
    running.sort_unstable();
    assert_eq!(running, ["1", "1", "deaf"]);
}

#[test]
fn a_deployment_that_does_not_listen_at_its_timeout_rolls_back() {
    let mut world = World::deployed("web=1");

    let outcome = world.deploy("web=deaf");

    assert!(
        outcome.starts_with("failed") && outcome.ends_with("listens on 80, not on 81"),
        "{outcome}"
    );
    assert_eq!(world.running("web"), ["1"]);
}

#[test]
fn the_label_of_a_timeout_replaces_that_of_the_deployment() {
    for (label, seconds) in [("30m", 1800..1830), ("1m", 60..90)] {
        let mut world = World::new();

        let outcome = world.deploy(&format!("web=deaf timeout:{label}"));

        assert!(outcome.ends_with("listens on 80, not on 81"), "{outcome}");
        assert!(seconds.contains(&world.seconds), "{label}: {} s", world.seconds);
    }
}

#[test]
fn a_scaling_waits_for_the_stop_of_the_surplus() {
    let mut world = World::deployed("web=1 x3");
    world.update("web=1");

    let progress = world.await_verdict("web");

    assert_eq!(describe(&progress), "done 1/1");
    assert_eq!(world.running("web"), ["1"]);
}

#[test]
fn a_dependency_must_work_also_behind_a_migration() {
    let deployed =
        World::deployed("db=1 on-failure; migrate=1 job healthy:db; web=1 completed:migrate");
    assert_eq!(describe(&deployed.progress("web", deployed.now())), "done 1/1");

    for (change, expected) in [
        ("db=1 x0", "has no replicas"),
        ("db=bad continues", "does not run"),
        ("exit", "has stopped"),
        ("remove", "does not exist"),
    ] {
        let mut world = deployed.clone();
        match change {
            "exit" => world.report("db", TaskState::Complete, ""),
            "remove" => world.remove("db"),
            file => world.update(file),
        }

        world.run_until(|world| world.progress("web", world.now()).phase == ServicePhase::Failed);

        let message = world.progress("web", world.now()).message;
        assert!(message.starts_with(&format!("web depends on db, which {expected}")), "{message}");
        world.update("web=1 x0");
        assert_eq!(describe(&world.await_verdict("web")), "done 0/0", "it needs nothing");
    }
}

#[test]
fn a_starting_dependency_is_awaited() {
    let mut world = World::deployed("db=1; web=1 healthy:db");
    let since = world.now();

    world.update("db=slow");
    world.run_for(30);

    assert_eq!(describe(&world.progress("web", since)), "updating 1/1, dependency");
    assert_eq!(describe(&world.await_verdict("web")), "done 1/1");
}

#[test]
fn only_a_required_server_of_the_deployed_spec_counts() {
    let mut world = World::deployed(
        "cache=1; off=1 x0; init=brief once; web=1 wanted:cache started:off started:init",
    );

    world.remove("cache");
    assert_eq!(describe(&world.await_verdict("web")), "done 1/1");

    assert!(world.deploy("db=unhealthy once; web=2 healthy:db").starts_with("failed"));
    assert_eq!(describe(&world.await_verdict("web")), "done 1/1");
}

#[test]
fn a_slot_is_dead_in_any_state_until_the_planner_will_change_it() {
    for cause in ["failure", "drain", "down"] {
        let mut world = World::deployed("shop_web=1 once; shop_log=1 beside:web; other=1");
        match cause {
            "failure" => world.report("shop_web", TaskState::Failed, "exit 1"),
            "drain" => world.edit_nodes(|node| node.spec.availability = Availability::Drain),
            _ => world.edit_nodes(|node| node.status.state = NodeState::Down),
        }
        world.run_for(10);

        let repairs =
            ["shop_web", "shop_log", "other"].map(|name| world.progress(name, world.now()).repair);

        let repair = "`swarm service update --force shop_web` starts it again.";
        assert_eq!(repairs, [repair, repair, ""], "{cause}");
        for change in ["shop_web=2 once", "shop_web=1 once x0"] {
            let mut world = world.clone();
            world.update(change);
            let phase = world.progress("shop_web", world.now()).phase;
            assert_ne!(phase, ServicePhase::Failed, "{cause}, {change}");
        }
    }
}

#[test]
fn a_rollback_rejects_a_version_until_the_next_one() {
    let count_rejected = |world: &World| world.progress("web", world.now()).rejected_payloads.len();
    let mut world = World::with_secret();
    assert_eq!(world.deploy("web=1 secret canary"), "succeeded");

    world.rotate_secret();
    assert_eq!(count_rejected(&world), 0);
    world.roll_back_service("web");
    assert_eq!(count_rejected(&world), 1);
    world.rotate_secret();
    assert_eq!(count_rejected(&world), 0);
}

#[test]
fn a_global_dependency_without_an_available_node_is_not_awaited() {
    let mut world = World::deployed("db=1 global; web=brief once healthy:db");

    world.edit_nodes(|node| node.spec.availability = Availability::Drain);
    world.run_for(10);

    let progress = world.progress("web", world.now());
    assert_eq!(progress.phase, ServicePhase::Failed);
    assert_eq!(progress.message, "web depends on db, which has no suitable node.");
}

#[test]
fn a_constraint_that_excludes_the_data_is_reported_while_the_deployment_waits() {
    let mut world = World::deployed("db=1 data");

    world.start("db=1 data nowhere", RollbackScope::Stack);
    world.run_for(5);

    let db = &world.deployment().services[0];
    assert_eq!(db.cause, Some(ProgressCause::ApartFromData));
    assert!(db.message.contains("/srv is on node"), "{db:?}");
    assert_eq!(describe(&world.progress("db", world.now())), "failed 0/1, apart from data");
    assert!(!world.is_finished());
}

#[test]
fn a_constraint_without_data_is_no_failure_at_once() {
    let mut world = World::deployed("web=1");

    world.start("web=1 nowhere", RollbackScope::Stack);
    world.run_for(5);

    assert_eq!(world.deployment().services[0].cause, Some(ProgressCause::NoNode));
    assert_eq!(describe(&world.progress("web", world.now())), "updating 0/1, no node");
}

#[test]
fn the_failures_before_the_command_do_not_count() {
    let mut world = World::new();
    world.update("web=bad");
    assert_eq!(describe(&world.await_verdict("web")), "failed 0/1, crashing");

    world.is_cured = true;

    assert_eq!(describe(&world.await_verdict("web")), "done 1/1");
}

#[test]
fn a_crash_loop_fails_without_a_task_history() {
    let mut world = World::new();
    world.keep_no_history();
    world.update("web=bad");

    let progress = world.await_verdict("web");

    assert_eq!(describe(&progress), "failed 0/1, crashing");
}

#[test]
fn an_exit_with_0_fails_only_a_program_that_must_keep_running() {
    for (file, expected) in [
        ("web=brief", "failed 0/1, crashing"),
        ("web=brief once port", "failed 0/1, not restarted"),
        ("web=brief on-failure", "done 1/1"),
        ("web=brief hourly", "done 1/1"),
    ] {
        let mut world = World::new();
        world.update(file);

        let progress = world.await_verdict("web");

        assert_eq!(describe(&progress), expected, "{file}");
    }
}

#[test]
fn an_update_blames_no_task_for_the_end_of_its_period() {
    let mut world = World::deployed("backup=brief hourly continues");
    world.update("backup=brief2 hourly continues");

    let progress = world.await_verdict("backup");

    assert_eq!((describe(&progress).as_str(), progress.failed_task), ("done 1/1", None));
}

#[test]
fn an_exit_after_docker_stop_fails_although_the_program_may_exit() {
    let mut world = World::deployed("web=1 once");
    let cause = TaskCause { client_stopped: true, ..TaskCause::default() }.into_field();

    world.report_with("web", |status| TaskStatus {
        state: TaskState::Complete,
        cause: cause.clone(),
        ..status
    });
    world.run_for(2);

    let ServiceProgress { phase, cause, .. } = world.progress("web", world.now());
    assert_eq!((phase, cause), (ServicePhase::Failed, Some(ProgressCause::NotRestarted)));
}

#[test]
fn only_a_broken_sidecar_beside_a_task_fails_its_primary() {
    for (file, expected) in [
        ("shop_web=1; shop_log=1 beside:web", "done 1/1"),
        ("shop_web=1; shop_log=bad beside:web", "failed 1/1, sidecar"),
        ("shop_web=1 x0; shop_log=bad beside:web", "done 0/0"),
    ] {
        let mut world = World::new();
        world.update(file);

        let progress = world.await_verdict("shop_web");

        assert_eq!(describe(&progress), expected, "{file}");
    }
}

#[test]
fn a_scaling_during_a_broken_update_ends_with_the_pause() {
    let mut world = World::deployed("web=1 x3");
    world.update("web=bad pauses");

    let ServiceProgress { phase, cause, .. } = world.await_verdict("web");

    assert_eq!((phase, cause), (ServicePhase::Failed, Some(ProgressCause::UpdatePaused)));
}

#[test]
fn a_global_service_needs_no_task_on_a_node_that_it_has_left() {
    let mut world = World::deployed("web=1 global");

    world.edit_nodes(|node| {
        if node.id == NodeId::from_random([1; 16]) {
            node.spec.availability = Availability::Drain;
        }
    });
    world.run_until(|world| world.running("web").len() == 1);

    assert_eq!(describe(&world.progress("web", world.now())), "done 1/1");
}

#[test]
fn a_drained_slot_is_done_only_if_its_successor_works() {
    let slots = BTreeSet::from([2]);
    let moved = Selection::Slots(&slots);

    for (works, expected) in [(true, "done 1/1"), (false, "failed 0/1, crashing")] {
        let mut world = World::new();
        world.is_cured = true;
        assert_eq!(world.deploy("web=bad x3"), "succeeded");

        world.edit_nodes(|node| node.spec.availability = Availability::Drain);
        world.run_until(|world| world.running("web").is_empty());
        let since = world.now();
        let judge = |world: &World| world.progress_of("web", moved, since);
        world.run_for(2);
        assert_eq!(describe(&judge(&world)), "updating 0/1, no node");

        world.is_cured = works;
        world.edit_nodes(|node| node.spec.availability = Availability::Active);
        world.run_until(|world| judge(world).phase != ServicePhase::Updating);
        assert_eq!(describe(&judge(&world)), expected);
    }
}

#[test]
fn the_verdict_on_one_node_of_a_global_service_ignores_the_others() {
    let first = NodeId::from_random([1; 16]);
    let set_availability = |world: &mut World, availability: Availability| {
        world.edit_nodes(|node| {
            if node.id == first {
                node.spec.availability = availability;
            }
        });
    };

    for (works, expected) in [(true, "done 1/1"), (false, "failed 0/1, crashing")] {
        let mut world = World::new();
        world.is_cured = true;
        assert_eq!(world.deploy("web=bad global"), "succeeded");
        let other = world
            .state
            .nodes()
            .map(|node| node.id())
            .find(|id| *id != first)
            .expect("the world has two nodes");

        set_availability(&mut world, Availability::Drain);
        world.run_until(|world| world.running("web").len() == 1);
        let since = world.now();
        let judge =
            |world: &World, id: NodeId| world.progress_of("web", Selection::Node(id), since);
        assert_eq!(describe(&judge(&world, first)), "done 0/0");

        set_availability(&mut world, Availability::Active);
        assert_eq!(judge(&world, first).phase, ServicePhase::Updating);
        assert_eq!(describe(&judge(&world, other)), "done 1/1");

        world.is_cured = works;
        world.run_until(|world| judge(world, first).phase != ServicePhase::Updating);
        assert_eq!(describe(&judge(&world, first)), expected);
    }
}

#[test]
fn no_rollback_follows_a_success() {
    type Wait = fn(&mut World, &str);
    let command: Wait = |world, file| {
        world.seconds = 0;
        world.update(file);
        assert_eq!(describe(&world.await_verdict("web")), "done 1/1");
    };
    let deployment: Wait = |world, file| assert_eq!(world.deploy(file), "succeeded");
    let with_fallback: Wait = |world, file| {
        world.start(file, RollbackScope::Stack);
        assert_eq!(world.finish(), "succeeded");
    };

    // The default health check needs 120 s to fail.
    for (wait, file, seconds) in [
        (command, "web=2 checked", 5..20),
        (deployment, "web=2 checked", 5..20),
        (command, "web=2 checked reverts", 120..140),
        (with_fallback, "web=2 checked", 120..140),
    ] {
        let mut world = World::deployed("web=1");
        wait(&mut world, file);
        assert!(seconds.contains(&world.seconds), "{file}: {} s", world.seconds);

        world.report("web", TaskState::Failed, "unhealthy");
        world.run_for(20);

        assert_eq!(world.images(), "web=2", "{file}");
    }
}
