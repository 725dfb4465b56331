//! Tests that the requests of a service are held in each state of a planned replacement.

use super::*;
use swarm_planner::service_gap::{ServiceGap, find_gap};

fn gap(world: &World) -> Option<ServiceGap> {
    find_gap(&world.state, world.get("db").id)
}

fn serves(world: &World) -> bool {
    world.state.tasks_of_service(world.get("db").id).any(|task| task.is_in_service())
}

/// Runs the planner, the agents and the copies in turn, until the service serves again.
#[track_caller]
fn assert_holds_throughout(world: &mut World) {
    let mut had_gap = false;
    for turn in 0..90 {
        match turn % 3 {
            0 => _ = world.step(),
            1 => _ = world.run_agents(),
            _ => finish_copies(world),
        }
        world.advance(1);

        let is_held = gap(world) >= Some(ServiceGap::Stalled);
        assert_eq!(is_held, !serves(world), "{}", world.tasks("db"));
        if is_held && world.state.volumes().active_moves().next().is_some() {
            assert_eq!(gap(world), Some(ServiceGap::Planned), "{}", world.tasks("db"));
        }
        had_gap |= is_held;
    }

    assert!(had_gap && serves(world), "{}", world.tasks("db"));
}

fn finish_copies(world: &mut World) {
    let moves = world.state.volumes().active_moves();
    let changes = Vec::from_iter(
        moves.flat_map(|moving| end_copy_pass(&world.state, moving, Ok(()), world.now)),
    );
    if !changes.is_empty() {
        world.commit(Actor::Planner, changes);
    }
}

#[test]
fn moves_restores_and_updates_hold_requests_under_any_history_limit() {
    for limit in [0, 5] {
        let mut world = database();
        world.history_limit(limit);
        world.advance(1);

        start(&mut world, "data", "n2").unwrap();
        assert_holds_throughout(&mut world);

        start(&mut world, "data", "n3").unwrap();
        advance_to(&mut world, MovePhase::Finishing);
        world.commit(Actor::Operator, cancel_move(&world.state, "data", world.now).unwrap().1);
        assert_holds_throughout(&mut world);

        restores::back_up(&mut world);
        let request = RestoreRequest { volume: "data", ..RestoreRequest::default() };
        let started = start_restore(&world.state, request, world.now, &mut world.ids).unwrap();
        world.commit(Actor::Operator, started.changes);
        assert_holds_throughout(&mut world);

        world.image("db", "image:2");
        assert_holds_throughout(&mut world);

        world.rollback("db");
        assert_holds_throughout(&mut world);
    }
}

#[test]
fn a_changed_node_label_holds_requests() {
    let constraint = || constrain(&["node.labels.db==yes"]);
    for mut world in [
        World::with_nodes(2).service_with("db", 1, constraint()),
        World::with_nodes(2).global_with("db", constraint()),
    ] {
        world.label("n1", "db", "yes");
        world.settle_for(1);

        world.label("n2", "db", "yes");
        world.label("n1", "db", "no");

        assert_holds_throughout(&mut world);
    }
}

#[test]
fn a_first_start_and_an_outage_hold_no_request() {
    let mut world = World::with_nodes(1).service("db", 1);
    world.step();
    assert_eq!(gap(&world), None);

    let crash: fn(&mut World) = |world| world.report("db.1", TaskState::Failed);
    for outage in [crash, |world| world.down("n1"), |world| world.scale("db", 0)] {
        let mut world = database();

        outage(&mut world);
        world.step();

        assert_eq!(gap(&world), None, "{}", world.tasks("db"));
    }
}

#[test]
fn a_restart_in_place_is_a_gap_of_its_own_kind() {
    let mut world = database();
    let task = world.newest("db.1");
    let mut status = task.status.clone();
    let restarts = status.restarts.get_or_insert_default();
    restarts.count = 1;
    restarts.in_progress = true;

    world.record_reports(world.node_id("n1"), &[(task.id, status)]);

    assert_eq!(gap(&world), Some(ServiceGap::Restart));
}

#[test]
fn a_successor_without_a_node_is_stalled_unless_the_node_reboots() {
    let mut world = database();
    world.drain("n1");
    world.settle_for(60);
    assert_eq!(gap(&world), Some(ServiceGap::Stalled), "{}", world.tasks("db"));

    world.label("n1", swarm_types::REBOOT_LABEL, "active,1");
    world.down("n1");
    world.settle();
    assert_eq!(gap(&world), Some(ServiceGap::Planned));
}
