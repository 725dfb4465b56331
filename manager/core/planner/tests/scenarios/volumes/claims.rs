//! Tests that data has one home and one writer, also without the sticky label.

use super::*;
use swarm_planner::orchestrator::restart_permit;
use swarm_types::{
    claims::{CopyCondition, CopyReport, DISPOSABLE_LABEL, SHARED_LABEL},
    volumes::WRITERS_LABEL,
};

pub(super) fn bind(source: &str) -> impl FnOnce(&mut ServiceSpec) {
    let mount = Mount {
        kind: MountType::Bind,
        source: source.into(),
        target: "/data".into(),
        ..Mount::default()
    };
    |spec| spec.task_template.container_spec.get_or_insert_default().mounts.push(mount)
}

fn job() -> ServiceMode {
    ServiceMode { replicated_job: Some(ReplicatedJob::default()), ..ServiceMode::default() }
}

/// Runs `db.1` on n1, which has more tasks than n2.
fn crowded(spec: impl FnOnce(&mut ServiceSpec)) -> World {
    World::with_nodes(2)
        .service_with("db", 1, spec)
        .settled()
        .service_with("web", 2, constrain(&["node.hostname==n1"]))
        .settled()
}

fn problems(world: &World) -> Vec<String> {
    unsettled_copies(&world.state).into_iter().map(|copy| copy.cause).collect()
}

fn report(world: &mut World, node: &str, condition: CopyCondition) {
    let node = world.node_id(node);
    let claim = claimed_copies(&world.state)[&node][0].clone();
    let report = CopyReport::new(claim.name, claim.recorded_at, condition);
    world.commit(Actor::Planner, record_conditions(&world.state, node, &[report], world.now));
}

#[test]
fn only_the_writer_of_hidden_network_storage_needs_a_manager_for_a_restart() {
    for (condition, needs_manager) in
        [(CopyCondition::Present, false), (CopyCondition::Exempt, true)]
    {
        let ordinary = World::with_nodes(2).service_with("db", 1, mount("data")).settled();
        let kept = World::with_nodes(2).service_with("db", 1, sticky("data")).settled();
        for mut world in [ordinary, kept] {
            report(&mut world, "n1", condition);

            let permit = restart_permit(&world.state, &world.newest("db.1"));

            assert_eq!(permit.map(|permit| permit.needs_manager), Some(needs_manager));
        }
    }
}

#[test]
fn a_renamed_service_starts_on_the_data_after_its_former_writer() {
    for mut world in [crowded(sticky("data")), crowded(mount("data"))] {
        world.remove("db");
        let mut world = world.service_with("store", 1, mount("data"));
        world.step();
        assert_eq!(
            world.newest("store.1").status.err,
            "volume data is on node n1, where its former writer has yet to stop"
        );
        assert_eq!(location(&mut world, "store.1"), "n1");
        assert_eq!(problems(&world), [""; 0]);
    }
}

/// Writes one service of a file as `docker stack deploy` does.
fn deploy_service(world: &mut World, name: &str, connection: u64) {
    let mut spec =
        ServiceSpec { name: name.to_owned(), ..ServiceSpec::clone(&world.get("db").current.spec) };
    spec.labels.extend(
        [STACK_LABEL, STACK_IMAGE_LABEL].map(|label| (label.to_owned(), "shop".to_owned())),
    );
    let mut changes = match world.state.service_named(name) {
        Some(stored) => update_service(stored, spec, world.now, &mut world.ids),
        None => new_service(spec, world.now, &mut world.ids).1,
    };
    track_writers(&world.state, &mut changes, connection);
    world.commit(Actor::Operator, changes);
}

#[test]
fn a_service_that_the_docker_cli_has_renamed_waits_until_the_old_one_has_ended() {
    let cures: [fn(&mut World); 2] = [|world| world.remove("db"), |world| world.scale("db", 0)];
    for cure in cures {
        let mut world = database();
        // The operator returns to the old file, and then tries again.
        for (connection, name) in (1..).zip(["db", "store", "db", "store"]) {
            deploy_service(&mut world, name, connection);
        }
        assert_waits(
            &mut world,
            "store.1",
            "volume data has the writer db, which the stack file lacks",
        );
        world.report("db.1", TaskState::Failed);
        assert_waits(&mut world, "store.1", "volume data has the writer db");
        world.settle_for(6);
        cure(&mut world);
        world.step();
        assert_eq!(world.newest("store.1").node_id, None);
        assert_eq!(location(&mut world, "store.1"), "n1");
    }
}

