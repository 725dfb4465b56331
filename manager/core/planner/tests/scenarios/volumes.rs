//! Tests that tasks stay with their local volumes, and that a move takes both to another node.

mod anonymous;
mod backup_turns;
mod backups;
mod blank_copies;
mod claims;
mod defaults;
mod failure_reasons;
mod first_starts;
mod gaps;
mod lost_targets;
mod members;
mod quorum;
pub(crate) mod restores;
mod shared_copies;

use crate::networks;
use crate::world::{GIB, World, constrain, host_port, label, reserve_memory, restart};
use std::{sync::Arc, time::Duration};
use swarm_data::volumes::{
    UNUSED_RECORDS_MAX, VolumeError, adopt_volume, awaits_volumes, check_sticky_spec,
    claimed_copies, existing_volumes, forget_volume, last_awaited_backup, prune_volume_records,
    record_conditions, record_search, release_unused_copies, track_writers, unsettled_copies,
    volume_uses, volume_warning,
};
use swarm_planner::{
    canary::{CanaryError, check_canary_sidecars},
    commands::{new_service, update_service},
    scheduler::{DrainOutcome, preview_drain, preview_placement},
    volume_moves::{
        RestoreRequest, advance_data_recovery, cancel_move, end_copy_pass, plan_data_recovery,
        start_move, start_restore,
    },
    waiting::waiting_reason,
};
use swarm_specs::{is_up_to_date, predicates::is_on_node};
use swarm_state::{Change, CopyState, Object, Volume, VolumeCopy, VolumeMove};
use swarm_types::{
    volumes::{MovePhase, STICKY_LABEL},
    *,
};

fn mount(sources: &str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        let mounts = sources.split(' ').map(|source| Mount {
            source: source.into(),
            target: format!("/{source}"),
            ..Mount::default()
        });
        spec.task_template.container_spec.get_or_insert_default().mounts.extend(mounts);
    }
}

fn sticky(sources: &str) -> impl FnOnce(&mut ServiceSpec) {
    both(mount(sources), label(STICKY_LABEL, "true"))
}

fn both(
    first: impl FnOnce(&mut ServiceSpec),
    second: impl FnOnce(&mut ServiceSpec),
) -> impl FnOnce(&mut ServiceSpec) {
    |spec| {
        first(spec);
        second(spec);
    }
}

/// Settles after a search that finds each unknown volume on these nodes.
fn searched(mut world: World, nodes: &[&str]) -> World {
    world.filled = nodes.iter().map(|node| world.node_id(node)).collect();
    world.settle();
    world.filled.clear();
    world
}

/// Lets `db.1` leave n1 while its data counts as empty. That node reports files afterwards.
fn leave_files_behind(world: &mut World, change: impl FnOnce(&mut World)) {
    let name = world.state.volumes().iter().next().expect("the data has a record").name.clone();
    defaults::observe(world, &name, swarm_types::claims::CopyCondition::Empty, true);

    change(world);
    world.settle_for(1);

    defaults::observe(world, &name, swarm_types::claims::CopyCondition::Present, false);
}

/// Runs `db.1` on n1.
fn database() -> World {
    searched(World::with_nodes(3).service_with("db", 1, sticky("data")), &[])
}

/// Returns the node on which the slot runs, or else its error.
fn location(world: &mut World, slot: &str) -> String {
    world.settle_for(1);
    let task = world.newest(slot);
    let node = task
        .node_id
        .filter(|_| task.status.state == TaskState::Running)
        .and_then(|id| world.state.node(id));
    node.map_or_else(|| task.status.err.clone(), |node| node.api.description.hostname.clone())
}

#[track_caller]
fn assert_waits(world: &mut World, slot: &str, start: &str) {
    let reason = location(world, slot);
    assert!(reason.starts_with(start), "{reason}");
    assert_eq!(waiting_reason(&world.newest(slot), world.now), Some("volume"));
}

fn start(world: &mut World, volume: &str, target: &str) -> Result<(), String> {
    let target = Arc::clone(world.node(target));
    let (_, changes) =
        start_move(&world.state, volume, "", Some(&target), world.now, &mut world.ids)
            .map_err(|error| error.to_string())?;
    world.commit(Actor::Operator, changes);
    Ok(())
}

