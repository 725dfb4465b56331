//! The interface to the replicated state for all modules of the manager: read the state, watch
//! changes, propose batches.

use crate::version_gate::{self, FeatureUnavailable, MemberVersion};
use futures_util::future::join_all;
use std::{collections::BTreeMap, future::Future, pin::Pin, sync::Arc, time::Duration};
use swarm_state::{Batch, Change, Cluster, Conflict, Event, Key, Object, Requirement, State};
use swarm_types::{
    Actor, NodeId, NodeState, RemoteManager, Version,
    limits::{BATCH_BYTES_MAX, OPERATOR_BATCH_BYTES_MAX},
    msgpack::MessagePack as _,
};
use tokio::sync::{Mutex, MutexGuard, broadcast, watch};

/// A read fails if this manager does not apply the read index within this time, for example because
/// it is partitioned.
pub const READ_TIMEOUT: Duration = Duration::from_secs(8);

/// Holds one small object without growing.
const SMALL_BATCH_BYTES: usize = 1 << 10;
/// A subscriber that lags by more entries must read the state again.
const EVENTS_QUEUED_MAX: usize = 1024;

/// The changes of one committed log entry.
#[derive(Debug)]
pub struct Committed {
    pub index: u64,
    /// Every change, in order.
    pub events: Vec<Event>,
    /// The state after the entry.
    pub state: State,
    /// The whole state was replaced by a leader's snapshot: `events` is empty, and everything may
    /// have changed.
    pub replaced: bool,
}

impl Committed {
    /// Secrets, configs and audit records affect neither scheduling nor membership.
    fn changes_only_payloads(&self) -> bool {
        !self.replaced
            && self.events.iter().all(|event| {
                matches!(event.key, Key::Secret(_) | Key::Config(_) | Key::AuditRecord)
            })
    }
}

/// This manager's view of the current leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Leadership {
    /// No leader is known.
    #[default]
    None,
    /// This manager leads, and has applied all entries of earlier terms.
    Local {
        term: u64,
    },
    Other(RemoteManager),
}

impl Leadership {
    /// Whether this manager leads.
    #[must_use]
    pub fn is_own(&self) -> bool {
        matches!(self, Self::Local { .. })
    }
}

/// This manager's view of a Raft member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub node_id: NodeId,
    pub raft_id: u64,
    /// The manager's advertised `host:port`.
    pub addr: String,
    /// `false` for a learner.
    pub voter: bool,
    pub leader: bool,
    /// Whether the leader reaches the member. A follower has `None` for other members.
    pub reachable: Option<bool>,
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// The state changed concurrently. [`Store::update`] plans the write again.
    #[error(transparent)]
    Conflict(#[from] Conflict),
    #[error("this manager is not the leader")]
    NotLeader(Option<RemoteManager>),
    /// No quorum confirmed the batch before a timeout or a leader change. The batch may still
    /// commit.
    #[error("no majority of the managers confirmed it, and it may still be stored")]
    Unconfirmed,
    /// Nothing was stored.
    #[error(transparent)]
    TooLarge(#[from] Box<BatchTooLarge>),
    /// Nothing was stored.
    #[error(transparent)]
    Unavailable(#[from] Box<FeatureUnavailable>),
    /// The leader's disk is full. Nothing was stored.
    #[error("{0}")]
    DiskFull(String),
    /// The manager stops, or its storage failed.
    #[error("the log is closed: {0}")]
    Closed(String),
}

/// A batch exceeds the size limit of its actor. The error returns the batch, so that the caller can
/// split it.
#[derive(Clone, thiserror::Error)]
#[error("the change takes {bytes} bytes, and at most {bytes_max} can be stored at once")]
pub struct BatchTooLarge {
    pub bytes: usize,
    /// See [`swarm_types::limits`].
    pub bytes_max: usize,
    pub batch: Batch,
}

impl std::fmt::Debug for BatchTooLarge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BatchTooLarge")
            .field("bytes", &self.bytes)
            .field("bytes_max", &self.bytes_max)
            .finish_non_exhaustive()
    }
}

