//! Tests that each way to replace a copy tells whether that copy is the newer one.

use super::*;
use swarm_data::volumes::{
    confirm_copies, end_copy_search, list_copies_to_confirm, newer_copies, require_known_age,
    require_not_older, start_copy_search, warn_of_forgotten_writer,
};
use swarm_types::claims::{DISPOSABLE_LABEL, SHARED_LABEL};

/// Returns the reported copies, without the number of one that was set aside.
fn list_newer(world: &World) -> String {
    let mut names = Vec::new();
    for volume in world.state.volumes().iter() {
        let name = volume.name.trim_end_matches(|last: char| last.is_ascii_digit() || last == '.');
        for newer in newer_copies(&world.state, volume) {
            names.push(format!("{name}@{}", world.state.hostname(newer.node)));
        }
    }

    names.sort();
    names.join(" ")
}

fn needs_force(world: &World, node: &str) -> bool {
    require_not_older(&world.state, "data", world.node(node)).is_err()
}

fn forget(world: &mut World, node: &str) {
    let changes = forget_volume(&world.state, "data", node, world.now).expect("no task runs there");
    world.commit(Actor::Operator, changes);
}

/// The node has all that the leader asks it for.
fn confirm(world: &mut World, node: swarm_types::NodeId) {
    let names = &list_copies_to_confirm(&world.state)[&node];
    world.commit(Actor::Planner, confirm_copies(&world.state, node, names));
}

fn move_to_n2(world: &mut World) {
    start(world, "data", "n2").expect("n2 fits");
    advance_to(world, MovePhase::Completed);
    world.settle();
    world.advance(1);
}

fn lose_and_restore(world: &mut World, lost: &str, target: &str) {
    world.down(lost);
    world.settle();
    restore(world, of("data"), target);
    complete(world);
}

fn with_returned_host() -> World {
    let mut world = saved(database());
    lose_and_restore(&mut world, "n1", "n2");
    world.node_state("n1", NodeState::Ready);
    world.settled()
}

#[test]
fn a_returned_copy_is_reported_and_protected_until_it_is_given_up() {
    let mut world = with_returned_host();
    let is_protected =
        |world: &World| claimed_copies(&world.state)[&world.node_id("n1")][0].is_protected;

    world.remove("db");
    world.settle();
    assert_eq!(list_newer(&world), "data@n1");
    assert!(is_protected(&world));
    assert!(start(&mut world, "data", "n1").unwrap_err().contains("is a newer copy"));

    forget(&mut world, "n1");
    assert_eq!(list_newer(&world), "");
    assert!(!is_protected(&world));
    assert!(needs_force(&world, "n1"));
}

#[test]
fn a_mount_without_a_claim_does_not_write_into_a_newer_copy() {
    for name in [DISPOSABLE_LABEL, SHARED_LABEL] {
        let unclaimed = || both(mount("data"), label(name, "/data"));
        let mut world = with_returned_host().service_with("cache", 3, unclaimed()).service_with(
            "tool",
            1,
            both(unclaimed(), constrain(&["node.hostname==n1"])),
        );

        for slot in ["cache.1", "cache.2", "cache.3"] {
            let node = location(&mut world, slot);
            assert!(node == "n2" || node == "n3", "{node}");
        }
        assert_waits(&mut world, "tool.1", "volume data has a newer copy on node n1");

        forget(&mut world, "n1");
        world.settle_for(30);
        assert_eq!(location(&mut world, "tool.1"), "n1");
    }
}

#[test]
fn the_report_of_a_newer_copy_does_not_start_with_its_name() {
    let world = with_returned_host();

    let newer = newer_copies(&world.state, world.state.volumes().named("data").unwrap());

    assert!(newer[0].cause.starts_with("volume data on node n1"), "{}", newer[0].cause);
}

#[test]
fn forgetting_the_copy_of_an_absent_node_warns_of_its_writers() {
    let mut world = saved(database());
    assert_eq!(warn_of_forgotten_writer(&world.state, "data", ""), None);

    world.down("n1");
    world.settle();

    let warning = warn_of_forgotten_writer(&world.state, "data", "").unwrap();
    assert!(warning.starts_with("if n1 is only cut off"), "{warning}");
}

#[test]
fn a_return_to_the_newer_copy_reports_the_writes_since_the_restore() {
    let mut world = with_returned_host();
    world.scale("db", 0);
    world.settle();
    assert!(!needs_force(&world, "n1"));

    let changes = adopt_volume(&world.state, "data", world.node("n1"), "", world.now).unwrap();
    world.commit(Actor::Operator, changes);

    assert_eq!(list_newer(&world), "data@n2");
    assert!(needs_force(&world, "n2"));
}