fn last_move(world: &World) -> Arc<VolumeMove> {
    Arc::clone(
        world
            .state
            .volumes()
            .moves()
            .max_by_key(|stored| stored.attempt)
            .expect("a move has started"),
    )
}

/// Lets the copies succeed until the move has entered the phase. The leader changes before each
/// step.
fn advance_to(world: &mut World, phase: MovePhase) {
    for _ in 0..20 {
        if last_move(world).phase == phase {
            return;
        }
        world.elect_leader_after(0);
        world.run_agents();
        match end_copy_pass(&world.state, &last_move(world), Ok(()), world.now) {
            changes if changes.is_empty() => drop(world.step()),
            changes => world.commit(Actor::Planner, changes),
        }
    }
    panic!("{:?} did not reach {phase}", last_move(world));
}

#[test]
fn a_sticky_task_waits_for_its_node_until_the_operator_forgets_the_volume() {
    let mut world = database();
    assert!(matches!(
        forget_volume(&world.state, "data", "", world.now),
        Err(VolumeError::InUse { .. })
    ));
    assert!(matches!(
        preview_drain(&world.state, world.node_id("n1"))[..],
        [(_, DrainOutcome::Waits(_))]
    ));
    world.drain("n1");
    assert_waits(&mut world, "db.1", "volume data is on node n1, which is drained");
    world.activate("n1");
    world.step();
    assert_eq!(
        Vec::from_iter(existing_volumes(&world.state, &world.newest("db.1")).into_keys()),
        ["data"]
    );
    assert_eq!(location(&mut world, "db.1"), "n1");
    world.down("n1");
    assert_waits(&mut world, "db.1", "volume data is on node n1, which is down");
    world.commit(Actor::Operator, forget_volume(&world.state, "data", "n1", world.now).unwrap());
    assert_eq!(world.step(), "stop db.1 on n1\nassign db.1 to n2 and start it\n");
    assert!(existing_volumes(&world.state, &world.newest("db.1")).is_empty());
}

#[test]
fn a_host_that_joins_again_gets_its_tasks_only_from_the_operator() {
    let mut world = database();
    world.remove_node("n1");
    world.edit_node("n3", |node| node.api.description.hostname = "n1".into());
    assert_waits(&mut world, "db.1", "volume data is on node n1, which was removed");
    world.commit(
        Actor::Operator,
        adopt_volume(&world.state, "data", world.node("n3"), "", world.now).unwrap(),
    );
    assert_eq!(world.step(), "assign db.1 to n3\n");
}

#[test]
fn each_adopted_slot_starts_on_its_own_copy() {
    let mut world = World::with_nodes(3);
    for (slot, node) in [(1, "n2"), (1, "n3"), (2, "n1"), (3, "n3")] {
        let changes = swarm_data::volumes::adopt_slot_volume(
            &world.state,
            "data",
            world.node(node),
            "db",
            slot,
            world.now,
        );
        world.commit(Actor::Operator, changes.unwrap());
    }
    let mut world = world.service_with("db", 3, mount("data"));
    assert_eq!(["db.1", "db.2", "db.3"].map(|slot| location(&mut world, slot)), ["n3", "n1", "n3"]);
}

#[test]
fn replicas_that_share_a_name_move_and_can_become_sticky_later() {
    let mut world = World::with_nodes(2).service_with("db", 2, mount("data")).settled();
    assert!(
        volume_warning(&world.state, &world.get("db").current.spec)
            .is_some_and(|warning| warning.contains("in data"))
    );
    world.drain("n1");
    assert_eq!(location(&mut world, "db.1"), "n2");
    // The task is older than its record.
    world.commit(
        Actor::Planner,
        vec![Change::delete(&Object::Volume(Arc::clone(
            world.state.volumes().named("data").unwrap(),
        )))],
    );
    world.activate("n1");
    world.update("db", label(STICKY_LABEL, "true"));
    world.down("n2");
    assert_waits(&mut world, "db.1", "volume data is on node n2");
}

