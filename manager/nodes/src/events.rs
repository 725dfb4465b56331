//! Turns state changes into Docker events, and buffers the recent ones.
//!
//! Every manager derives events from its own replicated state, so all report the same events in the
//! same order. Readers share one bounded ring, and a slow reader blocks nothing. There are no
//! events for tasks (Docker has none) or for leader-only state.
//!
//! Only the events of remote access do not come from the state. `node_streams` adds them, and a
//! restart of the manager loses them.

use serde::{Serialize, Serializer, ser::SerializeStruct as _};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
};
use swarm_state::{Event as Change, Key, Node, Object, Service};
use swarm_store::Store;
use swarm_types::Timestamp;
use tokio::sync::{broadcast::error::RecvError, watch};

/// The ring's capacity. Docker keeps 256 events per host, but a cluster produces more.
const RING_CAPACITY: usize = 4096;

/// One event of the cluster. Its serde form is an entry of `GET /events`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterEvent {
    /// `node`, `service` and so on.
    #[serde(rename = "Type")]
    pub kind: &'static str,
    /// `create`, `update`, `remove`, `remote_access`, or an action of a schedule.
    #[serde(rename = "Action")]
    pub action: &'static str,
    #[serde(rename = "Actor")]
    pub actor: Actor,
    /// Always `swarm`.
    pub scope: &'static str,
    /// Whole seconds since the Unix epoch.
    pub time: i64,
    /// Nanoseconds since the Unix epoch.
    #[serde(rename = "timeNano")]
    pub time_nano: i64,
    /// The stack of the object. It decides which users see the event.
    #[serde(skip)]
    pub stack: Option<String>,
}

/// The object of an event. Events are recorded often and read rarely, so the attribute map is built
/// on demand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Actor {
    pub id: String,
    pub name: String,
    /// The attributes that an update changed, as `NAME.old` and `NAME.new`, or those of a remote
    /// access.
    pub changed: Vec<(String, String)>,
}

impl Actor {
    #[must_use]
    pub fn attributes(&self) -> BTreeMap<String, String> {
        self.changed.iter().cloned().chain([("name".to_owned(), self.name.clone())]).collect()
    }
}

impl Serialize for Actor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Actor", 2)?;
        fields.serialize_field("ID", &self.id)?;
        fields.serialize_field("Attributes", &self.attributes())?;
        fields.end()
    }
}

/// The buffered events, oldest first. `first` is the sequence number of the oldest.
#[derive(Debug, Default)]
struct EventRing {
    first: u64,
    buffered: VecDeque<Arc<ClusterEvent>>,
}

/// The events of this manager's state. Cheap to clone.
#[derive(Debug, Clone)]
pub struct EventLog {
    ring: Arc<Mutex<EventRing>>,
    /// The sequence number of the next event.
    next: watch::Sender<u64>,
}

impl Default for EventLog {
    fn default() -> Self {
        Self { ring: Arc::default(), next: watch::Sender::new(0) }
    }
}

impl EventLog {
    /// Records events from this call on, even before the future is first polled, until the store
    /// closes. An installed snapshot produces no events.
    ///
    /// A removal has no timestamp. It gets the current time if `up_to_date` returns true. During
    /// log replay, it gets the latest timestamp seen so far.
    pub fn record(
        self,
        store: &Store,
        up_to_date: impl Fn() -> bool + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        let mut committed = store.subscribe();
        async move {
            let mut latest = Timestamp::default();
            loop {
                match committed.recv().await {
                    Ok(entry) => {
                        let written = entry.events.iter().filter_map(|change| change.new.as_ref());
                        latest = written.map(|new| timestamps(new).1).fold(latest, Timestamp::max);
                        let now = if up_to_date() { crate::now() } else { latest };
                        self.add(entry.events.iter().flat_map(|change| events_for(change, now)));
                    }
                    Err(RecvError::Lagged(entries)) => {
                        tracing::warn!(entries, "the event log fell behind and skipped changes")
                    }
                    Err(RecvError::Closed) => return,
                }
            }
        }
    }

    pub fn add(&self, events: impl IntoIterator<Item = ClusterEvent>) {
        let mut ring = self.ring.lock().expect("the lock is not poisoned");
        let before = ring.buffered.len();
        ring.buffered.extend(events.into_iter().map(Arc::new));
        let added = ring.buffered.len() - before;

        let surplus = ring.buffered.len().saturating_sub(RING_CAPACITY);
        ring.buffered.drain(..surplus);
        ring.first += u64::try_from(surplus).unwrap_or(u64::MAX);
        drop(ring);

        if added > 0 {
            self.next.send_modify(|next| *next += u64::try_from(added).unwrap_or(u64::MAX));
        }
    }

    /// Returns a reader that starts at the oldest buffered event.
    #[must_use]
    pub fn reader(&self) -> EventReader {
        let next = self.next.subscribe();
        EventReader { ring: Arc::clone(&self.ring), next, at: 0 }
    }
}

