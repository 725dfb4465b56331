//! Tests the marks that a session sends, and the refusal of a node that has seen more.

use super::world::{Agent, RAFT_ID, World, node, node_state, put, task, world};
use crate::epoch_choice::check_newer_nodes;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use swarm_protocol::{CloseReason, FromManager, history::HistoryMarks};
use swarm_state::Object;
use swarm_store::Peer;
use swarm_types::{Actor, NodeState};
use tokio::time::sleep;

const MANY_TICKS: Duration = Duration::from_secs(60);

async fn world_with_one_voter() -> World {
    let world = world().await;
    world.log.set_peers(vec![Peer {
        node_id: node(100),
        raft_id: RAFT_ID,
        addr: "10.0.0.9:2377".to_owned(),
        voter: true,
        leader: true,
        reachable: Some(true),
    }]);
    world
}

async fn receive_marks(world: &World) -> HistoryMarks {
    let mut agent = Agent::connect(world, node(1), node(1), 0).await;
    loop {
        if let FromManager::History(marks) = agent.receive().await {
            return marks;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_seen_more_stays_refused_and_is_never_called_removed() {
    let mut world = world_with_one_voter().await;
    world.history = receive_marks(&world).await;
    world.history.by_raft_id.get_mut(&RAFT_ID).expect("the voter has a mark").tick += 5;

    // The state lacks node 3.
    for id in [node(2), node(2), node(3)] {
        let reply = Agent::connect(&world, id, id, 0).await.receive().await;

        let FromManager::Close(CloseReason::TryAnotherManager(reason)) = reply else {
            panic!("expected a refusal, got {reply:?}");
        };
        assert!(reason.contains("10.0.0.9:2377 is a copy"), "{reason}");
        assert_ne!(node_state(&world.store.state(), node(2)), NodeState::Ready);
        sleep(MANY_TICKS).await;
    }

    let advice = check_newer_nodes(&world.store.state(), 1).expect("a finding").advice;
    assert!(advice.contains("swarm leave --force") && advice.contains("--force-new-cluster"));
}

#[tokio::test(start_paused = true)]
async fn a_node_learns_only_the_ticks_that_are_on_the_disk() {
    let mut world = world_with_one_voter().await;
    world.history = receive_marks(&world).await;
    let first_tick = world.history.by_raft_id[&RAFT_ID].tick;

    world.is_disk_full.store(true, Ordering::Relaxed);
    sleep(MANY_TICKS).await;
    assert_eq!(receive_marks(&world).await.by_raft_id[&RAFT_ID].tick, first_tick);

    world.is_disk_full.store(false, Ordering::Relaxed);
    sleep(MANY_TICKS).await;
    assert!(receive_marks(&world).await.by_raft_id[&RAFT_ID].tick > first_tick);
}

#[tokio::test(start_paused = true)]
async fn a_node_learns_only_the_entries_that_are_on_the_disk() {
    let world = world_with_one_voter().await;
    let stored_index = world.store.state().applied();
    world.durable_index.store(stored_index, Ordering::Relaxed);

    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(1, node(1))))]).await;

    assert_eq!(receive_marks(&world).await.by_raft_id[&RAFT_ID].index, stored_index);
}

#[tokio::test(start_paused = true)]
async fn false_marks_in_the_name_of_a_connected_node_alarm_and_refuse_no_one_else() {
    let mut world = world_with_one_voter().await;
    let true_marks = receive_marks(&world).await;
    let mut connected = Agent::connect(&world, node(2), node(2), 0).await;
    connected.receive_assignment().await;

    world.history = true_marks.clone();
    world.history.by_raft_id.get_mut(&RAFT_ID).expect("the voter has a mark").tick = u64::MAX;
    let reply = Agent::connect(&world, node(2), node(2), 0).await.receive().await;
    sleep(MANY_TICKS).await;

    assert!(matches!(reply, FromManager::Close(CloseReason::TryAnotherManager(_))), "{reply:?}");
    assert!(check_newer_nodes(&world.store.state(), 1).is_none());
    world.dispatcher.check_history(None, &true_marks).await.expect("the history has the marks");
}

#[tokio::test(start_paused = true)]
async fn a_node_gets_the_mark_of_an_entry_before_its_task() {
    let world = world_with_one_voter().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;

    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(1, node(1))))]).await;

    let FromManager::History(marks) = agent.receive().await else { panic!("expected the marks") };
    let assignment = agent.receive_assignment().await;
    assert_eq!(assignment.tasks.len(), 1);
    assert!(marks.by_raft_id[&RAFT_ID].index >= assignment.generation.index);
}

#[tokio::test(start_paused = true)]
async fn the_marks_of_one_node_end_only_one_run() {
    let mut world = world_with_one_voter().await;

    for (id, ends_run) in [(node(2), true), (node(2), false), (node(1), true)] {
        world.history = receive_marks(&world).await;
        let mark = world.history.by_raft_id.get_mut(&RAFT_ID).expect("the voter has a mark");
        mark.tick = u64::MAX;
        let run_id = mark.run_id;

        Agent::connect(&world, id, id, 0).await.receive().await;
        sleep(MANY_TICKS).await;

        world.history = HistoryMarks::default();
        let current = receive_marks(&world).await.by_raft_id[&RAFT_ID];
        assert_eq!(current.run_id != run_id, ends_run);
    }
}