#[test]
fn a_file_with_both_services_gets_two_writers_in_any_order() {
    for file in [["db", "files"], ["files", "db"]] {
        let mut world = database();
        deploy_service(&mut world, "db", 1);
        for name in file {
            deploy_service(&mut world, name, 2);
            world.settle();
        }
        assert_eq!(["db.1", "files.1"].map(|slot| location(&mut world, slot)), ["n1"; 2]);
    }
}

#[test]
fn two_services_swap_their_volumes_without_a_second_writer() {
    let mut world = World::with_nodes(1)
        .service_with("a", 1, sticky("x"))
        .service_with("b", 1, sticky("y"))
        .settled();
    let old = world.newest("b.1");
    for (name, source) in [("a", "y"), ("b", "x")] {
        world.update(name, |spec| {
            spec.task_template.container_spec.get_or_insert_default().mounts[0].source =
                source.into()
        });
    }
    let first = world.newest("a.1");
    world.step();
    world.report("a.1", TaskState::Ready);
    world.step();
    world.report_task(&first, TaskState::Shutdown);
    world.step();
    assert_eq!(world.newest("a.1").desired_state, TaskState::Ready, "{old:?} still runs");
    assert_eq!(["a.1", "b.1"].map(|slot| location(&mut world, slot)), ["n1"; 2]);
}

#[test]
fn a_replica_never_joins_its_sibling_unless_the_mount_is_shared() {
    let mut world = World::with_nodes(3).service_with("db", 3, sticky("data")).settled();
    world.down("n3");
    assert!(location(&mut world, "db.3").ends_with("`swarm volume forget --node n3 data`"));
    assert!(matches!(
        adopt_volume(&world.state, "data", world.node("n1"), "n3", world.now),
        Err(VolumeError::Sibling { .. })
    ));
    world.commit(Actor::Operator, forget_volume(&world.state, "data", "n3", world.now).unwrap());
    assert_waits(&mut world, "db.3", "volume data has another replica as its writer");
    assert!(!location(&mut world, "db.3").contains(SHARED_LABEL));
    assert_eq!(preview_placement(&world.state, &[world.get("db").id]).failures.len(), 1);
    world.update("db", label(SHARED_LABEL, "/data"));
    assert_eq!(location(&mut world, "db.3"), "n1");
}

#[test]
fn the_label_for_writers_keeps_all_replicas_on_one_copy() {
    let writers = |value| label(swarm_types::volumes::WRITERS_LABEL, value);
    let mut world =
        World::with_nodes(3).service_with("db", 3, both(sticky("data"), writers("one"))).settled();
    assert_waits(&mut world, "db.2", "volume data has another replica as its writer: lower");
    world.update("db", writers("many"));
    assert_eq!(["db.1", "db.2", "db.3"].map(|slot| location(&mut world, slot)), ["n1"; 3]);
}

#[test]
fn a_helper_on_the_volume_does_not_let_the_database_write_twice() {
    let mut world = database().service_with("backup", 1, mount("data")).settled();
    world.scale("db", 2);
    assert_eq!(location(&mut world, "db.2"), "n2");
}

#[test]
fn members_share_no_copy_beside_another_sticky_writer() {
    let member = both(sticky("data"), label(swarm_types::members::QUORUM_LABEL, "majority"));
    let world = World::with_nodes(3).service_with("db", 1, member).settled();
    let mut world = world.service_with("backup", 1, sticky("data")).settled();

    world.scale("db", 2);

    assert_eq!(location(&mut world, "db.2"), "n2");
}

