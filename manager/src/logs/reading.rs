//! Runs one client's log request: finds the nodes with matching tasks, tracks their connections, and decides when the response ends.

use super::{
    CallNodes, Whose, Wish,
    connection::{Arrival, Connection},
    form::{Form, Origin},
    task_log::{LogOfTask, LogsOfNode},
};
use crate::store::{Committed, Store};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_protocol::{LogOptions, logs::CHUNK_BYTES};
use swarm_state::{Event, Key, Object, State, Task};
use swarm_types::{NodeId, NodeState, ReadingId, TaskId, Timestamp};
use tokio::{
    sync::{Notify, broadcast, mpsc},
    task::{AbortHandle, Id as LoopId, JoinSet},
    time::Instant,
};

/// A node that has not connected by then is reported as unavailable. An agent restarts or changes managers faster than this.
const COME_MAX: Duration = Duration::from_secs(5);
/// The interval between notifications of a node that has not connected.
const CALL_EVERY: Duration = Duration::from_millis(500);

/// The initial credit of all nodes together.
const ALLOWANCE_BYTES: usize = 8 << 20;
/// The minimum and maximum credit of one node. The minimum avoids a round trip per chunk.
const ALLOWANCE_OF_NODE: (usize, usize) = (2 * CHUNK_BYTES, 16 * CHUNK_BYTES);

const INCOMPLETE: &str = "warning: incomplete log stream. some logs could not be retrieved for the following reasons: ";

struct Gone;

pub(super) struct Reading {
    id: ReadingId,
    wish: Wish,
    form: Form,
    store: Store,
    caller: Arc<dyn CallNodes>,
    out: mpsc::Sender<Bytes>,
    places: BTreeMap<NodeId, Place>,
    known: BTreeSet<TaskId>,
    connections: JoinSet<bool>,
    /// Notified when a log fails or a node's last log ends.
    changed: Arc<Notify>,
    /// The reasons why the response is incomplete.
    reasons: Vec<String>,
}

/// A node with requested logs.
struct Place {
    logs: Arc<LogsOfNode>,
    /// The current connection and its start time.
    connection: Option<(AbortHandle, Instant)>,
    /// A new connection that waits for the previous one to end.
    next: Option<Arrival>,
    away_since: Instant,
    called_at: Option<Instant>,
    is_told: bool,
}

impl Reading {
    pub(super) fn new(id: ReadingId, wish: Wish, store: Store, caller: Arc<dyn CallNodes>, out: mpsc::Sender<Bytes>) -> Self {
        Self {
            id,
            form: Form::of(&wish),
            wish,
            store,
            caller,
            out,
            places: BTreeMap::new(),
            known: BTreeSet::new(),
            connections: JoinSet::new(),
            changed: Arc::default(),
            reasons: Vec::new(),
        }
    }

    /// Runs until all logs end or the client disconnects.
    pub(super) async fn run(mut self, arrivals: mpsc::Receiver<Arrival>) {
        if self.until_over(arrivals).await.is_ok() && !self.reasons.is_empty() {
            let failure = self.form.failure(&format!("{INCOMPLETE}{}", self.reasons.join(", ")));
            // The client may have disconnected.
            let _ = self.out.send(failure).await;
        }
    }

