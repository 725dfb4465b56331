//! Tests which nodes take a task with a port on one address.

use crate::world::{World, label};
use swarm_types::bound_ports::PUBLISH_LABEL;

#[test]
fn a_node_takes_one_task() {
    let ports = label(PUBLISH_LABEL, "127.0.0.1:5432:5432,[::1]:5432:5432");

    let world = World::with_nodes(2).service_with("db", 3, ports).settled();

    let reason = "no suitable node (host-mode port already in use on 2 nodes)";
    assert_eq!(world.state.tasks().filter(|task| task.status.err == reason).count(), 1);
    assert_eq!(world.spread("db"), [1, 1]);
}

#[test]
fn another_address_replaces_the_task_on_the_node_that_has_it() {
    let mut world = World::with_nodes(3);
    world.edit_node("n2", |node| node.host_addresses = vec![[192, 0, 2, 2].into()]);
    world.edit_node("n3", |node| node.host_addresses = vec![[192, 0, 2, 3].into()]);
    let mut world =
        world.service_with("db", 1, label(PUBLISH_LABEL, "192.0.2.2:5432:5432")).settled();
    let node_of_task = |world: &World| world.newest("db.1").node_id;
    assert_eq!(node_of_task(&world), Some(world.node_id("n2")));
    world.update("db", label(PUBLISH_LABEL, "192.0.2.3:5432:5432"));
    world.settle_for(30);
    assert_eq!(node_of_task(&world), Some(world.node_id("n3")));
}