/// Reads events in order. A reader that falls behind the ring continues with the oldest buffered
/// event.
#[derive(Debug)]
pub struct EventReader {
    ring: Arc<Mutex<EventRing>>,
    next: watch::Receiver<u64>,
    /// The sequence number of the next event to read.
    at: u64,
}

impl EventReader {
    pub fn try_next(&mut self) -> Option<Arc<ClusterEvent>> {
        let ring = self.ring.lock().expect("the lock is not poisoned");
        self.at = self.at.max(ring.first);
        let event = ring.buffered.get(usize::try_from(self.at - ring.first).ok()?).cloned()?;
        self.at += 1;
        Some(event)
    }

    /// Waits for the next event. Returns `None` when the log closes. Cancel-safe.
    pub async fn next(&mut self) -> Option<Arc<ClusterEvent>> {
        loop {
            self.next.borrow_and_update();
            if let Some(event) = self.try_next() {
                return Some(event);
            }
            self.next.changed().await.ok()?;
        }
    }
}

/// Adds the events of a schedule. A run is no update of its service, because tools reload their
/// configuration on an update.
fn events_for(change: &Change, now: Timestamp) -> Vec<ClusterEvent> {
    let Some(event) = event_for(change, now) else { return Vec::new() };
    let (Some(Object::Service(old)), Some(Object::Service(new))) = (&change.old, &change.new)
    else {
        return vec![event];
    };

    let is_update = (old.schedule == new.schedule && old.image_configs == new.image_configs)
        || old.spec_version != new.spec_version;
    let mut events = Vec::new();
    if is_update {
        events.push(event.clone());
    }

    for (action, changed) in crate::schedule_monitoring::schedule_events(old, new) {
        let actor = Actor { changed, ..event.actor.clone() };
        events.push(ClusterEvent { action, actor, ..event.clone() });
    }
    events
}

/// Returns the event for a change, if Docker has one. `now` is the time of a removal.
#[must_use]
pub fn event_for(change: &Change, now: Timestamp) -> Option<ClusterEvent> {
    let kind = kind(change.key)?;
    let object = change.new.as_ref().or(change.old.as_ref())?;
    let (id, name) = id_and_name(object)?;
    let stack = object.stack().map(str::to_owned);

    let mut changed = Vec::new();
    let (action, time) = match (&change.old, &change.new) {
        // A network is stored for some time after its removal.
        (Some(Object::Network(old)), Some(Object::Network(new)))
            if old.removed_at.is_none() && new.removed_at.is_some() =>
        {
            ("remove", now)
        }
        (Some(Object::Network(old)), None) if old.removed_at.is_some() => return None,
        // Only the allocator's bookkeeping changed.
        (Some(Object::Network(old)), Some(Object::Network(new))) if old.has_same_config(new) => {
            return None;
        }
        (None, Some(new)) => ("create", timestamps(new).0),
        (Some(old), Some(new)) => {
            describe_update(old, new, &mut changed);
            let scaled_at = describe_scaling(old, new, &mut changed);
            ("update", scaled_at.unwrap_or(timestamps(new).1))
        }
        _ => ("remove", now),
    };

    let time_nano = time.as_nanos();
    let actor = Actor { id, name, changed };
    Some(ClusterEvent {
        kind,
        action,
        actor,
        scope: "swarm",
        time: time_nano.div_euclid(1_000_000_000),
        time_nano,
        stack,
    })
}

fn kind(key: Key) -> Option<&'static str> {
    match key {
        Key::Node(_) => Some("node"),
        Key::Service(_) => Some("service"),
        Key::Network(_) => Some("network"),
        Key::Secret(_) => Some("secret"),
        Key::Config(_) => Some("config"),
        Key::Cluster
        | Key::Task(_)
        | Key::Spec(_)
        | Key::PayloadVersion(_)
        | Key::RegistryLogin(_)
        | Key::Certificate(_)
        | Key::AlertSettings
        | Key::AlertLog
        | Key::BackupSettings
        | Key::BackupSource(_)
        | Key::BackupRun(_)
        | Key::ServiceHistory(_)
        | Key::User(_)
        | Key::SsoProvider(_)
        | Key::SpentToken(_)
        | Key::BrowserSession(_)
        | Key::Stack(_)
        | Key::StackRevision(_)
        | Key::Volume(_)
        | Key::VolumeMove(_)
        | Key::StackPolicy(_)
        | Key::AuditRecord => None,
    }
}

fn id_and_name(object: &Object) -> Option<(String, String)> {
    match object {
        Object::Node(node) => {
            let name = if node.api.spec.name.is_empty() {
                &node.api.description.hostname
            } else {
                &node.api.spec.name
            };
            Some((node.id().to_string(), name.clone()))
        }
        Object::Service(service) => {
            Some((service.id.to_string(), service.current.spec.name.clone()))
        }
        Object::Network(network) => Some((network.id.to_string(), network.spec.name.clone())),
        Object::Secret(secret) => Some((secret.id.to_string(), secret.spec.name.clone())),
        Object::Config(config) => Some((config.id.to_string(), config.spec.name.clone())),
        _ => None,
    }
}

