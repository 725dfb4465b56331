//! Implements openraft's state machine: applies committed entries, and builds and installs
//! snapshots.

use crate::{
    Outcome, Snapshot, SnapshotMeta, StateSnapshot, StoredMembership, TypeConfig,
    disk_space::{self, DiskSpace, SpaceLimitedWriter},
};
use futures_util::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use std::{
    io,
    ops::Range,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use swarm_raftlog::{LogId, SnapshotError, SnapshotStore};
use swarm_state::State;
use swarm_store::{Publisher, blocking};

/// The delay after a snapshot failed on a full disk.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(2);

/// Applies committed entries to the state and publishes each.
pub struct StateMachine {
    state: State,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    publisher: Arc<Publisher>,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    disk_space: DiskSpace,
    pinned: Weak<Snapshot>,
    /// The changes of objects that a restart would apply again.
    pub(crate) changes_since_snapshot: Arc<AtomicU64>,
}

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("could not read the newest snapshot")]
    Snapshot(#[from] SnapshotError),
    #[error("could not read the state in the newest snapshot")]
    State(#[from] swarm_state::snapshot::SnapshotError),
}

impl StateMachine {
    /// Starts from the newest snapshot, or empty. `log` is the index range of the log. Blocks on
    /// the disk.
    pub fn load(
        snapshots: Arc<SnapshotStore<TypeConfig>>,
        disk_space: DiskSpace,
        log: &Range<u64>,
    ) -> Result<Self, LoadError> {
        let (state, meta) = match snapshots.newest(log)? {
            None => (State::default(), SnapshotMeta::default()),
            Some(stored) => (State::read_from(&mut stored.reader())?, stored.meta().clone()),
        };
        Ok(Self::new(state, meta, snapshots, disk_space))
    }

    /// Starts from the newest snapshot file if that is intact, which needs no log. Blocks on the
    /// disk.
    pub(crate) fn load_intact(
        snapshots: Arc<SnapshotStore<TypeConfig>>,
        disk_space: DiskSpace,
    ) -> Option<Self> {
        let (state, meta) = snapshots.decode_newest(|reader| State::read_from(reader).ok())?;
        Some(Self::new(state, meta, snapshots, disk_space))
    }

    fn new(
        state: State,
        meta: SnapshotMeta,
        snapshots: Arc<SnapshotStore<TypeConfig>>,
        disk_space: DiskSpace,
    ) -> Self {
        let publisher = Arc::new(Publisher::new(state.clone()));
        let last_applied = meta.last_log_id;
        let membership = meta.last_membership;

        Self {
            state,
            last_applied,
            membership,
            publisher,
            snapshots,
            disk_space,
            pinned: Weak::new(),
            changes_since_snapshot: Arc::default(),
        }
    }

    #[must_use]
    pub fn publisher(&self) -> Arc<Publisher> {
        Arc::clone(&self.publisher)
    }

    /// Reports the current state as the newest snapshot until the result is dropped. openraft
    /// replays the log when it starts, then asks for the snapshot, and takes the result for the one
    /// on the disk.
    pub(crate) fn pin_snapshot(&mut self) -> Arc<Snapshot> {
        let snapshot =
            Arc::new(Snapshot { meta: self.meta(), snapshot: StateSnapshot(self.state.clone()) });
        self.pinned = Arc::downgrade(&snapshot);
        snapshot
    }

    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() }
    }
}

/// Writes a snapshot of the state at the builder's creation.
pub struct StateSnapshotBuilder {
    state: State,
    meta: SnapshotMeta,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    disk_space: DiskSpace,
}

impl RaftSnapshotBuilder<TypeConfig> for StateSnapshotBuilder {
    type SnapshotData = StateSnapshot;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        match try_save(&self.snapshots, &self.meta, &self.state, &self.disk_space).await {
            Ok(()) => Ok(Snapshot {
                meta: self.meta.clone(),
                snapshot: StateSnapshot(self.state.clone()),
            }),
            // An error would stop Raft. openraft ignores an empty snapshot and purges nothing. The
            // next attempt uses the then current state, which may be smaller.
            Err(error) if disk_space::is_full(&*error) => {
                tracing::warn!(
                    error = crate::chain(&*error),
                    "the disk has no space for a snapshot"
                );
                tokio::time::sleep(SNAPSHOT_RETRY).await;
                Ok(Snapshot {
                    meta: SnapshotMeta::default(),
                    snapshot: StateSnapshot(State::default()),
                })
            }
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = StateSnapshot;
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let index = entry.log_id.index;
            self.last_applied = Some(entry.log_id);

            let (outcome, events) = match entry.payload {
                EntryPayload::Blank => (Outcome::new(), Vec::new()),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    (Outcome::new(), Vec::new())
                }
                EntryPayload::Normal(proposal) => {
                    let batches = proposal.take().map_err(io::Error::other)?;
                    let applied =
                        swarm_state::upgrade::apply_entry(&mut self.state, index, batches);
                    if let Some(cluster) = self.state.cluster() {
                        cluster.check_release().map_err(io::Error::other)?;
                    }
                    (applied.results, applied.events)
                }
            };

            self.state.skip(index);
            self.changes_since_snapshot.fetch_add(events.len() as u64, Ordering::Relaxed);
            self.publisher.publish(index, self.state.clone(), events);
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }

        Ok(())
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

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: StateSnapshot,
    ) -> io::Result<()> {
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

    /// Followers get the state in memory.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if let Some(pinned) = self.pinned.upgrade() {
            return Ok(Some(Snapshot::clone(&pinned)));
        }
        if self.last_applied.is_none() {
            return Ok(None);
        }

        Ok(Some(Snapshot { meta: self.meta(), snapshot: StateSnapshot(self.state.clone()) }))
    }
}

type SaveError = Box<dyn std::error::Error + Send + Sync>;

/// Writes a snapshot, unless it is the newest one on disk already.
pub(crate) async fn save(
    snapshots: &Arc<SnapshotStore<TypeConfig>>,
    meta: &SnapshotMeta,
    state: &State,
    disk_space: &DiskSpace,
) -> io::Result<()> {
    try_save(snapshots, meta, state, disk_space).await.map_err(io::Error::other)
}

async fn try_save(
    snapshots: &Arc<SnapshotStore<TypeConfig>>,
    meta: &SnapshotMeta,
    state: &State,
    disk_space: &DiskSpace,
) -> Result<(), SaveError> {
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
