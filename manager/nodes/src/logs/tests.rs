//! Tests log subscriptions with scripted agents and a store without Raft.

mod kept;
mod lines;

use super::*;
use futures_util::StreamExt as _;
use std::convert::Infallible;
use swarm_protocol::{
    FrameDecoder, LogCommand, LogMessage, LogOptions, LogSubscription, TaskLog, encode,
    logs::{CHUNK_BYTES, Entry, put_entry},
};
use swarm_state::{Batch, Change, Object, State};
use swarm_store::{sessions::OwnSessions, testing::LocalLog};
use swarm_types::{
    Actor, ContainerStatus, ServiceId, SpecId, TaskId, TaskState, TaskStatus, Timestamp,
};
use tokio::time::{Instant, timeout};

struct RecordingSessions(mpsc::UnboundedSender<(Vec<NodeId>, SubscriptionId)>);

impl OwnSessions for RecordingSessions {
    fn request_logs(&self, nodes: &[NodeId], subscription: &LogSubscription) -> Vec<NodeId> {
        drop(self.0.send((nodes.to_vec(), subscription.id)));
        Vec::new()
    }
}

struct World {
    store: Store,
    logs: Logs,
    calls: mpsc::UnboundedReceiver<(Vec<NodeId>, SubscriptionId)>,
    seen: Vec<SubscriptionId>,
}

fn node(n: u8) -> NodeId {
    NodeId::from_random([n; 16])
}

fn task(n: u8) -> TaskId {
    TaskId::from_random([n; 16])
}

fn service() -> ServiceId {
    ServiceId::from_random([9; 16])
}

fn query() -> LogQuery {
    LogQuery {
        hides_attributes: false,
        framed: true,
        tail: Some(3),
        ..LogQuery::new(LogSource::Service(service()))
    }
}

impl World {
    /// Nodes 1 and 2, and a service.
    async fn new() -> Self {
        let (store, _, _) = LocalLog::store(State::default());
        let (called, calls) = mpsc::unbounded_channel();
        let world = Self {
            logs: Logs::new(
                store.clone(),
                Nodes::of_single_manager(&store, Arc::new(RecordingSessions(called))),
            ),
            store,
            calls,
            seen: Vec::new(),
        };
        for n in [1, 2] {
            world.put_node(n, "ready").await;
        }
        let template = swarm_fixtures::spec(SpecId::from_random([1; 16]));
        world.put(Object::Spec(Arc::new(template))).await;
        let stored = swarm_fixtures::service(
            service(),
            "web",
            SpecId::from_random([1; 16]),
            Timestamp::from_nanos(1),
        );
        world.put(Object::Service(Arc::new(stored))).await;
        world
    }

    async fn put(&self, object: Object) {
        let batch =
            Batch { by: Actor::Operator, guards: vec![], changes: vec![Change::update(object)] };
        self.store.propose(batch).await.expect("stored");
    }

    async fn put_node(&self, n: u8, state: &str) {
        let created_at = Timestamp::parse("2026-01-01T00:00:00Z").expect("a timestamp");
        let version = self.store.state().node(node(n)).map(|stored| stored.api.version);
        let mut stored =
            swarm_fixtures::node(node(n), "", state.parse().expect("a node state"), created_at);
        stored.api.version = version.unwrap_or_default();
        self.put(Object::Node(Arc::new(stored))).await;
    }

    /// A task that has a container.
    async fn put_task(&self, n: u8, on: u8) {
        let status = TaskStatus {
            state: TaskState::Running,
            container_status: Some(ContainerStatus::default()),
            ..TaskStatus::default()
        };
        let mut stored =
            swarm_fixtures::task(task(n), SpecId::from_random([1; 16]), Timestamp::from_nanos(1));
        stored.service_id = Some(service());
        stored.node_id = Some(node(on));
        stored.status = status;
        self.put(Object::Task(Arc::new(stored))).await;
    }

    async fn next_notification(&mut self) -> (Vec<NodeId>, SubscriptionId) {
        timeout(Duration::from_secs(10), self.calls.recv())
            .await
            .expect("a call in time")
            .expect("the channel is open")
    }

    /// Waits for the first notification of a new subscription, and skips repeated ones.
    async fn first_notification(&mut self) -> (Vec<NodeId>, SubscriptionId) {
        loop {
            let (nodes, subscription_id) = self.next_notification().await;
            if !self.seen.contains(&subscription_id) {
                self.seen.push(subscription_id);
                return (nodes, subscription_id);
            }
        }
    }

    async fn connect(&self, n: u8, id: SubscriptionId) -> Agent {
        let query = LogSubscriptionQuery { id };
        let (frames, queue) = mpsc::channel::<Result<Bytes, Infallible>>(1000);
        let body = Body::from_stream(ReceiverStream::new(queue));
        let response = self
            .logs
            .accept_connection(node(n), query, Duration::from_secs(1000), body)
            .await
            .expect("the subscription exists");
        Agent {
            frames,
            commands: response.into_body().into_data_stream(),
            decoder: FrameDecoder::default(),
            credit: 0,
        }
    }
}

