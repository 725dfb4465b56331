//! Tests which tasks keep their containers through `swarm host reboot`.

use crate::world::{World, constrain, label};
use swarm_planner::scheduler::{DrainOutcome, preview_reboot};
use swarm_planner::service_gap::{ServiceGap, find_gap};
use swarm_types::{NodeState, REBOOT_LABEL, ServiceSpec, restart::RESTART_LABEL};

pub(super) fn in_place(spec: &mut ServiceSpec) {
    label(RESTART_LABEL, "in-place")(spec);
}

/// Starts all tasks on n1, and then adds n2.
pub(super) fn with_spare_node(world: World) -> World {
    let mut world = world.settled();
    world.add_node("n2");
    world.settle_for(1);
    world
}

/// Writes what the API stores for the drain of a reboot.
pub(crate) fn drain_for_reboot(world: &mut World, name: &str) {
    let tasks = world.state.tasks_of_node(world.node_id(name));
    let slots = tasks.filter_map(|task| Some((task.service_id?, task.slot))).collect();
    world.edit_node(name, |node| node.drained_slots = slots);
    world.label(name, REBOOT_LABEL, "active,1");
    world.drain(name);
}

fn begin_reboot(world: &mut World) {
    drain_for_reboot(world, "n1");
    world.settle_for(2);
}

fn finish_slow_reboot(world: &mut World) {
    world.down("n1");
    world.settle();
    world.elect_leader_after(3 * 86_400);
    world.settle();
    world.node_state("n1", NodeState::Ready);
    world.settle_for(1);
    world.activate("n1");
    world.settle_for(60);
}

#[test]
fn a_reboot_keeps_the_only_replica_and_the_tasks_that_fit_nowhere_else() {
    let mut world = with_spare_node(
        World::with_nodes(1)
            .service_with("wiki", 1, in_place)
            .service_with("logs", 1, label("swarm.sidecar-of", "wiki"))
            .global_with("agent", in_place)
            .service_with("pinned", 2, |spec| {
                in_place(spec);
                constrain(&["node.hostname==n1"])(spec);
            })
            .service_with("web", 2, in_place)
            .service("plain", 1),
    );
    let kept = ["wiki.1", "logs.1", "agent.n1", "pinned.1", "pinned.2"];
    let before = kept.map(|slot| world.newest(slot).id);
    for (task, outcome) in preview_reboot(&world.state, world.node_id("n1")) {
        assert_eq!(outcome == DrainOutcome::Stays, before.contains(&task.id));
    }

    begin_reboot(&mut world);
    assert!(kept.iter().all(|slot| world.newest(slot).is_in_service()));
    finish_slow_reboot(&mut world);

    assert_eq!(kept.map(|slot| world.newest(slot).id), before);
    assert!(kept.iter().all(|slot| world.newest(slot).is_in_service()));
    assert_eq!([world.spread("web"), world.spread("plain")], [[0, 2], [0, 1]]);
}

pub(super) fn with_in_place_sidecar() -> World {
    with_spare_node(World::with_nodes(1).service("web", 1).service_with("cache", 1, |spec| {
        in_place(spec);
        label("swarm.sidecar-of", "web")(spec);
    }))
}

#[test]
fn a_reboot_keeps_a_task_whose_sidecar_alone_restarts_in_place() {
    let mut world = with_in_place_sidecar();
    let before = world.newest("cache.1").id;

    begin_reboot(&mut world);
    finish_slow_reboot(&mut world);

    assert_eq!(world.newest("cache.1").id, before);
}

#[test]
fn the_partner_of_a_kept_task_stops_and_returns_to_it() {
    let mut world =
        with_spare_node(World::with_nodes(1).service("db", 1).service_with("wiki", 1, |spec| {
            in_place(spec);
            label("swarm.placement.with", "db")(spec);
        }));
    let before = world.newest("wiki.1").id;

    begin_reboot(&mut world);
    assert_eq!(world.running("db"), 0, "{}", world.tasks("db"));
    finish_slow_reboot(&mut world);

    assert_eq!((world.newest("wiki.1").id, world.spread("db")), (before, vec![1, 0]));
}

#[test]
fn a_lasting_drain_moves_the_task_that_a_reboot_has_kept() {
    for state in [NodeState::Ready, NodeState::Down] {
        let mut world = with_spare_node(World::with_nodes(1).service_with("wiki", 1, in_place));
        begin_reboot(&mut world);
        world.node_state("n1", state);
        world.settle_for(1);

        world.label("n1", REBOOT_LABEL, "drain,1");
        world.settle_for(2);

        assert_eq!(world.spread("wiki"), [0, 1]);
    }
}

#[test]
fn the_requests_of_a_kept_task_are_held_from_the_drain_until_its_return() {
    let mut world = with_spare_node(World::with_nodes(1).service_with("wiki", 1, in_place));
    let gap = |world: &World| find_gap(&world.state, world.get("wiki").id);

    begin_reboot(&mut world);
    assert_eq!(gap(&world), Some(ServiceGap::Planned));

    world.down("n1");
    world.settle();
    assert_eq!(gap(&world), Some(ServiceGap::Planned));

    finish_slow_reboot(&mut world);
    assert_eq!(gap(&world), None);
}
