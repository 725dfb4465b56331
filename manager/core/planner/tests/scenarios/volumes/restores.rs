//! Tests that a restore deletes nothing, and that no task of a restored cluster starts without its
//! data.

mod global_copies;
mod lost_files;
mod newer_copies;
mod progress;
mod replication;
mod ties;
mod whole_node;

use super::*;
use swarm_data::backups::FormerHosts;
use swarm_data::backups::{self, Coverage};
use swarm_data::volumes::global_uses;
use swarm_planner::restored_nodes::plan_restored_nodes;
use swarm_planner::task_reports::record_statuses;
use swarm_specs::service_status::service_status;
use swarm_state::{BackupSettings, BackupSnapshot, BackupSource, Cluster};
use swarm_types::backups::policy::{EXCLUDE_LABEL, INCLUDE_LABEL};
use swarm_types::backups::{BackupKey, BackupTarget};

/// Gives the covered data of the ready nodes a snapshot.
pub(crate) fn back_up(world: &mut World) {
    back_up_except(world, "");
}

fn back_up_except(world: &mut World, failing: &str) {
    if world.state.backups().settings().is_none() {
        let settings = BackupSettings {
            version: Version::default(),
            target: BackupTarget::default(),
            key: BackupKey::from_random([1; 32]),
            schedule: "@daily".to_owned(),
            timezone: "UTC".to_owned(),
            retention: "last=9".parse().expect("the retention is valid"),
            min_age: Duration::ZERO,
            enabled_at: None,
            ownership: Default::default(),
            deletion_effect: None,
        };
        world.commit(
            Actor::Operator,
            backups::enable(&world.state, settings, &[], world.now)
                .expect("the settings are valid"),
        );
    }
    reconcile_sources(world);
    let is_up =
        |node| world.state.node(node).is_some_and(|node| node.api.status.state == NodeState::Ready);
    let reachable = world
        .state
        .backups()
        .sources()
        .filter(|source| source.location().is_some_and(|it| is_up(it.node)));
    let changes =
        reachable.filter(|source| !source.is_retired && source.name() != failing).map(|source| {
            let mut source = BackupSource::clone(source);
            let id = format!(
                "{}@{}#{}",
                source.name(),
                source.location().map_or("", |it| &it.hostname),
                source.snapshots.len() + 1
            );
            source.snapshots.push(BackupSnapshot {
                id,
                time: world.now.after(Duration::from_millis(5)),
                ..BackupSnapshot::default()
            });
            Change::update(Object::BackupSource(Arc::new(source)))
        });
    world.commit(Actor::Planner, changes.collect());
    world.advance(1);
}

fn reconcile_sources(world: &mut World) {
    let plan =
        backups::plan_backups(&world.state, &Coverage::of(&world.state), world.now, &mut world.ids);
    world.commit(Actor::Planner, plan.changes);
}

fn saved(world: World) -> World {
    let mut world = world.settled();
    back_up(&mut world);
    world
}

fn of(volume: &str) -> RestoreRequest<'_> {
    RestoreRequest { volume, ..RestoreRequest::default() }
}

fn describe(world: &World, moving: &VolumeMove) -> String {
    let ids = Vec::from_iter(
        moving.restore.iter().flat_map(|it| it.snapshots.values()).map(|it| it.id.as_str()),
    );
    format!("{} to {}", ids.join(" "), world.state.hostname(moving.target))
}

/// Returns the snapshots and the target, or the error.
fn restore(world: &mut World, request: RestoreRequest<'_>, target: &str) -> String {
    let target = (!target.is_empty()).then(|| Arc::clone(world.node(target)));
    match start_restore(
        &world.state,
        RestoreRequest { target: target.as_deref(), ..request },
        world.now,
        &mut world.ids,
    ) {
        Ok(started) => {
            world.commit(Actor::Operator, started.changes);
            describe(world, &started.volume_move)
        }
        Err(error) => error.to_string(),
    }
}

fn end_pass(world: &mut World, result: Result<(), &str>) {
    world.commit(
        Actor::Planner,
        end_copy_pass(&world.state, &last_move(world), result.map_err(str::to_owned), world.now),
    );
}

