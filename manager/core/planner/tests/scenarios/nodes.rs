//! Tests how tasks react when nodes are drained, lost, removed or changed.

mod absences;
mod bound_ports;
mod full_disk;
mod lost_files;
pub(crate) mod reboots;
mod returns;
mod workers;

use crate::world::{GIB, World, constrain, reserve_memory, routed};
use swarm_types::{
    Availability, Mount, NodeDescription, NodeState, RestartCondition, ServiceSpec, TaskState,
    UpdateConfig, UpdateOrder,
};

#[test]
fn all_successors_of_a_server_start_at_once_and_each_releases_its_predecessor() {
    let mut world = World::with_nodes(2).service_with("web", 4, routed).settled();
    world.drain("n1");
    assert_eq!(
        world.step(),
        "supersede web.1\ncreate web.1 on n2\nsupersede web.3\ncreate web.3 on n2\n"
    );
    assert_eq!(world.step(), "");
    world.report("web.3", TaskState::Running);
    assert_eq!(world.step(), "stop web.3 on n1\n");
    world.report("web.1", TaskState::Running);
    assert_eq!(
        world.step(),
        "stop web.1 on n1\n",
        "no task waits for the stop grace period of another"
    );
}

#[test]
fn a_drain_starts_as_many_successors_as_fit() {
    let mut world = World::with_nodes(2).service_with("web", 6, reserve_memory(2 * GIB)).settled();
    world.drain("n1");
    world.settle();
    assert_eq!(world.spread("web"), [0, 4]);
}

#[test]
fn a_drain_never_gives_the_storage_of_a_slot_a_second_writer() {
    for (replicas, source, read_only, verb) in [
        (1, "data", false, "prepare"),
        (2, "data-{{.Task.Slot}}", false, "prepare"),
        (2, "data", false, "create"),
        (1, "data", true, "create"),
        (1, "", false, "create"),
    ] {
        let mount =
            Mount { source: source.into(), target: "/data".into(), read_only, ..Mount::default() };
        let add_mount = |spec: &mut ServiceSpec| {
            spec.task_template.container_spec.get_or_insert_default().mounts.push(mount);
            crate::world::label("swarm.volume.sticky", "false")(spec);
            routed(spec);
        };
        let mut world = World::with_nodes(2).service_with("db", replicas, add_mount).settled();
        world.drain("n1");
        assert_eq!(
            world.step(),
            format!("supersede db.1\n{verb} db.1 on n2\n"),
            "{replicas} {source} {read_only}"
        );
    }
}

fn stop_first(spec: &mut ServiceSpec) {
    spec.update_config = Some(UpdateConfig { parallelism: 1, ..UpdateConfig::default() });
}

#[test]
fn draining_prepares_a_replacement_before_the_old_task_stops() {
    let mut world = World::with_nodes(3).service_with("web", 3, stop_first).settled();
    world.drain("n2");
    assert_eq!(world.step(), "supersede web.2\nprepare web.2 on n1\n");
    assert_eq!(world.step(), "");
    world.run_agents();
    assert_eq!(world.step(), "stop web.2 on n2\nwait web.2: \n");
    assert_eq!(world.step(), "", "nothing starts before the old one has ended");
    world.run_agents();
    assert_eq!(world.step(), "start web.2 on n1\n");
    world.settle();
    assert_eq!(world.tasks("web").lines().nth(1), Some("web.2 on n2 shutdown, desired shutdown"));
    world.activate("n2");
    assert_eq!(world.step(), "", "nothing moves back");
}

fn start_first(spec: &mut ServiceSpec) {
    let order = Some(UpdateOrder::StartFirst);
    spec.update_config = Some(UpdateConfig { parallelism: 1, order, ..UpdateConfig::default() });
}

#[test]
fn draining_goes_by_the_order_and_the_parallelism_of_updates() {
    let mut world = World::with_nodes(2).service_with("web", 4, start_first).settled();
    world.drain("n1");
    assert_eq!(world.step(), "supersede web.1\ncreate web.1 on n2\n");
    assert_eq!(world.step(), "");
    world.run_agents();
    assert_eq!(world.step(), "stop web.1 on n1\nsupersede web.3\ncreate web.3 on n2\n");
    world.settle();
    assert_eq!(world.spread("web"), [0, 4]);
    assert_eq!(world.update_status("web"), "none", "a drain is not an update");
}

