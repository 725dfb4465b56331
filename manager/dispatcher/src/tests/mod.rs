//! An agent's session, frame by frame, over a log without Raft.

mod causes;
mod copied_hosts;
mod heartbeats;
mod history;
mod image_searches;
mod large_frames;
mod leaders;
mod many_nodes;
mod networks;
mod releases;
mod world;

use axum::body::Bytes;
use futures_util::StreamExt;
use std::{sync::Arc, time::Duration};
use swarm_protocol::{
    CloseReason, DiagnoseRequest, FromAgent, FromManager, Generation, LeaderMessage,
    LeaderResponse, LogSubscription, StatusReport,
};
use swarm_state::{Batch, Change, Object, State};
use swarm_store::sessions::OwnSessions as _;
use swarm_types::{
    Actor, NodeDescription, NodeId, NodeState, RemoteManager, Role, SubscriptionId, TaskId,
    TaskState, TaskStatus,
};
use world::{Agent, at, node, node_state, put, task, until_state, world};

#[tokio::test(start_paused = true)]
async fn a_session_registers_sends_assignments_and_records_reports() {
    let world = world().await;
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(1, node(1))))]).await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    assert!(matches!(
        agent.receive().await,
        FromManager::Welcome { heartbeat_period: 200_000_000, .. }
    ));
    assert!(
        matches!(agent.receive().await, FromManager::Node(config) if config.root_ca == "ROOT" && config.role == Role::Worker)
    );
    let assign = agent.receive_assignment().await;
    assert_eq!((assign.from, assign.tasks.len(), assign.specs.len()), (None, 1, 1));
    assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Ready);
    assert_eq!(world.store.state().node(node(1)).expect("the node").api.description.hostname, "h1");

    // The agent receives only its own new task, without the template that it already has.
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(2, node(2))))]).await;
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(3, node(1))))]).await;
    let delta = agent.receive_assignment().await;
    assert_eq!((delta.from, delta.tasks.len(), delta.specs.len()), (Some(assign.generation), 1, 0));
    assert_eq!(delta.tasks[0].id, task(3, node(1)).id);

    // The report about another node's task is ignored, but the batch is still acknowledged.
    let running =
        TaskStatus { state: TaskState::Running, timestamp: at(), ..TaskStatus::default() };
    let report =
        |n| StatusReport { task_id: TaskId::from_random([n; 16]), status: running.clone() };
    agent.send(FromAgent::Statuses { seq: 1, reports: vec![report(1), report(2)] }).await;
    loop {
        match agent.receive().await {
            FromManager::StatusesAcked { seq } => break assert_eq!(seq, 1),
            FromManager::Assign(echo) => {
                panic!("its own report came back as an assignment: {echo:?}")
            }
            _ => {}
        }
    }
    let observed =
        |n| world.store.state().task(TaskId::from_random([n; 16])).expect("the task").status.state;
    assert_eq!((observed(1), observed(2)), (TaskState::Running, TaskState::Assigned));
}

#[tokio::test(start_paused = true)]
async fn a_broken_session_makes_its_node_down_and_a_new_one_makes_it_ready() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    agent.frames = None;
    until_state(&world.store, |s| node_state(s, node(1)) == NodeState::Down).await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Ready);
}

#[tokio::test(start_paused = true)]
async fn a_silent_session_ends() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    // The connection stays open without heartbeats.
    until_state(&world.store, |s| node_state(s, node(1)) == NodeState::Down).await;
}

