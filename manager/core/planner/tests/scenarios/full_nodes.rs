//! Tests updates of services that have no spare node.

use crate::world::{GIB, World, host_port, reserve_memory};
use swarm_types::*;

const ORDERS: [UpdateOrder; 2] = [UpdateOrder::StopFirst, UpdateOrder::StartFirst];

/// Each allows one task per node.
const LIMITS: [fn(&mut ServiceSpec); 3] = [
    |spec| spec.task_template.placement.get_or_insert_default().max_replicas = 1,
    |spec| host_port(80)(spec),
    |spec| reserve_memory(5 * GIB)(spec),
];

fn configure(
    limit: fn(&mut ServiceSpec),
    order: UpdateOrder,
    parallelism: u64,
) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        limit(spec);
        spec.update_config =
            Some(UpdateConfig { parallelism, order: Some(order), ..UpdateConfig::default() });
    }
}

/// Updates `web` to its end, and returns the smallest number of running tasks. No node may ever
/// have two tasks.
fn update(world: &mut World) -> usize {
    let before = world.running("web");
    world.image("web", "image:2");
    let mut fewest = before;
    for _ in 0..40 {
        world.step();
        fewest = fewest.min(world.running("web"));
        for node in world.state.nodes() {
            let placed = world
                .state
                .tasks_of_node(node.api.id)
                .filter(|t| (TaskState::Assigned..=TaskState::Running).contains(&t.status.state));
            assert!(placed.count() <= 1, "{}", world.tasks("web"));
        }
        world.run_agents();
    }
    world.settle_for(6);
    assert_eq!(world.update_status("web"), "completed: update completed", "{}", world.tasks("web"));
    let current = world.get("web").current.template;
    assert!(
        world
            .state
            .tasks()
            .all(|task| task.desired_state > TaskState::Running || task.spec == current)
    );
    assert_eq!(world.running("web"), before);
    fewest
}

#[test]
fn an_update_passes_the_slots_that_fit_nowhere() {
    for (limit, order) in LIMITS.into_iter().flat_map(|limit| ORDERS.map(|order| (limit, order))) {
        for (replicas, parallelism, fewest) in [(3, 1, 2), (4, 1, 2), (6, 1, 2), (4, 2, 1)] {
            let mut world = World::with_nodes(3)
                .service_with("web", replicas, configure(limit, order, parallelism))
                .settled();
            assert!(
                update(&mut world) >= fewest,
                "{order}, {replicas} replicas, parallelism {parallelism}"
            );
        }
    }
}

#[test]
fn the_slot_of_a_lost_node_takes_no_node_from_an_update() {
    for order in ORDERS {
        let mut world =
            World::with_nodes(3).service_with("web", 3, configure(LIMITS[0], order, 1)).settled();
        world.down("n1");
        world.settle();
        assert_eq!(update(&mut world), 1, "{order}");
    }
}

#[test]
fn start_first_uses_a_spare_node_for_every_slot() {
    for limit in LIMITS {
        let mut world = World::with_nodes(4)
            .service_with("web", 3, configure(limit, UpdateOrder::StartFirst, 1))
            .settled();
        assert_eq!(update(&mut world), 3);
    }
}

#[test]
fn a_global_service_with_a_host_port_stops_first() {
    let mut world = World::with_nodes(3)
        .global_with("web", configure(LIMITS[1], UpdateOrder::StartFirst, 1))
        .settled();
    assert_eq!(update(&mut world), 2);
}

/// The task of n1 waits for that node, so it gains nothing from the place of a successor on n2.
#[test]
fn a_global_task_without_room_takes_no_successor_from_another_node() {
    let mut world = World::with_nodes(2)
        .global_with("web", configure(|_| {}, UpdateOrder::StopFirst, 1))
        .settled();
    world.edit_node("n1", |node| node.api.description.resources.memory_bytes = GIB);
    let old = world.newest("web.n1");
    world.update("web", reserve_memory(2 * GIB));
    world.settle();
    world.report_task(&old, TaskState::Failed);
    world.settle_for(10);

    // The update no longer waits for a paused node, but the slot there is still down.
    world.availability("n1", Availability::Pause);
    world.settle_for(10);

    assert_eq!(world.running("web"), 1, "{}", world.tasks("web"));
}
