//! Tests that a node with a full disk keeps its tasks, and is the last resort for new ones.

use crate::{sidecars::sidecar_of, world::World};
use swarm_types::TaskState;

const REASON: &str = "no suitable node (disk full on 1 node)";

fn set_full(world: &mut World, node: &str, is_full: bool) {
    world.edit_node(node, |node| node.api.description.engine.disk_full = is_full);
    world.settle_for(1);
}

#[test]
fn new_tasks_avoid_the_node_and_a_global_task_runs_there() {
    let mut world = World::with_nodes(2).service("web", 2).settled();
    set_full(&mut world, "n1", true);
    world.scale("web", 4);
    let world = world.global("agent").settled();
    assert_eq!((world.spread("web"), world.running("agent")), (vec![1, 3], 2));
}

#[test]
fn a_task_without_another_node_starts_and_returns_after_a_crash() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    set_full(&mut world, "n1", true);

    let mut world = world.service("cleaner", 1);
    world.report("web.1", TaskState::Failed);
    world.settle_for(10);

    assert_eq!((world.running("web"), world.running("cleaner")), (1, 1));
}

#[test]
fn a_full_disk_holds_back_no_update_on_the_other_nodes() {
    for full_node in ["n1", "n2", "n3"] {
        let mut world = World::with_nodes(3).global("web").settled();
        set_full(&mut world, full_node, true);

        world.image("web", "image:2");
        world.settle_for(30);

        let template = world.get("web").current.template;
        let updated = world.state.tasks().filter(|task| task.spec == template && task.is_running());
        assert_eq!((updated.count(), world.running("web")), (2, 3), "{full_node}");
    }
}

#[test]
fn an_update_stops_no_task_that_it_cannot_replace() {
    for world in [World::with_nodes(1).service("web", 1), World::with_nodes(1).global("web")] {
        let mut world = world.settled();
        set_full(&mut world, "n1", true);
        world.image("web", "image:2");
        world.settle_for(10);
        let states = Vec::from_iter(
            world.state.tasks().map(|task| (task.status.state, task.status.err.clone())),
        );
        assert_eq!(
            states,
            [(TaskState::Running, String::new()), (TaskState::Pending, REASON.to_owned())]
        );
        set_full(&mut world, "n1", false);
        world.settle_for(10);
        assert_eq!(
            (world.update_status("web").as_str(), world.running("web")),
            ("completed: update completed", 1)
        );
    }
}

#[test]
fn a_sidecar_starts_with_its_primary_and_its_update_waits_for_space() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    set_full(&mut world, "n1", true);
    let mut world = world.service_with("tls", 1, sidecar_of("web", 0)).settled();
    let running = world.state.tasks_of_service(world.get("tls").id).next().map(|task| task.id);

    world.image("tls", "image:2");
    world.settle_for(10);

    let task = running.and_then(|id| world.state.task(id)).expect("the sidecar has a task");
    assert!(task.is_available(), "{}", world.tasks("tls"));
}
