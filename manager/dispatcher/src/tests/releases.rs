//! Tests which releases get a session, and what happens to the node of a refused agent. The time is
//! virtual.

use super::heartbeats::connect_with_period;
use super::world::{Agent, World, node, node_state, world};
use std::time::Duration;
use swarm_protocol::{
    CloseReason, FromManager, LeaderMessage, LeaderResponse, PROTOCOL_VERSION_MIN,
    RECONNECT_DELAY_MAX,
};
use swarm_types::{NodeState, Release, SessionId};
use tokio::time::sleep;

/// The attempts last twice as long as the grace of a silent node.
const ATTEMPTS: usize = 30;

/// Returns a world in which node 1 is ready, and has just lost its session.
async fn disconnected_node() -> World {
    let (world, _agent) = connect_with_period(60).await;
    world
}

async fn connect(world: &World) -> FromManager {
    Agent::connect(world, node(1), node(1), 0).await.receive().await
}

fn assert_names_the_upgrade(refusal: &str) {
    let advice = format!("to release {} first", Release::OLDEST_PEER);
    assert!(refusal.contains(&advice), "{refusal}");
}

fn assert_is_ready_and_shows(world: &World, refusal: &str) {
    let state = world.store.state();
    let status = &state.node(node(1)).expect("the node").api.status;
    assert_eq!((status.state, status.message.as_str()), (NodeState::Ready, refusal));
    assert!(state.node(node(1)).expect("the node").is_unresponsive());
    assert_names_the_upgrade(refusal);
}

#[tokio::test(start_paused = true)]
async fn an_agent_of_the_oldest_peer_gets_a_session() {
    let world = World { protocol: PROTOCOL_VERSION_MIN, ..world().await };

    let response = connect(&world).await;

    assert!(matches!(response, FromManager::Welcome { .. }), "{response:?}");
}

#[tokio::test(start_paused = true)]
async fn an_outdated_agent_is_refused_and_its_node_stays_ready_while_it_retries() {
    for protocol in [PROTOCOL_VERSION_MIN - 1, PROTOCOL_VERSION_MIN] {
        let world = World { protocol, standing: None, ..disconnected_node().await };

        for _ in 0..ATTEMPTS {
            let response = connect(&world).await;
            sleep(RECONNECT_DELAY_MAX).await;

            let FromManager::Close(CloseReason::TryAnotherManager(refusal)) = response else {
                panic!("{response:?}");
            };
            assert_is_ready_and_shows(&world, &refusal);
        }

        sleep(Duration::from_secs(130)).await;
        assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Down);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_only_joined_shows_the_refusal_of_its_agent() {
    let world = World { standing: None, ..world().await };

    connect(&world).await;

    let state = world.store.state();
    let status = &state.node(node(1)).expect("the node").api.status;
    assert_eq!(status.state, NodeState::Unknown);
    assert_names_the_upgrade(&status.message);
}

#[tokio::test(start_paused = true)]
async fn the_leader_refuses_an_outdated_agent_that_an_older_manager_has_accepted() {
    let world = disconnected_node().await;
    let registration = LeaderMessage::Register {
        node_id: node(1),
        session_id: SessionId::from_random([7; 16]),
        description: Box::default(),
        addr: "127.0.0.1".into(),
        data_path_addr: None,
        tunnel: None,
        standing: None,
    };

    for _ in 0..ATTEMPTS {
        let response =
            world.dispatcher.handle_leader_message(node(100), registration.clone()).await;
        sleep(RECONNECT_DELAY_MAX).await;

        let LeaderResponse::Failed(refusal) = response else { panic!("{response:?}") };
        assert_is_ready_and_shows(&world, &refusal);
    }
}

#[tokio::test(start_paused = true)]
async fn a_manager_under_an_outdated_leader_sends_its_agents_to_another_manager() {
    let world = world().await;
    world.link.registration_response.set(LeaderResponse::Done).expect("unset");

    let response = connect(&world).await;

    let FromManager::Close(CloseReason::TryAnotherManager(refusal)) = response else {
        panic!("{response:?}");
    };
    assert_names_the_upgrade(&refusal);
}