#[test]
fn the_source_of_a_move_is_older_unless_an_earlier_backup_replaces_the_target() {
    for (has_later_backup, expected) in [(true, "data@n2"), (false, "data@n1 data@n2")] {
        let mut world = saved(database());
        move_to_n2(&mut world);
        assert_eq!(list_newer(&world), "");
        assert!(needs_force(&world, "n1"));

        if has_later_backup {
            back_up(&mut world);
        }
        lose_and_restore(&mut world, "n2", "n3");

        assert_eq!(list_newer(&world), expected);
        assert!(needs_force(&world, "n1"), "the copy on n2 is the newest");
    }
}

#[test]
fn the_source_of_a_move_stays_older_if_its_host_adopts_it_under_a_new_id() {
    let mut world = database();
    move_to_n2(&mut world);
    world.scale("db", 0);
    world.settle();
    world.down("n1");
    world.down("n2");
    world.edit_node("n3", |node| node.api.description.hostname = "n1".into());

    let changes = adopt_volume(&world.state, "data", world.node("n3"), "", world.now).unwrap();
    world.commit(Actor::Operator, changes);

    assert_eq!(list_newer(&world), "data@n2");
}

#[test]
fn a_restore_in_place_sets_a_newer_copy_aside() {
    let mut world = saved(database());

    restore(&mut world, of("data"), "");
    complete(&mut world);

    assert_eq!(list_newer(&world), "data.replaced@n1");
}

#[test]
fn adopt_refuses_a_newer_copy_that_was_set_aside() {
    let mut world = saved(database());
    restore(&mut world, of("data"), "");
    complete(&mut world);
    let set_aside = world.state.volumes().iter().find(|volume| volume.name != "data").unwrap();

    let adoption = adopt_volume(&world.state, &set_aside.name, world.node("n1"), "", world.now);

    assert!(adoption.unwrap_err().to_string().contains("has former files of data"));
}

#[test]
fn a_copy_that_was_set_aside_stays_newer_through_a_move() {
    let mut world = saved(database());
    restore(&mut world, of("data"), "");
    complete(&mut world);
    let set_aside = world.state.volumes().iter().find(|volume| volume.name != "data").unwrap();
    let name = set_aside.name.clone();

    start(&mut world, &name, "n2").expect("n2 fits");
    advance_to(&mut world, MovePhase::Completed);

    assert_eq!(list_newer(&world), "data.replaced@n2");
}

#[test]
fn a_forgotten_copy_is_reported_when_its_node_returns() {
    let mut world = database();
    world.down("n1");
    world.settle();

    forget(&mut world, "n1");
    forget(&mut world, "n1");
    assert_eq!(list_newer(&world), "");

    world.node_state("n1", NodeState::Ready);
    assert_eq!(list_newer(&world), "data@n1");
}

#[test]
fn a_removed_host_brings_its_newer_copy_back_to_a_restored_swarm() {
    let mut world = restored(saved(database()));
    world.add_node("n4");
    world.remove_node("n1");
    recover(&mut world);
    complete(&mut world);
    assert_eq!(list_newer(&world), "");

    world.add_node("n5");
    let node = world.node_id("n5");
    world.edit_node("n5", |node| node.api.description.hostname = "n1".into());
    confirm(&mut world, node);

    assert_eq!(list_newer(&world), "data@n1");
    assert!(!list_copies_to_confirm(&world.state).contains_key(&node));
}

#[test]
fn a_newer_copy_is_reported_once_after_its_host_has_joined_again() {
    let mut world = saved(database());
    lose_and_restore(&mut world, "n1", "n2");
    let node = world.node_id("n3");
    world.edit_node("n3", |node| node.api.description.hostname = "n1".into());

    confirm(&mut world, node);

    let newer = newer_copies(&world.state, world.state.volumes().named("data").unwrap());
    assert_eq!(Vec::from_iter(newer.iter().map(|copy| copy.node)), [node]);
}

#[test]
fn a_host_that_joins_again_prunes_no_current_data_of_its_former_node() {
    let mut world = restored(saved(database()));
    world.advance(1);

    world.add_node("n4");
    let node = world.node_id("n4");
    let joined_at = world.now;
    world.edit_node("n4", |node| {
        node.api.description.hostname = "n1".into();
        node.api.created_at = joined_at;
    });

    let claims = &claimed_copies(&world.state)[&node];
    assert!(claims.iter().any(|claim| claim.name == "data" && claim.is_protected));
}