#[test]
fn a_drained_node_is_emptied_even_if_there_is_no_other() {
    for edit in [|_: &mut ServiceSpec| {}, routed, stop_first, start_first] {
        let mut world = World::with_nodes(1).service_with("web", 3, edit).settled();
        world.drain("n1");
        world.settle();
        assert_eq!(world.running("web"), 0);
        assert_eq!(world.tasks("web").matches("shutdown, desired shutdown").count(), 3);
        world.activate("n1");
        world.settle();
        assert_eq!(world.running("web"), 3);
    }
}

#[test]
fn a_drained_task_stops_at_the_deadline_if_its_successor_never_runs() {
    for edit in [|_: &mut ServiceSpec| {}, routed, stop_first, start_first] {
        let mut world = World::with_nodes(2).service_with("web", 1, edit).settled();
        world.drain("n1");
        for _ in 0..59 {
            world.step();
            world.report("web.1", TaskState::Rejected);
            assert_eq!(world.running("web"), 1);
            world.advance(10);
        }
        world.advance(10);
        world.step();
        world.run_agents();
        let left = world
            .state
            .tasks_of_node(world.node_id("n1"))
            .filter(|t| !t.status.state.is_terminal())
            .count();
        assert_eq!(left, 0, "{}", world.tasks("web"));
        world.settle_for(6);
        assert_eq!(world.running("web"), 1);
    }
}

#[test]
fn a_reactivated_node_keeps_its_remaining_tasks() {
    let mut world = World::with_nodes(2).service_with("web", 4, routed).settled();
    world.drain("n1");
    world.step();
    world.activate("n1");
    assert_eq!(world.step(), "keep web.1\nstop web.1 on n2\nkeep web.3\nstop web.3 on n2\n");
    world.settle();
    assert_eq!(world.spread("web"), [2, 2]);
}

#[test]
fn a_task_that_does_not_stop_holds_its_successor_for_a_minute_only() {
    let mut world = World::with_nodes(2).service_with("web", 1, stop_first).settled();
    world.node_state("n1", NodeState::Disconnected);
    world.drain("n1");
    assert_eq!(world.step(), "supersede web.1\nprepare web.1 on n2\n");
    world.run_agents();
    assert_eq!(world.step(), "stop web.1 on n1\nwait web.1: \n");
    world.advance(59);
    assert_eq!(world.step(), "");
    assert_eq!(world.plan().plan.next_pass_in, Some(std::time::Duration::from_secs(1)));
    world.advance(1);
    assert_eq!(world.step(), "start web.1 on n2\n");
}

#[test]
fn a_long_stop_grace_is_waited_for() {
    let mut world = World::with_nodes(2)
        .service_with("db", 1, |spec| {
            stop_first(spec);
            spec.task_template.container_spec.get_or_insert_default().stop_grace_period =
                Some(300_000_000_000);
        })
        .settled();
    world.drain("n1");
    world.step();
    world.run_agents();
    world.step();
    world.advance(300);
    assert_eq!(world.step(), "");
    world.advance(10);
    assert_eq!(world.step(), "start db.1 on n2\n");
}

#[test]
fn a_dead_node_is_not_waited_for() {
    let mut world = World::with_nodes(3).service("web", 3).settled();
    world.down("n3");
    assert_eq!(world.step(), "stop web.3 on n3\ncreate web.3 on n1\n");
    world.settle();
    assert_eq!(world.running("web"), 3);
    // The node returns with its old task, which stops and becomes history.
    world.node_state("n3", NodeState::Ready);
    world.settle();
    assert_eq!(world.spread("web"), [2, 1, 0]);
    assert!(world.tasks("web").contains("web.3 on n3 shutdown, desired shutdown\n"));
}

#[test]
fn a_disconnected_node_keeps_its_tasks_and_gets_no_new_ones() {
    for state in [NodeState::Unknown, NodeState::Disconnected] {
        let mut world = World::with_nodes(2).service("web", 2).settled();
        world.node_state("n1", state);
        assert_eq!(world.step(), "");
        world.scale("web", 4);
        assert_eq!(world.step(), "create web.3 on n2\ncreate web.4 on n2\n");
    }
}

#[test]
fn a_paused_node_keeps_its_tasks_and_gets_no_new_ones() {
    let mut world = World::with_nodes(2).service("web", 2).settled();
    world.availability("n1", Availability::Pause);
    assert_eq!(world.step(), "");
    world.scale("web", 3);
    assert_eq!(world.step(), "create web.3 on n2\n");
    world.report("web.1", TaskState::Failed);
    assert_eq!(world.step(), "stop web.1 on n1\nprepare web.1 on n2\n");
}