#[tokio::test(start_paused = true)]
async fn a_session_requires_the_certificate_of_an_existing_node() {
    let world = world().await;
    let mut liar = Agent::connect(&world, node(1), node(2), 0).await;
    assert!(matches!(liar.receive().await, FromManager::Close(CloseReason::Refused(_))));
    let mut stranger = Agent::connect(&world, node(3), node(3), 0).await;
    assert_eq!(stranger.receive().await, FromManager::Close(CloseReason::Removed));
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let stored = world.store.state().get(swarm_state::Key::Node(node(1))).expect("the node");
    let delete = Change::delete(&stored);
    world
        .store
        .propose(Batch { by: Actor::Operator, guards: vec![], changes: vec![delete] })
        .await
        .expect("deleted");
    loop {
        match agent.receive().await {
            FromManager::Close(reason) => break assert_eq!(reason, CloseReason::Removed),
            FromManager::Node(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_node_sends_control_characters_to_the_terminals_of_operators() {
    let world = world().await;
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(1, node(1))))]).await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let status = TaskStatus {
        state: TaskState::Failed,
        timestamp: at(),
        err: "\u{1b}[2Jno\n\tdisk".into(),
        ..TaskStatus::default()
    };
    agent
        .send(FromAgent::Statuses {
            seq: 1,
            reports: vec![StatusReport { task_id: TaskId::from_random([1; 16]), status }],
        })
        .await;
    until_state(&world.store, |s| {
        s.task(TaskId::from_random([1; 16])).expect("the task").status.err
            == "\u{fffd}[2Jno\n\tdisk"
    })
    .await;

    let mut description = NodeDescription { hostname: "h1".into(), ..NodeDescription::default() };
    description.engine.labels.insert("rack".into(), "\u{9b}2J".into());
    agent.send(FromAgent::Description(Box::new(description))).await;
    loop {
        match agent.receive().await {
            FromManager::Close(CloseReason::Refused(why)) => {
                break assert_eq!(
                    why,
                    "the label \"\\u{9b}2J\" of this host has control characters"
                );
            }
            FromManager::Close(other) => panic!("{other:?}"),
            _ => {}
        }
    }
    assert!(
        world
            .store
            .state()
            .node(node(1))
            .expect("the node")
            .api
            .description
            .engine
            .labels
            .is_empty()
    );
    let mut agent = Agent::named(&world, node(1), "h1\r\n").await;
    assert!(
        matches!(agent.receive().await, FromManager::Close(CloseReason::Refused(why)) if why.contains("host name"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_log_subscription_reaches_a_node_through_its_session() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let manager = RemoteManager { node_id: node(100), addr: "10.0.0.100:2377".into() };
    let call = LogSubscription { id: SubscriptionId::from_random([5; 16]), manager };
    assert_eq!(world.dispatcher.request_logs(&[node(1), node(2)], &call), [node(2)]);
    assert_eq!(agent.receive().await, FromManager::ReadLogs(call));
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_forbids_remote_access_gets_no_call() {
    use swarm_protocol::node_stream::{CallDelivery, StreamCall};
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let manager = RemoteManager { node_id: node(100), addr: "10.0.0.100:2377".into() };
    let call = StreamCall { image: None, id: swarm_types::StreamId::from_random([5; 16]), manager };
    assert_eq!(world.dispatcher.request_stream(node(1), call.clone()), CallDelivery::Forbidden);
    assert_eq!(world.dispatcher.request_stream(node(2), call), CallDelivery::NoSession);
}

#[tokio::test(start_paused = true)]
async fn a_newer_session_replaces_the_older_one() {
    let world = world().await;
    let mut first = Agent::connect(&world, node(1), node(1), 0).await;
    first.receive_assignment().await;
    let mut second = Agent::connect(&world, node(1), node(1), 0).await;
    second.receive_assignment().await;
    assert_eq!(first.receive().await, FromManager::Close(CloseReason::Replaced));
    assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Ready);
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_lags_behind_the_agent_redirects_it() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 1_000_000).await;
    assert!(matches!(agent.receive().await, FromManager::Close(CloseReason::TryAnotherManager(_))));
}

#[tokio::test(start_paused = true)]
async fn agents_accept_a_newer_epoch_but_not_an_older_one() {
    let world = world().await;
    let mut cluster = (**world.store.state().cluster().expect("is there")).clone();
    cluster.epoch = 1;
    put(&world.store, Actor::Operator, vec![Object::Cluster(Arc::new(cluster))]).await;
    // The agent knows entries that were lost with the other managers.
    let known = Generation::of(1_000_000);
    let mut agent = Agent::with_generation(&world, node(1), node(1), known).await;
    let assign = agent.receive_assignment().await;
    assert!(assign.from.is_none() && assign.generation > known, "{assign:?}");
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(1, node(1))))]).await;
    let delta = agent.receive_assignment().await;
    assert_eq!((delta.from, delta.generation.epoch), (Some(assign.generation), 1));
    let mut agent =
        Agent::with_generation(&world, node(2), node(2), Generation { epoch: 2, index: 1 }).await;
    assert!(matches!(agent.receive().await, FromManager::Close(CloseReason::TryAnotherManager(_))));
}

