//! Tests that a node's grace follows `--dispatcher-heartbeat`. The time is virtual.

use super::world::{Agent, World, node, node_state, put, world_with};
use crate::leader::Timing;
use std::{sync::Arc, time::Duration};
use swarm_protocol::FromManager;
use swarm_state::Object;
use swarm_types::{Actor, NodeState};
use tokio::time::sleep;

async fn set_period(world: &World, seconds: i64) {
    let mut cluster = Arc::clone(world.store.state().cluster().expect("the cluster"));
    Arc::make_mut(&mut cluster).api.spec.dispatcher.heartbeat_period = seconds * 1_000_000_000;
    put(&world.store, Actor::Operator, vec![Object::Cluster(cluster)]).await;
}

pub(super) async fn connect_with_period(seconds: i64) -> (World, Agent) {
    let world = world_with(Timing::default()).await;
    set_period(&world, seconds).await;

    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    sleep(Duration::from_secs(20)).await;
    (world, agent)
}

#[tokio::test(start_paused = true)]
async fn a_long_period_keeps_the_node_of_a_broken_session_ready() {
    let (world, mut agent) = connect_with_period(60).await;

    agent.frames = None;

    sleep(Duration::from_secs(110)).await;
    assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Ready);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Down);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_period_breaks_no_session() {
    let (world, mut agent) = connect_with_period(60).await;

    set_period(&world, 5).await;
    while !matches!(agent.receive().await, FromManager::HeartbeatPeriod(_)) {}
    sleep(Duration::from_secs(6)).await;

    assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Ready);
}