#[test]
fn a_restored_state_takes_no_possible_target_of_a_later_move_for_a_leftover() {
    let mut world = database();
    move_to_n2(&mut world);
    let node = world.node_id("n2");
    let report = swarm_types::claims::CopyReport {
        name: "data".into(),
        recorded_at: claimed_copies(&world.state)[&node][0].recorded_at,
        condition: swarm_types::claims::CopyCondition::Superseded(world.now),
        is_blank: false,
        is_special_file: false,
    };

    world.commit(Actor::Planner, record_conditions(&world.state, node, &[report], world.now));

    assert_eq!(list_newer(&world), "data@n1");
}

#[test]
fn a_copy_that_was_replaced_after_the_restored_state_stays_a_newer_one() {
    let mut world = database();
    world.scale("db", 0);
    world.settle();
    let node = world.node_id("n1");
    let report = swarm_types::claims::CopyReport {
        name: "data".into(),
        recorded_at: claimed_copies(&world.state)[&node][0].recorded_at,
        condition: swarm_types::claims::CopyCondition::Superseded(world.now),
        is_blank: false,
        is_special_file: false,
    };
    world.commit(Actor::Planner, record_conditions(&world.state, node, &[report], world.now));

    let changes = adopt_volume(&world.state, "data", world.node("n2"), "", world.now).unwrap();
    world.commit(Actor::Operator, changes);

    assert_eq!(list_newer(&world), "data@n1");
}

#[test]
fn a_restored_swarm_protects_a_copy_that_may_have_moved_from_a_lost_node() {
    let mut world = restored(saved(database()));
    world.add_node("n4");
    world.remove_node("n1");
    recover(&mut world);
    complete(&mut world);

    world.node_state("n2", NodeState::Ready);
    let node = world.node_id("n2");
    confirm(&mut world, node);

    assert_eq!(list_newer(&world), "data@n2");
    assert!(claimed_copies(&world.state)[&node][0].is_protected);
    assert!(needs_force(&world, "n2"));
}

#[test]
fn files_without_a_record_replace_live_data_only_with_consent() {
    let mut world = database();
    let is_refused =
        |world: &World| require_known_age(&world.state, "data", world.node("n2"), "").is_err();
    assert!(is_refused(&world));

    world.down("n1");
    assert!(!is_refused(&world));
}

#[test]
fn a_possible_target_is_protected_while_the_source_is_silent() {
    let mut world = database();
    world.advance(1);
    let mut world = restored(world);
    let (source, target) = (world.node_id("n1"), world.node_id("n2"));

    world.node_state("n2", NodeState::Ready);
    confirm(&mut world, target);
    assert!(claimed_copies(&world.state)[&target][0].is_protected);
    assert!(needs_force(&world, "n2"));
    assert!(needs_force(&world, "n1"), "its data may have moved to n2");

    world.node_state("n1", NodeState::Ready);
    let report = swarm_types::claims::CopyReport {
        name: "data".into(),
        recorded_at: claimed_copies(&world.state)[&source][0].recorded_at,
        condition: swarm_types::claims::CopyCondition::Superseded(world.now),
        is_blank: false,
        is_special_file: false,
    };
    world.commit(Actor::Planner, record_conditions(&world.state, source, &[report], world.now));
    assert!(!needs_force(&world, "n2"), "the source has confirmed the move");
}

/// Forces the cluster on this node, whose disk is as old as the state.
fn force_cluster(world: &mut World, node: &str) {
    world.history_limit(5);
    let changes = start_copy_search(&world.state, world.node_id(node));
    world.commit(Actor::Operator, changes);
}

#[test]
fn a_forced_cluster_protects_the_target_of_a_move_that_it_lacks() {
    let mut world = database();
    let target = world.node_id("n2");

    force_cluster(&mut world, "n1");
    confirm(&mut world, target);

    assert_eq!(list_newer(&world), "data@n2");
    assert!(claimed_copies(&world.state)[&target][0].is_protected);
}

#[test]
fn a_forced_cluster_protects_a_kept_copy_to_which_the_data_may_have_returned() {
    let mut world = database();
    move_to_n2(&mut world);

    force_cluster(&mut world, "n2");

    assert_eq!(list_newer(&world), "data@n1");
}

#[test]
fn a_forced_cluster_searches_each_node_until_it_has_responded() {
    let mut world = database();
    let node = world.node_id("n2");
    force_cluster(&mut world, "n1");

    world.down("n2");
    assert!(end_copy_search(&world.state, node).is_none());
    world.node_state("n2", NodeState::Ready);
    assert_eq!(list_copies_to_confirm(&world.state)[&node], ["data"]);

    world.commit(Actor::Planner, Vec::from_iter(end_copy_search(&world.state, node)));
    assert!(!list_copies_to_confirm(&world.state).contains_key(&node));
}
