//! Runs one client's log request: finds the nodes with matching tasks, tracks their connections, and decides when the response ends.

use super::{
    LogQuery, LogSource,
    connection::{Connection, IncomingConnection},
    format::{LogFormat, Origin},
    task_log::{NodeLogs, TaskLogCursor},
};
use crate::store::{Committed, Store};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_protocol::{LogOptions, logs::CHUNK_BYTES};
use swarm_state::{Event, Key, Object, State, Task};
use swarm_types::{NodeId, NodeState, SubscriptionId, TaskId};
use tokio::{
    sync::{Notify, broadcast, mpsc},
    task::{AbortHandle, Id as LoopId, JoinSet},
    time::Instant,
};

/// A node that has not connected by then is reported as unavailable. An agent restarts or changes managers faster than this.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between notifications of a node that has not connected.
const NOTIFY_INTERVAL: Duration = Duration::from_millis(500);

/// The initial credit of all nodes together.
const TOTAL_CREDIT_BYTES: usize = 8 << 20;
/// The minimum and maximum credit of one node. The minimum avoids a round trip per chunk.
const NODE_CREDIT_BYTES: (usize, usize) = (2 * CHUNK_BYTES, 16 * CHUNK_BYTES);

const INCOMPLETE: &str = "warning: incomplete log stream. some logs could not be retrieved for the following reasons: ";

struct ClientDisconnected;

/// Notifies nodes through their sessions, on any manager.
pub trait NodeNotifier: Send + Sync {
    /// Requests that the nodes connect to this manager. Returns promptly, even if some are unreachable.
    fn notify<'a>(&'a self, nodes: &'a [NodeId], subscription_id: SubscriptionId) -> BoxFuture<'a, ()>;
}

pub(super) struct Subscription {
    id: SubscriptionId,
    query: LogQuery,
    format: LogFormat,
    store: Store,
    notifier: Arc<dyn NodeNotifier>,
    out: mpsc::Sender<Bytes>,
    nodes: BTreeMap<NodeId, SourceNode>,
    tracked_tasks: BTreeSet<TaskId>,
    connections: JoinSet<bool>,
    /// Notified when a log fails or a node's last log ends.
    changed: Arc<Notify>,
    /// The reasons why the response is incomplete.
    reasons: Vec<String>,
}

/// A node with requested logs.
struct SourceNode {
    logs: Arc<NodeLogs>,
    /// The current connection and its start time.
    connection: Option<(AbortHandle, Instant)>,
    /// A new connection that waits for the previous one to end.
    next: Option<IncomingConnection>,
    disconnected_since: Instant,
    notified_at: Option<Instant>,
    is_reported_missing: bool,
}

impl Subscription {
    pub(super) fn new(
        id: SubscriptionId,
        query: LogQuery,
        store: Store,
        notifier: Arc<dyn NodeNotifier>,
        out: mpsc::Sender<Bytes>,
    ) -> Self {
        Self {
            id,
            format: LogFormat::new(&query),
            query,
            store,
            notifier,
            out,
            nodes: BTreeMap::new(),
            tracked_tasks: BTreeSet::new(),
            connections: JoinSet::new(),
            changed: Arc::default(),
            reasons: Vec::new(),
        }
    }

    /// Runs until all logs end or the client disconnects.
    pub(super) async fn run(mut self, incoming_rx: mpsc::Receiver<IncomingConnection>) {
        if self.stream_logs(incoming_rx).await.is_ok() && !self.reasons.is_empty() {
            let failure = self.format.failure(&format!("{INCOMPLETE}{}", self.reasons.join(", ")));
            // The client may have disconnected.
            let _ = self.out.send(failure).await;
        }
    }