    async fn until_over(&mut self, mut arrivals: mpsc::Receiver<Arrival>) -> Result<(), Gone> {
        // Subscribe before reading the state, so that no change is missed.
        let mut changes = self.store.subscribe();
        let out = self.out.clone();
        let mut calling: Option<BoxFuture<'static, ()>> = None;
        let mut is_first = true;
        loop {
            let state = self.store.state();
            if is_first || self.wish.follow {
                self.find_logs(&state, is_first);
            }
            is_first = false;
            self.tell_failed().await?;
            let (absent, look_again) = self.look_for_nodes(&state).await?;
            if self.is_over(&state) {
                return Ok(());
            }
            if calling.is_none() && !absent.is_empty() {
                let (caller, id) = (Arc::clone(&self.caller), self.id);
                calling = Some(Box::pin(async move { caller.call(&absent, id).await }));
            }
            // All branches are cancel-safe.
            tokio::select! {
                () = out.closed() => return Err(Gone),
                Some(arrival) = arrivals.recv() => self.admit(arrival),
                Some(ended) = self.connections.join_next_with_id() => match ended {
                    Ok((id, came)) => self.note_end(id, came),
                    Err(error) => self.note_end(error.id(), false),
                },
                () = self.changed.notified() => {}
                () = concerned(&mut changes, self.wish.whose) => {}
                () = called(&mut calling) => calling = None,
                () = tokio::time::sleep_until(look_again.unwrap_or_else(Instant::now)), if look_again.is_some() => {}
            }
        }
    }

    /// Adds the logs of new tasks. A task has a log while it has a container.
    fn find_logs(&mut self, state: &State, is_first: bool) {
        let tasks: Box<dyn Iterator<Item = &Arc<Task>>> = match self.wish.whose {
            Whose::Service(id) => Box::new(state.tasks_of_service(id)),
            Whose::Task(id) => Box::new(state.task(id).into_iter()),
        };
        for task in tasks {
            if let (Some(node), Some(_)) = (task.node_id, &task.status.container_status) {
                if self.known.insert(task.id) {
                    let options = self.options(state, task, is_first);
                    let log = LogOfTask::new(task.id, Origin::new(node, task.service_id, task.id), options);
                    self.places.entry(node).or_insert_with(Place::new).logs.add(log);
                }
            } else if !self.wish.follow && self.wish.whose == Whose::Task(task.id) && task.node_id.is_none() {
                self.reasons.push(format!("task {} has not been scheduled", task.id));
            }
        }
    }

    fn options(&self, state: &State, task: &Task, is_first: bool) -> LogOptions {
        let container = state.spec(task.spec).and_then(|spec| spec.template.container_spec.as_ref());
        LogOptions {
            // A finished task writes nothing more, even if its container was never started.
            follow: self.wish.follow && !task.status.state.is_terminal(),
            stdout: self.wish.stdout,
            stderr: self.wish.stderr,
            details: self.wish.details,
            since: self.wish.since,
            // `tail` does not apply to tasks that appear later.
            tail: self.wish.tail.filter(|_| is_first),
            tty: container.is_some_and(|container| container.tty),
        }
    }

    async fn tell_failed(&mut self) -> Result<(), Gone> {
        let failed: Vec<_> = self.places.values().flat_map(|place| place.logs.take_failed()).collect();
        for (log, error) in failed {
            self.tell(format!("task {}: {error}", log.task), &log.origin).await?;
        }
        Ok(())
    }

    /// Reports unavailable nodes. Returns the nodes to notify and the time of the next check.
    async fn look_for_nodes(&mut self, state: &State) -> Result<(Vec<NodeId>, Option<Instant>), Gone> {
        let now = Instant::now();
        let (mut absent, mut missing, mut look_again) = (Vec::new(), Vec::new(), None::<Instant>);
        for (id, place) in &mut self.places {
            let node = state.node(*id);
            if let (Some((connection, _)), None) = (&place.connection, node) {
                connection.abort(); // It was removed from the cluster.
            }
            if place.connection.is_some() || place.logs.are_over() {
                continue;
            }
            let is_down = node.is_none_or(|node| node.api.status.state == NodeState::Down);
            let late = place.away_since + COME_MAX;
            if !place.is_told && (is_down || late <= now) {
                place.is_told = true;
                missing.extend(place.logs.first().map(|log| (*id, log)));
            }
            if is_down || (place.is_told && !self.wish.follow) {
                continue;
            }
            let mut due = place.called_at.map_or(now, |at| at + CALL_EVERY);
            if due <= now {
                absent.push(*id);
                place.called_at = Some(now);
                due = now + CALL_EVERY;
            }
            look_again = Some(look_again.map_or(due, |at| at.min(due)));
        }
        for (node, log) in missing {
            self.tell(format!("node {node} is not available"), &log.origin).await?;
        }
        Ok((absent, look_again))
    }

