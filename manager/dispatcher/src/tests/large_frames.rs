//! Tests that a node stays ready while its assignment exceeds the frame that its agent accepts.

use super::world::{Agent, World, node, node_state, put, task, world};
use std::{sync::Arc, time::Duration};
use swarm_protocol::{FromAgent, FromManager};
use swarm_state::{Batch, Change, Object};
use swarm_types::{Actor, NodeState, SharedSpec, SpecId};

/// Gives node 1 a task with a template of 10 MiB for each number.
async fn put_large_tasks(world: &World, numbers: std::ops::Range<u8>) {
    for number in numbers {
        let id = SpecId::from_random([number; 16]);
        let spec = SharedSpec {
            service_labels: [("text".into(), "x".repeat(10 << 20))].into(),
            ..swarm_fixtures::spec(id)
        };
        let mut task = task(number, node(1));
        task.spec = id;
        put(
            &world.store,
            Actor::Planner,
            vec![Object::Spec(Arc::new(spec)), Object::Task(Arc::new(task))],
        )
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_agent_receives_more_than_may_wait_for_it() {
    let world = world().await;
    put_large_tasks(&world, 10..23).await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    assert_eq!(agent.receive_assignment().await.tasks.len(), 13);
}

#[tokio::test(start_paused = true)]
async fn an_agent_keeps_its_session_until_its_assignment_fits() {
    let world = world().await;
    put_large_tasks(&world, 10..24).await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    assert!(matches!(agent.receive().await, FromManager::Welcome { .. }));
    let status_after_a_retry = async || {
        let mut heartbeats = tokio::time::interval(Duration::from_millis(100));
        for _ in 0..110 {
            heartbeats.tick().await;
            agent.send(FromAgent::Heartbeat).await;
            assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Ready);
        }
        world.store.state().node(node(1)).expect("the node").api.status.message.clone()
    };
    assert!(status_after_a_retry().await.contains("shrink the largest services"));
    let changes = world
        .store
        .state()
        .tasks()
        .skip(1)
        .map(|task| Change::delete(&Object::Task(Arc::clone(task))))
        .collect();
    world
        .store
        .propose(Batch { by: Actor::Planner, guards: vec![], changes })
        .await
        .expect("stored");
    assert_eq!(status_after_a_retry().await, "");
    let assignment = agent.receive_assignment().await;
    assert_eq!((assignment.from, assignment.tasks.len()), (None, 1));
}
