//! Runs one client's log request: finds the nodes with matching tasks, tracks their connections,
//! and decides when the response ends.

use super::{
    LogQuery, LogSource,
    connection::{Connection, IncomingConnection},
    format::Origin,
    line::{LogLine, TaskNames},
    output::LogOutput,
    selection::{NODES_MAX, TaskSelection},
    task_log::{NodeLogs, TaskLogCursor},
};
use crate::relay::Nodes;
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_protocol::{
    LogOptions,
    logs::{CHUNK_BYTES, KeptLog},
};
use swarm_state::{Event, Key, Object, State, Task};
use swarm_store::{Committed, Store};
use swarm_types::{NodeId, NodeState, ServiceId, SubscriptionId, TaskId, Timestamp};
use tokio::{
    sync::{Notify, broadcast, mpsc},
    task::{AbortHandle, Id as LoopId, JoinSet},
    time::Instant,
};

/// A node that has not connected by then is reported as unavailable. An agent restarts or changes
/// managers faster than this.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between notifications of a node that has not connected.
const NOTIFY_INTERVAL: Duration = Duration::from_millis(500);

/// The initial credit of all nodes together.
const TOTAL_CREDIT_BYTES: usize = 8 << 20;
/// The minimum and maximum credit of one node. The minimum avoids a round trip per chunk.
const NODE_CREDIT_BYTES: (usize, usize) = (2 * CHUNK_BYTES, 16 * CHUNK_BYTES);

const INCOMPLETE: &str =
    "warning: incomplete log stream. some logs could not be retrieved for the following reasons: ";

struct ClientDisconnected;

/// What a line tells about its task.
struct TaskIdentity<'a> {
    node: NodeId,
    task: TaskId,
    service: Option<ServiceId>,
    service_name: &'a str,
    slot: u64,
}

