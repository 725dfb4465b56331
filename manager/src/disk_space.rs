//! Room on the disk of the state folder.
//!
//! A log that finds no room in the middle of a write must stop: what reached the disk is not known then. So writes are refused
//! while there is still some room left, for what is under way, for votes and for the database's own needs.
//!
//! Some room must also be left to get out of this. What operators add is refused first, while the next snapshot still fits. What
//! follows from earlier decisions is refused later, and removals last: with each the state gets smaller, and so does its snapshot.

use nix::sys::statvfs::statvfs;
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use swarm_state::{Batch, Change, Object};
use swarm_types::{Actor, TaskState, Version};

/// Bytes kept free at most: a few entries of the largest size, and the segments that the database takes for them.
const RESERVE_BYTES_MAX: u64 = 64 << 20;
/// The part of a small disk that is kept free.
const RESERVE_PART: u64 = 8;
/// Between two looks for room. Nothing tells when files are removed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What room is needed for. Each kind may take some of the room that the kinds before it leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// What an operator adds or changes.
    Addition,
    /// What follows from earlier decisions: tasks, their states, nodes, members, and a leader's snapshot.
    Upkeep,
    /// Removals, and entries from the leader, which may be removals.
    Removal,
    /// Opening the log, and writing the snapshot that frees what was removed.
    Recovery,
}

impl Purpose {
    /// The purpose of a batch.
    #[must_use]
    pub fn of(batch: &Batch) -> Self {
        let is_removal = |change: &Change| match change {
            Change::Delete { .. } => true,
            Change::Put { object: Object::Network(network), .. } => network.is_removed(),
            Change::Put { object: Object::Task(task), .. } => task.desired_state == TaskState::Remove,
            Change::Put { .. } => false,
        };
        let is_addition = |change: &Change| match change {
            Change::Put { object: Object::Network(network), .. } => !network.is_removed(),
            Change::Put { object, .. } => !matches!(object, Object::Cluster(_) | Object::Node(_) | Object::Task(_)),
            Change::Delete { .. } => false,
        };
        let creates = |change: &Change| matches!(change, Change::Put { replaces, .. } if *replaces == Version::default());
        if batch.by == Actor::Operator && batch.changes.iter().any(is_addition) {
            Self::Addition
        } else if batch.changes.is_empty() || (batch.changes.iter().any(is_removal) && !batch.changes.iter().any(creates)) {
            // The planner may have to store an empty batch before it plans removals.
            Self::Removal
        } else {
            Self::Upkeep
        }
    }

    /// Quarters of the reserve that stay free.
    fn quarters_kept(self) -> u64 {
        match self {
            Self::Addition => 4,
            Self::Upkeep => 3,
            Self::Removal => 2,
            Self::Recovery => 1,
        }
    }
}

/// There is too little room for a write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no space left on the disk of the manager's state folder {dir}: {free} bytes are free, {reserve} are kept free")]
pub struct NoRoom {
    /// The folder.
    pub dir: String,
    /// Bytes that are free.
    pub free: u64,
    /// Bytes that must stay free.
    pub reserve: u64,
}

/// Watches the disk of one folder. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DiskSpace {
    dir: Arc<Path>,
    /// What the next snapshot takes.
    snapshot_bytes: Arc<AtomicU64>,
}