/// Restores the state of the world. Its nodes have yet to return.
fn restored(world: World) -> World {
    restored_with(world, FormerHosts::MayReturn)
}

fn restored_with(mut world: World, hosts: FormerHosts) -> World {
    world.history_limit(5);
    let cluster = Cluster {
        restored_at: Some(world.now),
        ..Cluster::clone(world.state.cluster().expect("the cluster exists"))
    };
    world.commit(Actor::Operator, vec![Change::update(Object::Cluster(Arc::new(cluster)))]);
    world.commit(Actor::Planner, plan_restored_nodes(&world.state, hosts, world.now));
    world.commit(Actor::Operator, plan_data_recovery(&world.state, world.now));
    world
}

/// Runs the leader's controllers, and returns the restores that wait for their download.
fn recover(world: &mut World) -> String {
    for _ in 0..20 {
        world.settle();
        reconcile_sources(world);
        let batches = advance_data_recovery(&world.state, world.now, &mut world.ids);
        if batches.is_empty() {
            let mut active = Vec::from_iter(
                world.state.volumes().active_moves().map(|moving| describe(world, moving)),
            );
            active.sort();
            return active.join(", ");
        }
        batches.into_iter().for_each(|changes| world.commit(Actor::Planner, changes));
    }
    panic!("the recovery does not settle");
}

fn complete(world: &mut World) {
    for moving in
        Vec::from_iter(world.state.volumes().active_moves().map(|moving| moving.id)).repeat(2)
    {
        world.commit(
            Actor::Planner,
            end_copy_pass(
                &world.state,
                world.state.volumes().volume_move(moving).expect("it is stored"),
                Ok(()),
                world.now,
            ),
        );
        world.settle_for(1);
    }
    assert_eq!(world.state.volumes().active_moves().count(), 0);
}

#[test]
fn a_restore_in_place_stops_all_users_only_for_the_exchange() {
    let world = World::with_nodes(2).service_with(
        "db",
        1,
        both(mount("data"), restart(RestartCondition::None, Duration::ZERO, 0)),
    );
    let mut world = saved(world.settled().global_with("agent", mount("data")).service_with(
        "log",
        1,
        label(sidecar::SIDECAR_LABEL, "db"),
    ));
    assert!(restore(&mut world, of("data"), "").contains("several nodes (n1, n2)"));
    assert_eq!(
        restore(&mut world, RestoreRequest { from: "n1", ..of("data") }, ""),
        "data@n1#1 to n1"
    );
    assert!(start(&mut world, "data", "n2").unwrap_err().contains("is being restored"));
    assert_eq!(world.step(), "");
    advance_to(&mut world, MovePhase::Finishing);
    assert_waits(&mut world, "db.1", "volume data is being restored on node n1");
    assert_waits(&mut world, "agent.n1", "volume data is being restored on node n1");
    assert_eq!([world.running("agent"), world.running("log")], [1, 0]);
    end_pass(&mut world, Ok(()));
    assert_eq!(["db.1", "agent.n1", "log.1"].map(|slot| location(&mut world, slot)), ["n1"; 3]);
}

#[test]
fn a_restore_names_the_global_services_that_mount_its_data_on_its_node() {
    let world = World::with_nodes(2).global_with("agent", mount("data"));
    let mut world = saved(world.global_with("other", mount("logs")));
    let expected = [swarm_types::volumes::GlobalVolumeUse {
        service: "agent".to_owned(),
        node_id: world.node_id("n2"),
    }];

    restore(&mut world, RestoreRequest { from: "n2", ..of("data") }, "");
    assert_eq!(global_uses(&world.state, &last_move(&world)), expected);

    // A client that follows a running restore finds the task stopped.
    advance_to(&mut world, MovePhase::Finishing);
    assert_waits(&mut world, "agent.n2", "volume data is being restored on node n2");
    assert_eq!(global_uses(&world.state, &last_move(&world)), expected);
}

