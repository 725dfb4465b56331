//! Tests sessions during elections and on partitioned managers.

use super::world::{Agent, at, node, node_state, put, task, until_state, world};
use std::{sync::Arc, time::Duration};
use swarm_protocol::{CloseReason, FromAgent, FromManager, StatusReport};
use swarm_state::Object;
use swarm_store::Leadership;
use swarm_types::{Actor, NodeState, RemoteManager, TaskId, TaskState, TaskStatus};

#[tokio::test(start_paused = true)]
async fn reports_wait_for_a_leader() {
    let world = world().await;
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(1, node(1))))]).await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    world.leadership.send_replace(Leadership::None);
    let running =
        TaskStatus { state: TaskState::Running, timestamp: at(), ..TaskStatus::default() };
    let id = TaskId::from_random([1; 16]);
    agent
        .send(FromAgent::Statuses {
            seq: 1,
            reports: vec![StatusReport { task_id: id, status: running }],
        })
        .await;
    agent.send(FromAgent::Heartbeat).await;
    world.leadership.send_replace(Leadership::Local { term: 2 });
    until_state(&world.store, |s| s.task(id).is_some_and(|t| t.status.state == TaskState::Running))
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_resumes_its_term_first_waits_for_its_earlier_proposals() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    world.leadership.send_replace(Leadership::None);
    assert_eq!(closed_within(&mut agent, Duration::from_secs(1)).await, None);
    let applied = world.store.state().applied();

    world.leadership.send_replace(Leadership::Local { term: 1 });
    assert_eq!(closed_within(&mut agent, Duration::from_millis(200)).await, None);

    assert_eq!(world.store.state().applied(), applied + 1, "the barrier is an entry");
}

/// Sends heartbeats for `time`, and returns the reason if the session closes meanwhile.
async fn closed_within(agent: &mut Agent, time: Duration) -> Option<CloseReason> {
    let mut beat = tokio::time::interval(Duration::from_millis(100));
    let closed = async {
        loop {
            tokio::select! {
                _ = beat.tick() => agent.send(FromAgent::Heartbeat).await,
                message = agent.receive() => if let FromManager::Close(reason) = message { return reason },
            }
        }
    };
    tokio::time::timeout(time, closed).await.ok()
}

#[tokio::test(start_paused = true)]
async fn a_manager_without_a_leader_redirects_its_agents() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    world.leadership.send_replace(Leadership::None);
    assert_eq!(
        closed_within(&mut agent, Duration::from_secs(3)).await,
        None,
        "a leader may still appear"
    );
    let closed = closed_within(&mut agent, Duration::from_secs(4)).await;
    assert!(
        matches!(&closed, Some(CloseReason::TryAnotherManager(why)) if why.contains("no leader")),
        "{closed:?}"
    );
}

/// Digests must reach the leader more often than the grace period expires.
#[tokio::test(start_paused = true)]
async fn a_node_stays_ready_with_a_heartbeat_period_below_a_second() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let mut states = world.store.watch_state();
    let went_down = states.wait_for(|state| node_state(state, node(1)) == NodeState::Down);
    tokio::select! {
        _ = went_down => panic!("the node is down although its agent sends heartbeats"),
        closed = closed_within(&mut agent, Duration::from_secs(30)) => assert_eq!(closed, None),
    }
}

#[tokio::test(start_paused = true)]
async fn agents_do_not_notice_an_election_however_long() {
    let world = world().await;
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(1, node(1))))]).await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    world.link.set_leaderless(true);
    world.leadership.send_replace(Leadership::None);
    let running =
        TaskStatus { state: TaskState::Running, timestamp: at(), ..TaskStatus::default() };
    let id = TaskId::from_random([1; 16]);
    agent
        .send(FromAgent::Statuses {
            seq: 1,
            reports: vec![StatusReport { task_id: id, status: running }],
        })
        .await;
    assert_eq!(closed_within(&mut agent, Duration::from_secs(120)).await, None);
    world.leadership.send_replace(Leadership::Local { term: 2 });
    until_state(&world.store, |s| s.task(id).is_some_and(|t| t.status.state == TaskState::Running))
        .await;
    assert_eq!(closed_within(&mut agent, Duration::from_secs(30)).await, None);
    assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Ready);

    // The next election ends with a leader that only the other managers know.
    world.leadership.send_replace(Leadership::None);
    assert_eq!(closed_within(&mut agent, Duration::from_secs(30)).await, None);
    world.link.set_leaderless(false);
    let closed = closed_within(&mut agent, Duration::from_secs(7)).await;
    assert!(matches!(closed, Some(CloseReason::TryAnotherManager(_))), "{closed:?}");
}

#[tokio::test(start_paused = true)]
async fn sessions_survive_a_series_of_short_lived_leaders() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let other =
        |n| Leadership::Other(RemoteManager { node_id: node(n), addr: format!("10.0.0.{n}:2377") });
    // Each leader is replaced before it accepts a digest.
    for n in (0..10).map(|round| 100 + round % 2) {
        world.leadership.send_replace(other(n));
        assert_eq!(closed_within(&mut agent, Duration::from_secs(2)).await, None);
    }
    let closed = closed_within(&mut agent, Duration::from_secs(6)).await;
    assert!(
        matches!(closed, Some(CloseReason::TryAnotherManager(_))),
        "one that stays and cannot be reached: {closed:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_session_waits_while_the_cluster_has_no_leader() {
    let world = world().await;
    world.link.set_leaderless(true);
    world.leadership.send_replace(Leadership::None);
    world.log.set_reads_blocked(true);
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    let response = tokio::time::timeout(Duration::from_secs(4), agent.receive()).await;
    assert!(response.is_err(), "no other manager could do more: {response:?}");
}

#[tokio::test(start_paused = true)]
async fn a_manager_without_a_leader_redirects_new_sessions_quickly() {
    let world = world().await;
    world.leadership.send_replace(Leadership::None);
    world.log.set_reads_blocked(true);
    let elsewhere = async || {
        let begun = tokio::time::Instant::now();
        let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
        let response = agent.receive().await;
        assert!(
            matches!(response, FromManager::Close(CloseReason::TryAnotherManager(_))),
            "{response:?}"
        );
        begun.elapsed()
    };
    // The first session waits, because an election may be in progress.
    let first = elsewhere().await;
    assert!(first > Duration::from_millis(500) && first < Duration::from_secs(3), "{first:?}");
    let second = elsewhere().await;
    assert!(second < Duration::from_millis(500), "{second:?}");
    world.log.set_reads_blocked(false);
    world.leadership.send_replace(Leadership::Local { term: 2 });
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    assert!(matches!(agent.receive().await, FromManager::Welcome { .. }));
}