#[test]
fn a_canary_does_not_double_the_writer_of_a_sidecar() {
    let world = World::with_nodes(1).service("web", 1).service_with(
        "log",
        1,
        both(mount("data"), label("swarm.sidecar-of", "web")),
    );
    let mut world = world.settled();
    let mut spec = ServiceSpec::clone(&world.get("web").current.spec);
    label("swarm.canary", "1")(&mut spec);
    assert_eq!(
        check_canary_sidecars(&world.state, &spec),
        Err(CanaryError::LocalMount("/data".into()))
    );
    // An earlier release has accepted the pair.
    world.update("web", label("swarm.canary", "1"));
    world.image("web", "image:2");
    assert_waits(&mut world, "web.2", "volume data allows no canary");
}

#[test]
fn a_task_returns_to_its_data_unless_its_mount_is_exempt() {
    for (mut world, expected) in [
        (crowded(mount("data")), "n1"),
        (crowded(both(mount("data"), both(host_port(80), reserve_memory(5 * GIB)))), "n1"),
        (crowded(bind("/srv/db/")), "n1"),
        (crowded(bind("/var/run/docker.sock")), "n2"),
        (crowded(mount("scratch-{{.Task.ID}}")), "n2"),
        (crowded(both(mount("data"), label(DISPOSABLE_LABEL, "/data"))), "n2"),
        (crowded(both(bind("/mnt/nfs"), label(SHARED_LABEL, "/x, /data/"))), "n2"),
    ] {
        world.image("db", "image:2");
        for _ in 0..if expected == "n1" { 7 } else { 1 } {
            world.settle_for(6);
            assert_eq!(location(&mut world, "db.1"), expected);
            world.report("db.1", TaskState::Failed);
        }
        assert_eq!(problems(&world), [""; 0]);
    }
}

#[test]
fn a_node_that_has_only_lost_its_session_keeps_the_task() {
    let mut world = crowded(mount("data"));
    world.node_state("n1", NodeState::Unknown);
    world.image("db", "image:2");
    assert_waits(&mut world, "db.1", "volume data is on node n1, which is not ready");
}

#[test]
fn a_migration_without_the_label_finds_a_filled_volume() {
    let mut world = World::with_nodes(3);
    world.add_service("migrate", job(), mount("data"));
    let mut world = searched(world, &["n3"]).service_with("db", 1, sticky("data"));
    assert_eq!(["migrate.1", "db.1"].map(|slot| location(&mut world, slot)), ["n3"; 2]);
}

#[test]
fn data_that_stays_behind_is_named_until_a_move_brings_it() {
    const LEFT: &str =
        "db.1 starts on another node without the data in data, which stays on node n1";
    let mut world = crowded(both(mount("data"), constrain(&["node.hostname==n1"])));
    assert!(start(&mut world, "data", "n2").unwrap_err().contains("change them with --detach"));
    leave_files_behind(&mut world, |world| world.update("db", constrain(&["node.hostname==n2"])));
    assert_eq!(location(&mut world, "db.1"), "n2");
    for is_cancelled in [true, false] {
        assert_eq!(problems(&world), [LEFT]);
        start(&mut world, "data", "n2").unwrap();
        advance_to(&mut world, MovePhase::Finishing);
        world.settle_for(10);
        assert_eq!(world.running("db"), 0);
        if is_cancelled {
            world.commit(Actor::Operator, cancel_move(&world.state, "data", world.now).unwrap().1);
        } else {
            advance_to(&mut world, MovePhase::Completed);
        }
        assert_eq!(location(&mut world, "db.1"), "n2");
    }
    assert_eq!(problems(&world), [""; 0]);
}

#[test]
fn an_update_names_the_copy_that_one_of_several_replicas_leaves() {
    let spec = both(mount("data"), constrain(&["node.hostname==n1"]));
    let mut world = World::with_nodes(2).service_with("db", 2, spec).settled();

    world.update("db", constrain(&["node.hostname==n2"]));

    let forecast = preview_placement(&world.state, &[world.get("db").id]);
    let (_, warning) = &forecast.data_warnings[0];
    assert!(warning.contains("stays on node n1"), "{warning}");
}