#[tokio::test(start_paused = true)]
async fn a_node_of_a_newer_epoch_is_recorded_and_stays_up() {
    let mut world = world().await;
    world.certified_epoch = 5;
    // The first refusal must precede the deadline of the node, which is short in this world.
    let epoch_claim = Some(swarm_types::EpochClaim { epoch: 4, certified_epoch: 0 });
    world
        .dispatcher
        .handle_leader_message(
            node(100),
            LeaderMessage::Problems {
                node_id: node(1),
                problems: vec![],
                causes: Default::default(),
                epoch_claim,
            },
        )
        .await;
    let recorded = || {
        world
            .store
            .state()
            .node(node(1))
            .and_then(|node| node.epoch_claim)
            .map(|it| (it.epoch, it.certified_epoch))
    };
    for epoch in [0, 5, 9] {
        tokio::time::sleep(Duration::from_secs(60)).await;
        let reply =
            Agent::with_generation(&world, node(1), node(1), Generation { epoch, index: 0 })
                .await
                .receive()
                .await;
        assert!(
            matches!(reply, FromManager::Close(CloseReason::TryAnotherManager(text)) if text.contains("--force-new-cluster"))
        );
        assert_eq!(recorded(), Some((epoch.max(5), 5)));
    }
    assert_eq!(
        [1, 2].map(|n| node_state(&world.store.state(), node(n))),
        [NodeState::Unknown, NodeState::Down]
    );
    let mut cluster = (**world.store.state().cluster().expect("is there")).clone();
    assert_eq!(cluster.epoch, 0, "a node alone raises no epoch");
    cluster.epoch = 6;
    put(&world.store, Actor::Operator, vec![Object::Cluster(Arc::new(cluster))]).await;
    Agent::connect(&world, node(1), node(1), 0).await.receive_assignment().await;
    assert_eq!(recorded(), None);
}

fn statuses_of(n: u8, seq: u64, state: TaskState, message: &str) -> FromAgent {
    let status =
        TaskStatus { state, timestamp: at(), message: message.into(), ..TaskStatus::default() };
    FromAgent::Statuses {
        seq,
        reports: vec![StatusReport { task_id: TaskId::from_random([n; 16]), status }],
    }
}

fn statuses_for_leader(n: u8, on: NodeId, state: TaskState, message: &str) -> LeaderMessage {
    let FromAgent::Statuses { reports, .. } = statuses_of(n, 1, state, message) else {
        unreachable!()
    };
    LeaderMessage::Statuses { node_id: on, reports }
}

#[tokio::test(start_paused = true)]
async fn of_two_reports_of_one_task_in_one_commit_the_later_counts() {
    let world = world().await;
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(1, node(1))))]).await;
    let take = |state, message| {
        world
            .dispatcher
            .handle_leader_message(node(100), statuses_for_leader(1, node(1), state, message))
    };
    let (first, second) =
        tokio::join!(take(TaskState::Preparing, "early"), take(TaskState::Preparing, "late"));
    assert_eq!((first, second), (LeaderResponse::Done, LeaderResponse::Done));
    let state = world.store.state();
    let status = &state.task(TaskId::from_random([1; 16])).expect("the task").status;
    assert_eq!((status.state, status.message.as_str()), (TaskState::Preparing, "late"));
}

