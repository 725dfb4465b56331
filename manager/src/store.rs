//! The replicated state as the rooms of the manager see it: read a root, watch changes, propose a batch.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};
use swarm_state::{Batch, Change, Cluster, Conflict, Event, Key, State};
use swarm_types::{Actor, NodeId, RemoteManager, Version};
use tokio::sync::{broadcast, watch};

/// A read whose state does not arrive here within this time fails: this manager was cut off in between, or applies nothing.
pub const READ_TIMEOUT: Duration = Duration::from_secs(8);

/// Committed entries that a slow watcher may lag behind before it is told to read the state again.
const EVENTS_HELD_MAX: usize = 1024;

/// What one committed log entry changed.
#[derive(Debug)]
pub struct Committed {
    /// Its log index.
    pub index: u64,
    /// Every change, in order.
    pub events: Vec<Event>,
    /// The state after it.
    pub state: State,
    /// The whole state was replaced by a leader's snapshot: `events` is empty, and everything may have changed.
    pub replaced: bool,
}

impl Committed {
    /// Whether it changed nothing but secrets and configs, which decide neither what runs where nor who is there.
    fn is_about_files_only(&self) -> bool {
        !self.replaced && self.events.iter().all(|event| matches!(event.key, Key::Secret(_) | Key::Config(_)))
    }
}

/// Who leads, as this manager knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Leadership {
    /// Nobody, or not known.
    #[default]
    None,
    /// This manager, in this term, and its state holds every entry of earlier terms.
    Own {
        /// The Raft term.
        term: u64,
    },
    /// Another manager.
    Other(RemoteManager),
}

impl Leadership {
    /// Whether this manager leads.
    #[must_use]
    pub fn is_own(&self) -> bool {
        matches!(self, Self::Own { .. })
    }
}

/// A manager and how it stands in Raft, as this manager knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its node.
    pub node_id: NodeId,
    /// Its id in Raft.
    pub raft_id: u64,
    /// `host:port` of its port 2377.
    pub addr: String,
    /// Whether it votes; a learner does not yet.
    pub voter: bool,
    /// Whether it leads.
    pub leader: bool,
    /// Whether it answers, as the leader sees it; `None` when this manager cannot tell.
    pub reachable: Option<bool>,
}

/// Why a proposal was not stored.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// The state changed in between; read it again and decide anew.
    #[error(transparent)]
    Conflict(#[from] Conflict),
    /// Another manager leads; ask it.
    #[error("this manager does not lead")]
    NotLeader(Option<RemoteManager>),
    /// No majority confirmed it, within the bound or before another manager led. The batch may still be stored.
    #[error("no majority of the managers confirmed it, and it may still be stored")]
    Unconfirmed,
    /// It is larger than a batch may be. Nothing was stored.
    #[error(transparent)]
    TooLarge(#[from] Box<TooLarge>),
    /// The leader's disk has no room for it. Nothing was stored.
    #[error("{0}")]
    NoRoom(String),
    /// The manager stops, or its storage failed.
    #[error("the log is closed: {0}")]
    Closed(String),
}

/// A batch that is larger than one of its author may be. The author gets it back, and may propose it in parts.
#[derive(Clone, thiserror::Error)]
#[error("the change takes {bytes} bytes, and at most {bytes_max} can be stored at once")]
pub struct TooLarge {
    /// What it takes in the log.
    pub bytes: usize,
    /// See [`swarm_types::limits`].
    pub bytes_max: usize,
    /// What was proposed.
    pub batch: Batch,
}

impl std::fmt::Debug for TooLarge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TooLarge").field("bytes", &self.bytes).field("bytes_max", &self.bytes_max).finish_non_exhaustive()
    }
}

/// Why a read that must see every acknowledged write cannot be answered.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No leader is known or it does not answer.
    #[error("the swarm does not have a leader")]
    NoLeader,
    /// The manager stops, or its storage failed.
    #[error("the log is closed: {0}")]
    Closed(String),
}

/// A future of the [`Log`] trait.
pub type LogFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// What stands behind a [`Store`]: Raft, or in tests a log of one's own.
pub trait Log: Send + Sync {
    /// Replicates the batch and returns once it is applied here. Only on the leader.
    fn propose(&self, batch: Batch) -> LogFuture<'_, Result<Version, ProposeError>>;
    /// An index such that a state that has applied it holds every write acknowledged before the call.
    fn read_index(&self) -> LogFuture<'_, Result<u64, ReadError>>;
    /// The managers, by Raft's membership.
    fn peers(&self) -> Vec<Peer>;
}