#[test]
fn without_a_node_tasks_wait_and_say_why() {
    let mut world = World::with_nodes(0).service("web", 1);
    assert_eq!(world.step(), "create web.1: no suitable node\n");
    world.add_node("n1");
    world.drain("n1");
    // Reasons are written at most once a second.
    assert_eq!(world.step(), "");
    world.advance(1);
    assert_eq!(world.step(), "wait web.1: no suitable node (1 node not available for new tasks)\n");
    world.activate("n1");
    assert_eq!(world.step(), "assign web.1 to n1\n");
    assert_eq!(world.newest("web.1").status.err, "");
}

#[test]
fn a_removed_nodes_tasks_are_orphaned_and_replaced() {
    let mut world = World::with_nodes(2).service("web", 2).settled();
    world.down("n2");
    world.remove_node("n2");
    assert_eq!(world.step(), "stop web.2 on n2\ncreate web.2 on n1\n");
    assert!(world.tasks("web").contains("web.2 on n2 orphaned, desired shutdown\n"));
    let orphan =
        world.state.tasks().find(|t| t.status.state == TaskState::Orphaned).expect("there is one");
    assert_eq!(orphan.status.message, "Task belonged to a node that has been deleted");
}

#[test]
fn nodes_that_never_registered_are_removed_after_a_day() {
    let mut world = World::with_nodes(4);
    for (name, raft_id) in [("n2", None), ("n3", None), ("n4", Some(4))] {
        world.edit_node(name, |node| {
            node.api.description = NodeDescription::default();
            node.api.status.state = NodeState::Down;
            node.raft_id = raft_id;
        });
    }
    world.settle();
    assert_eq!(world.plan().plan.next_pass_in, Some(std::time::Duration::from_secs(24 * 3600)));
    world.advance(24 * 3600 - 1);
    assert_eq!(world.step(), "");
    world.advance(1);
    world.settle();
    let left: Vec<_> = world.state.nodes().map(|node| node.id()).collect();
    assert_eq!(left, [world.node_id("n1"), world.node_id("n4")], "a Raft member stays");
}

#[test]
fn a_task_planned_for_a_node_that_was_just_removed_is_orphaned() {
    let mut world = World::with_nodes(2).service("web", 2);
    let plan = world.plan().plan;
    world.remove_node("n2");
    world.commit(swarm_types::Actor::Planner, plan.changes);
    world.ids.0 += 10;
    assert_eq!(
        world.step(),
        "orphan web.2 on n2: Task belonged to a node that has been deleted\ncreate web.2 on n1\n"
    );
}

#[test]
fn tasks_of_a_down_node_are_orphaned_after_a_day() {
    let mut world = World::with_nodes(2).service("web", 2).settled();
    world.down("n2");
    world.settle();
    world.advance(24 * 3600 - 1);
    assert_eq!(world.plan().plan.next_pass_in, Some(std::time::Duration::from_secs(1)));
    assert_eq!(world.step(), "");
    world.advance(1);
    assert_eq!(world.step(), "orphan web.2 on n2: node has been down for 24 hours\n");
    assert_eq!(world.step(), "");
    // The tasks of a removed service on a down node are also deleted only after a day.
    let mut world = World::with_nodes(1).service("web", 1).settled();
    world.remove("web");
    world.step();
    world.down("n1");
    world.settle();
    assert_eq!(world.tasks("web"), "web.1 on n1 running, desired remove\n");
    world.advance(24 * 3600);
    world.settle();
    assert_eq!(world.state.task_count(), 0);
}

#[test]
fn a_task_that_may_never_run_twice_does_not_move() {
    let policy = crate::world::restart(RestartCondition::None, std::time::Duration::ZERO, 0);
    let mut world = World::with_nodes(2).service_with("once", 1, policy).settled();
    world.drain("n1");
    assert_eq!(world.step(), "stop once.1 on n1\n");
    world.settle();
    world.activate("n1");
    world.settle_for(10);
    assert_eq!(world.running("once"), 0);
}

#[test]
fn losing_nodes_uses_up_no_attempts() {
    let policy = crate::world::restart(RestartCondition::Any, std::time::Duration::ZERO, 1);
    let mut world = World::with_nodes(2).service_with("web", 1, policy).settled();
    for _ in 0..3 {
        for node in ["n1", "n2"] {
            world.drain(node);
            world.settle();
            world.activate(node);
        }
    }
    assert_eq!(world.running("web"), 1);
    world.report("web.1", TaskState::Failed);
    world.settle();
    assert_eq!(world.running("web"), 1);
    world.report("web.1", TaskState::Failed);
    world.settle();
    assert_eq!(world.running("web"), 0);
}