pub(super) struct Subscription {
    pub(super) id: SubscriptionId,
    query: LogQuery,
    /// `None` reads all tasks of the source.
    selection: Option<TaskSelection>,
    store: Store,
    relay: Nodes,
    out: LogOutput,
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
        relay: Nodes,
        out: LogOutput,
    ) -> Self {
        Self {
            id,
            selection: None,
            query,
            store,
            relay,
            out,
            nodes: BTreeMap::new(),
            tracked_tasks: BTreeSet::new(),
            connections: JoinSet::new(),
            changed: Arc::default(),
            reasons: Vec::new(),
        }
    }

    /// Reads only the logs from [`Self::add_log`], and those that the selection adds while the
    /// client follows.
    pub(super) fn with_selection(self, selection: TaskSelection) -> Self {
        Self { selection: Some(selection), ..self }
    }

    /// Runs until all logs end or the client disconnects.
    pub(super) async fn run(mut self, incoming_rx: mpsc::Receiver<IncomingConnection>) {
        if self.stream_logs(incoming_rx).await.is_ok()
            && let Some(failure) = self.describe_failure()
            && let LogOutput::Docker(format, chunks_tx) = &self.out
        {
            // The client may have disconnected.
            let _ = chunks_tx.send(format.failure(&failure)).await;
        }
    }

    /// A name without any log is probably misspelt.
    fn describe_failure(&self) -> Option<String> {
        if !self.reasons.is_empty() {
            return Some(format!("{INCOMPLETE}{}", self.reasons.join(", ")));
        }
        if !self.tracked_tasks.is_empty() {
            return None;
        }

        match &self.query.source {
            LogSource::RemovedService(name) => {
                Some(format!("no such task or service, and no node has kept a log: {name}"))
            }
            LogSource::Stack(name) if self.store.state().stack_objects(name).next().is_none() => {
                Some(format!("nothing found in stack: {name}"))
            }
            LogSource::Stack(_) | LogSource::Service(_) | LogSource::Task(_) => None,
        }
    }

    async fn stream_logs(
        &mut self,
        mut incoming_rx: mpsc::Receiver<IncomingConnection>,
    ) -> Result<(), ClientDisconnected> {
        // Subscribe before reading the state, so that no change is missed.
        let mut changes = self.store.subscribe();
        let out = self.out.clone();
        let mut notification: Option<BoxFuture<'static, ()>> = None;
        let mut is_first = true;
        self.request_kept_logs(&self.store.state());

        loop {
            let state = self.store.state();
            if self.selection.is_none() && (is_first || self.query.follow) {
                self.find_logs(&state, is_first);
            }
            is_first = false;
            self.add_kept_logs(&state);

            self.report_failed_logs().await?;
            let next_scan = self.select_logs(&state).await?;
            let (absent, next_check) = self.check_nodes(&state).await?;
            let next_check = next_check.into_iter().chain(next_scan).min();
            if next_scan.is_none() && self.has_ended(&state) {
                return Ok(());
            }

            if notification.is_none() && !absent.is_empty() {
                let relay = self.relay.clone();
                let id = self.id;
                notification = Some(Box::pin(async move { relay.request_logs(&absent, id).await }));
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
                () = wait_for_relevant_change(&mut changes, &self.query.source) => {}
                () = wait_for_notification(&mut notification) => notification = None,
                () = tokio::time::sleep_until(next_check.unwrap_or_else(Instant::now)),
                    if next_check.is_some() => {}
            }
        }
    }

    /// Adds the logs of new tasks. A task has a log while it has a container.
    fn find_logs(&mut self, state: &State, is_first: bool) {
        for task in self.query.source.tasks(state) {
            if task.node_id.is_some() && task.status.container_status.is_some() {
                if !self.tracked_tasks.contains(&task.id) {
                    // `tail` does not apply to tasks that appear later.
                    let tail = if is_first { self.query.tail } else { None };
                    self.add_log(state, task, self.query.since, tail);
                }
            } else if !self.query.follow
                && self.query.source == LogSource::Task(task.id)
                && task.node_id.is_none()
            {
                self.reasons.push(format!("task {} has not been scheduled", task.id));
            }
        }
    }

    /// Asks all nodes, because the state does not say where the removed tasks ran.
    fn request_kept_logs(&mut self, state: &State) {
        let Some(scope) = &self.query.kept else { return };

        for node in state.nodes() {
            let source_node = self.nodes.entry(node.id()).or_insert_with(SourceNode::new);
            source_node.logs.request_listing(scope.selector.clone());
        }
    }

    /// Adds the logs of the lists that have arrived.
    fn add_kept_logs(&mut self, state: &State) {
        let Some(scope) = &self.query.kept else { return };

        let lists = self.nodes.iter().flat_map(|(id, source_node)| {
            source_node.logs.take_listing().into_iter().map(move |log| (*id, log))
        });
        // A node lists the tasks of existing services too, and must not speak for a task of another
        // node.
        let is_removed = |node: NodeId, log: &KeptLog| {
            state.task(log.task).is_none_or(|task| {
                task.node_id == Some(node)
                    && task.service_id.and_then(|id| state.service(id)).is_none()
            })
        };
        let listed: Vec<_> = lists
            .filter(|(node, log)| is_removed(*node, log) && scope.includes(state, log))
            .map(|(node, log)| (node, self.query.since.max(scope.start_of(state, &log)), log))
            .collect();

        // The container may still exist. Only a search finds out by itself whether that has a
        // terminal.
        let until = if self.query.until.is_zero() {
            Timestamp::from_nanos(i64::MAX)
        } else {
            self.query.until
        };
        for (node, since, KeptLog { task, service, service_name, slot, .. }) in listed {
            if self.tracked_tasks.contains(&task) {
                continue;
            }

            let options = LogOptions { until, ..self.options(since, self.query.tail) };
            let identity = TaskIdentity {
                node,
                task,
                service: Some(service),
                service_name: &service_name,
                slot,
            };
            self.add_cursor(state, &identity, options);
        }
    }

    /// Adds the logs of the new tasks that the selection accepts. Returns the time of the next scan
    /// if the selection postpones it.
    async fn select_logs(&mut self, state: &State) -> Result<Option<Instant>, ClientDisconnected> {
        if !self.query.follow {
            return Ok(None);
        }
        let Some(selection) = self.selection.as_mut() else { return Ok(None) };
        let next_scan = selection.next_scan(state);
        if next_scan.is_none_or(|at| at > Instant::now()) {
            return Ok(next_scan);
        }

        if self.nodes.len() >= NODES_MAX {
            self.nodes.retain(|_, source_node| !source_node.close_if_idle());
        }
        let available = self.nodes.iter().filter(|(_, source_node)| {
            source_node.connection.is_some() || !source_node.is_reported_missing
        });
        let open_logs = available
            .map(|(id, source_node)| (*id, source_node.logs.open_count()))
            .filter(|(_, count)| *count > 0)
            .collect();

        let (tasks, notice) = selection.scan(state, &self.query.source, open_logs);
        for task in tasks {
            self.add_log(state, task, self.query.since, None);
        }
        if let (Some(notice), LogOutput::Lines(lines_tx)) = (notice, &self.out) {
            lines_tx.send(vec![notice]).await.map_err(|_| ClientDisconnected)?;
        }
        Ok(None)
    }

    pub(super) fn add_log(
        &mut self,
        state: &State,
        task: &Task,
        since: Timestamp,
        tail: Option<u64>,
    ) {
        let Some(node) = task.node_id else { return };

        let spec = state.spec(task.spec);
        let options = LogOptions {
            // A finished task writes nothing more, even if its container was never started.
            follow: self.query.follow && !task.status.state.is_terminal(),
            tty: spec
                .and_then(|spec| spec.template.container_spec.as_ref())
                .is_some_and(|container| container.tty),
            ..self.options(since, tail)
        };

        let service_name = spec.map_or("", |spec| &spec.service_name);
        let identity = TaskIdentity {
            node,
            task: task.id,
            service: task.service_id,
            service_name,
            slot: task.slot,
        };
        self.add_cursor(state, &identity, options);
    }

    fn options(&self, since: Timestamp, tail: Option<u64>) -> LogOptions {
        let LogQuery { stdout, stderr, details, until, .. } = self.query;
        LogOptions {
            follow: false,
            stdout,
            stderr,
            details,
            since,
            tail,
            tty: false,
            until,
            grep: self.query.grep.clone(),
        }
    }

    fn add_cursor(&mut self, state: &State, identity: &TaskIdentity<'_>, options: LogOptions) {
        let &TaskIdentity { node, task, service, service_name, slot } = identity;
        let origin = Origin::new(node, service, task);
        let origin =
            if self.query.names_slots { origin.with_slot(service_name, slot) } else { origin };
        let names = TaskNames::new(state, node, task, service_name, slot);

        let log = TaskLogCursor::new(task, origin, names, options);
        self.nodes.entry(node).or_insert_with(SourceNode::new).logs.add(log);

        // A selection that follows has its own record, from which it drops the removed tasks.
        if self.selection.is_none() || !self.query.follow {
            self.tracked_tasks.insert(task);
        }
    }

    /// Docker's client looks up the task of each line, so a warning names a task if the node has
    /// one.
    fn origin_of(&self, node: NodeId) -> Origin {
        let first = self.nodes.get(&node).and_then(|source_node| source_node.logs.first());
        first.map_or_else(|| Origin::of_node(node), |log| log.origin.clone())
    }

    async fn report_failed_logs(&mut self) -> Result<(), ClientDisconnected> {
        let failed: Vec<_> =
            self.nodes.values().flat_map(|source_node| source_node.logs.take_failed()).collect();
        for (log, error) in failed {
            let reason = format!("task {}: {error}", log.task);
            self.report_incomplete(reason, &log.origin, &log.names, Some(&error)).await?;
        }
        Ok(())
    }

    /// Reports unavailable nodes. Returns the nodes to notify and the time of the next check.
    async fn check_nodes(
        &mut self,
        state: &State,
    ) -> Result<(Vec<NodeId>, Option<Instant>), ClientDisconnected> {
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
                missing.push(*id);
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

        for node in missing {
            let names = TaskNames::of_node(state, node);
            let reason = format!("node {node} is not available");
            self.report_incomplete(reason, &self.origin_of(node), &names, None).await?;
        }
        Ok((absent, next_check))
    }

    /// Warns a following client immediately, and any other Docker client at the end. An unavailable
    /// node has no `error`.
    async fn report_incomplete(
        &mut self,
        reason: String,
        origin: &Origin,
        names: &TaskNames,
        error: Option<&str>,
    ) -> Result<(), ClientDisconnected> {
        let (format, chunks_tx) = match &self.out {
            LogOutput::Docker(format, chunks_tx) => (format, chunks_tx),
            LogOutput::Lines(lines_tx) => {
                let notice = LogLine::notice(&names.describe_failure(error));
                return lines_tx.send(vec![notice]).await.map_err(|_| ClientDisconnected);
            }
        };

        if !self.query.follow {
            self.reasons.push(reason);
            return Ok(());
        }
        if !self.query.stderr {
            return Ok(());
        }

        let warning = format.warning(&format!("{INCOMPLETE}{reason}"), origin, crate::now());
        chunks_tx.send(warning).await.map_err(|_| ClientDisconnected)
    }

    fn has_ended(&self, state: &State) -> bool {
        let may_have_more = self.query.follow
            && match self.query.source {
                LogSource::Stack(_) => true,
                LogSource::RemovedService(_) => false,
                LogSource::Service(id) => state.service(id).is_some(),
                LogSource::Task(id) => {
                    state.task(id).is_some_and(|task| !task.status.state.is_terminal())
                }
            };

        if may_have_more {
            return false;
        }

        self.nodes.values().all(|source_node| {
            let is_missing = source_node.is_reported_missing && source_node.connection.is_none();
            source_node.logs.have_ended() || is_missing
        })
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
            logs: Arc::clone(&source_node.logs),
            out: self.out.clone(),
            changed: Arc::clone(&self.changed),
            credit: u32::try_from(credit).unwrap_or(u32::MAX),
        };
        source_node.connection =
            Some((self.connections.spawn(connection.run(incoming)), Instant::now()));
    }

    fn handle_disconnect(&mut self, id: LoopId, received_data: bool) {
        let ended = |source_node: &&mut SourceNode| {
            source_node.connection.as_ref().is_some_and(|(connection, _)| connection.id() == id)
        };
        let Some(source_node) = self.nodes.values_mut().find(ended) else { return };

        let was_stable = source_node
            .connection
            .take()
            .is_some_and(|(_, since)| since.elapsed() >= CONNECT_TIMEOUT);
        // A short connection without data does not restart the timeout.
        if received_data || was_stable {
            source_node.disconnected_since = Instant::now();
            source_node.is_reported_missing = false;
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

    /// Closes the connection if all logs have ended, and returns whether they have.
    fn close_if_idle(&self) -> bool {
        let is_idle = self.logs.have_ended();
        if is_idle && let Some((connection, _)) = &self.connection {
            connection.abort();
        }
        is_idle
    }
}

async fn wait_for_notification(notification: &mut Option<BoxFuture<'static, ()>>) {
    match notification {
        Some(notification) => notification.await,
        None => std::future::pending().await,
    }
}

/// Waits for a committed change that may affect the subscription.
async fn wait_for_relevant_change(
    changes: &mut broadcast::Receiver<Arc<Committed>>,
    source: &LogSource,
) {
    loop {
        match changes.recv().await {
            Ok(committed)
                if committed.replaced
                    || committed.events.iter().any(|event| is_relevant(event, source)) =>
            {
                return;
            }
            Ok(_) => {}
            Err(broadcast::error::RecvError::Lagged(_)) => return,
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }
}

fn is_relevant(event: &Event, source: &LogSource) -> bool {
    match event.key {
        Key::Node(_) => true,
        Key::Service(_) | Key::Task(_) if matches!(source, LogSource::Stack(_)) => true,
        Key::Service(id) => *source == LogSource::Service(id),
        Key::Task(id) => {
            let of_service = |object: &Object| match (object, source) {
                (Object::Task(task), LogSource::Service(service)) => {
                    task.service_id == Some(*service)
                }
                _ => false,
            };
            *source == LogSource::Task(id) || event.old.iter().chain(&event.new).any(of_service)
        }
        _ => false,
    }
}