#[test]
fn each_slot_finds_its_data_after_scaling_and_after_a_removal() {
    for source in ["data", "data-{{.Task.Slot}}"] {
        let mut world = searched(
            World::with_nodes(3).service("web", 1).settled().service_with("db", 3, sticky(source)),
            &[],
        );
        let locations =
            |world: &mut World| ["db.1", "db.2", "db.3"].map(|slot| location(world, slot));
        assert_eq!(locations(&mut world), ["n2", "n3", "n1"]);
        world.remove("web");
        world.report("db.1", TaskState::Failed);
        world.scale("db", 1);
        world.settle_for(5);
        assert_eq!(location(&mut world, "db.1"), "n2", "the highest slots go first");
        world.scale("db", 3);
        assert_eq!(locations(&mut world), ["n2", "n3", "n1"]);
        world.remove("db");
        assert_eq!(
            locations(&mut world.settled().service_with("db", 3, sticky(source))),
            ["n2", "n3", "n1"]
        );
    }
}

#[test]
fn services_that_share_a_volume_start_together_in_any_order() {
    for skipped_ids in 0..4 {
        let mut world = World::with_nodes(3);
        world.ids.0 += skipped_ids;
        let world = world.service_with("app", 3, mount("data")).service_with(
            "db",
            1,
            both(sticky("data"), constrain(&["node.hostname==n3"])),
        );
        let world = searched(world, &[]);
        assert_eq!([world.spread("app"), world.spread("db")], [[0, 0, 3], [0, 0, 1]]);
    }
}

#[test]
fn a_volume_that_the_operator_filled_is_found_and_two_copies_need_a_choice() {
    let deploy = |replicas, nodes: &[&str]| {
        searched(World::with_nodes(3).service_with("db", replicas, sticky("data")), nodes)
    };
    assert_eq!(deploy(1, &["n3"]).spread("db"), [0, 0, 1]);
    assert_eq!(deploy(2, &["n2", "n3"]).spread("db"), [0, 1, 1]);
    let mut world = deploy(1, &["n2", "n3"]);
    assert_waits(&mut world, "db.1", "volume data is on 2 nodes (n2, n3)");
    world.update("db", constrain(&["node.hostname!=n2"]));
    assert_eq!(location(&mut world, "db.1"), "n3");
}

#[test]
fn an_update_stays_with_the_data_and_stops_no_task_in_vain() {
    for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
        let mut world = searched(
            World::with_nodes(2).service_with("db", 1, both(sticky("data"), host_port(80))),
            &[],
        );
        world.update("db", |spec| {
            spec.update_config =
                Some(UpdateConfig { parallelism: 1, order: Some(order), ..UpdateConfig::default() })
        });
        world.image("db", "image:2");
        assert_eq!(location(&mut world, "db.1"), "n1");
        world.update("db", mount("logs"));
        let mut world = searched(world, &["n2"]);
        assert_waits(
            &mut world,
            "db.1",
            "volume data is on node n1, and volume logs is on node n2",
        );
        assert_eq!(world.running("db"), 1);
    }
}

#[test]
fn only_lasting_local_volumes_have_records() {
    let driver = |name: &str, kind: &str| {
        let driver_config =
            Some(Driver { name: name.into(), options: [("type".into(), kind.into())].into() });
        both(sticky("remote"), |spec| {
            spec.task_template.container_spec.get_or_insert_default().mounts[0].volume_options =
                Some(VolumeOptions { driver_config, ..VolumeOptions::default() });
        })
    };
    let world = World::with_nodes(2)
        .with_plugin("other")
        .global_with("agent", sticky("cache"))
        .service_with("scratch", 2, sticky("a{{.Task.ID}} b{{.Node.ID}}"));
    let world = searched(
        world.service_with("nfs", 1, driver("local", "nfs")).service_with(
            "plugin",
            1,
            driver("other", ""),
        ),
        &[],
    );
    // Only its node knows whether a plugin keeps the files on that node.
    let remote = world.state.volumes().named("remote").unwrap();
    let users = Vec::from_iter(remote.copies.values().flat_map(|copy| copy.slots.keys()));
    assert_eq!((world.state.volumes().iter().len(), users), (1, vec![&"plugin".to_owned()]));
    assert!(check_sticky_spec(&world.get("scratch").current.spec).is_err());
}