struct Agent {
    frames: mpsc::Sender<Result<Bytes, Infallible>>,
    commands: axum::body::BodyDataStream,
    decoder: FrameDecoder,
    credit: u64,
}

impl Agent {
    /// Returns the next read command, or `None` when the manager closes the connection.
    async fn next_read(&mut self) -> Option<Vec<TaskLog>> {
        loop {
            match self.decoder.next_value().expect("a command") {
                Some(LogCommand::Read(logs)) => return Some(logs),
                Some(LogCommand::Credit(bytes)) => self.credit += u64::from(bytes),
                Some(LogCommand::ListKept(_)) => {}
                None => self.decoder.extend(&self.commands.next().await?.expect("bytes")),
            }
        }
    }

    async fn send(&mut self, frames: &LogMessage) {
        self.frames.send(Ok(encode(frames).expect("a frame"))).await.expect("the manager listens");
    }

    /// A line of a task, written at this second.
    async fn line(&mut self, n: u8, second: u8, text: &str) {
        let mut entries = bytes::BytesMut::new();
        put_entry(
            1,
            &[format!("2026-01-01T00:00:{second:02}.000000000Z ").as_bytes(), text.as_bytes()],
            &mut entries,
        );
        self.send(&LogMessage::Entries { task: task(n), entries: entries.to_vec() }).await;
    }

    async fn end(&mut self, n: u8, error: &str) {
        self.send(&LogMessage::Ended { task: task(n), error: error.into() }).await;
    }
}

/// Collects the remaining lines of the response.
async fn remainder(mut response: ReceiverStream<Bytes>) -> Vec<String> {
    let mut texts = Vec::new();
    while let Some(chunk) =
        timeout(Duration::from_secs(60), response.next()).await.expect("no hanging")
    {
        texts.extend(texts_of(&chunk));
    }
    texts
}

fn texts_of(mut chunk: &[u8]) -> Vec<String> {
    let text = |entry: Entry<'_>| String::from_utf8_lossy(entry.text).into_owned();
    std::iter::from_fn(|| Entry::take(&mut chunk).expect("framed").map(text)).collect()
}