/// A batch with its encoding, which is within the size limit.
pub struct EncodedBatch {
    pub batch: Batch,
    pub bytes: Vec<u8>,
}

impl EncodedBatch {
    /// Rejects an oversized batch, because a log entry that cannot be stored would stop Raft.
    pub fn new(batch: Batch) -> Result<Self, ProposeError> {
        let mut bytes = Vec::with_capacity(SMALL_BATCH_BYTES);
        batch.write_msgpack(&mut bytes).map_err(|error| {
            ProposeError::Closed(format!("the batch cannot be written: {error}"))
        })?;

        let bytes_max = match batch.by {
            Actor::Operator => OPERATOR_BATCH_BYTES_MAX,
            Actor::Planner | Actor::Agent => BATCH_BYTES_MAX,
        };
        if bytes.len() > bytes_max {
            return Err(Box::new(BatchTooLarge { bytes: bytes.len(), bytes_max, batch }).into());
        }
        Ok(Self { batch, bytes })
    }
}

/// A linearizable read failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No leader is known, or the leader does not respond.
    #[error("the swarm does not have a leader")]
    NoLeader,
    /// The manager stops, or its storage failed.
    #[error("the log is closed: {0}")]
    Closed(String),
}

pub type LogFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The backend of a [`Store`]: Raft, or a local log in tests.
pub trait Log: Send + Sync {
    /// Replicates the batch and returns once it is applied here. Only on the leader.
    fn propose(&self, batch: Batch) -> LogFuture<'_, Result<Version, ProposeError>>;
    /// Returns a log index that covers every write acknowledged before the call.
    fn read_index(&self) -> LogFuture<'_, Result<u64, ReadError>>;
    /// The managers, by Raft's membership.
    fn peers(&self) -> Vec<Peer>;
    /// Queries the version that a member runs. Returns `None` if the member does not respond.
    fn member_version<'a>(&'a self, peer: &'a Peer) -> LogFuture<'a, Option<String>>;
}

/// The writing end, held by the state machine: publishes each applied entry.
#[derive(Debug)]
pub struct Publisher {
    state: watch::Sender<State>,
    cluster: watch::Sender<Option<Arc<Cluster>>>,
    events: broadcast::Sender<Arc<Committed>>,
    /// Omits entries that change only secrets and configs, so that a burst of those wakes few
    /// subscribers.
    non_payload_events: broadcast::Sender<Arc<Committed>>,
}

impl Publisher {
    #[must_use]
    pub fn new(state: State) -> Self {
        let cluster = watch::Sender::new(state.cluster().cloned());
        let events = broadcast::Sender::new(EVENTS_QUEUED_MAX);
        let non_payload_events = broadcast::Sender::new(EVENTS_QUEUED_MAX);
        Self { state: watch::Sender::new(state), cluster, events, non_payload_events }
    }

    /// The newest applied state.
    #[must_use]
    pub fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// Publishes the state after an entry, then the entry's changes.
    pub fn publish(&self, index: u64, state: State, events: Vec<Event>) {
        self.state.send_replace(state.clone());
        if !events.is_empty() {
            self.notify(Committed { index, events, state, replaced: false });
        }
    }

    /// Publishes the state from a leader's snapshot.
    pub fn publish_snapshot(&self, state: State) {
        self.state.send_replace(state.clone());
        self.notify(Committed {
            index: state.applied(),
            events: Vec::new(),
            state,
            replaced: true,
        });
    }

    fn notify(&self, committed: Committed) {
        self.cluster.send_if_modified(|cluster| {
            let now = committed.state.cluster();
            let is_same = cluster.as_ref().map(Arc::as_ptr) == now.map(Arc::as_ptr);
            if !is_same {
                *cluster = now.cloned();
            }
            !is_same
        });
        let committed = Arc::new(committed);
        // Having no subscribers is not an error.
        if !committed.changes_only_payloads() {
            let _ = self.non_payload_events.send(Arc::clone(&committed));
        }
        let _ = self.events.send(committed);
    }
}