/// The host lost power after it had reported the start, and the leader stored that report only
/// after the next session had begun.
#[tokio::test(start_paused = true)]
async fn a_node_that_reports_an_earlier_state_learns_the_stored_one() {
    let world = world().await;
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(1, node(1))))]).await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    assert_eq!(agent.receive_assignment().await.tasks[0].recorded_state, TaskState::Assigned);

    let id = task(1, node(1)).id;
    let mut started = (**world.store.state().task(id).expect("the task")).clone();
    started.status.state = TaskState::Running;
    put(&world.store, Actor::Agent, vec![Object::Task(Arc::new(started))]).await;

    agent.send(statuses_of(1, 1, TaskState::Starting, "restarting")).await;
    let correction = agent.receive_assignment().await;
    let states = Vec::from_iter(correction.tasks.iter().map(|task| (task.id, task.recorded_state)));
    assert_eq!(states, [(id, TaskState::Running)]);
}

#[tokio::test(start_paused = true)]
async fn a_registration_wins_over_a_concurrent_timeout() {
    let world = world().await;
    for round in 0..20 {
        // The leader marks the node as down at about the time when the next session registers.
        let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
        agent.receive_assignment().await;
        agent.frames = None;
        let mut back = tokio::time::interval(Duration::from_millis(5));
        let gone = tokio::time::Instant::now();
        while gone.elapsed() < Duration::from_millis(390 + round) {
            back.tick().await;
        }
        let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
        agent.receive_assignment().await;
        assert_eq!(node_state(&world.store.state(), node(1)), NodeState::Ready, "round {round}");
        drop(agent);
    }
}

#[tokio::test(start_paused = true)]
async fn sending_assignments_does_not_reset_the_heartbeat_timeout() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    // The agent reads but sends nothing.
    let Agent { frames, mut responses, .. } = agent;
    let reader = tokio::spawn(async move { while responses.next().await.is_some() {} });
    let mut ticker = tokio::time::interval(Duration::from_millis(50));
    for n in 10..210 {
        ticker.tick().await;
        put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(n, node(1))))]).await;
        if node_state(&world.store.state(), node(1)) == NodeState::Down {
            reader.await.expect("the session ended");
            return drop(frames);
        }
    }
    panic!("the silence was never noticed");
}

