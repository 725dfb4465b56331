//! Tests that the copy of a global service on one node replaces that of no other node.

use super::*;
use swarm_types::claims::DISPOSABLE_LABEL;

fn agents() -> World {
    saved(World::with_nodes(2).global_with("agent", mount("data")))
}

fn from(node: &str) -> RestoreRequest<'_> {
    RestoreRequest { from: node, ..of("data") }
}

/// The global service `agent` shares the name of the volume that `db` has on n1.
fn beside_stopped_database(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let world = World::with_nodes(2).service_with("db", 1, mount("data")).settled();
    let mut world = saved(world.global_with("agent", both(mount("data"), edit)));
    world.scale("db", 0);
    world.settle_for(30);
    world
}

/// `db` finds the copies of the global service `agent` on three nodes.
fn beside_waiting_database() -> World {
    let world = World::with_nodes(3).global_with("agent", mount("data"));
    searched(world.service_with("db", 1, mount("data")), &["n1", "n2", "n3"])
}

fn refusal_on_n1() -> String {
    VolumeError::GlobalUser { service: "agent".into(), node: "n1".into() }.to_string()
}

/// Gives the copy on the node a record.
fn restore_in_place(world: &mut World, node: &str) {
    assert_eq!(restore(world, from(node), ""), format!("data@{node}#1 to {node}"));
    complete(world);
}

#[test]
fn the_backup_of_a_dead_node_replaces_no_files_of_another_global_task() {
    let mut world = agents();
    world.down("n2");
    world.settle();

    let refusals = ["", "n1"].map(|target| restore(&mut world, from("n2"), target));
    let beside = restore(&mut world, RestoreRequest { beside: Some("old"), ..from("n2") }, "");

    for refusal in refusals {
        assert!(refusal.starts_with("node n1 has its own volume data"), "{refusal}");
    }
    assert_eq!(beside, "data@n2#1 to n1");
}

#[test]
fn a_host_with_the_former_name_gets_the_backup_and_keeps_its_files_as_a_newer_copy() {
    let mut world = agents();
    world.down("n2");
    let successor = world.add_node("n3");
    world.edit_node("n3", |node| node.api.description.hostname = "n2".into());
    world.settle();

    assert_eq!(restore(&mut world, from("n2"), ""), "data@n2#1 to n2");
    complete(&mut world);

    let set_aside = world.state.volumes().iter().find(|volume| volume.name != "data");
    assert!(set_aside.expect("the former files have a record").copies[&successor].is_newer());
}

#[test]
fn an_adoption_leaves_the_other_copies_of_a_global_service_current() {
    let mut world = agents();
    restore_in_place(&mut world, "n1");

    let named = adopt_volume(&world.state, "data", world.node("n2"), "n1", world.now);
    let changes = adopt_volume(&world.state, "data", world.node("n2"), "", world.now).unwrap();
    world.commit(Actor::Operator, changes);

    assert!(named.unwrap_err().to_string().ends_with("omit --from"));
    let record = world.state.volumes().named("data").unwrap();
    let states = ["n1", "n2"].map(|node| record.state_on(world.node_id(node)));
    assert_eq!(states, [Some(CopyState::InUse); 2]);
}

#[test]
fn no_command_replaces_a_copy_that_a_global_task_mounts() {
    for disposable in ["/other", "/data"] {
        let mut world = beside_stopped_database(label(DISPOSABLE_LABEL, disposable));

        let adopted = adopt_volume(&world.state, "data", world.node("n2"), "", world.now);
        let moved = start(&mut world, "data", "n2");
        let restored = restore(&mut world, from("n1"), "n2");

        assert_eq!(adopted.unwrap_err().to_string(), refusal_on_n1());
        assert_eq!(moved.unwrap_err(), refusal_on_n1());
        assert_eq!(restored, refusal_on_n1());
    }
}

#[test]
fn the_advised_constraint_or_a_dead_node_frees_the_copy_of_a_global_task() {
    let changes: [fn(&mut World); 2] = [
        |world| world.update("agent", constrain(&["node.hostname!=n1"])),
        |world| world.down("n1"),
    ];
    for change in changes {
        let mut world = beside_stopped_database(|_| {});
        change(&mut world);
        world.settle_for(30);

        let adoption = adopt_volume(&world.state, "data", world.node("n2"), "", world.now).unwrap();
        world.commit(Actor::Operator, adoption);

        let record = world.state.volumes().named("data").unwrap();
        assert_eq!(record.state_on(world.node_id("n1")), Some(CopyState::Kept));
    }
}