    /// Warns a following client immediately, and any other client at the end.
    async fn tell(&mut self, reason: String, origin: &Origin) -> Result<(), Gone> {
        if !self.wish.follow {
            self.reasons.push(reason);
            return Ok(());
        }
        if !self.wish.stderr {
            return Ok(());
        }
        let warning = self.form.warning(&format!("{INCOMPLETE}{reason}"), origin, Timestamp::from_system(SystemTime::now()));
        self.out.send(warning).await.map_err(|_| Gone)
    }

    fn is_over(&self, state: &State) -> bool {
        let may_have_more = self.wish.follow
            && match self.wish.whose {
                Whose::Service(id) => state.service(id).is_some(),
                Whose::Task(id) => state.task(id).is_some_and(|task| !task.status.state.is_terminal()),
            };
        !may_have_more && self.places.values().all(|place| place.logs.are_over() || (place.is_told && place.connection.is_none()))
    }

    fn admit(&mut self, arrival: Arrival) {
        let Some(place) = self.places.get_mut(&arrival.node) else { return };
        match &place.connection {
            // An agent reconnects only after it has lost its previous connection.
            Some((old, _)) => {
                old.abort();
                place.next = Some(arrival);
            }
            None => self.connect(arrival),
        }
    }

    fn connect(&mut self, arrival: Arrival) {
        let (least, most) = ALLOWANCE_OF_NODE;
        let allowance = (ALLOWANCE_BYTES / self.places.len().max(1)).clamp(least, most);
        let Some(place) = self.places.get_mut(&arrival.node) else { return };
        let connection = Connection {
            form: self.form,
            logs: Arc::clone(&place.logs),
            out: self.out.clone(),
            changed: Arc::clone(&self.changed),
            allowance: u32::try_from(allowance).unwrap_or(u32::MAX),
        };
        place.connection = Some((self.connections.spawn(connection.run(arrival)), Instant::now()));
    }

    fn note_end(&mut self, id: LoopId, came: bool) {
        let ended = |place: &&mut Place| place.connection.as_ref().is_some_and(|(connection, _)| connection.id() == id);
        let Some(place) = self.places.values_mut().find(ended) else { return };
        let held = place.connection.take().is_some_and(|(_, since)| since.elapsed() >= COME_MAX);
        // A short connection without data does not restart the timeout.
        if came || held {
            (place.away_since, place.is_told) = (Instant::now(), false);
        }
        if let Some(next) = place.next.take() {
            self.connect(next);
        }
    }
}

impl Place {
    fn new() -> Self {
        Self { logs: Arc::default(), connection: None, next: None, away_since: Instant::now(), called_at: None, is_told: false }
    }
}

async fn called(calling: &mut Option<BoxFuture<'static, ()>>) {
    match calling {
        Some(calling) => calling.await,
        None => std::future::pending().await,
    }
}

/// Waits for a committed change that may affect the subscription.
async fn concerned(changes: &mut broadcast::Receiver<Arc<Committed>>, whose: Whose) {
    loop {
        match changes.recv().await {
            Ok(committed) if committed.replaced || committed.events.iter().any(|event| concerns(event, whose)) => return,
            Ok(_) => {}
            Err(broadcast::error::RecvError::Lagged(_)) => return,
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }
}

fn concerns(event: &Event, whose: Whose) -> bool {
    match event.key {
        Key::Node(_) => true,
        Key::Service(id) => whose == Whose::Service(id),
        Key::Task(id) => {
            let of_service = |object: &Object| matches!(object, Object::Task(task) if task.service_id.map(Whose::Service) == Some(whose));
            whose == Whose::Task(id) || event.old.iter().chain(&event.new).any(of_service)
        }
        _ => false,
    }
}
