//! Tests the drain of a service that publishes no port and has no route.

use super::start_first;
use crate::networks::{network, on};
use crate::readiness::open_port;
use crate::unhealthy::report;
use crate::world::{World, host_port, routed};
use std::collections::BTreeSet;
use swarm_types::{ServiceSpec, TaskState};

#[derive(Debug, PartialEq, Eq)]
struct DrainTrace {
    has_run_twice: bool,
    fewest_running: usize,
}

/// Drains the only node that has tasks, and watches each step until all run on the other one.
fn trace_drain(world: World) -> DrainTrace {
    let mut world = world.settled();
    world.add_node("n2");
    let replicas = world.running("app");

    world.drain("n1");
    let mut trace = DrainTrace { has_run_twice: false, fewest_running: replicas };
    while !world.step().is_empty() || world.run_agents() {
        let running = world.state.tasks().filter(|task| task.status.state == TaskState::Running);
        let slots = Vec::from_iter(running.map(|task| task.slot));

        trace.has_run_twice |= BTreeSet::from_iter(&slots).len() < slots.len();
        trace.fewest_running = trace.fewest_running.min(slots.len());
    }

    assert_eq!((world.spread("app"), world.running("app")), (vec![0, replicas], replicas));
    trace
}

#[test]
fn the_replicas_of_a_worker_stop_together_and_never_run_twice() {
    for replicas in [1, 3] {
        let world = World::with_nodes(1).service("app", replicas);

        let trace = trace_drain(world);

        assert_eq!(trace, DrainTrace { has_run_twice: false, fewest_running: 0 }, "{replicas}");
    }
}

#[test]
fn the_replicas_on_a_network_stop_one_at_a_time_and_never_run_twice() {
    let mut world = World::with_nodes(1);
    let blue = network(&mut world, "10.0.1.0/24", "10.0.1.1");
    let world = world.service_with("app", 3, on(blue));

    let trace = trace_drain(world);

    assert_eq!(trace, DrainTrace { has_run_twice: false, fewest_running: 2 });
}

#[test]
fn a_port_a_route_or_start_first_keeps_the_slot_running() {
    let edits: [fn(&mut ServiceSpec); 3] = [|spec| host_port(80)(spec), routed, start_first];
    for (index, edit) in edits.into_iter().enumerate() {
        let world = World::with_nodes(1).service_with("app", 1, edit);

        let trace = trace_drain(world);

        assert_eq!(trace, DrainTrace { has_run_twice: true, fewest_running: 1 }, "case {index}");
    }
}

#[test]
fn on_a_network_only_a_task_that_listens_keeps_its_slot_running() {
    for (listens, expected) in [
        (true, DrainTrace { has_run_twice: true, fewest_running: 1 }),
        (false, DrainTrace { has_run_twice: false, fewest_running: 0 }),
    ] {
        let mut world = World::with_nodes(1);
        let blue = network(&mut world, "10.0.1.0/24", "10.0.1.1");
        let mut world = world.service_with("app", 1, on(blue)).settled();
        if listens {
            report(&mut world, "app.1", open_port);
        }

        let trace = trace_drain(world);

        assert_eq!(trace, expected);
    }
}

#[test]
fn a_listener_without_a_network_never_runs_twice() {
    let mut world = World::with_nodes(1).service("app", 1).settled();
    report(&mut world, "app.1", open_port);

    let trace = trace_drain(world);

    assert_eq!(trace, DrainTrace { has_run_twice: false, fewest_running: 0 });
}
