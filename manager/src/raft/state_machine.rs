//! The replicated state as openraft's state machine.

use super::{Outcome, StateSnapshot, TypeConfig};
use crate::{
    blocking,
    disk_space::{self, DiskSpace, WithinRoom},
    store::Publisher,
};
use openraft::{
    EntryPayload, LogId, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageError, StorageIOError, StoredMembership,
    storage::RaftStateMachine,
};
use std::{ops::Range, sync::Arc, time::Duration};
use swarm_raftlog::{SnapshotError, SnapshotStore};
use swarm_state::State;

use super::Member;

type Meta = SnapshotMeta<u64, Member>;

/// After a snapshot that found no room, the next one is made after this time at the earliest.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(2);

/// Applies committed entries to the state and publishes each.
pub struct StateMachine {
    state: State,
    last_applied: Option<LogId<u64>>,
    membership: StoredMembership<u64, Member>,
    publisher: Arc<Publisher>,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    room: DiskSpace,
    /// The newest snapshot on the disk at the start, until openraft has asked for it.
    loaded: Option<Snapshot<TypeConfig>>,
}

/// Why the newest snapshot could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The snapshot files.
    #[error("could not read the newest snapshot")]
    Snapshot(#[from] SnapshotError),
    /// The state in it.
    #[error("could not read the state in the newest snapshot")]
    State(#[from] swarm_state::snapshot::SnapshotError),
}

impl StateMachine {
    /// Starts from the newest snapshot, or empty. `log` is the range of entries in the log. Blocks on the disk.
    ///
    /// # Errors
    /// [`LoadError`]: the files are damaged; nothing was taken from them.
    pub fn load(snapshots: Arc<SnapshotStore<TypeConfig>>, room: DiskSpace, log: &Range<u64>) -> Result<Self, LoadError> {
        let (state, meta) = match snapshots.newest(log)? {
            None => (State::default(), Meta::default()),
            Some(stored) => (State::read_from(&mut stored.reader())?, stored.meta().clone()),
        };
        let publisher = Arc::new(Publisher::new(state.clone()));
        let (last_applied, membership) = (meta.last_log_id, meta.last_membership.clone());
        let loaded = Some(Snapshot { meta, snapshot: Box::new(StateSnapshot(state.clone())) });
        Ok(Self { state, last_applied, membership, publisher, snapshots, room, loaded })
    }

    /// Where applied entries are published.
    #[must_use]
    pub fn publisher(&self) -> Arc<Publisher> {
        Arc::clone(&self.publisher)
    }

    fn meta(&self) -> Meta {
        let id = self.last_applied.map_or_else(|| "0-0".to_owned(), |l| format!("{}-{}", l.leader_id.term, l.index));
        SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone(), snapshot_id: id }
    }
}

/// Writes one snapshot of a state that was cloned when the builder was made.
pub struct Builder {
    state: State,
    meta: Meta,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    room: DiskSpace,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError<u64>> {
        match try_save(&self.snapshots, &self.meta, &self.state, &self.room).await {
            Ok(()) => Ok(Snapshot { meta: self.meta.clone(), snapshot: Box::new(StateSnapshot(self.state.clone())) }),
            // A failure would end consensus. An empty snapshot replaces none: nothing is purged, and the next one is of the state as it
            // is then, which may have got smaller.
            Err(error) if disk_space::is_full(&*error) => {
                tracing::warn!(error = crate::chain(&*error), "there is no room for a snapshot on the disk");
                tokio::time::sleep(SNAPSHOT_RETRY).await;
                Ok(Snapshot { meta: Meta::default(), snapshot: Box::new(StateSnapshot(State::default())) })
            }
            Err(error) => Err(snapshot_error(&self.meta, error)),
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = Builder;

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
                    (applied.results, applied.events)
                }
            };
            self.state.skip(index);
            self.publisher.publish(index, self.state.clone(), events);
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { state: self.state.clone(), meta: self.meta(), snapshots: Arc::clone(&self.snapshots), room: self.room.clone() }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<StateSnapshot>, StorageError<u64>> {
        Ok(Box::new(StateSnapshot(State::default())))
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: Box<StateSnapshot>) -> Result<(), StorageError<u64>> {
        // It is on the disk already, see `RaftNode::install_snapshot`.
        save(&self.snapshots, meta, &snapshot.0, &self.room).await?;
        self.state = snapshot.0;
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        if let Some(last) = meta.last_log_id {
            self.state.skip(last.index);
        }
        self.publisher.publish_all(self.state.clone());
        Ok(())
    }

    /// openraft asks for the first time when it starts, after it applied the committed entries of the log. It then purges the log up
    /// to the answer, so the first answer is the snapshot on the disk. Later it asks only for a snapshot to send to a follower, and the
    /// state in memory is the newest one.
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
    room: &DiskSpace,
) -> Result<(), StorageError<u64>> {
    try_save(snapshots, meta, state, room).await.map_err(|error| snapshot_error(meta, error))
}

async fn try_save(snapshots: &Arc<SnapshotStore<TypeConfig>>, meta: &Meta, state: &State, room: &DiskSpace) -> Result<(), SaveError> {
    let (snapshots, meta, state, room) = (Arc::clone(snapshots), meta.clone(), state.clone(), room.clone());
    let written = blocking::run(move || -> Result<(), SaveError> {
        if snapshots.is_newest(&meta)? {
            return Ok(());
        }
        let mut writer = snapshots.create(meta)?;
        state.write_to(&mut WithinRoom::new(&mut writer, &room))?;
        writer.commit()?;
        Ok(())
    });
    written.await?
}

fn snapshot_error(meta: &Meta, error: SaveError) -> StorageError<u64> {
    StorageIOError::write_snapshot(Some(meta.signature()), &as_io_error(error)).into()
}

/// openraft wants a sized error type; the chain of a boxed one is kept as text.
fn as_io_error(error: Box<dyn std::error::Error + Send + Sync>) -> std::io::Error {
    std::io::Error::other(error)
}