#[test]
fn a_move_is_advised_only_for_a_copy_that_it_can_bring_to_its_replica() {
    for (replicas, can_move) in [(2, true), (3, false)] {
        // With two replicas a node is free, and with three the slot joins another replica.
        let mut world = World::with_nodes(3).service_with("web", replicas, mount("data")).settled();
        world.drain("n1");
        world.settle_for(10);
        let left = &world.state.volumes().named("data").unwrap().copies[&world.node_id("n1")];
        let slot = left.left_by.as_ref().and_then(|left| left.slot).expect("a slot has left n1");
        let target = location(&mut world, &format!("web.{slot}"));

        let advice = unsettled_copies(&world.state).remove(0).advice;

        let node = Arc::clone(world.node(&target));
        let moved = start_move(&world.state, "data", "n1", Some(&node), world.now, &mut world.ids);
        assert_eq!(moved.is_ok(), can_move);
        assert_eq!(advice.contains("swarm volume move --from n1 data"), can_move, "{advice}");
        assert_eq!(advice.contains("swarm volume export --node n1"), !can_move, "{advice}");
    }
}

#[test]
fn no_move_is_advised_for_data_that_stayed_on_a_removed_node() {
    let mut world = crowded(both(mount("data"), constrain(&["node.hostname==n1"])));
    leave_files_behind(&mut world, |world| world.update("db", constrain(&["node.hostname==n2"])));
    assert_eq!(location(&mut world, "db.1"), "n2");

    world.remove_node("n1");

    let advice = &unsettled_copies(&world.state)[0].advice;
    assert!(advice.starts_with("copy the files from the disk of the removed node"), "{advice}");
}

#[test]
fn after_the_adoption_of_one_volume_the_task_advises_that_of_the_other() {
    let mut world = searched(World::with_nodes(2).service_with("db", 1, sticky("data logs")), &[]);
    assert_eq!(location(&mut world, "db.1"), "n1");
    world.remove_node("n1");
    world.settle_for(10);

    let adoption = adopt_volume(&world.state, "data", world.node("n2"), "", world.now).unwrap();
    world.commit(Actor::Operator, adoption);

    let error = location(&mut world, "db.1");
    assert!(error.contains("`swarm volume adopt logs n2`"), "{error}");
}

#[test]
fn a_copy_that_is_empty_or_forgotten_is_no_problem() {
    let mut world = crowded(bind("/srv/db"));
    leave_files_behind(&mut world, |world| world.drain("n1"));
    assert_eq!(location(&mut world, "db.1"), "n2");
    for (condition, count) in
        [(CopyCondition::Empty, 0), (CopyCondition::Exempt, 0), (CopyCondition::Present, 1)]
    {
        report(&mut world, "n1", condition);
        assert_eq!(problems(&world).len(), count);
    }
    world.commit(Actor::Operator, forget_volume(&world.state, "/srv/db", "n1", world.now).unwrap());
    assert_eq!(problems(&world), [""; 0]);
}

#[test]
fn a_move_starts_no_task_on_a_bind_that_was_replaced() {
    let spec = both(sticky("files"), bind("/srv/db"));
    let mut world = searched(World::with_nodes(2).service_with("db", 1, spec), &[]);
    assert_eq!(location(&mut world, "db.1"), "n1");
    world.scale("db", 0);
    world.settle();
    for name in ["/srv/db", "files"] {
        let changes = adopt_volume(&world.state, name, world.node("n2"), "", world.now).unwrap();
        world.commit(Actor::Operator, changes);
    }
    let changes = forget_volume(&world.state, "files", "n1", world.now).unwrap();
    world.commit(Actor::Operator, changes);
    world.scale("db", 1);
    world.settle();
    assert_eq!(location(&mut world, "db.1"), "n2");

    let refusal = start(&mut world, "files", "n1").unwrap_err();

    assert!(refusal.contains("swarm volume adopt --force /srv/db n1"), "{refusal}");
}

#[test]
fn only_the_value_false_ends_stickiness() {
    let mut world = database();
    world.update("db", |spec| spec.labels.clear());
    world.settle();
    world.drain("n1");
    assert_waits(&mut world, "db.1", "volume data is on node n1, which is drained");
    assert!(claimed_copies(&world.state)[&world.node_id("n1")][0].is_protected);
    world.update("db", label(STICKY_LABEL, "false"));
    assert_eq!(location(&mut world, "db.1"), "n2");
}

