//! Tests that a copy counts as blank only while its node would report the first file.

use super::*;
use swarm_data::{backups::FormerHosts, volumes::withdraw_blank_reports};
use swarm_planner::restored_nodes::plan_restored_nodes;
use swarm_types::{
    claims::{CopyCondition, CopyReport, DISPOSABLE_LABEL},
    placement::WITH_LABEL,
};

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

/// Runs `db.1` with start-first and without a label for its data, on a blank copy on n1.
fn overlapping_server(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let start_first = |spec: &mut ServiceSpec| {
        spec.update_config.get_or_insert_default().order = Some(UpdateOrder::StartFirst);
    };
    let mut world = World::with_nodes(2);
    world.label("n1", "zone", "a");
    world.label("n2", "zone", "a");

    let spec = both(both(mount("data"), start_first), edit);
    let mut world = world.service_with("db", 1, spec).settled();
    report(&mut world, CopyCondition::Present, true);
    world
}

#[test]
fn start_first_keeps_its_order_on_the_node_of_a_blank_copy() {
    let mut world = overlapping_server(|_| {});
    let old = world.newest("db.1");

    world.image("db", "image:2");
    world.step();

    assert_ne!(world.newest("db.1").id, old.id);
    assert_eq!(world.newest("db.1").node_id, Some(world.node_id("n1")));
    assert_eq!(world.state.task(old.id).map(|task| task.desired_state), Some(TaskState::Running));
}

#[test]
fn start_first_leaves_a_disposable_volume_without_a_gap() {
    let mut world = overlapping_server(|_| {});
    world.update("db", label(DISPOSABLE_LABEL, "/data"));
    world.settle();
    let old = world.newest("db.1");

    world.drain("n1");
    world.step();

    assert_eq!(world.newest("db.1").node_id, Some(world.node_id("n2")));
    assert_eq!(world.state.task(old.id).map(|task| task.desired_state), Some(TaskState::Running));
}

#[test]
fn start_first_leaves_a_blank_copy_only_if_the_stop_has_written_nothing() {
    let causes: [fn(&mut World); 4] = [
        |world| world.drain("n1"),
        |world| world.label("n1", "zone", "b"),
        |world| world.update("db", constrain(&["node.hostname==n2"])),
        |world| world.update("db", label(WITH_LABEL, "cache")),
    ];
    for cause in causes {
        for (condition, is_blank, expected) in [
            (CopyCondition::Empty, true, "n2"),
            (CopyCondition::Present, false, "volume data is on node n1"),
        ] {
            let mut world = overlapping_server(constrain(&["node.labels.zone==a"]))
                .service_with("cache", 1, constrain(&["node.hostname==n2"]))
                .settled();
            cause(&mut world);
            world.settle_for(10);
            assert_waits(&mut world, "db.1", "volume data is on node n1, where the previous task");
            assert_eq!(world.running("db"), 0);

            report(&mut world, condition, is_blank);
            world.settle_for(10);

            assert!(location(&mut world, "db.1").starts_with(expected), "{condition:?}");
        }
    }
}

#[test]
fn a_successor_that_fits_nowhere_does_not_blame_the_task_on_a_blank_copy() {
    let mut world = overlapping_server(|_| {});

    world.update("db", reserve_memory(900 * GIB));
    world.settle_for(10);

    let reason = location(&mut world, "db.1");
    assert_eq!(reason, "no suitable node (insufficient resources on 2 nodes)");
    assert_eq!(world.running("db"), 1);
}

#[test]
fn a_drain_learns_that_the_node_has_not_reported_on_a_copy() {
    let list_unchecked = |world: &World| {
        let services = world.state.services().map(|service| &**service);
        let uses = volume_uses(&world.state, services, Some(world.node_id("n1")));
        Vec::from_iter(uses.iter().map(|used| used.is_unchecked))
    };
    let mut world = World::with_nodes(1).service_with("db", 1, mount("data")).settled();
    assert_eq!(list_unchecked(&world), [true]);

    report(&mut world, CopyCondition::Present, false);
    assert_eq!(list_unchecked(&world), [false]);

    // The next task starts on a copy that was empty.
    world.scale("db", 0);
    world.settle();
    report(&mut world, CopyCondition::Empty, true);
    world.scale("db", 1);
    world.settle();
    assert_eq!(list_unchecked(&world), [true]);
}