#[tokio::test(start_paused = true)]
async fn a_frame_larger_than_agents_need_ends_the_session_unread() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let header = Bytes::from_static(&[0x01, 0, 0, 0]);
    agent.frames.as_ref().expect("open").send(Ok(header)).await.expect("the session reads");
    loop {
        match agent.receive().await {
            FromManager::Close(CloseReason::Refused(why)) => {
                break assert!(why.contains("too large"), "{why}");
            }
            FromManager::Close(other) => panic!("{other:?}"),
            _ => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_does_not_outlive_its_certificate() {
    let mut world = world().await;
    world.certificate_validity = Duration::from_millis(300);
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    loop {
        match agent.receive().await {
            FromManager::Close(CloseReason::TryAnotherManager(why)) => {
                break assert!(why.contains("expired"), "{why}");
            }
            FromManager::Close(other) => panic!("{other:?}"),
            _ => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_question_returns_only_a_first_response_within_the_size_limit() {
    use swarm_protocol::questions::*;
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let relay = QuestionRelay {
        selection: Selection::All,
        question: EncodedQuestion { name: "uptime".into(), request: EncodedValue::new(&()) },
        time_limit: Duration::from_secs(1),
    };
    let short = Some(EncodedValue::new(&7));
    let long = Some(EncodedValue::new(&"x".repeat(RESPONSE_BYTES_MAX)));

    for (sent, expected) in [(vec![short.clone(), None], short), (vec![long], None), (vec![], None)]
    {
        let respond = async {
            let request_id = loop {
                if let FromManager::Question { request_id, .. } = agent.receive().await {
                    break request_id;
                }
            };
            for response in sent {
                agent.send(FromAgent::Response { request_id, response }).await;
            }
        };
        let (mut responses, ()) = tokio::join!(world.dispatcher.ask(&relay), respond);

        assert_eq!(responses.remove(&node(1)), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_reports_its_diagnosis_and_problems() {
    use swarm_types::NodeDiagnosis;
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let dispatcher = world.dispatcher.clone();
    let pending = tokio::spawn(async move {
        dispatcher.diagnose(DiagnoseRequest { network: None, run_checks: true }).await
    });
    let request_id = loop {
        if let FromManager::Diagnose { request_id, network: None, run_checks: true } =
            agent.receive().await
        {
            break request_id;
        }
    };
    let response =
        NodeDiagnosis { node_id: Some(node(2)), repaired: 3, ..NodeDiagnosis::default() };
    agent.send(FromAgent::Diagnosis { request_id, diagnosis: Box::new(response) }).await;
    let responses = pending.await.expect("ends");
    assert_eq!(
        responses.iter().map(|a| (a.node_id, a.repaired)).collect::<Vec<_>>(),
        [(Some(node(1)), 3)],
        "the node id comes from the session"
    );

    let message = |s: &State| s.node(node(1)).expect("the node").api.status.message.clone();
    agent.send(FromAgent::Problems(vec!["port 80 is taken".into(), "so is 81".into()])).await;
    until_state(&world.store, |s| message(s) == "port 80 is taken; so is 81").await;
    agent.send(FromAgent::Problems(vec![])).await;
    until_state(&world.store, |s| message(s).is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn long_task_errors_are_truncated() {
    use swarm_types::limits::{NODE_MESSAGE_BYTES_MAX, STATUS_TEXT_BYTES_MAX};
    let world = world().await;
    let tasks = (1..=12).map(|n| Object::Task(Arc::new(task(n, node(1))))).collect();
    put(&world.store, Actor::Planner, tasks).await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    for n in 1..=12 {
        let err = "x".repeat(NODE_MESSAGE_BYTES_MAX - 1024);
        let status =
            TaskStatus { state: TaskState::Failed, timestamp: at(), err, ..TaskStatus::default() };
        let reports = vec![StatusReport { task_id: TaskId::from_random([n; 16]), status }];
        agent.send(FromAgent::Statuses { seq: n.into(), reports }).await;
    }
    until_state(&world.store, |s| s.tasks().all(|t| t.status.state == TaskState::Failed)).await;
    assert!(world.store.state().tasks().all(|t| t.status.err.len() <= STATUS_TEXT_BYTES_MAX));
}

/// Stores a full plan. Its first task is on node 1.
async fn put_full_plan(world: &world::World, number: u8) {
    let numbered = |index: usize| {
        let id = TaskId::from_random((u128::from(number) << 64 | index as u128).to_be_bytes());
        Object::Task(Arc::new(
            task(0, node(if index == 0 { 1 } else { 2 })).with(|task| task.id = id),
        ))
    };
    put(
        &world.store,
        Actor::Planner,
        (0..swarm_planner::CHANGES_PER_PASS_MAX).map(numbered).collect(),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn full_plans_share_an_assignment_and_a_small_plan_does_not_wait() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let mut number = 0;
    let mut put_full_plans = async |agent: &Agent, count| {
        for _ in 0..count {
            number += 1;
            put_full_plan(&world, number).await;
            agent.send(FromAgent::Heartbeat).await;
            tokio::time::sleep(Duration::from_millis(90)).await;
        }
    };
    put_full_plans(&agent, 3).await;
    for _ in 0..10 {
        agent.send(FromAgent::Heartbeat).await;
        tokio::time::sleep(Duration::from_millis(90)).await;
    }
    assert_eq!(agent.receive_assignment().await.tasks.len(), 3);

    put_full_plans(&agent, 2).await;
    let stored_at = tokio::time::Instant::now();
    put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(255, node(1))))]).await;
    assert_eq!(
        (agent.receive_assignment().await.tasks.len(), stored_at.elapsed()),
        (3, Duration::ZERO)
    );

    put_full_plans(&agent, 120).await;
    assert!(
        agent.receive_assignment().await.tasks.len() < 120,
        "an endless change is sent in parts"
    );
}