#[test]
fn a_node_that_loses_a_label_loses_the_tasks_that_ask_for_it() {
    let mut world =
        World::with_nodes(3).service_with("web", 1, constrain(&["node.labels.ssd==yes"]));
    world.label("n2", "ssd", "yes");
    world.label("n3", "ssd", "yes");
    world.settle();
    assert_eq!(world.tasks("web"), "web.1 on n2 running, desired running\n");
    world.label("n2", "ssd", "no");
    assert_eq!(
        world.step(),
        "reject web.1 on n2: assigned node no longer meets constraints\nprepare web.1 on n3\n"
    );
    let rejected =
        world.state.tasks().find(|t| t.status.state == TaskState::Rejected).expect("there is one");
    assert_eq!(rejected.status.message, "task rejected by constraint enforcer");
    world.settle_for(6);
    assert_eq!(world.running("web"), 1);
}

#[test]
fn removing_a_label_of_an_old_constraint_keeps_the_task() {
    let mut world =
        World::with_nodes(2).service_with("web", 1, constrain(&["node.labels.zone==east"]));
    world.label("n1", "zone", "east");
    world.settle();
    world.label("n1", "region", "east");
    world.label("n2", "region", "east");
    world.update("web", constrain(&["node.labels.region==east"]));
    assert_eq!(world.step(), "", "the task is well placed");
    world.label("n1", "zone", "west");
    assert_eq!(world.step(), "");
    assert_eq!(world.running("web"), 1);
    world.label("n1", "region", "west");
    assert!(world.step().starts_with("reject web.1 on n1"));
}

#[test]
fn a_paused_node_is_left_alone_whatever_its_labels() {
    let mut world =
        World::with_nodes(2).service_with("web", 1, constrain(&["node.labels.ssd!=no"])).settled();
    world.availability("n1", Availability::Pause);
    world.label("n1", "ssd", "no");
    assert_eq!(world.step(), "");
    world.activate("n1");
    assert!(world.step().starts_with("reject web.1 on n1"));
}

#[test]
fn a_node_that_shrinks_evicts_its_newest_tasks() {
    let mut world = World::with_nodes(2).service_with("web", 1, reserve_memory(3 * GIB)).settled();
    world.advance(1);
    let mut world = world.service_with("api", 1, reserve_memory(5 * GIB)).settled();
    world.drain("n2");
    world.settle();
    assert_eq!((world.spread("web"), world.spread("api")), (vec![1, 0], vec![1, 0]));
    world.activate("n2");
    world.edit_node("n1", |n| n.api.description.resources.memory_bytes = 7 * GIB);
    assert_eq!(
        world.step(),
        "reject api.1 on n1: assigned node no longer meets constraints\nprepare api.1 on n2\n"
    );
}

#[test]
fn a_drain_does_not_wait_for_the_delay_of_an_update() {
    let policy =
        UpdateConfig { parallelism: 1, delay: 3600 * 1_000_000_000, ..UpdateConfig::default() };
    let mut world = World::with_nodes(3)
        .service_with("web", 6, |spec| spec.update_config = Some(policy))
        .settled();
    world.image("web", "image:2");
    world.settle();
    world.drain("n3");
    for _ in 0..10 {
        world.step();
        assert!(world.running("web") >= 5, "{}", world.tasks("web"));
        world.run_agents();
    }
    assert_eq!((world.spread("web")[2], world.running("web")), (0, 6));
    assert_eq!(
        world.state.tasks().filter(|task| task.is_part_of_update()).count(),
        3,
        "the update judges them, and the other slots wait"
    );
}

#[test]
fn a_refused_node_keeps_its_tasks_and_gets_new_ones_after_its_upgrade() {
    let mut world = World::with_nodes(2).service("web", 2).settled();

    world.edit_node("n1", |node| node.causes.is_refused = true);
    world.scale("web", 4);
    let mut world = world.global("agent").settled();
    assert_eq!((world.spread("web"), world.running("agent")), (vec![1, 3], 1));

    world.edit_node("n1", |node| node.causes.is_refused = false);
    world.settle_for(1);
    assert_eq!(world.running("agent"), 2);
}