#[test]
fn a_lost_volume_blocks_its_service_and_not_a_later_one() {
    let mut world = crowded(mount("data"));
    report(&mut world, "n1", CopyCondition::Present);
    world.scale("db", 0);
    world.settle();
    report(&mut world, "n1", CopyCondition::Lost);
    assert_eq!(problems(&world), ["volume data no longer exists on node n1"]);
    world.scale("db", 1);
    assert_waits(&mut world, "db.1", "volume data no longer exists");
    world.remove("db");
    world.commit(Actor::Planner, release_unused_copies(&world.state));
    assert_eq!(location(&mut world.service_with("db", 1, mount("data")), "db.1"), "n2");
}

#[test]
fn adopt_cures_a_copy_that_a_move_under_a_fast_clock_has_superseded() {
    let mut world = crowded(mount("data"));
    let moved_at = world.now.after(Duration::from_secs(1800));
    report(&mut world, "n1", CopyCondition::Superseded(moved_at));
    world.report("db.1", TaskState::Failed);
    assert_waits(&mut world, "db.1", "volume data was moved from node n1 after the backup");
    world.commit(
        Actor::Operator,
        adopt_volume(&world.state, "data", world.node("n1"), "", world.now).unwrap(),
    );
    world.step();
    assert!(existing_volumes(&world.state, &world.newest("db.1"))["data"] >= moved_at);
}

#[test]
fn the_volumes_that_one_job_mounts_get_one_node() {
    let mut world = World::with_nodes(3).service_with("a", 1, sticky("x"));
    world.add_service("dump", job(), both(mount("x y"), label(schedule::SCHEDULE_LABEL, "@daily")));
    let mut world =
        world.service_with("b", 1, both(sticky("y"), constrain(&["node.hostname!=n1"])));
    assert_eq!(["a.1", "b.1"].map(|slot| location(&mut world, slot)), ["n2"; 2]);
}

#[test]
fn a_database_keeps_its_room_in_a_restart_and_in_an_update() {
    let world = World::with_nodes(1).service_with("batch", 0, reserve_memory(3 * GIB));
    let world = world.service_with("db", 1, both(sticky("data"), reserve_memory(5 * GIB)));
    let mut world = world
        .service_with("log", 1, both(label("swarm.sidecar-of", "db"), reserve_memory(2 * GIB)))
        .settled();
    world.scale("batch", 1);
    world.settle();
    world.report("db.1", TaskState::Failed);
    world.settle_for(6);
    assert_eq!(location(&mut world, "db.1"), "n1");
    world.image("db", "image:2");
    assert_eq!(location(&mut world, "db.1"), "n1");
}

#[test]
fn a_failed_move_pins_nothing() {
    let mut world = crowded(mount("data"));
    start(&mut world, "data", "n2").unwrap();
    world.commit(Actor::Operator, cancel_move(&world.state, "data", world.now).unwrap().1);
    world.settle();
    assert!(!world.state.volumes().named("data").unwrap().is_pinned);
}

#[test]
fn a_node_that_rejects_the_first_tasks_does_not_become_the_home() {
    let mut world = World::with_nodes(2).service_with("db", 1, sticky("data"));
    world.commit(Actor::Planner, record_search(&world.state, &["data".into()], &[].into()));
    for _ in 0..5 {
        world.step();
        world.report("db.1", TaskState::Rejected);
        world.advance(6);
    }
    world.settle_for(6);
    assert_eq!(location(&mut world, "db.1"), "n2");
}

#[test]
fn a_slot_that_shared_a_copy_before_the_label_does_not_return_to_it() {
    let mut world = World::with_nodes(1).service_with("db", 2, mount("data")).settled();
    world.scale("db", 1);
    world.update("db", label(STICKY_LABEL, "true"));
    world.settle();
    world.scale("db", 2);
    assert_waits(&mut world, "db.2", "volume data has another replica");
}

