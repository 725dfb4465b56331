//! Tests a node that returns before the successors of its tasks run.

use crate::world::{GIB, World, host_port, reserve_memory};
use swarm_types::{
    Availability, ContainerStatus, Mount, NodeState, ServiceSpec, TaskState, TaskStatus,
};

fn count_in_service(world: &World) -> usize {
    world.state.tasks().filter(|task| task.is_in_service()).count()
}

/// The successors get the node n2. No agent acts meanwhile.
fn lose_and_regain_node(world: World) -> World {
    let mut world = world.settled();
    world.add_node("n2");
    world.down("n1");
    world.step();
    assert_eq!(count_in_service(&world), 0);
    world.node_state("n1", NodeState::Ready);
    world.step();
    world
}

#[test]
fn each_task_serves_until_its_own_successor_runs() {
    let mut world = lose_and_regain_node(World::with_nodes(1).service("web", 2));
    assert_eq!(count_in_service(&world), 2);
    world.report("web.2", TaskState::Running);
    assert_eq!(world.step(), "release web.2 on n1\n");
    world.report("web.1", TaskState::Rejected);
    world.elect_leader_after(3600);
    world.step();
    assert_eq!(count_in_service(&world), 2, "neither time nor a failed successor ends the wait");
    world.settle_for(10);
    assert!(world.state.tasks().all(|task| task.deferred_stop().is_none()));
    assert_eq!(count_in_service(&lose_and_regain_node(World::with_nodes(1).global("each"))), 1);
}

#[test]
fn a_task_that_must_not_run_twice_stops_at_once() {
    let edits: [fn(&mut ServiceSpec); 2] = [super::stop_first, |spec| {
        spec.task_template
            .container_spec
            .get_or_insert_default()
            .mounts
            .push(Mount { source: "data".into(), ..Mount::default() })
    }];
    for edit in edits {
        let mut world = lose_and_regain_node(World::with_nodes(1).service_with("web", 1, edit));
        assert!(
            world.state.tasks().all(|task| task.deferred_stop().is_none()),
            "{}",
            world.tasks("web")
        );
        world.settle();
        assert_eq!(world.running("web"), 1);
    }
}

#[test]
fn a_replaced_task_makes_room_for_a_successor_that_fits_nowhere_else() {
    let edits: [fn(&mut ServiceSpec); 2] =
        [|spec| host_port(80)(spec), |spec| reserve_memory(6 * GIB)(spec)];
    for edit in edits {
        let mut world = lose_and_regain_node(World::with_nodes(1).service_with("web", 1, edit));

        world.remove_node("n2");
        world.settle();

        assert!(world.state.tasks().all(|task| task.deferred_stop().is_none()));
        assert_eq!(world.running("web"), 1);
    }
}

#[test]
fn the_operator_still_stops_such_a_task() {
    let commands: [fn(&mut World); 4] = [
        |world| world.drain("n1"),
        |world| world.scale("web", 0),
        |world| world.remove("web"),
        |world| world.image("web", "other"),
    ];
    for command in commands {
        let mut world = lose_and_regain_node(World::with_nodes(1).service("web", 1));
        command(&mut world);
        world.step();
        assert_eq!(count_in_service(&world), 0);
    }
}

#[test]
fn a_task_that_a_reboot_has_ended_is_shut_down() {
    let mut world = lose_and_regain_node(World::with_nodes(1).service("web", 1));
    let old = world.state.tasks().find(|task| task.is_in_service()).unwrap().clone();
    world.report_task(&old, TaskState::Failed);
    assert_eq!(world.state.task(old.id).unwrap().status.state, TaskState::Shutdown);
}

fn report_container(world: &mut World, state: TaskState, container: ContainerStatus) {
    let status = TaskStatus { state, container_status: Some(container), ..TaskStatus::default() };
    world.record_reports(world.node_id("n1"), &[(world.newest("web.1").id, status)]);
}

#[test]
fn a_task_with_an_anonymous_volume_accepts_no_more_writes() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    report_container(
        &mut world,
        TaskState::Running,
        ContainerStatus { has_anonymous_volume: true, ..ContainerStatus::default() },
    );
    assert_eq!(count_in_service(&lose_and_regain_node(world)), 0);
}

#[test]
fn a_pause_and_a_start_first_update_keep_the_task() {
    let mut world = World::with_nodes(1).global("each").settled();
    world.availability("n1", Availability::Pause);
    assert_eq!(count_in_service(&lose_and_regain_node(world)), 1);
    let mut world =
        lose_and_regain_node(World::with_nodes(1).service_with("web", 1, super::start_first));
    world.image("web", "other");
    world.step();
    assert_eq!(count_in_service(&world), 1);
}

#[test]
fn only_the_first_replacement_after_a_power_cut_has_no_delay() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    world.elect_leader_after(60);
    for verb in ["create", "prepare"] {
        report_container(
            &mut world,
            TaskState::Failed,
            ContainerStatus { exit_code: 255, ..ContainerStatus::default() },
        );
        assert_eq!(world.step(), format!("stop web.1 on n1\n{verb} web.1 on n1\n"));
        world.settle();
    }
}
