//! Tests the checks `volume` and `data`.

use crate::world::{HOUR, START, World, container_of};
use std::time::Duration;
use swarm_state::{
    CopyReplacement, CopyState, Departure, Object, ReplacingData, Requester, RestoreKind, Volume,
    VolumeCopy, VolumeMove, VolumeRestore,
};
use swarm_types::{
    Mount, MountType, Version, VolumeMoveId, claims::CopyCondition, volumes::MovePhase,
};

fn add_move(world: &mut World, attempt: u64, phase: MovePhase) {
    add_transfer(world, attempt, phase, None);
}

fn add_transfer(world: &mut World, attempt: u64, phase: MovePhase, restore: Option<VolumeRestore>) {
    let volume_move = VolumeMove {
        id: VolumeMoveId::from_random(world.next_id()),
        version: Version::default(),
        attempt,
        volumes: ["db".into()].into(),
        source: world.node("n1").id(),
        target: world.node("n2").id(),
        phase,
        phase_since: START,
        error: String::new(),
        started_at: START,
        restore,
    };
    world.put(Object::VolumeMove(volume_move.into()));
}

#[test]
fn a_move_may_copy_for_six_hours() {
    let mut world = World::new();

    add_move(&mut world, 1, MovePhase::Copying);

    assert_eq!(world.report(6 * HOUR - 1), "");
    assert_eq!(world.report(6 * HOUR), "Warning volume: The move of the volume db is slow");
    assert_eq!(world.actions(6 * HOUR), "CancelMove: swarm volume move --cancel db");
}

#[test]
fn a_failed_move_is_a_problem_for_fifteen_minutes_or_until_the_next_attempt() {
    let mut world = World::new();

    add_move(&mut world, 1, MovePhase::Failed);
    assert_eq!(world.report(899), "Warning volume: The volume db did not move to n2");
    assert_eq!(world.actions(899), "MoveVolume: swarm volume move --from n1 db n2");
    assert_eq!(world.report(900), "");

    add_move(&mut world, 2, MovePhase::Copying);
    assert_eq!(world.report(899), "");
}

#[test]
fn a_recovery_that_has_yielded_to_the_returned_host_is_no_problem() {
    let mut world = World::new();
    let restore = VolumeRestore {
        kind: RestoreKind::Recovery,
        origin: world.node("n1").id(),
        snapshots: [].into(),
        requester: Requester::Cluster,
        members: None,
    };

    add_transfer(&mut world, 1, MovePhase::Failed, Some(restore));

    assert_eq!(world.report(1), "");
}

#[test]
fn a_failed_restore_is_a_problem_until_the_operator_adopts_other_files() {
    let later = START.after(Duration::from_secs(1));

    for (situation, is_pinned, recorded_at, is_reported) in [
        ("an earlier adoption", true, START, true),
        ("a failover to an empty volume", false, later, true),
        ("a later adoption", true, later, false),
    ] {
        let mut world = World::new();
        let restore = VolumeRestore {
            kind: RestoreKind::Replace,
            origin: world.node("n1").id(),
            snapshots: [].into(),
            requester: Requester::Cluster,
            members: None,
        };
        add_transfer(&mut world, 1, MovePhase::Failed, Some(restore));

        let node = world.node("n2");
        let copies = [(node.id(), VolumeCopy::new(&node, CopyState::InUse, recorded_at))].into();
        world.put(Object::Volume(Volume { copies, is_pinned, ..Volume::new("db") }.into()));

        assert_eq!(world.report(2).contains("was not restored"), is_reported, "{situation}");
    }
}

#[test]
fn data_that_is_lost_outdated_or_left_behind_is_a_problem_of_its_service() {
    let departure = Departure { service: "shop_db".into(), slot: Some(1), at: START };
    let forget = "ForgetVolume: swarm volume forget --node n1 db";

    for (condition, left_by, report, action) in [
        (CopyCondition::Present, None, "", ""),
        (CopyCondition::Lost, None, "Error data: The data of shop_db is lost", forget),
        (
            CopyCondition::Superseded(START),
            None,
            "Error data: The data of shop_db is outdated",
            "swarm volume adopt db NODE",
        ),
        (
            CopyCondition::Present,
            Some(departure),
            "Warning data: The data of shop_db was left behind",
            forget,
        ),
    ] {
        let mut world = World::new();
        let mount = Mount {
            kind: MountType::Volume,
            source: "db".into(),
            target: "/data".into(),
            ..Default::default()
        };
        world.add_service("shop_db", |spec| container_of(spec).mounts.push(mount));

        let node = world.node("n1");
        let copy = VolumeCopy {
            condition,
            left_by,
            slots: [("shop_db".into(), [1].into())].into(),
            ..VolumeCopy::new(&node, CopyState::InUse, START)
        };
        world.put(Object::Volume(
            Volume { copies: [(node.id(), copy)].into(), ..Volume::new("db") }.into(),
        ));

        assert_eq!(world.report(0), report);
        assert_eq!(world.actions(0), action);
    }
}

#[test]
fn a_client_that_cannot_settle_a_newer_copy_learns_who_can() {
    let mut world = World::new();
    let node = world.node("n1");
    let by = ReplacingData::Backup(START);
    let copy = VolumeCopy {
        replacement: Some(CopyReplacement { at: START, by, successor: None, is_settled: false }),
        ..VolumeCopy::new(&node, CopyState::InUse, START)
    };
    let copies = [(node.id(), copy)].into();
    world.put(Object::Volume(
        Volume { copies, stack: "shop".into(), ..Volume::new("db.replaced.1") }.into(),
    ));

    for (view, names_admin) in [(world.admin(), false), (world.viewer("shop"), true)] {
        let advice = world.problems(&view, 0).remove(0).advice;
        assert_eq!(advice.contains("an admin of the cluster"), names_admin, "{advice}");
    }
}