#[test]
fn the_volume_of_a_waiting_slot_stays_protected_after_a_rename() {
    let mut world =
        World::with_nodes(2).service_with("db", 2, sticky("data-{{.Task.Slot}}")).settled();
    world.drain("n2");
    world.remove("db");
    let world = world.service_with("store", 2, sticky("data-{{.Task.Slot}}")).settled();
    assert!(claimed_copies(&world.state)[&world.node_id("n2")][0].is_protected);
}

#[test]
fn a_renamed_service_returns_beside_its_helper() {
    let mut world = crowded(mount("data"))
        .service_with("backup", 1, both(mount("data"), constrain(&["node.hostname==n1"])))
        .settled();
    world.remove("db");
    assert_eq!(location(&mut world.service_with("store", 1, mount("data")), "store.1"), "n1");
}

#[test]
fn the_sidecars_of_a_draining_slot_do_not_rewrite_the_record() {
    let world = World::with_nodes(2).service("web", 1).service_with(
        "log",
        1,
        both(mount("data"), label("swarm.sidecar-of", "web")),
    );
    let mut world = world.settled();
    world.drain("n1");
    for _ in 0..3 {
        world.step();
        world.advance(1);
    }
    assert_eq!(world.plan().plan.changes, []);
}

#[test]
fn a_second_drain_returns_the_task_to_its_first_copy() {
    let mut world = World::with_nodes(3).service_with("db", 1, mount("data")).settled();
    world.drain("n1");
    world.settle();
    world.activate("n1");
    let mut world = world.service_with("web", 2, constrain(&["node.hostname==n1"])).settled();
    world.drain("n2");
    assert_eq!(location(&mut world, "db.1"), "n1");
}

#[test]
fn a_job_ignores_the_copy_of_a_removed_replica() {
    let mut world = World::with_nodes(2).service_with("db", 2, sticky("data")).settled();
    world.scale("db", 1);
    world.add_service("dump", job(), mount("data"));
    assert_eq!(location(&mut world, "dump.1"), "n1");
}

#[test]
fn a_rename_ignores_the_copies_of_removed_replicas() {
    for name in ["other", STICKY_LABEL] {
        let spec = || both(mount("data"), label(name, "true"));
        let mut world = searched(World::with_nodes(3).service_with("db", 3, spec()), &["n2"]);
        world.scale("db", 1);
        world.settle();
        world.remove("db");
        assert_eq!(location(&mut world.service_with("store", 1, spec()), "store.1"), "n2");
    }
}

#[test]
fn an_update_names_a_dropped_mount() {
    let mut world = World::with_nodes(2).service_with("db", 1, bind("/srv")).settled();
    world.update("db", |spec| {
        spec.task_template.container_spec.get_or_insert_default().mounts.clear()
    });
    let forecast = preview_placement(&world.state, &[world.get("db").id]);
    assert_eq!(
        forecast.data_warnings[0].1,
        "the new tasks no longer mount /srv, whose data stays on node n1"
    );
}

#[test]
fn a_node_watches_for_other_writers_only_where_a_service_allows_none() {
    for (labels, is_exclusive) in [
        (vec![], true),
        (vec![(STICKY_LABEL, "false")], false),
        (vec![(STICKY_LABEL, "true")], true),
        (vec![(STICKY_LABEL, "true"), (WRITERS_LABEL, "many")], false),
    ] {
        let add_labels = |spec: &mut ServiceSpec| {
            labels.iter().for_each(|(name, value)| label(name, value)(spec));
        };
        let world = World::with_nodes(1).service_with("db", 1, both(bind("/srv"), add_labels));

        let world = world.settled();

        let claims = &claimed_copies(&world.state)[&world.node_id("n1")];
        assert_eq!(claims[0].is_exclusive, is_exclusive, "{labels:?}");
    }
}

#[test]
fn a_rollback_that_starts_first_gets_the_warning_of_an_update() {
    let starts_first = |spec: &mut ServiceSpec| {
        spec.rollback_config.get_or_insert_default().order = Some(UpdateOrder::StartFirst);
    };
    let world = World::with_nodes(1).service_with("db", 1, both(bind("/srv"), starts_first));

    let forecast = preview_placement(&world.state, &[world.get("db").id]);

    assert!(forecast.data_warnings[0].1.contains("two tasks write /srv during a rollback"));
}