#[tokio::test]
async fn the_response_merges_the_logs_of_all_nodes() {
    let mut world = World::new().await;
    world.put_task(1, 1).await;
    world.put_task(2, 2).await;
    let response = world.logs.read(query());
    let (nodes, subscription_id) = world.first_notification().await;
    assert_eq!(nodes, [node(1), node(2)]);
    let mut one = world.connect(1, subscription_id).await;
    let mut two = world.connect(2, subscription_id).await;
    let requested = one.next_read().await.expect("a log");
    let options = LogOptions { stdout: true, stderr: true, tail: Some(3), ..LogOptions::default() };
    assert_eq!(requested, [TaskLog { task: task(1), options }]);
    two.next_read().await.expect("a log");
    one.line(1, 1, "a\n").await;
    one.end(1, "").await;
    two.line(2, 1, "b\n").await;
    two.end(2, "").await;
    let mut texts = remainder(response).await;
    texts.sort();
    assert_eq!(texts, ["a\n", "b\n"]);
    assert_eq!((one.next_read().await, two.next_read().await), (None, None));
    let late = LogSubscriptionQuery { id: subscription_id };
    assert!(
        world
            .logs
            .accept_connection(node(1), late, Duration::from_secs(1), Body::empty())
            .await
            .is_none()
    );
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_node_causes_only_a_warning() {
    let mut world = World::new().await;
    world.put_task(1, 1).await;
    world.put_task(2, 2).await;
    let begun = Instant::now();
    let response = world.logs.read(query());
    let (_, subscription_id) = world.first_notification().await;
    let mut one = world.connect(1, subscription_id).await;
    one.next_read().await.expect("a log");
    one.line(1, 1, "a\n").await;
    one.end(1, "").await;
    let reason = "warning: incomplete log stream. some logs could not be retrieved for the following reasons";
    let missing = format!(
        "Error grabbing logs: rpc error: code = Unknown desc = {reason}: node {} is not available\n",
        node(2)
    );
    assert_eq!(remainder(response).await, ["a\n", &missing]);
    assert_eq!(begun.elapsed().as_secs(), 5, "the manager waits for the connect timeout");
    world.put_node(2, "down").await;
    let begun = Instant::now();
    let response = world.logs.read(LogQuery { framed: false, ..query() });
    let (nodes, subscription_id) = world.first_notification().await;
    assert_eq!(nodes, [node(1)]);
    let mut one = world.connect(1, subscription_id).await;
    one.next_read().await.expect("a log");
    one.end(1, "configured logging driver does not support reading").await;
    let text: Vec<Bytes> = response.collect().await;
    let text = String::from_utf8(text.concat()).expect("text");
    let unreadable =
        format!("task {}: configured logging driver does not support reading", task(1));
    assert!(
        text.contains(&format!("node {} is not available", node(2))) && text.contains(&unreadable),
        "{text}"
    );
    assert!(begun.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_follows_sees_later_tasks_and_gets_warnings_between_the_lines() {
    let mut world = World::new().await;
    world.put_task(1, 1).await;
    let mut response = world.logs.read(LogQuery { follow: true, ..query() });
    let (_, subscription_id) = world.first_notification().await;
    let mut one = world.connect(1, subscription_id).await;
    assert_eq!(one.next_read().await.expect("a log")[0].options.tail, Some(3));
    one.line(1, 1, "a\n").await;
    one.end(1, "").await;
    // A later task on another node is read from its start.
    world.put_task(2, 2).await;
    assert_eq!(world.next_notification().await, (vec![node(2)], subscription_id));
    let mut two = world.connect(2, subscription_id).await;
    assert_eq!(two.next_read().await.expect("a log")[0].options.tail, None);
    two.line(2, 2, "b\n").await;
    let mut texts = Vec::new();
    while texts.len() < 2 {
        texts.extend(texts_of(&response.next().await.expect("the stream stays open")));
    }
    assert_eq!(texts, ["a\n", "b\n"]);
    // The node reconnects and resumes after the last received line.
    drop(two);
    world.next_notification().await;
    let mut two = world.connect(2, subscription_id).await;
    let since = Timestamp::parse("2026-01-01T00:00:02.000000001Z").expect("a time");
    assert_eq!(two.next_read().await.expect("a log")[0].options.since, since);
    drop(two);
    world.put_node(2, "down").await;
    let warning = texts_of(&response.next().await.expect("the stream stays open"));
    assert!(
        warning[0].starts_with("warning: incomplete log stream.")
            && warning[0].contains(node(2).as_str()),
        "{warning:?}"
    );
    // Removing the service ends the response.
    let stored =
        world.store.state().get(swarm_state::Key::Service(service())).expect("the service");
    let batch =
        Batch { by: Actor::Operator, guards: vec![], changes: vec![Change::delete(&stored)] };
    world.store.propose(batch).await.expect("deleted");
    assert_eq!(remainder(response).await, [""; 0]);
}

#[tokio::test]
async fn a_client_that_does_not_read_stops_its_own_nodes_only() {
    let mut world = World::new().await;
    world.put_task(1, 1).await;
    let stuck = world.logs.read(query());
    let free = world.logs.read(query());
    let mut agents = Vec::new();
    for _ in 0..2 {
        let (_, subscription_id) = world.first_notification().await;
        let mut agent = world.connect(1, subscription_id).await;
        agent.next_read().await.expect("a log");
        agents.push((subscription_id, agent));
    }
    // The order of the two subscriptions is unknown, so both agents send the same lines as far as
    // their credit allows.
    const LINES: usize = 400;
    let text = format!("{}\n", "x".repeat(CHUNK_BYTES - 100));
    let writers = agents.into_iter().map(|(_, mut agent)| {
        let text = text.clone();
        tokio::spawn(async move {
            let mut sent = 0;
            while sent < LINES {
                while agent.credit < CHUNK_BYTES as u64 {
                    match agent.decoder.next_value().expect("a command") {
                        Some(LogCommand::Credit(bytes)) => agent.credit += u64::from(bytes),
                        Some(LogCommand::Read(_) | LogCommand::ListKept(_)) => {}
                        None => match agent.commands.next().await {
                            Some(Ok(chunk)) => agent.decoder.extend(&chunk),
                            _ => return sent,
                        },
                    }
                }
                agent.line(1, 1, &text).await;
                agent.credit -= CHUNK_BYTES as u64;
                sent += 1;
            }
            agent.end(1, "").await;
            sent
        })
    });
    let writers: Vec<_> = writers.collect();
    assert_eq!(remainder(free).await.len(), LINES);
    // The blocked subscription only filled its buffers, and ends with its client.
    drop(stuck);
    let mut sent: Vec<usize> = futures_util::future::try_join_all(writers).await.expect("no panic");
    sent.sort_unstable();
    assert!(sent[0] < 40 && sent[1] == LINES, "{sent:?}");
}

#[tokio::test]
async fn a_node_may_send_only_requested_logs() {
    let mut world = World::new().await;
    world.put_task(1, 1).await;
    world.put_task(2, 2).await;
    let response = world.logs.read(query());
    let (_, subscription_id) = world.first_notification().await;
    // Node 3 has no task of the service.
    let mut stranger = world.connect(3, subscription_id).await;
    assert_eq!(stranger.next_read().await, None);
    let mut liar = world.connect(1, subscription_id).await;
    liar.next_read().await.expect("a log");
    liar.line(2, 1, "of another node\n").await;
    assert_eq!(liar.next_read().await, None);
    let mut one = world.connect(1, subscription_id).await;
    let mut two = world.connect(2, subscription_id).await;
    assert!(one.next_read().await.is_some() && two.next_read().await.is_some());
    one.end(1, "").await;
    two.end(2, "").await;
    assert_eq!(remainder(response).await, [""; 0]);
}
