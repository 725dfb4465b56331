//! Tests the limits that keep thousands of sessions from overloading the leader.

use super::world::{Agent, World, put, stored_node, task, world};
use futures_util::future::join_all;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use swarm_planner::CHANGES_PER_PASS_MAX;
use swarm_protocol::{FromAgent, FromManager};
use swarm_state::Object;
use swarm_types::{Actor, NodeId, TaskId};
use tokio::time::{Instant, sleep};

const NODES: usize = 300;

fn node(number: usize) -> NodeId {
    NodeId::from_random((number as u128 + 1).to_be_bytes())
}

async fn connect_all(world: &World) -> Vec<Agent> {
    put(&world.store, Actor::Operator, (0..NODES).map(node).map(stored_node).collect()).await;
    let connect = async |id| {
        let mut agent = Agent::connect(world, id, id, 0).await;
        agent.receive_assignment().await;
        agent
    };
    join_all((0..NODES).map(node).map(connect)).await
}

#[tokio::test(start_paused = true)]
async fn a_full_plan_wakes_its_sessions_in_steps() {
    let world = world().await;
    let mut agents = connect_all(&world).await;
    let numbered = |number: usize| {
        task(0, node(number % NODES))
            .with(|task| task.id = TaskId::from_random((number as u128).to_be_bytes()))
    };
    put(
        &world.store,
        Actor::Planner,
        (0..CHANGES_PER_PASS_MAX).map(numbered).map(Arc::new).map(Object::Task).collect(),
    )
    .await;
    let receive = async |agent: &mut Agent| {
        sleep(Duration::from_millis(300)).await;
        agent.send(FromAgent::Heartbeat).await;
        agent.receive_assignment().await;
        Instant::now()
    };
    let times = BTreeSet::from_iter(join_all(agents.iter_mut().map(receive)).await);
    assert!(times.len() >= NODES / 20, "{} steps", times.len());
}

#[tokio::test(start_paused = true)]
async fn reports_wait_in_their_sessions_while_the_leader_is_slow() {
    let world = world().await;
    let mut agents = connect_all(&world).await;
    let gate = world.link.report_gate.write().await;
    join_all(
        agents.iter().map(|agent| agent.send(FromAgent::Statuses { seq: 1, reports: Vec::new() })),
    )
    .await;
    // Paused time advances only when all sessions are idle.
    sleep(Duration::from_millis(1)).await;
    let in_flight = world.link.report_count.load(Ordering::Relaxed);
    assert!((1..NODES).contains(&in_flight), "{in_flight} reports are in flight");
    drop(gate);
    for agent in &mut agents {
        while agent.receive().await != (FromManager::StatusesAcked { seq: 1 }) {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_plan_waits_for_the_queued_reports() {
    let world = world().await;
    let mut agents = connect_all(&world).await;
    let gate = world.link.report_gate.write().await;
    join_all(
        agents[1..]
            .iter()
            .map(|agent| agent.send(FromAgent::Statuses { seq: 1, reports: Vec::new() })),
    )
    .await;
    let numbered = |number: usize| {
        task(0, node(number % NODES))
            .with(|task| task.id = TaskId::from_random((number as u128).to_be_bytes()))
    };
    put(
        &world.store,
        Actor::Planner,
        (0..CHANGES_PER_PASS_MAX).map(numbered).map(Arc::new).map(Object::Task).collect(),
    )
    .await;
    let started_at = Instant::now();
    let stall = Duration::from_millis(600);
    sleep(stall / 2).await;
    join_all(agents.iter().map(|agent| agent.send(FromAgent::Heartbeat))).await;
    let leader_recovers = async {
        sleep(stall / 2).await;
        drop(gate);
    };
    let receive = async {
        agents[0].receive_assignment().await;
        started_at.elapsed()
    };
    let ((), received_after) = tokio::join!(leader_recovers, receive);
    assert!(received_after >= stall, "{received_after:?}");
}
