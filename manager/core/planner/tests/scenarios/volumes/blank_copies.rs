//! Tests that a copy counts as blank only while its node would report the first file.

use super::*;
use swarm_data::{backups::FormerHosts, volumes::withdraw_blank_reports};
use swarm_planner::restored_nodes::plan_restored_nodes;
use swarm_types::claims::{CopyCondition, CopyReport};

fn report(world: &mut World, condition: CopyCondition, is_blank: bool) {
    let node = world.node_id("n1");
    let recorded_at = claimed_copies(&world.state)[&node][0].recorded_at;
    let report = CopyReport { is_blank, ..CopyReport::new("data".into(), recorded_at, condition) };
    world.commit(Actor::Planner, record_conditions(&world.state, node, &[report], world.now));
}

/// Runs `db.1` on a blank copy on n1.
fn blank_database() -> World {
    let mut world = database();
    report(&mut world, CopyCondition::Present, true);
    assert!(is_blank(&world));
    world
}

fn is_blank(world: &World) -> bool {
    let volume = world.state.volumes().named("data").expect("the volume has a record");
    volume.copies[&world.node_id("n1")].is_blank
}

fn claimed_blank(world: &World) -> Option<bool> {
    claimed_copies(&world.state)[&world.node_id("n1")][0].is_blank
}

#[test]
fn the_claim_shows_a_blank_copy_until_its_first_file() {
    let mut world = blank_database();
    assert_eq!(claimed_blank(&world), Some(true));

    report(&mut world, CopyCondition::Present, false);

    assert_eq!(claimed_blank(&world), Some(false));
}

#[test]
fn a_lost_copy_is_not_blank() {
    let mut world = blank_database();

    report(&mut world, CopyCondition::Lost, true);

    assert!(!is_blank(&world));
}

#[test]
fn no_copy_is_blank_during_a_move() {
    let mut world = blank_database();

    start(&mut world, "data", "n2").expect("n2 fits");
    assert!(!is_blank(&world));
    report(&mut world, CopyCondition::Present, true);

    assert!(!is_blank(&world));
    assert_eq!(claimed_blank(&world), None);
}

#[test]
fn a_new_session_withdraws_only_the_reports_of_its_node() {
    let mut world = blank_database();

    for (node, stays_blank) in [("n2", true), ("n1", false)] {
        let nodes = [world.node_id(node)].into();
        world.commit(Actor::Planner, withdraw_blank_reports(&world.state, &nodes));

        assert_eq!(is_blank(&world), stays_blank);
    }
}

#[test]
fn a_restored_state_has_no_blank_copy() {
    let mut world = blank_database();

    world.commit(Actor::Planner, plan_restored_nodes(&world.state, FormerHosts::Gone, world.now));

    assert!(!is_blank(&world));
}

#[test]
fn a_released_copy_is_not_blank() {
    let mut world = World::with_nodes(1).service_with("db", 1, mount("data")).settled();
    report(&mut world, CopyCondition::Empty, true);
    assert!(is_blank(&world));

    world.remove("db");
    world.settle();
    world.commit(Actor::Planner, release_unused_copies(&world.state));

    assert!(!is_blank(&world));
}