    async fn stream_logs(&mut self, mut incoming_rx: mpsc::Receiver<IncomingConnection>) -> Result<(), ClientDisconnected> {
        // Subscribe before reading the state, so that no change is missed.
        let mut changes = self.store.subscribe();
        let out = self.out.clone();
        let mut notification: Option<BoxFuture<'static, ()>> = None;
        let mut is_first = true;
        loop {
            let state = self.store.state();
            if is_first || self.query.follow {
                self.find_logs(&state, is_first);
            }
            is_first = false;
            self.report_failed_logs().await?;
            let (absent, next_check) = self.check_nodes(&state).await?;
            if self.has_ended(&state) {
                return Ok(());
            }
            if notification.is_none() && !absent.is_empty() {
                let notifier = Arc::clone(&self.notifier);
                let id = self.id;
                notification = Some(Box::pin(async move { notifier.notify(&absent, id).await }));
            }
            // All branches are cancel-safe.
            tokio::select! {
                () = out.closed() => return Err(ClientDisconnected),
                Some(incoming) = incoming_rx.recv() => self.accept(incoming),
                Some(ended) = self.connections.join_next_with_id() => match ended {
                    Ok((id, received_data)) => self.handle_disconnect(id, received_data),
                    Err(error) => self.handle_disconnect(error.id(), false),
                },
                () = self.changed.notified() => {}
                () = wait_for_relevant_change(&mut changes, self.query.source) => {}
                () = wait_for_notification(&mut notification) => notification = None,
                () = tokio::time::sleep_until(next_check.unwrap_or_else(Instant::now)), if next_check.is_some() => {}
            }
        }
    }

    /// Adds the logs of new tasks. A task has a log while it has a container.
    fn find_logs(&mut self, state: &State, is_first: bool) {
        let tasks: Box<dyn Iterator<Item = &Arc<Task>>> = match self.query.source {
            LogSource::Service(id) => Box::new(state.tasks_of_service(id)),
            LogSource::Task(id) => Box::new(state.task(id).into_iter()),
        };
        for task in tasks {
            if let (Some(node), Some(_)) = (task.node_id, &task.status.container_status) {
                if self.tracked_tasks.insert(task.id) {
                    let options = self.options(state, task, is_first);
                    let log = TaskLogCursor::new(task.id, Origin::new(node, task.service_id, task.id), options);
                    self.nodes.entry(node).or_insert_with(SourceNode::new).logs.add(log);
                }
            } else if !self.query.follow && self.query.source == LogSource::Task(task.id) && task.node_id.is_none() {
                self.reasons.push(format!("task {} has not been scheduled", task.id));
            }
        }
    }

    fn options(&self, state: &State, task: &Task, is_first: bool) -> LogOptions {
        let container = state.spec(task.spec).and_then(|spec| spec.template.container_spec.as_ref());
        LogOptions {
            // A finished task writes nothing more, even if its container was never started.
            follow: self.query.follow && !task.status.state.is_terminal(),
            stdout: self.query.stdout,
            stderr: self.query.stderr,
            details: self.query.details,
            since: self.query.since,
            // `tail` does not apply to tasks that appear later.
            tail: self.query.tail.filter(|_| is_first),
            tty: container.is_some_and(|container| container.tty),
        }
    }

    async fn report_failed_logs(&mut self) -> Result<(), ClientDisconnected> {
        let failed: Vec<_> = self.nodes.values().flat_map(|source_node| source_node.logs.take_failed()).collect();
        for (log, error) in failed {
            self.report_incomplete(format!("task {}: {error}", log.task), &log.origin).await?;
        }
        Ok(())
    }

    /// Reports unavailable nodes. Returns the nodes to notify and the time of the next check.
    async fn check_nodes(&mut self, state: &State) -> Result<(Vec<NodeId>, Option<Instant>), ClientDisconnected> {
        let now = Instant::now();
        let mut absent = Vec::new();
        let mut missing = Vec::new();
        let mut next_check = None::<Instant>;
        for (id, source_node) in &mut self.nodes {
            let node = state.node(*id);
            if let (Some((connection, _)), None) = (&source_node.connection, node) {
                connection.abort(); // The node was removed from the cluster.
            }
            if source_node.connection.is_some() || source_node.logs.have_ended() {
                continue;
            }
            let is_down = node.is_none_or(|node| node.api.status.state == NodeState::Down);
            let deadline = source_node.disconnected_since + CONNECT_TIMEOUT;
            if !source_node.is_reported_missing && (is_down || deadline <= now) {
                source_node.is_reported_missing = true;
                missing.extend(source_node.logs.first().map(|log| (*id, log)));
            }
            if is_down || (source_node.is_reported_missing && !self.query.follow) {
                continue;
            }
            let mut due = source_node.notified_at.map_or(now, |at| at + NOTIFY_INTERVAL);
            if due <= now {
                absent.push(*id);
                source_node.notified_at = Some(now);
                due = now + NOTIFY_INTERVAL;
            }
            next_check = Some(next_check.map_or(due, |at| at.min(due)));
        }
        for (node, log) in missing {
            self.report_incomplete(format!("node {node} is not available"), &log.origin).await?;
        }
        Ok((absent, next_check))
    }

