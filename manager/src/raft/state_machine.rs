//! Implements openraft's state machine: applies committed entries, and builds and installs snapshots.

use super::{Outcome, StateSnapshot, TypeConfig};
use crate::{
    blocking,
    disk_space::{self, DiskSpace, SpaceLimitedWriter},
    store::Publisher,
};
use openraft::{
    EntryPayload, LogId, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageError, StorageIOError, StoredMembership,
    storage::RaftStateMachine,
};
use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use swarm_raftlog::{SnapshotError, SnapshotStore};
use swarm_state::State;

use super::Member;

type Meta = SnapshotMeta<u64, Member>;

/// The delay after a snapshot failed on a full disk.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(2);

/// Applies committed entries to the state and publishes each.
pub struct StateMachine {
    state: State,
    last_applied: Option<LogId<u64>>,
    membership: StoredMembership<u64, Member>,
    publisher: Arc<Publisher>,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    disk_space: DiskSpace,
    /// The newest snapshot on the disk at the start, until openraft has asked for it.
    loaded: Option<Snapshot<TypeConfig>>,
    /// The changes of objects that a restart would apply again.
    pub(super) changes_since_snapshot: Arc<AtomicU64>,
}

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("could not read the newest snapshot")]
    Snapshot(#[from] SnapshotError),
    #[error("could not read the state in the newest snapshot")]
    State(#[from] swarm_state::snapshot::SnapshotError),
}

impl StateMachine {
    /// Starts from the newest snapshot, or empty. `log` is the index range of the log. Blocks on the disk.
    pub fn load(snapshots: Arc<SnapshotStore<TypeConfig>>, disk_space: DiskSpace, log: &Range<u64>) -> Result<Self, LoadError> {
        let (state, meta) = match snapshots.newest(log)? {
            None => (State::default(), Meta::default()),
            Some(stored) => (State::read_from(&mut stored.reader())?, stored.meta().clone()),
        };
        Ok(Self::new(state, meta, snapshots, disk_space))
    }

    /// Starts from the newest snapshot file if that is intact, which needs no log. Blocks on the disk.
    pub(super) fn load_intact(snapshots: Arc<SnapshotStore<TypeConfig>>, disk_space: DiskSpace) -> Option<Self> {
        let (state, meta) = snapshots.decode_newest(|reader| State::read_from(reader).ok())?;
        Some(Self::new(state, meta, snapshots, disk_space))
    }

    fn new(state: State, meta: Meta, snapshots: Arc<SnapshotStore<TypeConfig>>, disk_space: DiskSpace) -> Self {
        let publisher = Arc::new(Publisher::new(state.clone()));
        let last_applied = meta.last_log_id;
        let membership = meta.last_membership.clone();
        let loaded = Some(Snapshot { meta, snapshot: Box::new(StateSnapshot(state.clone())) });
        Self { state, last_applied, membership, publisher, snapshots, disk_space, loaded, changes_since_snapshot: Arc::default() }
    }

    #[must_use]
    pub fn publisher(&self) -> Arc<Publisher> {
        Arc::clone(&self.publisher)
    }

    pub(super) fn meta(&self) -> Meta {
        let id = self.last_applied.map_or_else(|| "0-0".to_owned(), |l| format!("{}-{}", l.leader_id.term, l.index));
        SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone(), snapshot_id: id }
    }
}

/// Writes a snapshot of the state at the builder's creation.
pub struct StateSnapshotBuilder {
    state: State,
    meta: Meta,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    disk_space: DiskSpace,
}

