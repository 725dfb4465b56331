//! Tests that neither the absence of a node nor a smaller node ends a task without a gain.

use crate::{
    sidecars::sidecar_of,
    world::{GIB, World, constrain, label, reserve_memory, restart},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_data::volumes::{adopt_slot_volume, adopt_volume, forget_volume};
use swarm_specs::{predicates::is_stop_final, service_status::service_status};
use swarm_state::{Change, Cluster, Object, Task};
use swarm_types::{
    Actor, Mount, NodeState, ReplicatedJob, RestartCondition, ServiceMode, ServiceSpec, TaskId,
    TaskState,
    placement::WITH_LABEL,
    restart::{NODE_WAIT_LABEL, RESTART_LABEL},
    volumes::STICKY_LABEL,
};

fn sticky(spec: &mut ServiceSpec) {
    let mount = Mount { source: "data".into(), target: "/data".into(), ..Mount::default() };
    spec.task_template.container_spec.get_or_insert_default().mounts.push(mount);
    label(STICKY_LABEL, "true")(spec);
}

fn in_place(spec: &mut ServiceSpec) {
    label(RESTART_LABEL, "in-place")(spec);
}

/// Runs `db.1` on n1.
fn database(nodes: usize, edit: impl FnOnce(&mut ServiceSpec)) -> World {
    World::with_nodes(nodes).service_with("db", 1, edit).settled()
}

fn list_tasks(world: &World) -> BTreeMap<TaskId, (TaskState, bool, bool)> {
    let tasks = world.state.tasks();
    tasks
        .map(|task| (task.id, (task.desired_state, task.is_staying(), task.is_in_service())))
        .collect()
}

fn lose_node(world: &mut World, seconds: u64) {
    world.down("n1");
    world.settle();
    world.elect_leader_after(seconds);
    world.settle();
}

#[test]
fn a_task_that_nothing_has_replaced_returns_with_its_node() {
    let worlds = [
        database(1, |_| {}),
        database(2, sticky),
        database(2, constrain(&["node.hostname==n1"])),
        database(2, restart(RestartCondition::None, Duration::ZERO, 0)),
        database(2, reserve_memory(6 * GIB)).service_with("big", 1, reserve_memory(6 * GIB)),
        database(2, sticky).service_with("log", 1, sidecar_of("db", 0)),
        database(2, sticky).service_with("web", 1, label(WITH_LABEL, "db")),
        World::with_nodes(1).global("db"),
    ];
    for (index, world) in worlds.into_iter().enumerate() {
        let mut world = world.settled();
        let before = list_tasks(&world);

        lose_node(&mut world, 48 * 3600);
        assert_eq!(service_status(&world.state, world.get("db")).running_tasks, 0, "{index}");
        assert!(!world.state.tasks_of_node(world.node_id("n1")).any(|task| task.is_in_service()));
        world.node_state("n1", NodeState::Ready);
        world.settle();

        assert_eq!(list_tasks(&world), before, "case {index}");
    }
}

#[test]
fn an_update_continues_with_the_tasks_that_it_had() {
    let mut world = database(1, |_| {});
    world.image("db", "image:2");
    world.step();
    let before = list_tasks(&world);

    lose_node(&mut world, 3);
    world.node_state("n1", NodeState::Ready);
    world.step();

    assert_eq!(list_tasks(&world), before);
    world.settle_for(6);
    assert_eq!(world.update_status("db"), "completed: update completed");
    assert_eq!((world.running("db"), world.state.task_count()), (1, 2));
}

#[test]
fn the_restart_policy_judges_an_exit_during_the_absence() {
    for (exit, running) in [(TaskState::Complete, 0), (TaskState::Failed, 1)] {
        let mut world = database(1, restart(RestartCondition::OnFailure, Duration::ZERO, 0));
        let task = world.newest("db.1");
        lose_node(&mut world, 12);

        world.node_state("n1", NodeState::Ready);
        world.report_task(&task, exit);
        world.settle();

        assert_eq!(world.state.task(task.id).unwrap().status.state, exit);
        assert_eq!(world.running("db"), running);
    }
}

#[test]
fn the_batch_that_assigns_the_successor_stops_the_task_and_its_sidecar() {
    let mut world = database(1, |_| {}).service_with("log", 1, sidecar_of("db", 0)).settled();
    lose_node(&mut world, 12);

    world.add_node("n2");
    world.step();

    assert!(world.state.tasks_of_node(world.node_id("n1")).all(|task| is_stop_final(task)));
}

#[test]
fn the_handover_alone_keeps_the_successor_from_starting_beside_the_task() {
    let job = ReplicatedJob { max_concurrent: Some(1), total_completions: Some(1) };
    let mut with_job = World::with_nodes(1);
    with_job.add_service(
        "db",
        ServiceMode { replicated_job: Some(job), ..Default::default() },
        |_| {},
    );

    for mut world in [database(2, sticky), with_job.settled()] {
        let id = world.newest("db.1").id;
        lose_node(&mut world, 600);
        let unmarked = Task::clone(world.state.task(id).unwrap()).with(Task::end_absence);
        world.commit(Actor::Planner, vec![Change::update(Object::Task(Arc::new(unmarked)))]);

        world.node_state("n1", NodeState::Ready);
        for _ in 0..5 {
            world.step();
            world.run_agents();
            let running = world.state.tasks().filter(|task| task.is_running());
            assert!(running.count() <= 1, "{}", world.tasks("db"));
        }

        assert!(world.newest("db.1").is_running(), "{}", world.tasks("db"));
    }
}

#[test]
fn a_command_makes_the_stop_final_without_another_node() {
    let commands: [fn(&mut World); 3] = [
        |world| {
            world.commit(
                Actor::Operator,
                forget_volume(&world.state, "data", "", world.now).unwrap(),
            )
        },
        |world| world.drain("n1"),
        |world| world.scale("db", 0),
    ];
    for command in commands {
        let mut world = database(1, sticky);
        let id = world.newest("db.1").id;
        lose_node(&mut world, 12);

        command(&mut world);
        world.settle_for(6);

        assert!(is_stop_final(world.state.task(id).unwrap()), "{}", world.tasks("db"));
    }
}

#[test]
fn an_update_that_completes_on_other_nodes_makes_the_stop_final() {
    let mut world = World::with_nodes(2).service_with("db", 2, sticky).settled();
    let id = world.newest("db.1").id;
    lose_node(&mut world, 12);

    world.image("db", "image:2");
    world.settle_for(6);

    assert_eq!(world.update_status("db"), "completed: update completed");
    assert!(is_stop_final(world.state.task(id).unwrap()), "{}", world.tasks("db"));
}

#[test]
fn an_update_that_finds_only_an_absent_task_is_judged_after_its_return() {
    for (crashes, expected) in
        [(false, "completed"), (true, "paused: update paused due to failure")]
    {
        let mut world = database(1, sticky);
        lose_node(&mut world, 12);
        world.image("db", "image:2");
        world.settle_for(6);
        world.advance(12 * 3600);
        world.settle();

        world.node_state("n1", NodeState::Ready);
        world.settle_for(3);
        let new = world.newest("db.1");
        assert!(new.is_running(), "{}", world.tasks("db"));
        assert_eq!(new.spec, world.get("db").current.template);

        if crashes {
            world.report_task(&new, TaskState::Failed);
        }
        world.settle_for(6);

        let status = world.update_status("db");
        assert!(status.starts_with(expected), "{status}");
    }
}

#[test]
fn a_return_and_a_command_that_gives_up_the_data_exclude_each_other() {
    let commands: [fn(&World) -> Vec<Change>; 3] = [
        |world| forget_volume(&world.state, "data", "", world.now).unwrap(),
        |world| adopt_volume(&world.state, "data", world.node("n2"), "", world.now).unwrap(),
        |world| {
            adopt_slot_volume(&world.state, "data", world.node("n2"), "db", 1, world.now).unwrap()
        },
    ];
    for command in commands {
        for is_command_first in [false, true] {
            let mut world = database(2, sticky);
            let id = world.newest("db.1").id;
            lose_node(&mut world, 12);
            let command = (Actor::Operator, command(&world));
            world.node_state("n1", NodeState::Ready);
            let pass = (Actor::Planner, world.plan().plan.changes);

            let batches = if is_command_first { [command, pass] } else { [pass, command] };
            let is_stored =
                batches.map(|(by, changes)| world.apply(by, changes).results[0].is_ok());
            world.settle();

            assert_eq!(is_stored, [true, false]);
            assert_eq!(is_stop_final(world.state.task(id).unwrap()), is_command_first);
        }
    }
}

#[test]
fn the_only_replica_that_restarts_in_place_waits_with_its_partner() {
    let world = database(2, |_| {}).service_with("app", 1, |spec| {
        in_place(spec);
        label(WITH_LABEL, "db")(spec);
    });
    let mut world = world.settled();

    lose_node(&mut world, 299);
    for slot in ["app.1", "db.1"] {
        assert!(world.newest(slot).status.err.contains("for node n1, which is down"), "{slot}");
    }
    world.settle_for(1);

    assert_eq!([world.spread("app"), world.spread("db")], [[0, 1], [0, 1]]);
}

#[test]
fn the_operator_ends_the_wait_for_a_node() {
    let commands: [fn(&mut World); 6] = [
        |world| world.drain("n1"),
        |world| world.remove_node("n1"),
        |world| world.image("db", "image:2"),
        |world| world.scale("db", 2),
        |world| world.update("db", label(NODE_WAIT_LABEL, "10s")),
        |world| {
            world.history_limit(5);
            let mut cluster = Cluster::clone(world.state.cluster().unwrap());
            cluster.restored_at = Some(world.now);
            world.commit(Actor::Operator, vec![Change::update(Object::Cluster(Arc::new(cluster)))]);
        },
    ];
    for (index, command) in commands.into_iter().enumerate() {
        let mut world = database(2, in_place);
        lose_node(&mut world, 12);
        assert_eq!(world.running("db"), 0);

        command(&mut world);
        world.settle();

        assert_eq!(world.newest("db.1").node_id, Some(world.node_id("n2")), "case {index}");
    }
}

#[test]
fn no_task_waits_for_a_node_that_has_left() {
    let mut world = database(2, in_place);

    world.edit_node("n1", |node| {
        node.api.status.state = NodeState::Down;
        node.causes.has_left = true;
    });

    assert_eq!(world.step(), "stop db.1 on n1\ncreate db.1 on n2\n");
}

#[test]
fn a_smaller_node_keeps_a_task_until_another_one_has_room() {
    let mut world = database(1, reserve_memory(8 * GIB));

    world.edit_node("n1", |node| node.api.description.resources.memory_bytes -= 4096);
    assert_eq!(world.step(), "");
    world.add_node("n2");

    assert!(world.step().starts_with("reject db.1 on n1"));
}