#[test]
fn no_task_starts_on_a_part_of_a_failed_restore() {
    let mut world = saved(World::with_nodes(2).service_with("db", 1, mount("data wal")));
    restore(&mut world, of("data"), "");
    advance_to(&mut world, MovePhase::Finishing);
    world.down("n1");
    assert_waits(&mut world, "db.1", "volume data is being restored");
    world.node_state("n1", NodeState::Ready);
    assert_waits(&mut world, "db.1", "volume data is being restored");
    end_pass(&mut world, Ok(()));
    assert_eq!(
        (last_move(&world).phase, last_move(&world).error.as_str()),
        (MovePhase::Failed, "node n1 is down")
    );
    assert_eq!(location(&mut world, "db.1"), "n1");
}

#[test]
fn the_volumes_that_a_task_writes_return_to_one_time() {
    let read_only = |spec: &mut ServiceSpec| {
        spec.task_template
            .container_spec
            .iter_mut()
            .flat_map(|it| &mut it.mounts)
            .for_each(|mount| mount.read_only = true);
    };
    let world = World::with_nodes(1).service_with("db", 1, sticky("data wal")).service_with(
        "web",
        1,
        sticky("files"),
    );
    let mut world = world.service_with("reader", 1, both(mount("data files"), read_only)).settled();
    world.add_node("n2");
    assert!(restore(&mut world, of("data"), "").starts_with("volume data has no backup:"));
    let first = world.now;
    ["", "", "wal"].into_iter().for_each(|failing| back_up_except(&mut world, failing));
    for (request, target, expected) in [
        (of("data"), "", "data@n1#2 wal@n1#2 to n1"),
        (RestoreRequest { at: Some(first), ..of("wal") }, "", "data@n1#1 wal@n1#1 to n1"),
        (
            RestoreRequest { at: Some(Timestamp::from_nanos(1)), ..of("wal") },
            "",
            "volume wal has no backup from that time",
        ),
        (of("data"), "n2", "the tasks of volume data also need volume files on node n1"),
        (RestoreRequest { beside: Some("wal"), ..of("data") }, "", "a volume wal exists"),
    ] {
        let outcome = restore(&mut world, request, target);
        assert!(outcome.starts_with(expected), "{outcome}");
        complete(&mut world);
    }
    let task = world.newest("db.1");
    assert_eq!(
        restore(&mut world, RestoreRequest { beside: Some("old"), ..of("data") }, "n2"),
        "data@n1#3 to n2"
    );
    complete(&mut world);
    assert_eq!(world.newest("db.1"), task);
    assert_eq!(location(&mut world.service_with("viewer", 1, mount("old")), "viewer.1"), "n2");
}

#[test]
fn a_dead_host_that_returns_is_no_second_home() {
    let mut world = saved(World::with_nodes(3).service_with(
        "db",
        1,
        both(sticky("data cache"), label(EXCLUDE_LABEL, "/cache")),
    ));
    world.down("n1");
    assert_eq!(recover(&mut world), "");
    let reason = location(&mut world, "db.1");
    assert!(
        reason.contains("is down: start it, restore its backup with `swarm volume restore data`"),
        "{reason}"
    );
    assert!(last_awaited_backup(&world.state, &world.newest("db.1")).is_some());
    assert_eq!(restore(&mut world, of("data"), "n3"), "data@n1#1 to n3");
    complete(&mut world);
    recover(&mut world);
    assert_waits(&mut world, "db.1", "volume cache was on node n1, and has no backup");
    world.commit(Actor::Operator, forget_volume(&world.state, "cache", "n1", world.now).unwrap());
    assert_eq!(location(&mut world, "db.1"), "n3");
    world.node_state("n1", NodeState::Ready);
    world.down("n3");
    assert_waits(&mut world, "db.1", "volume data is on node n3, which is down");
    assert_eq!(
        world.state.volumes().named("data").unwrap().state_on(world.node_id("n1")),
        Some(CopyState::Kept)
    );
}