#[test]
fn only_a_constraint_chooses_among_the_copies_of_a_global_service() {
    let mut world = beside_waiting_database();
    world.update("agent", constrain(&["node.hostname==n2"]));
    world.settle_for(30);

    let reason = location(&mut world, "db.1");
    assert!(reason.ends_with("choose one with a constraint"), "{reason}");

    for source in ["", "n1"] {
        let adopted = adopt_volume(&world.state, "data", world.node("n2"), source, world.now);
        let refusal = VolumeError::GlobalName { volume: "data".into(), service: "agent".into() };
        assert_eq!(adopted.unwrap_err(), refusal);
    }
}

#[test]
fn a_slot_neither_leaves_nor_replaces_the_other_copies_of_a_global_service() {
    let mut world = beside_waiting_database();

    world.update("db", constrain(&["node.hostname==n2"]));
    world.settle_for(30);
    assert_eq!(location(&mut world, "db.1"), "n2");

    let adoption = adopt_volume(&world.state, "data", world.node("n2"), "", world.now).unwrap();
    world.commit(Actor::Operator, adoption);

    let record = world.state.volumes().named("data").unwrap();
    for node in ["n1", "n3"] {
        let copy = &record.copies[&world.node_id(node)];
        assert_eq!(copy.state, CopyState::InUse);
        assert!(copy.left_by.is_none());
    }
}

#[test]
fn the_advised_command_starts_a_global_task_on_its_kept_copy() {
    let mut world = searched(World::with_nodes(1).service_with("db", 1, mount("data")), &[]);
    world.scale("db", 0);
    world.settle_for(30);

    let mut record = swarm_state::Volume::clone(world.state.volumes().named("data").unwrap());
    let copy = record.copies.get_mut(&world.node_id("n1")).unwrap();
    copy.state = CopyState::Kept;
    copy.slots.clear();
    world.commit(Actor::Operator, vec![Change::update(Object::Volume(Arc::new(record)))]);

    let mut world = world.global_with("agent", mount("data")).settled();
    let reason = location(&mut world, "agent.n1");
    assert!(reason.ends_with("`swarm volume forget --node n1 data`"), "{reason}");

    let changes = forget_volume(&world.state, "data", "n1", world.now).unwrap();
    world.commit(Actor::Operator, changes);

    assert_eq!(location(&mut world, "agent.n1"), "n1");
}

#[test]
fn a_restore_replaces_no_left_copy_that_a_global_task_mounts() {
    let mut world = saved(World::with_nodes(2).service_with("db", 1, mount("data")));
    leave_files_behind(&mut world, |world| world.down("n1"));
    let mut world = saved(world);
    world.node_state("n1", NodeState::Ready);
    let mut world = world.global_with("agent", mount("data")).settled();

    let outcome = restore(&mut world, from("n1"), "");

    assert_eq!(outcome, refusal_on_n1());
}

#[test]
fn a_kept_copy_that_a_global_task_writes_gets_a_backup() {
    let mut world = agents();
    restore_in_place(&mut world, "n1");
    assert_eq!(location(&mut world, "agent.n1"), "n1");
    let node = world.node_id("n1");

    let mut record = swarm_state::Volume::clone(world.state.volumes().named("data").unwrap());
    record.copies.get_mut(&node).unwrap().state = CopyState::Kept;
    world.commit(Actor::Operator, vec![Change::update(Object::Volume(Arc::new(record)))]);

    let covered = Coverage::of(&world.state).covered;
    assert!(covered.iter().any(|data| data.location.name == "data" && data.location.node == node));
}

#[test]
fn the_plan_for_a_dead_node_advises_a_new_volume_for_global_data() {
    let mut world = agents();
    world.down("n2");

    let plan = swarm_planner::volume_moves::plan_node_restore(&world.state, "n2").unwrap();

    assert!(plan.omissions.concat().contains("--from n2 --as NEW_VOLUME data"), "{plan:?}");
}

#[test]
fn the_advice_for_a_newer_copy_scales_no_global_service() {
    let mut world = agents();
    restore_in_place(&mut world, "n2");
    world.down("n2");
    world.add_node("n3");
    world.edit_node("n3", |node| node.api.description.hostname = "n2".into());
    world.settle();
    assert_eq!(restore(&mut world, from("n2"), ""), "data@n2#1 to n2");
    complete(&mut world);

    world.node_state("n2", NodeState::Ready);

    let record = world.state.volumes().named("data").unwrap();
    let newer = swarm_data::volumes::newer_copies(&world.state, record);
    assert!(newer[0].advice.contains("; or return to this copy"), "{}", newer[0].advice);
}