    /// Warns a following client immediately, and any other client at the end.
    async fn report_incomplete(&mut self, reason: String, origin: &Origin) -> Result<(), ClientDisconnected> {
        if !self.query.follow {
            self.reasons.push(reason);
            return Ok(());
        }
        if !self.query.stderr {
            return Ok(());
        }
        let warning = self.format.warning(&format!("{INCOMPLETE}{reason}"), origin, crate::now());
        self.out.send(warning).await.map_err(|_| ClientDisconnected)
    }

    fn has_ended(&self, state: &State) -> bool {
        let may_have_more = self.query.follow
            && match self.query.source {
                LogSource::Service(id) => state.service(id).is_some(),
                LogSource::Task(id) => state.task(id).is_some_and(|task| !task.status.state.is_terminal()),
            };
        !may_have_more
            && self
                .nodes
                .values()
                .all(|source_node| source_node.logs.have_ended() || (source_node.is_reported_missing && source_node.connection.is_none()))
    }

    fn accept(&mut self, incoming: IncomingConnection) {
        let Some(source_node) = self.nodes.get_mut(&incoming.node) else { return };
        match &source_node.connection {
            // An agent reconnects only after it has lost its previous connection.
            Some((old, _)) => {
                old.abort();
                source_node.next = Some(incoming);
            }
            None => self.connect(incoming),
        }
    }

    fn connect(&mut self, incoming: IncomingConnection) {
        let (least, most) = NODE_CREDIT_BYTES;
        let credit = (TOTAL_CREDIT_BYTES / self.nodes.len().max(1)).clamp(least, most);
        let Some(source_node) = self.nodes.get_mut(&incoming.node) else { return };
        let connection = Connection {
            format: self.format,
            logs: Arc::clone(&source_node.logs),
            out: self.out.clone(),
            changed: Arc::clone(&self.changed),
            credit: u32::try_from(credit).unwrap_or(u32::MAX),
        };
        source_node.connection = Some((self.connections.spawn(connection.run(incoming)), Instant::now()));
    }

    fn handle_disconnect(&mut self, id: LoopId, received_data: bool) {
        let ended = |source_node: &&mut SourceNode| source_node.connection.as_ref().is_some_and(|(connection, _)| connection.id() == id);
        let Some(source_node) = self.nodes.values_mut().find(ended) else { return };
        let was_stable = source_node.connection.take().is_some_and(|(_, since)| since.elapsed() >= CONNECT_TIMEOUT);
        // A short connection without data does not restart the timeout.
        if received_data || was_stable {
            (source_node.disconnected_since, source_node.is_reported_missing) = (Instant::now(), false);
        }
        if let Some(next) = source_node.next.take() {
            self.connect(next);
        }
    }
}

impl SourceNode {
    fn new() -> Self {
        Self {
            logs: Arc::default(),
            connection: None,
            next: None,
            disconnected_since: Instant::now(),
            notified_at: None,
            is_reported_missing: false,
        }
    }
}

async fn wait_for_notification(notification: &mut Option<BoxFuture<'static, ()>>) {
    match notification {
        Some(notification) => notification.await,
        None => std::future::pending().await,
    }
}

/// Waits for a committed change that may affect the subscription.
async fn wait_for_relevant_change(changes: &mut broadcast::Receiver<Arc<Committed>>, source: LogSource) {
    loop {
        match changes.recv().await {
            Ok(committed) if committed.replaced || committed.events.iter().any(|event| is_relevant(event, source)) => return,
            Ok(_) => {}
            Err(broadcast::error::RecvError::Lagged(_)) => return,
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }
}

fn is_relevant(event: &Event, source: LogSource) -> bool {
    match event.key {
        Key::Node(_) => true,
        Key::Service(id) => source == LogSource::Service(id),
        Key::Task(id) => {
            let of_service =
                |object: &Object| matches!(object, Object::Task(task) if task.service_id.map(LogSource::Service) == Some(source));
            source == LogSource::Task(id) || event.old.iter().chain(&event.new).any(of_service)
        }
        _ => false,
    }
}
