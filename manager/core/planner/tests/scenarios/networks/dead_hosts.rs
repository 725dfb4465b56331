//! Tests who gets the addresses of a node that is down. Each network has five addresses.

use super::{in_use, ingress_endpoint, network, on};
use crate::world::{World, constrain};
use std::sync::Arc;
use swarm_planner::{
    allocator::remove_network,
    attachments::{AttachError, ContainerAttachment, attach_container},
};
use swarm_state::{Change, Object, Task};
use swarm_types::{Actor, NetworkId, TaskState};

fn world_with_network(is_ingress: bool) -> (World, NetworkId) {
    let mut world = World::with_nodes(2);
    let id = network(&mut world, "10.0.1.0/29", "10.0.1.1");

    let mut edited = (**world.state.network(id).expect("is stored")).clone();
    edited.spec.ingress = is_ingress;
    edited.spec.attachable = !is_ingress;
    world.commit(Actor::Operator, vec![Change::update(Object::Network(Arc::new(edited)))]);
    (world, id)
}

fn tasks_on(world: &World, node: &str, state: TaskState) -> Vec<Arc<Task>> {
    let tasks = world.state.tasks_of_node(world.node_id(node));
    tasks.filter(|task| task.status.state == state).cloned().collect()
}

fn attach_on_n2(world: &mut World) -> Result<(), AttachError> {
    let request = ContainerAttachment {
        container: "shell".into(),
        name: "shell".into(),
        network: "blue".into(),
        addresses: Vec::new(),
        aliases: Vec::new(),
    };
    let mut ids = || [200_u8; 16];

    let plan = attach_container(&world.state, world.node_id("n2"), &request, world.now, &mut ids)?;
    world.commit(Actor::Planner, plan.changes);
    Ok(())
}

#[test]
fn on_a_full_network_each_successor_gets_the_address_of_its_slot() {
    for is_ingress in [false, true] {
        let (world, blue) = world_with_network(is_ingress);
        // The fifth replica waits for an address too.
        let world = if is_ingress {
            world.service_with("web", 5, |spec| spec.endpoint_spec = Some(ingress_endpoint(80)))
        } else {
            world.service_with("web", 5, on(blue))
        };
        let mut world = world.settled();
        let lost = tasks_on(&world, "n1", TaskState::Running);

        world.down("n1");
        world.step();

        assert_eq!(tasks_on(&world, "n1", TaskState::Orphaned).len(), 2);
        for old in lost {
            assert_eq!(world.newest(&format!("web.{}", old.slot)).attachments, old.attachments);
        }
        assert_eq!(world.state.network(blue).expect("is stored").quarantined.len(), 2);
        world.settle_for(10);
        assert_eq!(
            (tasks_on(&world, "n2", TaskState::Running).len(), in_use(&world, blue)),
            (4, 5)
        );
    }
}

#[test]
fn a_task_that_nothing_replaces_keeps_its_address_and_takes_no_second() {
    let (world, blue) = world_with_network(false);
    let world = world.service_with("db", 1, |spec| {
        on(blue)(spec);
        constrain(&["node.hostname==n1"])(spec);
    });
    let mut world = world.settled();

    world.down("n1");
    world.settle_for(10);
    let mut world = world.service_with("web", 3, on(blue)).settled();

    assert_eq!(world.running("web"), 2);
    assert!(matches!(attach_on_n2(&mut world), Err(AttachError::Address(_))));
    assert_eq!(tasks_on(&world, "n1", TaskState::Running).len(), 1);
}

#[test]
fn a_replaced_task_keeps_its_address_until_a_task_or_a_container_needs_it() {
    for is_container in [false, true] {
        let (world, blue) = world_with_network(false);
        let mut world = world.service_with("web", 2, on(blue)).settled();
        world.down("n1");
        world.settle_for(10);
        world.scale("web", 3);
        world.settle();
        assert_eq!(
            (tasks_on(&world, "n1", TaskState::Running).len(), in_use(&world, blue)),
            (1, 5)
        );

        if is_container {
            attach_on_n2(&mut world).expect("an address");
        } else {
            world.scale("web", 4);
            world.settle();
        }

        assert_eq!(tasks_on(&world, "n1", TaskState::Orphaned).len(), 1);
        assert_eq!(tasks_on(&world, "n2", TaskState::Running).len(), 4);
    }
}

#[test]
fn a_container_on_a_down_node_gives_up_a_needed_address_after_five_minutes() {
    let (mut world, blue) = world_with_network(false);
    attach_on_n2(&mut world).expect("an address");
    world.down("n2");
    let mut world = world.service_with("web", 4, on(blue)).settled();

    world.settle_for(299);
    assert_eq!(world.running("web"), 3);

    world.settle_for(2);
    assert_eq!(world.running("web"), 4);
    assert_eq!(world.state.network(blue).expect("is stored").quarantined.len(), 1);
}

#[test]
fn a_container_on_a_down_node_does_not_prevent_the_removal_of_its_network() {
    let (mut world, blue) = world_with_network(false);
    attach_on_n2(&mut world).expect("an address");
    let stored = Arc::clone(world.state.network(blue).expect("is stored"));
    assert!(remove_network(&world.state, &stored, world.now).is_err());

    world.down("n2");

    assert!(remove_network(&world.state, &stored, world.now).is_ok());
}