#[test]
fn a_task_that_has_started_empty_gets_its_data_where_it_runs() {
    let mut world = saved(World::with_nodes(2).service_with("db", 1, mount("data")));
    leave_files_behind(&mut world, |world| world.down("n1"));
    let mut world = saved(world);
    assert!(restore(&mut world, of("data"), "").contains("name one with --from"));
    assert_eq!(
        restore(&mut world, RestoreRequest { from: "n1", ..of("data") }, ""),
        "data@n1#1 to n2"
    );
    complete(&mut world);
    assert_eq!(location(&mut world, "db.1"), "n2");
    assert!(unsettled_copies(&world.state).is_empty());
    assert_eq!(restore(&mut world, of("data"), ""), "data@n1#1 to n2");
}

#[test]
fn new_hosts_get_the_data_as_they_join() {
    let mut world = World::with_nodes(2);
    world.label("n1", "disk", "ssd");
    let world = world
        .service_with(
            "db",
            2,
            both(mount("data"), restart(RestartCondition::None, Duration::ZERO, 0)),
        )
        .settled();
    let world =
        world.service_with("fast", 1, both(sticky("index"), constrain(&["node.labels.disk==ssd"])));
    let mut world = restored(saved(world.global_with("agent", mount("spool"))));
    world.add_node("n3");
    assert_eq!(recover(&mut world), "");
    assert_waits(&mut world, "agent.n3", "volume spool is on node n1, which may still return");
    world.down("n1");
    world.remove_node("n2");
    assert_eq!(recover(&mut world), "data@n1#1 to n3, spool@n1#1 to n3");
    assert_eq!(["db", "fast", "agent"].map(|name| world.running(name)), [0; 3]);
    complete(&mut world);
    assert_eq!(recover(&mut world), "");
    assert_eq!(["db.1", "agent.n3"].map(|slot| location(&mut world, slot)), ["n3"; 2]);
    assert_waits(
        &mut world,
        "db.2",
        "volume data waits for a node to be restored on (node n3 already has",
    );
    assert_waits(
        &mut world,
        "fast.1",
        "volume index waits for a node to be restored on (node n3 cannot run service fast: scheduling",
    );
    world.add_node("n4");
    world.label("n4", "disk", "ssd");
    assert_eq!(recover(&mut world), "data@n2#1 to n4, index@n1#1 to n4, spool@n2#1 to n4");
    assert_waits(&mut world, "agent.n4", "volume spool is being restored");
    complete(&mut world);
    assert_eq!(["db.2", "fast.1", "agent.n4"].map(|slot| location(&mut world, slot)), ["n4"; 3]);
}

#[test]
fn a_restored_task_counts_once_its_node_has_reported_it() {
    let mut world = restored(saved(database()));
    let task = world.newest("db.1");
    let observe = |world: &World| {
        let status = service_status(&world.state, world.state.service_named("db").unwrap());
        (status.running_tasks, world.newest("db.1").api_status().state)
    };

    world.node_state("n1", NodeState::Ready);
    assert_eq!(observe(&world), (0, TaskState::Assigned));
    assert!(task.is_in_service(), "a survivor keeps its connections");

    let unchanged = [(task.id, task.status.clone())];
    let outcome = record_statuses(&world.state, world.node_id("n1"), &unchanged, world.now);
    world.commit(Actor::Agent, outcome.changes);
    assert_eq!(observe(&world), (1, TaskState::Running));
}

#[test]
fn the_data_of_hosts_that_are_gone_returns_without_a_wait() {
    let mut world = restored_with(saved(database()), FormerHosts::Gone);

    world.add_node("n4");

    assert_eq!(recover(&mut world), "data@n1#1 to n4");
}

#[test]
fn an_original_node_keeps_its_newer_data() {
    for is_late in [false, true] {
        let mut world = restored(saved(database()));
        world.add_node("n4");
        if is_late {
            world.down("n1");
            assert_eq!(recover(&mut world), "data@n1#1 to n4");
        }
        world.node_state("n1", NodeState::Ready);
        assert_eq!(recover(&mut world), "");
        assert_eq!(location(&mut world, "db.1"), "n1");
        world.down("n1");
        assert_eq!(recover(&mut world), "");
    }
}