#[test]
fn a_flood_of_unused_records_displaces_only_those_of_its_own_stack() {
    let mut world = database();
    world.remove("db");
    world.settle();
    let copy =
        (world.node_id("n1"), VolumeCopy::new(world.node("n1"), CopyState::InUse, world.now));
    let record = |number| Volume {
        stack: "flood".into(),
        copies: [copy.clone()].into(),
        ..Volume::new(&format!("flood_{number}"))
    };
    world.commit(
        Actor::Planner,
        (0..UNUSED_RECORDS_MAX)
            .map(|number| Change::create(Object::Volume(Arc::new(record(number)))))
            .collect(),
    );
    world.commit(Actor::Planner, prune_volume_records(&world.state));
    assert_eq!(world.state.volumes().iter().len(), UNUSED_RECORDS_MAX);
    assert!(world.state.volumes().named("data").is_some());
}

#[test]
fn a_move_takes_all_users_and_their_volumes_and_starts_none_before_the_switch() {
    let mut world =
        searched(database().service_with("backup", 1, mount("data dumps-{{.Task.Slot}}")), &[]);
    start(&mut world, "data", "n3").unwrap();
    assert_eq!(Vec::from_iter(&last_move(&world).volumes), ["data", "dumps-1"]);
    advance_to(&mut world, MovePhase::Preparing);
    world.step();
    assert!(awaits_volumes(&world.state, &world.newest("db.1")));
    assert_eq!(world.step(), "", "the tasks run until their successors are ready");
    advance_to(&mut world, MovePhase::Stopping);
    assert_eq!(world.step(), "", "the last copy waits for the end of the tasks");
    world.scale("backup", 2);
    world.image("backup", "image:2");
    assert_waits(&mut world, "backup.2", "volume data is moving to node n3");
    world.settle_for(100);
    assert_eq!(world.running("db") + world.running("backup"), 0);
    advance_to(&mut world, MovePhase::Completed);
    assert!(world.step().contains("start db.1 on n3"));
    assert_eq!(["db.1", "backup.1", "backup.2"].map(|slot| location(&mut world, slot)), ["n3"; 3]);
    assert_eq!(world.update_status("db"), "none");
    assert!(is_up_to_date(&world.state, &world.newest("backup.1")));
}

#[test]
fn a_moved_volume_binds_every_service_and_its_source_is_never_chosen() {
    let mut world = World::with_nodes(3).service_with("db", 1, mount("data")).settled();
    start(&mut world, "data", "n2").unwrap();
    advance_to(&mut world, MovePhase::Completed);
    world.down("n2");
    assert_waits(&mut world, "db.1", "volume data is on node n2, which is down");
    world.commit(Actor::Operator, forget_volume(&world.state, "data", "", world.now).unwrap());
    assert_eq!(location(&mut world, "db.1"), "n3");
    world.drain("n3");
    world.settle();

    // The task has started empty, so the move would overwrite the last copy of the old data.
    assert!(start(&mut world, "data", "n1").unwrap_err().contains("is a newer copy"));
    world.commit(Actor::Operator, forget_volume(&world.state, "data", "n1", world.now).unwrap());

    start(&mut world, "data", "n1").unwrap();
    advance_to(&mut world, MovePhase::Completed);
    assert_eq!(location(&mut world, "db.1"), "n1");
}

#[test]
fn a_move_that_ends_early_resumes_on_the_source() {
    let cancel: fn(&mut World) = |world| {
        world.commit(Actor::Operator, cancel_move(&world.state, "data", world.now).unwrap().1)
    };
    for phase in
        [MovePhase::Copying, MovePhase::Preparing, MovePhase::Stopping, MovePhase::Finishing]
    {
        for fault in [cancel, |world| world.down("n2"), |world| world.remove_node("n2")] {
            let spec = both(
                both(mount("data"), host_port(80)),
                restart(RestartCondition::None, Duration::from_secs(60), 0),
            );
            let mut world = World::with_nodes(3).service_with("db", 1, spec).settled();
            let first = world.newest("db.1").id;
            start(&mut world, "data", "n2").unwrap();
            advance_to(&mut world, phase);
            world.step();
            let late_result = end_copy_pass(&world.state, &last_move(&world), Ok(()), world.now);
            fault(&mut world);
            assert_eq!(location(&mut world, "db.1"), "n1", "{phase}");
            assert_eq!(world.newest("db.1").id == first, phase < MovePhase::Stopping);
            world.state.apply(
                world.state.applied() + 1,
                vec![swarm_state::Batch {
                    by: Actor::Planner,
                    guards: vec![],
                    changes: late_result,
                }],
            );
            assert_eq!(last_move(&world).phase, MovePhase::Failed);
        }
    }
}

