//! Two hosts with the identity of one node.

use super::world::{Agent, World, node, node_state, world, world_with};
use crate::Timing;
use std::time::Duration;
use swarm_protocol::{
    CloseReason, FromAgent, FromManager, LeaderMessage, LeaderResponse, encode,
    questions::EncodedValue,
};
use swarm_types::{NodeState, hosts::HostAddress};
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

async fn connect_from(world: &mut World, host: u8) -> Agent {
    world.source = [10, 0, 0, host];
    world.interface_addresses = vec![world.source.into()];
    Agent::connect(world, node(1), node(1), 0).await
}

/// Opens a session that sends heartbeats and responds to questions until the manager closes it.
async fn run_host(world: &mut World, host: u8) -> JoinHandle<CloseReason> {
    let mut agent = connect_from(world, host).await;
    agent.receive_assignment().await;

    let frames_tx = agent.frames.clone().expect("open");
    tokio::spawn(async move {
        loop {
            let message = match timeout(Duration::from_millis(70), agent.receive()).await {
                Ok(FromManager::Close(reason)) => return reason,
                Ok(FromManager::Question { request_id, .. }) => {
                    FromAgent::Response { request_id, response: Some(EncodedValue::new(&())) }
                }
                Ok(_) | Err(_) => FromAgent::Heartbeat,
            };

            // If the session has ended, the next message says why.
            let frame = encode(&message).expect("a frame");
            drop(frames_tx.send(Ok(frame)).await);
        }
    })
}

fn stored_node(world: &World) -> swarm_state::Node {
    swarm_state::Node::clone(world.store.state().node(node(1)).expect("the node"))
}

#[tokio::test(start_paused = true)]
async fn a_copy_neither_registers_nor_leaves_for_the_original() {
    let mut world = world().await;
    let original = run_host(&mut world, 1).await;
    let before = stored_node(&world);

    let response = connect_from(&mut world, 2).await.receive().await;
    world.dispatcher.node_left(node(1)).await;
    sleep(Duration::from_secs(5)).await;

    assert!(matches!(response, FromManager::Close(CloseReason::SecondHost(_))), "{response:?}");
    assert_eq!(stored_node(&world), before);
    assert!(!original.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_silent_host_loses_the_node_until_it_returns() {
    let mut world = world().await;
    let mut half_open = connect_from(&mut world, 1).await;
    half_open.receive_assignment().await;

    let copy = run_host(&mut world, 2).await;
    assert_eq!(stored_node(&world).api.status.addr, "10.0.0.2");

    let _original = run_host(&mut world, 1).await;
    assert_eq!(copy.await.expect("no panic"), CloseReason::Replaced);
    assert_eq!(stored_node(&world).api.status.addr, "10.0.0.1");
    assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Ready);
}

#[tokio::test(start_paused = true)]
async fn an_original_that_reconnects_during_the_question_keeps_the_node() {
    let mut world = world().await;
    // A new leader would ask only after the silent session has timed out.
    sleep(Duration::from_secs(2)).await;
    let mut half_open = connect_from(&mut world, 1).await;
    half_open.receive_assignment().await;
    let mut copy = connect_from(&mut world, 2).await;
    while !matches!(half_open.receive().await, FromManager::Question { .. }) {}

    let _original = run_host(&mut world, 1).await;

    let response = copy.receive().await;
    assert!(matches!(response, FromManager::Close(CloseReason::SecondHost(_))), "{response:?}");
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_written_once_and_listed_while_it_sends_notices() {
    let mut world = world().await;
    let _original = run_host(&mut world, 1).await;
    let address = HostAddress { source: "10.0.0.2".into(), data_path: None };
    let notice = LeaderMessage::CopyNotice { node_id: node(1), address };

    let mut versions = Vec::new();
    for _ in 0..10 {
        let response = world.dispatcher.handle_leader_message(node(100), notice.clone()).await;
        assert_eq!(response, LeaderResponse::Done);
        sleep(Duration::from_secs(5)).await;
        versions.push(stored_node(&world).api.version);
    }
    versions.dedup();
    assert_eq!((versions.len(), stored_node(&world).hosts.copies.len()), (1, 1));

    sleep(Duration::from_secs(20)).await;
    assert!(stored_node(&world).hosts.copies.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_host_without_an_agent_keeps_the_node_while_its_data_path_replies() {
    for has_replied in [true, false] {
        let mut world = world().await;
        connect_from(&mut world, 1).await.receive_assignment().await;
        let results = vec![None, Some(has_replied), Some(false)];
        world.link.probe_results.set(results).expect("it is unset");

        let response = connect_from(&mut world, 2).await.receive().await;

        let is_refused = matches!(response, FromManager::Close(CloseReason::SecondHost(_)));
        assert_eq!(is_refused, has_replied, "{response:?}");
        assert_eq!(stored_node(&world).api.status.addr == "10.0.0.1", has_replied);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_for_an_original_in_its_longest_delay() {
    let mut world = world_with(Timing::default()).await;
    connect_from(&mut world, 1).await.receive_assignment().await;
    let mut copy = connect_from(&mut world, 2).await;

    sleep(swarm_protocol::RECONNECT_DELAY_MAX).await;
    let _original = run_host(&mut world, 1).await;

    let response = copy.receive().await;
    assert!(matches!(response, FromManager::Close(CloseReason::SecondHost(_))), "{response:?}");
}