/// A handle to the replicated state. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    state: watch::Receiver<State>,
    cluster: watch::Receiver<Option<Arc<Cluster>>>,
    events: broadcast::Sender<Arc<Committed>>,
    non_payload_events: broadcast::Sender<Arc<Committed>>,
    leadership: watch::Receiver<Leadership>,
    log: Arc<dyn Log>,
    membership_lock: Arc<Mutex<()>>,
}

impl Store {
    #[must_use]
    pub fn new(
        publisher: &Publisher,
        leadership: watch::Receiver<Leadership>,
        log: Arc<dyn Log>,
    ) -> Self {
        let state = publisher.state.subscribe();
        let cluster = publisher.cluster.subscribe();
        Self {
            state,
            cluster,
            events: publisher.events.clone(),
            non_payload_events: publisher.non_payload_events.clone(),
            leadership,
            log,
            membership_lock: Arc::default(),
        }
    }

    /// Returns a store with a wrapped log. The simulation injects faults this way.
    #[must_use]
    pub fn with_log(&self, wrap: impl FnOnce(Arc<dyn Log>) -> Arc<dyn Log>) -> Self {
        Self { log: wrap(Arc::clone(&self.log)), ..self.clone() }
    }

    /// The newest state applied here. May be behind other managers.
    #[must_use]
    pub fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// Watches the state, which changes with every applied entry.
    #[must_use]
    pub fn watch_state(&self) -> watch::Receiver<State> {
        self.state.clone()
    }

    /// Watches only the cluster object.
    #[must_use]
    pub fn watch_cluster(&self) -> watch::Receiver<Option<Arc<Cluster>>> {
        self.cluster.clone()
    }

    /// Like [`subscribe`](Self::subscribe), but omits entries that change only secrets and configs.
    /// The last received state may lag by such entries.
    #[must_use]
    pub fn subscribe_without_payloads(&self) -> broadcast::Receiver<Arc<Committed>> {
        self.non_payload_events.subscribe()
    }

    /// Every committed entry with changes from now on. A watcher that lags gets `Lagged` and reads
    /// the state again.
    #[must_use]
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<Committed>> {
        self.events.subscribe()
    }

    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Replicates the batch and returns once it is applied here. If the future is dropped, the
    /// batch may still commit.
    ///
    /// The first batch with a feature of a newer release must pass the [`version_gate`].
    pub async fn propose(&self, batch: Batch) -> Result<Version, ProposeError> {
        let requirement = Requirement::unmet(&self.state.borrow(), &batch);
        if let Some(requirement) = requirement {
            Box::pin(self.raise_min_release(&requirement)).await?;
        }
        self.log.propose(batch).await
    }

    /// The new minimum has a log entry of its own, which an older manager can decode and report
    /// before it meets an unknown kind.
    async fn raise_min_release(&self, requirement: &Requirement) -> Result<(), ProposeError> {
        let _guard = self.lock_membership().await;

        let query = async |peer: Peer| (peer.raft_id, self.log.member_version(&peer).await);
        let mut versions: BTreeMap<_, _> =
            join_all(self.peers().into_iter().map(query)).await.into_iter().collect();

        let state = self.state();
        if state.min_release() >= requirement.release {
            return Ok(());
        }

        // The members are listed again, because another leader may have added one during the
        // queries.
        let peers = self.peers();

        let member = |peer: Peer| {
            let node = state.node(peer.node_id);
            let hostname = node
                .map(|node| node.api.description.hostname.clone())
                .filter(|name| !name.is_empty());
            MemberVersion {
                node: hostname.unwrap_or_else(|| peer.node_id.to_string()),
                version: versions.remove(&peer.raft_id).flatten(),
                is_node_down: node.is_some_and(|node| node.api.status.state == NodeState::Down),
            }
        };
        let members: Vec<_> = peers.into_iter().map(member).collect();
        version_gate::check_members(requirement, &members).map_err(Box::new)?;

        let stored = state.cluster().ok_or(ProposeError::NotLeader(None))?;
        let cluster = Cluster { min_release: Some(requirement.release), ..(**stored).clone() };
        let changes = vec![Change::update(Object::Cluster(Arc::new(cluster)))];
        self.log.propose(Batch { by: Actor::Operator, guards: vec![], changes }).await?;

        tracing::info!(release = %requirement.release, feature = %requirement.feature, "all managers need this release from now on");
        Ok(())
    }