#[test]
fn a_source_that_is_down_proves_no_stop() {
    let mut world = database();
    start(&mut world, "data", "n2").unwrap();
    advance_to(&mut world, MovePhase::Stopping);
    world.down("n1");
    assert_waits(&mut world, "db.1", "volume data is on node n1, which is down");
    assert_eq!(last_move(&world).error, "node n1 is down");
}

#[test]
fn a_target_that_cannot_run_all_users_stops_no_task() {
    let user = || both(sticky("data"), reserve_memory(3 * GIB));
    let mut world = searched(
        World::with_nodes(3).service_with("db", 1, user()).service_with("app", 1, user()),
        &[],
    );
    world.edit_node("n2", |node| node.api.description.resources.memory_bytes = 4 * GIB);
    assert!(start(&mut world, "data", "n2").unwrap_err().ends_with("insufficient resources"));
    assert_eq!(start(&mut world, "data", "n1").unwrap_err(), "volume data is already on node n1");
    let before = world.tasks("db");
    start(&mut world, "data", "n3").unwrap();
    assert!(start(&mut world, "data", "n3").unwrap_err().starts_with("volume data is moving"));
    advance_to(&mut world, MovePhase::Preparing);
    world.step();
    world.report("app.1", TaskState::Rejected);
    world.settle();
    assert!(last_move(&world).error.starts_with("app.1 cannot run on the target"));
    assert_eq!(world.tasks("db"), before);
}

#[test]
fn a_move_completes_an_update_whose_constraint_names_the_target() {
    let mut world = database();
    world.update("db", constrain(&["node.hostname==n2"]));
    assert_waits(&mut world, "db.1", "volume data is on node n1, which cannot run the task");
    start(&mut world, "data", "n2").unwrap();
    advance_to(&mut world, MovePhase::Completed);
    world.settle_for(40);
    assert_eq!(location(&mut world, "db.1"), "n2");
    assert_eq!(world.update_status("db"), "completed: update completed");
}

#[test]
fn a_job_runs_beside_the_data_and_a_move_waits_for_it() {
    let mut world = database();
    world.add_service(
        "dump",
        ServiceMode { replicated_job: Some(ReplicatedJob::default()), ..ServiceMode::default() },
        mount("data"),
    );
    assert_eq!(location(&mut world, "dump.1"), "n1");
    start(&mut world, "data", "n2").unwrap();
    advance_to(&mut world, MovePhase::Preparing);
    world.settle_for(10);
    assert_eq!(world.running("db"), 1);
    world.report("dump.1", TaskState::Complete);
    advance_to(&mut world, MovePhase::Completed);
}

#[test]
fn the_volume_of_a_sidecar_binds_its_primary_and_moves_it() {
    let world = World::with_nodes(2).service("web", 1).service_with(
        "cache",
        1,
        both(sticky("data"), label("swarm.sidecar-of", "web")),
    );
    let mut world = searched(world, &["n2"]);
    assert_eq!(["web.1", "cache.1"].map(|slot| location(&mut world, slot)), ["n2"; 2]);
    start(&mut world, "data", "n1").unwrap();
    advance_to(&mut world, MovePhase::Finishing);
    world.settle();
    assert!(awaits_volumes(&world.state, &world.newest("cache.1")));
    assert_eq!(world.running("cache"), 0);
    advance_to(&mut world, MovePhase::Completed);
    assert_eq!(["web.1", "cache.1"].map(|slot| location(&mut world, slot)), ["n1"; 2]);
}