impl DiskSpace {
    /// Of this folder, which must exist.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.into(), snapshot_bytes: Arc::default() }
    }

    /// The next snapshot will take about so much. Additions leave room for it.
    pub fn expect_snapshot(&self, bytes: u64) {
        self.snapshot_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether `bytes` more can be written. A question to the kernel, answered from memory in about a microsecond.
    ///
    /// # Errors
    /// [`NoRoom`]
    pub fn check(&self, purpose: Purpose, bytes: u64) -> Result<(), NoRoom> {
        let disk = match statvfs(&*self.dir) {
            Ok(disk) => disk,
            Err(error) => {
                // Whatever is wrong with the folder, the write itself tells it better.
                tracing::debug!(%error, dir = %self.dir.display(), "could not ask for the room on the disk");
                return Ok(());
            }
        };
        if disk.blocks() == 0 {
            // A file system in memory without a limit of its own does not count.
            return Ok(());
        }
        let unit = disk.fragment_size();
        let (free, total) = (disk.blocks_available() * unit, disk.blocks() * unit);
        let snapshot = if purpose == Purpose::Addition { self.snapshot_bytes.load(Ordering::Relaxed) } else { 0 };
        let reserve = RESERVE_BYTES_MAX.min(total / RESERVE_PART) / 4 * purpose.quarters_kept() + snapshot;
        if free >= reserve.saturating_add(bytes) { Ok(()) } else { Err(NoRoom { dir: self.dir.display().to_string(), free, reserve }) }
    }

    /// Waits until a log can be opened. Starting on a disk without room would end at once, again and again.
    pub async fn until_open(&self) {
        let mut is_told = false;
        while let Err(error) = self.check(Purpose::Recovery, 0) {
            if !is_told {
                tracing::error!(%error, "this manager starts when there is room");
                is_told = true;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// Whether an error, or what caused it, is a disk without room.
#[must_use]
pub fn is_full(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(io) = error.downcast_ref::<std::io::Error>() {
            if matches!(io.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded) {
                return true;
            }
            // An error of one's own in an I/O error is not its source.
            if let Some(inner) = io.get_ref()
                && is_full(inner)
            {
                return true;
            }
        }
        cause = error.source();
    }
    false
}

/// Writes a snapshot, and stops before it takes the room that the log needs.
pub struct WithinRoom<'a, W> {
    inner: &'a mut W,
    room: &'a DiskSpace,
    unchecked: usize,
}

/// Bytes written between two looks.
const UNCHECKED_BYTES_MAX: usize = 1 << 20;

impl<'a, W: std::io::Write> WithinRoom<'a, W> {
    /// Writes to `inner`.
    pub fn new(inner: &'a mut W, room: &'a DiskSpace) -> Self {
        Self { inner, room, unchecked: UNCHECKED_BYTES_MAX }
    }
}

impl<W: std::io::Write> std::io::Write for WithinRoom<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.unchecked >= UNCHECKED_BYTES_MAX {
            self.room
                .check(Purpose::Recovery, UNCHECKED_BYTES_MAX as u64)
                .map_err(|error| std::io::Error::new(std::io::ErrorKind::StorageFull, error))?;
            self.unchecked = 0;
        }
        let count = self.inner.write(bytes)?;
        self.unchecked += count;
        Ok(count)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca;
    use std::io::{Error, ErrorKind, Write};
    use swarm_types::{Availability, Config, ConfigId, NodeId, PayloadSpec, Timestamp};

    #[test]
    fn a_full_disk_is_known_however_deep_it_is_buried() {
        let full = || Error::new(ErrorKind::StorageFull, "x");
        assert!(is_full(&full()));
        assert!(is_full(&Error::other(Error::other(full()))));
        assert!(is_full(&crate::raft::OpenError::Log(swarm_raftlog::LogError::File {
            action: "sync",
            path: "/x".into(),
            source: Error::from_raw_os_error(28),
        })));
        assert!(!is_full(&Error::other("no space left")));
    }

    #[test]
    fn what_does_not_fit_is_refused_and_what_fits_is_written() {
        let dir = tempfile::tempdir().expect("a folder");
        let room = DiskSpace::new(dir.path());
        assert_eq!(room.check(Purpose::Addition, 0), Ok(()), "the test itself needs some room");
        let error = room.check(Purpose::Addition, u64::MAX / 2).expect_err("nobody has as much");
        assert!(error.to_string().starts_with("no space left on the disk of the manager's state folder"));
        let mut out = Vec::new();
        WithinRoom::new(&mut out, &room).write_all(&[7; 3 << 20]).expect("there is room");
        assert_eq!(out.len(), 3 << 20);
    }

    #[test]
    fn additions_are_told_from_removals_and_from_what_must_go_on() {
        let (id, now) = (ConfigId::from_random([1; 16]), Timestamp::from_nanos(1));
        let config = Config { id, version: Version::default(), created_at: now, updated_at: now, spec: PayloadSpec::default() };
        let node = ca::first_node(NodeId::from_random([1; 16]), 1, "", Availability::Active, now);
        let (config, node) = (Object::Config(Arc::new(config)), Object::Node(Arc::new(node)));
        let purpose = |by, changes| Purpose::of(&Batch { by, guards: vec![], changes });
        assert_eq!(purpose(Actor::Operator, vec![Change::create(config.clone())]), Purpose::Addition);
        assert_eq!(purpose(Actor::Operator, vec![Change::delete(&config)]), Purpose::Removal);
        assert_eq!(purpose(Actor::Operator, vec![Change::update(node.clone())]), Purpose::Upkeep);
        assert_eq!(purpose(Actor::Planner, vec![Change::delete(&config), Change::create(node)]), Purpose::Upkeep);
        assert_eq!(purpose(Actor::Planner, vec![]), Purpose::Removal);
    }
}