impl RaftSnapshotBuilder<TypeConfig> for StateSnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError<u64>> {
        match try_save(&self.snapshots, &self.meta, &self.state, &self.disk_space).await {
            Ok(()) => Ok(Snapshot { meta: self.meta.clone(), snapshot: Box::new(StateSnapshot(self.state.clone())) }),
            // An error would stop Raft. openraft ignores an empty snapshot and purges nothing. The next attempt uses the then current
            // state, which may be smaller.
            Err(error) if disk_space::is_full(&*error) => {
                tracing::warn!(error = crate::chain(&*error), "the disk has no space for a snapshot");
                tokio::time::sleep(SNAPSHOT_RETRY).await;
                Ok(Snapshot { meta: Meta::default(), snapshot: Box::new(StateSnapshot(State::default())) })
            }
            Err(error) => Err(snapshot_error(&self.meta, error)),
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId<u64>>, StoredMembership<u64, Member>), StorageError<u64>> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcome>, StorageError<u64>>
    where
        I: IntoIterator<Item = openraft::Entry<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut outcomes = Vec::new();
        for entry in entries {
            let index = entry.log_id.index;
            self.last_applied = Some(entry.log_id);
            let (outcome, events) = match entry.payload {
                EntryPayload::Blank => (Outcome::new(), Vec::new()),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    (Outcome::new(), Vec::new())
                }
                EntryPayload::Normal(proposal) => {
                    let batches = proposal.take().map_err(|error| StorageIOError::apply(entry.log_id, &error))?;
                    let applied = self.state.apply(index, batches);
                    if let Some(cluster) = self.state.cluster() {
                        cluster.check_release().map_err(|error| StorageIOError::apply(entry.log_id, &error))?;
                    }
                    (applied.results, applied.events)
                }
            };
            self.state.skip(index);
            self.changes_since_snapshot.fetch_add(events.len() as u64, Ordering::Relaxed);
            self.publisher.publish(index, self.state.clone(), events);
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> StateSnapshotBuilder {
        self.changes_since_snapshot.store(0, Ordering::Relaxed);
        StateSnapshotBuilder {
            state: self.state.clone(),
            meta: self.meta(),
            snapshots: Arc::clone(&self.snapshots),
            disk_space: self.disk_space.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<StateSnapshot>, StorageError<u64>> {
        Ok(Box::new(StateSnapshot(State::default())))
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: Box<StateSnapshot>) -> Result<(), StorageError<u64>> {
        // `RaftNode::install_snapshot` has normally written the file already.
        save(&self.snapshots, meta, &snapshot.0, &self.disk_space).await?;
        self.state = snapshot.0;
        self.changes_since_snapshot.store(0, Ordering::Relaxed);
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        if let Some(last) = meta.last_log_id {
            self.state.skip(last.index);
        }
        self.publisher.publish_snapshot(self.state.clone());
        Ok(())
    }

    /// openraft first calls this at startup, and purges the log up to the result. So the first call returns the snapshot on disk. Later
    /// calls are for followers, and return the state in memory.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, StorageError<u64>> {
        if let Some(loaded) = self.loaded.take() {
            return Ok(Some(loaded));
        }
        if self.last_applied.is_none() {
            return Ok(None);
        }
        Ok(Some(Snapshot { meta: self.meta(), snapshot: Box::new(StateSnapshot(self.state.clone())) }))
    }
}

type SaveError = Box<dyn std::error::Error + Send + Sync>;

/// Writes a snapshot, unless it is the newest one on disk already.
pub(super) async fn save(
    snapshots: &Arc<SnapshotStore<TypeConfig>>,
    meta: &Meta,
    state: &State,
    disk_space: &DiskSpace,
) -> Result<(), StorageError<u64>> {
    try_save(snapshots, meta, state, disk_space).await.map_err(|error| snapshot_error(meta, error))
}

async fn try_save(snapshots: &Arc<SnapshotStore<TypeConfig>>, meta: &Meta, state: &State, disk_space: &DiskSpace) -> Result<(), SaveError> {
    let snapshots = Arc::clone(snapshots);
    let meta = meta.clone();
    let state = state.clone();
    let disk_space = disk_space.clone();
    let written = blocking::run(move || -> Result<(), SaveError> {
        if snapshots.is_newest(&meta)? {
            return Ok(());
        }
        let mut writer = snapshots.create(meta)?;
        state.write_to(&mut SpaceLimitedWriter::new(&mut writer, &disk_space))?;
        writer.commit()?;
        Ok(())
    });
    written.await?
}

fn snapshot_error(meta: &Meta, error: SaveError) -> StorageError<u64> {
    StorageIOError::write_snapshot(Some(meta.signature()), &std::io::Error::other(error)).into()
}