/// The writing end, held by the state machine: publishes each applied entry.
#[derive(Debug)]
pub struct Publisher {
    state: watch::Sender<State>,
    cluster: watch::Sender<Option<Arc<Cluster>>>,
    events: broadcast::Sender<Arc<Committed>>,
    /// The same without entries that are about files only, so that a rush of these wakes few.
    work: broadcast::Sender<Arc<Committed>>,
}

impl Publisher {
    /// A publisher that starts with `state`.
    #[must_use]
    pub fn new(state: State) -> Self {
        let cluster = watch::Sender::new(state.cluster().cloned());
        let (events, work) = (broadcast::Sender::new(EVENTS_HELD_MAX), broadcast::Sender::new(EVENTS_HELD_MAX));
        Self { state: watch::Sender::new(state), cluster, events, work }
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
            self.tell(Committed { index, events, state, replaced: false });
        }
    }

    /// Publishes a state that came whole, from a leader's snapshot.
    pub fn publish_all(&self, state: State) {
        self.state.send_replace(state.clone());
        self.tell(Committed { index: state.applied(), events: Vec::new(), state, replaced: true });
    }

    fn tell(&self, committed: Committed) {
        self.cluster.send_if_modified(|cluster| {
            let now = committed.state.cluster();
            let is_same = cluster.as_ref().map(Arc::as_ptr) == now.map(Arc::as_ptr);
            if !is_same {
                *cluster = now.cloned();
            }
            !is_same
        });
        let committed = Arc::new(committed);
        // Nobody listening is no failure: watchers come and go.
        if !committed.is_about_files_only() {
            let _ = self.work.send(Arc::clone(&committed));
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
    work: broadcast::Sender<Arc<Committed>>,
    leadership: watch::Receiver<Leadership>,
    log: Arc<dyn Log>,
}

impl Store {
    /// A handle over a log and what its state machine publishes.
    #[must_use]
    pub fn new(publisher: &Publisher, leadership: watch::Receiver<Leadership>, log: Arc<dyn Log>) -> Self {
        let (state, cluster) = (publisher.state.subscribe(), publisher.cluster.subscribe());
        Self { state, cluster, events: publisher.events.clone(), work: publisher.work.clone(), leadership, log }
    }

    /// The same state over another way to the log: a simulation builds its faults in there.
    #[must_use]
    pub fn over(&self, way: impl FnOnce(Arc<dyn Log>) -> Arc<dyn Log>) -> Self {
        Self { log: way(Arc::clone(&self.log)), ..self.clone() }
    }

    /// The newest state applied here. May be behind other managers.
    #[must_use]
    pub fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// Changes whenever an entry was applied; carries the state.
    #[must_use]
    pub fn watch_state(&self) -> watch::Receiver<State> {
        self.state.clone()
    }

    /// Changes whenever the cluster object did; carries it.
    #[must_use]
    pub fn watch_cluster(&self) -> watch::Receiver<Option<Arc<Cluster>>> {
        self.cluster.clone()
    }

    /// As [`subscribe`](Self::subscribe), without entries that changed nothing but secrets and configs: for who decides what
    /// runs where. The state that came last may be older than the newest by such entries.
    #[must_use]
    pub fn subscribe_to_work(&self) -> broadcast::Receiver<Arc<Committed>> {
        self.work.subscribe()
    }

    /// Every committed entry with changes from now on. A watcher that lags gets `Lagged` and reads the state again.
    #[must_use]
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<Committed>> {
        self.events.subscribe()
    }

    /// Who leads.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Replicates the batch and returns once it is applied here.
    ///
    /// Dropping the future leaves it open whether the batch gets stored.
    ///
    /// # Errors
    /// [`ProposeError`]
    pub async fn propose(&self, batch: Batch) -> Result<Version, ProposeError> {
        self.log.propose(batch).await
    }

    /// Stores changes that need not be stored together: as one batch, or in order as several if they are too large for one.
    ///
    /// # Errors
    /// [`ProposeError`] of the first part that was not stored. The parts before it are stored, those after it are not.
    pub async fn propose_in_parts(&self, by: Actor, changes: Vec<Change>) -> Result<(), ProposeError> {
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

    /// A state that holds every write acknowledged before the call, on any manager.
    ///
    /// # Errors
    /// [`ReadError`]; [`ReadError::NoLeader`] also when the state does not arrive within [`READ_TIMEOUT`].
    pub async fn linearizable(&self) -> Result<State, ReadError> {
        let index = self.log.read_index().await?;
        tokio::time::timeout(READ_TIMEOUT, self.applied(index)).await.unwrap_or(Err(ReadError::NoLeader))
    }

    /// The state once it has applied `index`.
    ///
    /// # Errors
    /// [`ReadError::Closed`] when the manager stops before that.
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

/// A log of one manager without Raft, for tests of the rooms above.
pub mod testing {
    use super::{Batch, Leadership, Log, LogFuture, Peer, ProposeError, Publisher, ReadError, State, Store, Version};
    use crate::raft::proposal::EncodedBatch;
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
        reads_wait: AtomicBool,
        /// Of what a leader acknowledged, so much has not arrived here.
        behind: AtomicU64,
    }

    impl LocalLog {
        /// A store over a fresh log that leads.
        #[must_use]
        pub fn store(state: State) -> (Store, Arc<Self>, watch::Sender<Leadership>) {
            let log = Arc::new(Self {
                state: Mutex::new(state.clone()),
                publisher: Publisher::new(state),
                peers: Mutex::default(),
                reads_wait: AtomicBool::new(false),
                behind: AtomicU64::new(0),
            });
            let leadership = watch::Sender::new(Leadership::Own { term: 1 });
            let store = Store::new(&log.publisher, leadership.subscribe(), Arc::clone(&log) as Arc<dyn Log>);
            (store, log, leadership)
        }

        /// Whether linearizable reads wait for ever from now on, as they do for long where no leader is known.
        pub fn let_reads_wait(&self, wait: bool) {
            self.reads_wait.store(wait, Ordering::Relaxed);
        }

        /// From now on this log lacks so many of the entries that a leader acknowledged, as on a manager that was cut off.
        pub fn let_lag(&self, entries: u64) {
            self.behind.store(entries, Ordering::Relaxed);
        }

        /// Sets what [`Store::peers`] answers.
        pub fn set_peers(&self, peers: Vec<Peer>) {
            *self.peers.lock().expect("no test panics while holding it") = peers;
        }
    }

    impl Log for LocalLog {
        fn propose(&self, batch: Batch) -> LogFuture<'_, Result<Version, ProposeError>> {
            Box::pin(async move {
                let batch = EncodedBatch::new(batch)?.into_batch();
                let mut state = self.state.lock().expect("no test panics while holding it");
                let index = state.applied() + 1;
                let mut applied = state.apply(index, vec![batch]);
                let result = applied.results.pop().expect("one batch, one result");
                self.publisher.publish(index, state.clone(), applied.events);
                result.map_err(ProposeError::Conflict)
            })
        }

        fn read_index(&self) -> LogFuture<'_, Result<u64, ReadError>> {
            Box::pin(async move {
                if self.reads_wait.load(Ordering::Relaxed) {
                    std::future::pending::<()>().await;
                }
                Ok(self.state.lock().expect("no test panics while holding it").applied() + self.behind.load(Ordering::Relaxed))
            })
        }

        fn peers(&self) -> Vec<Peer> {
            self.peers.lock().expect("no test panics while holding it").clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_state::Object;
    use swarm_types::{Config, ConfigId, PayloadSpec, Timestamp, limits::BATCH_BYTES_MAX};

    fn config(n: u8, bytes: usize) -> Change {
        let spec = PayloadSpec { name: n.to_string(), data: vec![n; bytes].into(), ..PayloadSpec::default() };
        let (id, at) = (ConfigId::from_random([n; 16]), Timestamp::default());
        Change::create(Object::Config(Arc::new(Config { id, version: Version::default(), created_at: at, updated_at: at, spec })))
    }

    #[tokio::test]
    async fn changes_that_are_too_large_for_one_batch_are_stored_in_parts() {
        let (store, _log, _leads) = testing::LocalLog::store(State::default());
        let changes: Vec<Change> = (0..5).map(|n| config(n, BATCH_BYTES_MAX / 3)).collect();
        let together = store.propose(Batch { by: Actor::Planner, guards: vec![], changes: changes.clone() }).await;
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
        log.let_lag(1);
        let begun = tokio::time::Instant::now();
        assert!(matches!(store.linearizable().await, Err(ReadError::NoLeader)));
        assert_eq!(begun.elapsed(), READ_TIMEOUT);
    }
}