#[test]
fn only_a_label_lets_a_task_start_without_data_that_has_no_backup() {
    let settings = Mount {
        kind: MountType::Bind,
        source: "/srv/etc".into(),
        target: "/etc".into(),
        read_only: true,
        ..Mount::default()
    };
    let reads = |spec: &mut ServiceSpec| {
        spec.task_template.container_spec.get_or_insert_default().mounts.push(settings)
    };
    let world = World::with_nodes(1).service_with(
        "web",
        1,
        both(mount("files cache"), label(EXCLUDE_LABEL, "/cache")),
    );
    let world = saved(world.service_with("proxy", 1, both(reads, label(INCLUDE_LABEL, "/etc"))));
    let mut world = restored(world.service_with("db", 1, mount("data")).settled());
    world.add_node("n2");
    world.down("n1");
    assert_eq!(recover(&mut world), "/srv/etc@n1#1 to n2, files@n1#1 to n2");
    assert_waits(&mut world, "proxy.1", "volume /srv/etc is being restored");
    complete(&mut world);
    assert_eq!(["web.1", "proxy.1"].map(|slot| location(&mut world, slot)), ["n2"; 2]);
    assert_waits(&mut world, "db.1", "volume data was on node n1, and has no backup");
    world.commit(Actor::Operator, forget_volume(&world.state, "data", "n1", world.now).unwrap());
    assert_eq!(location(&mut world, "db.1"), "n2");
}

#[test]
fn a_failed_recovery_tries_each_node_once_and_none_after_the_former_host() {
    let mut world = restored(saved(database()));
    world.down("n1");
    world.add_node("n4");
    assert_eq!(recover(&mut world), "data@n1#1 to n4");
    end_pass(&mut world, Err("no space"));
    assert_eq!(recover(&mut world), "");
    assert_waits(&mut world, "db.1", "volume data is not back on node n4 (no space)");
    world.add_node("n5");
    world.add_node("n6");
    world.edit_node("n6", |node| node.api.description.hostname = "n1".into());
    assert_eq!(recover(&mut world), "data@n1#1 to n1");
    end_pass(&mut world, Err("it has files"));
    assert_eq!(recover(&mut world), "");
    restore(&mut world, of("data"), "n5");
    complete(&mut world);
    assert_eq!(location(&mut world, "db.1"), "n5");
}

#[test]
fn concurrent_recoveries_do_not_overcommit_a_node() {
    let large = |volume| both(sticky(volume), reserve_memory(5 * GIB));
    let mut world = restored(saved(
        World::with_nodes(2).service_with("a", 1, large("aa")).service_with("b", 1, large("bb")),
    ));
    world.down("n1");
    world.down("n2");
    world.add_node("n3");
    assert_eq!(recover(&mut world).matches("to n3").count(), 1);
}

#[test]
fn a_forgotten_volume_does_not_hold_back_the_others_of_its_task() {
    let mut world = saved(World::with_nodes(2).service_with("db", 1, sticky("data damaged")));
    world.down("n1");
    world.settle();
    world.commit(Actor::Operator, forget_volume(&world.state, "damaged", "", world.now).unwrap());
    assert_eq!(restore(&mut world, of("data"), ""), "data@n1#1 to n2");
    complete(&mut world);
    assert_eq!(location(&mut world, "db.1"), "n2");
}

#[test]
fn the_volumes_of_a_removed_service_return_together() {
    let mut world =
        saved(World::with_nodes(1).service_with("db", 1, sticky("data wal")).service_with(
            "web",
            1,
            sticky("files"),
        ));
    world.remove("db");
    world.remove("web");
    recover(&mut world);
    assert_eq!(restore(&mut world, of("data"), ""), "data@n1#1 wal@n1#1 to n1");
}

#[test]
fn a_volume_without_a_copy_on_a_live_node_returns_with_the_others() {
    let mut world = saved(World::with_nodes(1).service_with("db", 1, sticky("data wal")));
    let mut record = swarm_state::Volume::clone(world.state.volumes().named("wal").unwrap());
    record.copies.clear();
    let source = BackupSource {
        is_retired: true,
        ..BackupSource::clone(world.state.backups().sources_of("wal").next().unwrap().0)
    };
    world.commit(
        Actor::Operator,
        [Object::Volume(Arc::new(record)), Object::BackupSource(Arc::new(source))]
            .map(Change::update)
            .into(),
    );
    assert_eq!(restore(&mut world, of("data"), ""), "data@n1#1 wal@n1#1 to n1");
}