    /// Serializes the changes of the Raft membership and of the minimum release, so that no older
    /// manager joins between query and commit.
    pub async fn lock_membership(&self) -> MutexGuard<'_, ()> {
        self.membership_lock.lock().await
    }

    /// Stores changes that need not be stored together: as one batch, or in order as several if
    /// they are too large for one.
    ///
    /// # Errors
    /// [`ProposeError`] of the first part that was not stored. The parts before it are stored,
    /// those after it are not.
    pub async fn propose_in_parts(
        &self,
        by: Actor,
        changes: Vec<Change>,
    ) -> Result<(), ProposeError> {
        let mut parts = vec![changes];
        while let Some(changes) = parts.pop() {
            match self.propose(Batch { by, guards: vec![], changes }).await {
                Ok(_) => {}
                Err(ProposeError::TooLarge(refused)) if refused.batch.changes.len() > 1 => {
                    let mut first = refused.batch.changes;
                    let second = first.split_off(first.len() / 2);
                    parts.extend([second, first]);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns a state with every write that any manager acknowledged before the call.
    ///
    /// # Errors
    /// [`ReadError::NoLeader`] also if this manager does not catch up within [`READ_TIMEOUT`].
    pub async fn linearizable(&self) -> Result<State, ReadError> {
        let index = self.log.read_index().await?;
        tokio::time::timeout(READ_TIMEOUT, self.applied(index))
            .await
            .unwrap_or(Err(ReadError::NoLeader))
    }

    /// Returns the state once `index` is applied. Fails if the manager stops first.
    pub async fn applied(&self, index: u64) -> Result<State, ReadError> {
        let mut watch = self.state.clone();
        let state = watch.wait_for(|s| s.applied() >= index).await;
        state.map(|s| s.clone()).map_err(|_| ReadError::Closed("the state machine stopped".into()))
    }

    /// The managers, by Raft's membership.
    #[must_use]
    pub fn peers(&self) -> Vec<Peer> {
        self.log.peers()
    }
}

/// A log without Raft, for tests of the other modules.
pub mod testing {
    use super::{BTreeMap, Batch, State, Version};
    use crate::{
        EncodedBatch, Leadership, Log, LogFuture, Peer, ProposeError, Publisher, ReadError, Store,
    };
    use std::sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    };
    use tokio::sync::watch;

    /// Applies batches at once and in order.
    pub struct LocalLog {
        state: Mutex<State>,
        publisher: Publisher,
        peers: Mutex<Vec<Peer>>,
        versions: Mutex<BTreeMap<u64, String>>,
        reads_blocked: AtomicBool,
        /// The number of acknowledged entries that this log lacks.
        lag: AtomicU64,
    }

    impl LocalLog {
        /// Creates a store whose manager is the leader.
        #[must_use]
        pub fn store(state: State) -> (Store, Arc<Self>, watch::Sender<Leadership>) {
            let log = Arc::new(Self {
                state: Mutex::new(state.clone()),
                publisher: Publisher::new(state),
                peers: Mutex::default(),
                versions: Mutex::default(),
                reads_blocked: AtomicBool::new(false),
                lag: AtomicU64::new(0),
            });
            let leadership = watch::Sender::new(Leadership::Local { term: 1 });
            let store = Store::new(
                &log.publisher,
                leadership.subscribe(),
                Arc::clone(&log) as Arc<dyn Log>,
            );
            (store, log, leadership)
        }

        /// Makes linearizable reads hang, as they do without a leader.
        pub fn set_reads_blocked(&self, blocked: bool) {
            self.reads_blocked.store(blocked, Ordering::Relaxed);
        }

        /// Makes this log lag behind the read index, as on a partitioned manager.
        pub fn set_lag(&self, entries: u64) {
            self.lag.store(entries, Ordering::Relaxed);
        }

        /// Sets the versions of the members by Raft id. The other members do not respond.
        pub fn set_versions(&self, versions: impl IntoIterator<Item = (u64, &'static str)>) {
            *self.versions.lock().expect("the lock is not poisoned") =
                versions.into_iter().map(|(id, text)| (id, text.into())).collect();
        }

        pub fn set_peers(&self, peers: Vec<Peer>) {
            *self.peers.lock().expect("the lock is not poisoned") = peers;
        }
    }

    impl Log for LocalLog {
        fn propose(&self, batch: Batch) -> LogFuture<'_, Result<Version, ProposeError>> {
            Box::pin(async move {
                let batch = EncodedBatch::new(batch)?.batch;
                let mut state = self.state.lock().expect("the lock is not poisoned");
                let index = state.applied() + 1;
                let mut applied = state.apply(index, vec![batch]);
                let result = applied.results.pop().expect("one batch, one result");
                self.publisher.publish(index, state.clone(), applied.events);
                result.map_err(ProposeError::Conflict)
            })
        }

        fn read_index(&self) -> LogFuture<'_, Result<u64, ReadError>> {
            Box::pin(async move {
                if self.reads_blocked.load(Ordering::Relaxed) {
                    std::future::pending::<()>().await;
                }
                Ok(self.state.lock().expect("the lock is not poisoned").applied()
                    + self.lag.load(Ordering::Relaxed))
            })
        }

        fn peers(&self) -> Vec<Peer> {
            self.peers.lock().expect("the lock is not poisoned").clone()
        }

        fn member_version<'a>(&'a self, peer: &'a Peer) -> LogFuture<'a, Option<String>> {
            Box::pin(async {
                self.versions.lock().expect("the lock is not poisoned").get(&peer.raft_id).cloned()
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{Config, ConfigId, PayloadSpec, Timestamp, limits::BATCH_BYTES_MAX};

    fn config(n: u8, bytes: usize) -> Change {
        let spec = PayloadSpec {
            name: n.to_string(),
            data: vec![n; bytes].into(),
            ..PayloadSpec::default()
        };
        let id = ConfigId::from_random([n; 16]);
        let at = Timestamp::default();
        Change::create(Object::Config(Arc::new(Config {
            id,
            version: Version::default(),
            created_at: at,
            updated_at: at,
            spec,
        })))
    }

    #[tokio::test]
    async fn changes_that_are_too_large_for_one_batch_are_stored_in_parts() {
        let (store, _log, _leads) = testing::LocalLog::store(State::default());
        let changes: Vec<Change> = (0..5).map(|n| config(n, BATCH_BYTES_MAX / 3)).collect();
        let together = store
            .propose(Batch { by: Actor::Planner, guards: vec![], changes: changes.clone() })
            .await;
        assert!(matches!(together, Err(ProposeError::TooLarge(_))), "{together:?}");
        assert_eq!(store.state().applied(), 0, "nothing is stored of it");
        store.propose_in_parts(Actor::Planner, changes).await.expect("stored");
        let state = store.state();
        assert_eq!((state.configs().count(), state.applied()), (5, 3));
        let single = store.propose_in_parts(Actor::Planner, vec![config(9, BATCH_BYTES_MAX)]).await;
        assert!(matches!(single, Err(ProposeError::TooLarge(_))), "{single:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_fails_within_a_bound_when_the_state_does_not_arrive() {
        let (store, log, _leads) = testing::LocalLog::store(State::default());
        assert!(store.linearizable().await.is_ok());
        log.set_lag(1);
        let begun = tokio::time::Instant::now();
        assert!(matches!(store.linearizable().await, Err(ReadError::NoLeader)));
        assert_eq!(begun.elapsed(), READ_TIMEOUT);
    }
}