#[test]
fn a_sidecar_that_cannot_run_on_the_target_stops_no_task() {
    let mut world = database().service_with("logs", 1, label("swarm.sidecar-of", "db")).settled();
    let before = world.tasks("db");
    start(&mut world, "data", "n2").unwrap();
    advance_to(&mut world, MovePhase::Preparing);
    world.step();
    world.step();
    world.report("db.1", TaskState::Ready);
    world.step();
    assert_eq!(last_move(&world).phase, MovePhase::Preparing);
    world.report("logs.1", TaskState::Rejected);
    world.settle();
    assert!(last_move(&world).error.starts_with("logs.1 cannot run on the target"));
    assert_eq!(world.tasks("db"), before);
}

#[test]
fn only_a_state_that_knows_the_final_pass_admits_a_task_to_its_source() {
    let mut world = database();
    let mut task = (*world.newest("db.1")).clone();
    task.status.state = TaskState::Assigned;
    world.advance(1);
    start(&mut world, "data", "n2").unwrap();
    let attempt = Timestamp::default().after(Duration::from_millis(last_move(&world).attempt));
    assert!(existing_volumes(&world.state, &task)["data"] < attempt);
    advance_to(&mut world, MovePhase::Finishing);
    world.down("n2");
    assert_eq!(location(&mut world, "db.1"), "n1");
    assert!(existing_volumes(&world.state, &task)["data"] >= attempt);
}

#[test]
fn no_slot_starts_on_a_forgotten_copy_whose_node_returns() {
    let mut world = database();
    world.down("n1");
    world.settle();
    world.commit(Actor::Operator, forget_volume(&world.state, "data", "", world.now).unwrap());
    assert_eq!(location(&mut world, "db.1"), "n2");
    world.node_state("n1", NodeState::Ready);
    world.scale("db", 3);
    assert_eq!(world.settled().spread("db")[0], 0);
}

#[test]
fn the_kept_copy_of_a_replaced_host_is_named_and_can_be_forgotten() {
    let mut world = database();
    start(&mut world, "data", "n2").unwrap();
    advance_to(&mut world, MovePhase::Completed);
    world.settle();
    world.remove_node("n1");
    world.edit_node("n3", |node| node.api.description.hostname = "n1".into());
    world.down("n2");
    world.settle();
    world.commit(Actor::Operator, forget_volume(&world.state, "data", "", world.now).unwrap());
    assert_waits(
        &mut world,
        "db.1",
        "volume data has an outdated copy on node n1: drop it with `swarm volume forget --node n1 data`",
    );
    world.commit(Actor::Operator, forget_volume(&world.state, "data", "n1", world.now).unwrap());
    assert_eq!(location(&mut world, "db.1"), "n1");
}

#[test]
fn the_kept_copy_of_a_down_node_asks_for_the_removal_of_that_node() {
    let mut world = database();
    start(&mut world, "data", "n2").unwrap();
    advance_to(&mut world, MovePhase::Completed);
    world.settle();
    world.down("n1");
    world.down("n2");
    world.edit_node("n3", |node| node.api.description.hostname = "n1".into());
    world.settle();

    world.commit(Actor::Operator, forget_volume(&world.state, "data", "", world.now).unwrap());

    assert_waits(
        &mut world,
        "db.1",
        "volume data has an outdated copy on node n1, which is down: start that node, or remove it",
    );
}

#[test]
fn a_drain_sees_an_idle_schedule_and_not_a_service_that_accepts_the_loss() {
    let mut world = World::with_nodes(1).service_with(
        "web",
        1,
        both(mount("cache"), label(STICKY_LABEL, "false")),
    );
    let mode =
        ServiceMode { replicated_job: Some(ReplicatedJob::default()), ..ServiceMode::default() };
    world.add_service(
        "dump",
        mode,
        both(sticky("dumps"), label(schedule::SCHEDULE_LABEL, "@daily")),
    );
    world.commit(
        Actor::Operator,
        adopt_volume(&world.state, "dumps", world.node("n1"), "", world.now).unwrap(),
    );
    world.settle();
    let uses = volume_uses(
        &world.state,
        world.state.services().map(|service| &**service),
        Some(world.node_id("n1")),
    );
    assert_eq!(Vec::from_iter(uses.iter().map(|used| &used.volume)), ["dumps"]);
}