#[test]
fn a_failed_download_starts_a_verification() {
    let mut world = saved(database());
    restore(&mut world, of("data"), "");
    end_pass(&mut world, Err("the backup is damaged"));
    reconcile_sources(&mut world);
    assert!(
        world
            .state
            .backups()
            .active_runs()
            .any(|run| run.kind == swarm_state::BackupRunKind::RegularVerification)
    );
}

#[test]
fn a_restored_sticky_task_waits_for_excluded_data_until_its_node_is_removed() {
    let spec = both(sticky("data cache"), label(EXCLUDE_LABEL, "/cache"));
    let mut world = restored(saved(World::with_nodes(1).service_with("db", 1, spec)));
    world.add_node("n2");
    world.down("n1");
    recover(&mut world);
    complete(&mut world);
    recover(&mut world);
    assert_waits(&mut world, "db.1", "volume cache was on node n1, and has no backup");

    world.remove_node("n1");
    recover(&mut world);

    assert_eq!(location(&mut world, "db.1"), "n2");
}

#[test]
fn network_storage_returns_only_as_a_new_volume_and_holds_no_task() {
    let spec = both(mount("data"), super::backups::external::included_nfs());
    let mut world = saved(World::with_nodes(2).service_with("db", 1, spec));
    assert!(restore(&mut world, of("files"), "").contains("no restore overwrites"));

    assert_eq!(restore(&mut world, of("data"), ""), "data@n1#1 to n1");
    assert!(restored(world).state.volumes().named("files").is_none());

    let mut world = saved(World::with_nodes(1).service_with(
        "web",
        1,
        super::backups::external::included_nfs(),
    ));
    let beside = RestoreRequest { beside: Some("copy"), ..of("files") };
    assert_eq!(restore(&mut world, beside, ""), "files@n1#1 to n1");
}

#[test]
fn a_move_and_a_restore_without_a_fitting_node_name_the_label() {
    let mut world = World::with_nodes(2);
    world.label("n1", "disk", "ssd");
    let on_ssd = both(sticky("data"), constrain(&["node.labels.disk==ssd"]));
    let mut world = saved(world.service_with("db", 1, on_ssd));

    let moved = start_move(&world.state, "data", "", None, world.now, &mut world.ids);
    let of_move = moved.map(drop).unwrap_err().to_string();
    world.down("n1");
    world.settle();
    let of_restore = restore(&mut world, of("data"), "");

    assert!(of_move.contains("node n2 cannot run service db"), "{of_move}");
    assert!(of_move.contains("give the node the label"), "{of_move}");
    assert!(of_restore.contains("--label-add"), "{of_restore}");
}

#[test]
fn a_kept_copy_gets_a_backup_while_any_task_runs_on_it() {
    let mut world = database();
    let node = world.node_id("n1");
    let mut record = Volume::clone(world.state.volumes().named("data").unwrap());
    record.copies.get_mut(&node).unwrap().state = CopyState::Kept;

    world.commit(Actor::Operator, vec![Change::update(Object::Volume(Arc::new(record)))]);

    let covered = Coverage::of(&world.state).covered;
    assert_eq!(Vec::from_iter(covered.iter().map(|data| data.location.node)), [node]);
}

#[test]
fn a_restore_that_meets_the_copy_of_another_replica_advises_a_new_volume() {
    let mut world = saved(World::with_nodes(2).service_with("db", 2, mount("data")));
    world.down("n2");
    let origin = world.node_id("n2");
    let request = RestoreRequest { from: origin.as_str(), ..of("data") };

    let refusal = restore(&mut world, request, "");
    let advised = restore(&mut world, RestoreRequest { beside: Some("old"), ..request }, "");

    let command = format!("--from {} --as NEW_VOLUME data`", origin.short());
    assert!(refusal.ends_with(&command), "{refusal}");
    assert_eq!(advised, "data@n2#1 to n1");
}