/// Returns the creation time and the last update time.
fn timestamps(object: &Object) -> (Timestamp, Timestamp) {
    match object {
        Object::Node(node) => (node.api.created_at, node.api.updated_at),
        Object::Service(service) => (service.created_at, service.updated_at),
        Object::Network(network) => (network.created_at, network.created_at),
        Object::Secret(secret) => (secret.created_at, secret.updated_at),
        Object::Config(config) => (config.created_at, config.updated_at),
        _ => Default::default(),
    }
}

/// Adds the figures and returns the time, if the change is a decision of the autoscaler.
fn describe_scaling(
    old: &Object,
    new: &Object,
    attributes: &mut Vec<(String, String)>,
) -> Option<Timestamp> {
    let earlier = old.as_service()?.scaling_decisions.last();
    let decision =
        new.as_service()?.scaling_decisions.last().filter(|decision| Some(*decision) != earlier)?;

    let mut add = |name: &str, value| attributes.push((format!("autoscale.{name}"), value));
    add("reason", decision.reason.clone());
    if let Some(figures) = decision.figures {
        add("metric", figures.metric.to_string());
        add("usage", format!("{:.3}", figures.usage.unwrap_or_default()));
        add("target", format!("{:.3}", figures.target));
    }
    Some(decision.at)
}

fn describe_update(old: &Object, new: &Object, attributes: &mut Vec<(String, String)>) {
    let mut changed = |name: &str, old: Option<String>, new: Option<String>| {
        if old != new {
            let values = [("old", old), ("new", new)];
            attributes.extend(
                values
                    .into_iter()
                    .filter_map(|(side, value)| Some((format!("{name}.{side}"), value?))),
            );
        }
    };

    match (old, new) {
        (Object::Node(old), Object::Node(new)) => {
            let words = |node: &Node| {
                let spec = &node.api.spec;
                [
                    ("availability", spec.availability.to_string()),
                    ("role", spec.role.to_string()),
                    ("state", node.api.status.state.to_string()),
                ]
            };
            for ((name, old), (_, new)) in words(old).into_iter().zip(words(new)) {
                changed(name, Some(old), Some(new));
            }
        }
        (Object::Service(old), Object::Service(new)) => {
            let image = |service: &Service| {
                let container = service.current.spec.task_template.container_spec.as_ref()?;
                Some(container.image.clone())
            };
            let replicas = |service: &Service| {
                let replicated = service.current.spec.mode.replicated.as_ref()?;
                Some(replicated.replicas?.to_string())
            };
            let update =
                |service: &Service| service.update.as_ref().map(|update| update.state.to_string());

            changed("image", image(old), image(new));
            changed("replicas", replicas(old), replicas(new));
            changed("updatestate", update(old), update(new));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_state::{Batch, Change as Put, State};
    use swarm_store::testing::LocalLog;
    use swarm_types::{Actor as BatchActor, Version};

    fn event(n: i64) -> ClusterEvent {
        let actor = Actor { id: n.to_string(), name: String::new(), changed: Vec::new() };
        ClusterEvent {
            kind: "node",
            action: "update",
            actor,
            scope: "swarm",
            time: n,
            time_nano: n * 1_000_000_000,
            stack: None,
        }
    }

    #[tokio::test]
    async fn replayed_removals_get_past_timestamps() {
        let (store, _log, _leadership) = LocalLog::store(State::default());
        let log = EventLog::default();
        let mut reader = log.reader();
        tokio::spawn(log.record(&store, || false));
        let at = Timestamp::from_nanos(5_000_000_000);
        let spec = swarm_types::PayloadSpec::default();
        let id = swarm_types::ConfigId::from_random([1; 16]);
        let config = swarm_types::Config {
            id,
            version: Version::default(),
            created_at: at,
            updated_at: at,
            spec,
        };
        let stored = |change| {
            store.propose(Batch { by: BatchActor::Operator, guards: vec![], changes: vec![change] })
        };
        let replaces = stored(Put::create(Object::Config(Arc::new(config)))).await.expect("stored");
        stored(Put::Delete { replaces, key: Key::Config(id) }).await.expect("removed");
        let events = [reader.next().await, reader.next().await]
            .map(|event| event.map(|event| (event.action, event.time)));
        assert_eq!(events, [Some(("create", 5)), Some(("remove", 5))]);
    }

    #[tokio::test]
    async fn late_and_slow_readers_miss_only_evicted_events() {
        let log = EventLog::default();
        let mut early = log.reader();
        log.add((0..3).map(event));
        let mut late = log.reader();
        assert_eq!(late.try_next().map(|e| e.time), Some(0));
        let buffered = i64::try_from(RING_CAPACITY).expect("small");
        log.add((3..buffered + 10).map(event));
        assert_eq!(early.try_next().map(|e| e.time), Some(10));
        assert_eq!(late.next().await.map(|e| e.time), Some(10));
        let mut rest = 0;
        while late.try_next().is_some() {
            rest += 1;
        }
        assert_eq!(rest, RING_CAPACITY - 1);
        drop(log);
        assert_eq!(late.next().await, None);
    }
}