#[test]
fn a_service_that_returns_before_its_sticky_partner_finds_their_data() {
    for (last_label, expected) in [("true", "volume data is on node n3"), ("false", "n2")] {
        let mut world =
            searched(World::with_nodes(3).service_with("db", 1, sticky("data")), &["n3"]);
        world.update("db", label(STICKY_LABEL, last_label));
        world.settle();
        world.remove("db");
        let mut world = world.settled().service_with("app", 2, mount("data"));
        assert_eq!(location(&mut world, "app.1"), "n3");
        world.drain("n3");
        assert!(location(&mut world, "app.1").starts_with(expected));
    }
}

fn apply_operation(world: &mut World, operation: u8, node: &str) {
    match operation {
        // A refusal changes nothing.
        0..=2 => drop(start(world, "data", node)),
        3 => world.commit(
            Actor::Operator,
            cancel_move(&world.state, "data", world.now)
                .map(|(_, changes)| changes)
                .unwrap_or_default(),
        ),
        4 => world.down(node),
        5 => world.drain(node),
        6..=8 => {
            world.activate(node);
            world.node_state(node, NodeState::Ready);
        }
        9 => world.image("db", node),
        10 => world.image("app", node),
        11 => world.scale("app", world.state.applied() % 3),
        12 => {
            let task = world
                .state
                .tasks_of_node(world.node_id(node))
                .find(|task| is_on_node(task))
                .cloned();
            task.into_iter().for_each(|task| world.report_task(&task, TaskState::Failed));
        }
        13 => world.elect_leader_after(5),
        14..=18 => {
            let results = world
                .state
                .volumes()
                .active_moves()
                .flat_map(|moving| end_copy_pass(&world.state, moving, Ok(()), world.now));
            world.commit(Actor::Planner, results.collect());
        }
        19..=24 => drop(world.run_agents()),
        _ => drop(world.step()),
    }
}

proptest::proptest! {
    #![proptest_config(crate::random::cases(64))]

    #[test]
    fn tasks_run_only_on_the_current_copy(operations in proptest::collection::vec((0_u8..36, 0_usize..3), 0..150)) {
        const NODES: [&str; 3] = ["n1", "n2", "n3"];
        let policy = UpdateConfig { parallelism: 1, order: Some(UpdateOrder::StartFirst), ..UpdateConfig::default() };
        let mut world = database().service_with("app", 2, both(mount("data"), |spec| spec.update_config = Some(policy))).settled();
        for (operation, node) in operations {
            apply_operation(&mut world, operation, NODES[node]);
            let copies: Vec<_> = world.state.volumes().named("data").unwrap().current_copies().map(|(node, _)| Some(node)).collect();
            let is_finishing = world.state.volumes().moves().any(|moving| moving.phase == MovePhase::Finishing);
            for task in world.state.tasks().filter(|task| task.status.state == TaskState::Running) {
                assert!(copies == [task.node_id] && !is_finishing, "{}{}", world.tasks("db"), world.tasks("app"));
            }
        }
        NODES.into_iter().for_each(|node| apply_operation(&mut world, 6, node));
        world.scale("app", 2);
        for _ in 0..10 {
            apply_operation(&mut world, 14, "");
            world.advance(20);
            world.settle();
        }
        assert_eq!([world.running("db"), world.running("app")], [1, 2], "{}{}", world.tasks("db"), world.tasks("app"));
    }
}

#[test]
fn a_full_disk_separates_no_task_from_its_data() {
    for mut world in
        [database(), searched(World::with_nodes(3).service_with("db", 1, mount("data")), &[])]
    {
        world.edit_node("n1", |node| node.api.description.engine.disk_full = true);
        world.report("db.1", TaskState::Failed);
        world.settle_for(10);
        assert_eq!(world.running("db"), 1);
        assert_eq!(location(&mut world, "db.1"), "n1");
    }
}

#[test]
fn a_sticky_slot_keeps_its_address_through_a_move() {
    let mut world = World::with_nodes(3);
    let blue = networks::network(&mut world, "10.0.1.0/24", "10.0.1.1");
    let mut world = world.service_with("db", 1, both(sticky("data"), networks::on(blue))).settled();
    let before = world.newest("db.1");

    start(&mut world, "data", "n3").unwrap();
    advance_to(&mut world, MovePhase::Completed);

    assert_eq!(location(&mut world, "db.1"), "n3");
    assert_eq!(world.newest("db.1").attachments, before.attachments);
}
