//! Tests what a failed update does if its spec names no failure action.

use super::*;
use crate::{sidecars::sidecar_of, world::label};
use swarm_planner::{failure_policy::failure_action, pending_rollbacks::list_rollback_users};
use swarm_types::{
    claims::DISPOSABLE_LABEL, members::QUORUM_LABEL, sidecar::SIDECAR_VOLUMES_LABEL,
    volumes::STICKY_LABEL,
};

type Edit = fn(&mut ServiceSpec);

fn add_mount(spec: &mut ServiceSpec, kind: MountType, source: &str, read_only: bool) {
    let target = "/data".to_owned();
    let mount = Mount { kind, source: source.to_owned(), target, read_only, ..Mount::default() };
    spec.task_template.container_spec.get_or_insert_default().mounts.push(mount);
}

fn with_volume(spec: &mut ServiceSpec) {
    add_mount(spec, MountType::Volume, "data", false);
}

fn action_of(world: &World, service: &str) -> FailureAction {
    failure_action(&world.state, world.get(service))
}

/// The new task of `web.1` runs, and the update still monitors it.
fn updating(world: World) -> World {
    let mut world = world.settled();
    world.advance(60);
    world.image("web", "broken");
    world.settle();
    world
}

fn with_sidecar() -> World {
    World::with_nodes(1).service("web", 1).service_with("log", 1, sidecar_of("web", 0))
}

#[test]
fn the_only_replica_serves_again_after_an_update_that_crashes() {
    let crashes: [fn(&mut World); 2] =
        [|world| world.report("web.1", TaskState::Failed), |world| world.report_crash("web.1")];
    for crash in crashes {
        let mut world = updating(World::with_nodes(1).service("web", 1));
        let old = world.get("web").previous.as_ref().expect("the update keeps it").template;

        crash(&mut world);
        world.settle_for(10);

        assert_eq!(world.update_status("web"), "rollback_completed: rollback completed");
        let serving = world.newest("web.1");
        assert!(serving.is_available() && serving.spec == old, "{}", world.tasks("web"));
    }
}

#[test]
fn only_data_that_the_service_writes_makes_it_pause() {
    let with_data: [Edit; 3] = [
        with_volume,
        |spec| add_mount(spec, MountType::Bind, "/srv/db", false),
        |spec| label(QUORUM_LABEL, "majority")(spec),
    ];
    let without_data: [Edit; 5] = [
        |spec| add_mount(spec, MountType::Volume, "data", true),
        |spec| add_mount(spec, MountType::Bind, "/var/log", false),
        |spec| add_mount(spec, MountType::Bind, "/var/run/docker.sock", false),
        |spec| {
            with_volume(spec);
            label(DISPOSABLE_LABEL, "/data")(spec);
        },
        |spec| {
            with_volume(spec);
            label(STICKY_LABEL, "false")(spec);
        },
    ];

    for (edits, expected) in
        [(&with_data[..], FailureAction::Pause), (&without_data[..], FailureAction::Rollback)]
    {
        for (index, edit) in edits.iter().enumerate() {
            let worlds = [
                World::with_nodes(1).service_with("web", 1, *edit),
                World::with_nodes(1).service_with("web", 3, *edit),
                World::with_nodes(1).global_with("web", *edit),
            ];
            for mut world in worlds {
                world.image("web", "image:2");

                assert_eq!(action_of(&world, "web"), expected, "case {index}");
            }
        }
    }
}

#[test]
fn a_service_with_data_pauses_even_if_the_update_drops_the_mount() {
    let mut world = World::with_nodes(1).service_with("web", 1, with_volume).settled();
    world.advance(60);
    world.update("web", |spec| {
        spec.task_template.container_spec.get_or_insert_default().mounts.clear();
    });
    world.settle();

    world.report("web.1", TaskState::Failed);
    world.step();

    assert!(world.update_status("web").starts_with("paused"), "{}", world.update_status("web"));
}

#[test]
fn a_write_in_a_volume_of_the_image_makes_the_update_pause() {
    let mut world = updating(World::with_nodes(1).service("web", 1));

    world.report_change(&world.newest("web.1"), |mut status| {
        status.container_status.get_or_insert_default().has_image_volume = true;
        status.state = TaskState::Failed;
        status
    });
    world.step();

    assert!(world.update_status("web").starts_with("paused"), "{}", world.update_status("web"));
}

#[test]
fn a_program_that_runs_once_does_not_run_its_old_version_again() {
    let once = restart(RestartCondition::None, Duration::ZERO, 0);
    let mut world = World::with_nodes(1).service_with("web", 1, once).settled();
    world.report("web.1", TaskState::Complete);
    let mut world = updating(world);

    world.report("web.1", TaskState::Complete);
    world.settle_for(10);

    assert!(world.update_status("web").starts_with("paused"), "{}", world.update_status("web"));
    assert_eq!(world.running("web"), 0);
}

#[test]
fn a_new_service_a_scaling_and_a_manual_canary_do_not_roll_back() {
    let mut world = World::with_nodes(2).service("web", 1).settled();
    let of_creation = action_of(&world, "web");

    world.scale("web", 2);
    let of_scaling = action_of(&world, "web");

    world.update("web", label("swarm.canary", "1"));
    world.image("web", "image:2");
    world.settle();
    let of_canary = action_of(&world, "web");
    world.promote("web").expect("the canary runs");

    assert_eq!([of_creation, of_scaling, of_canary], [FailureAction::Pause; 3]);
    assert_eq!(action_of(&world, "web"), FailureAction::Rollback);
}

#[test]
fn the_defaults_that_a_client_writes_back_name_no_action() {
    let mut world = World::with_nodes(1).service("web", 1).settled();

    world.update("web", |spec| *spec = swarm_specs::insert_defaults(spec));
    world.image("web", "image:2");

    assert_eq!(action_of(&world, "web"), FailureAction::Rollback);
}

#[test]
fn the_objects_of_the_previous_spec_stay_until_the_new_tasks_run() {
    let mut world = World::with_nodes(1).service("web", 2).settled();
    let count_users = |world: &World| list_rollback_users(&world.state, |_| true).len();
    world.image("web", "image:2");
    world.step();
    assert_eq!(count_users(&world), 1);

    world.settle();

    assert_eq!(world.update_status("web"), "updating: update in progress");
    assert_eq!(count_users(&world), 0);
}

#[test]
fn a_sidecar_has_the_data_of_its_primary_only_if_it_may_write_there() {
    for (access, expected) in [("ro", FailureAction::Rollback), ("rw", FailureAction::Pause)] {
        let mut world = with_sidecar();
        world.update("web", with_volume);

        world.update("log", label(SIDECAR_VOLUMES_LABEL, access));

        assert_eq!(action_of(&world, "log"), expected, "{access}");
    }
}

#[test]
fn a_crashing_sidecar_rolls_back_the_update_of_its_primary() {
    let crashes: [fn(&mut World); 2] =
        [|world| world.report("log.1", TaskState::Failed), |world| world.report_crash("log.1")];
    for crash in crashes {
        let mut world = updating(with_sidecar());
        let sidecar = world.newest("log.1").id;

        crash(&mut world);
        world.step();

        let reason = format!("because task {sidecar} of its sidecar log has failed");
        let expected = format!("rollback_started: update rolled back {reason}");
        assert_eq!(world.update_status("web"), expected);
    }
}

#[test]
fn a_sidecar_stops_no_rollback_and_its_exit_with_0_fails_no_update() {
    let mut completed = updating(with_sidecar());
    let mut returning = updating(with_sidecar());
    returning.advance(1);
    returning.rollback("web");
    returning.settle();

    completed.report("log.1", TaskState::Complete);
    completed.settle_for(10);
    returning.report("log.1", TaskState::Failed);
    returning.settle_for(10);

    assert_eq!(completed.update_status("web"), "completed: update completed");
    assert_eq!(returning.update_status("web"), "rollback_completed: rollback completed");
}

#[test]
fn a_crashing_sidecar_rolls_back_an_automatic_canary() {
    let mut world = with_sidecar();
    world.update("web", label("swarm.canary", "1"));
    world.update("web", label("swarm.canary.auto", "1m"));
    let mut world = updating(world);

    world.report("log.2", TaskState::Failed);
    world.step();

    let status = world.update_status("web");
    assert!(status.starts_with("rollback") && status.contains("its sidecar log"), "{status}");
}

#[test]
fn a_health_check_prolongs_the_monitor_only_while_slots_remain() {
    let policy = |spec: &mut ServiceSpec| {
        configure(|config| config.delay = seconds(60))(spec);
        spec.task_template.container_spec.get_or_insert_default().healthcheck =
            Some(HealthConfig::default());
    };

    for (replicas, expected) in [(1, "completed"), (2, "rollback")] {
        let mut world = updating(World::with_nodes(1).service_with("web", replicas, policy));
        world.settle_for(30);

        world.report("web.1", TaskState::Failed);
        world.step();

        let status = world.update_status("web");
        assert!(status.starts_with(expected), "{replicas}: {status}");
    }
}

#[test]
fn a_rollback_keeps_a_later_scaling_and_undoes_the_count_of_its_update() {
    for (of_update, scaled, expected) in [(3, Some(5), 5), (3, Some(2), 2), (4, None, 3)] {
        let mut world = World::with_nodes(1).service("web", 3).settled();
        world.advance(60);
        world.update("web", |spec| {
            spec.task_template.container_spec.get_or_insert_default().image = "broken".into();
            spec.mode.replicated.get_or_insert_default().replicas = Some(of_update);
        });
        world.settle();
        if let Some(count) = scaled {
            world.scale("web", count);
            world.settle();
        }

        world.report("web.1", TaskState::Failed);
        world.settle_for(20);

        assert_eq!(world.update_status("web"), "rollback_completed: rollback completed");
        assert_eq!(world.running("web"), expected, "{}", world.tasks("web"));
    }
}
