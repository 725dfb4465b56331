//! Decides which writes the disk of the state directory still accepts.
//!
//! A log that hits a full disk during a write must stop, because the state on disk is unknown. So
//! writes are rejected while a reserve is still free for writes in flight, votes and sled's
//! overhead. The reserve is 64 MiB, or an eighth of a small disk.
//!
//! The operator must be able to recover by removing objects. So additions are rejected first, while
//! the next snapshot still fits, and removals last. A snapshot of the smaller state then frees the
//! space (`snapshot/compaction.rs`).
//!
//! Another program may take the whole reserve. Removals then use the blocks that the log has
//! allocated in advance ([`LogReserve`]).
//!
//! With a full disk a leader transfers leadership. When those blocks are gone too, a follower
//! accepts heartbeats but no entries, and a starting manager waits.

use nix::sys::statvfs::statvfs;
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use swarm_raftlog::LogReserve;
use swarm_state::{Batch, Change, Key, Object};
use swarm_types::{Actor, TaskState, Version};

/// Enough for a few entries of the largest size, and the sled segments that they need.
const RESERVE_BYTES_MAX: u64 = 64 << 20;
/// A small disk reserves its size divided by this number.
const RESERVE_DIVISOR: u64 = 8;
/// The replacements of tasks leave space for removals of this size in the log's reserve.
const REMOVAL_BYTES_MIN: u64 = 3 << 20;
/// The kernel sends no notification when space becomes free.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The priority class of a write. Each class may use more of the reserve than the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteClass {
    /// Objects that an operator creates or updates.
    Addition,
    /// Consequences of earlier decisions: tasks, new nodes, Raft members, and snapshots from the
    /// leader.
    Maintenance,
    /// Removals, and what they may wait for: the statuses of tasks and nodes, and entries from the
    /// leader.
    Removal,
    /// Opening the log, and writing the snapshot that frees the space of removed objects.
    Recovery,
}

impl WriteClass {
    #[must_use]
    pub fn of(batch: &Batch) -> Self {
        // The planner may have to store an empty batch before it plans removals.
        if batch.changes.is_empty() {
            return Self::Removal;
        }

        // A write keeps its class with its audit record, and with the policy that it renews for a
        // quota.
        let is_incidental =
            |change: &Change| matches!(change.key(), Key::AuditRecord | Key::StackPolicy(_));
        let changes = || {
            batch
                .changes
                .iter()
                .enumerate()
                .filter(|(at, change)| *at == 0 || !is_incidental(change))
                .map(|(_, change)| change)
        };

        if batch.by == Actor::Operator && changes().any(is_addition) {
            return Self::Addition;
        }
        if changes().any(creates_object) {
            return Self::Maintenance;
        }

        let is_report = batch.by == Actor::Agent
            || changes().all(|change| matches!(change.key(), Key::Node(_)));
        if is_report || changes().any(is_removal) { Self::Removal } else { Self::Maintenance }
    }

    /// Quarters of the reserve that stay free.
    fn reserved_quarters(self) -> u64 {
        match self {
            Self::Addition => 4,
            Self::Maintenance => 3,
            Self::Removal => 2,
            Self::Recovery => 1,
        }
    }
}

fn is_removal(change: &Change) -> bool {
    match change {
        Change::Delete { .. } => true,
        Change::Put { object: Object::Network(network), .. } => network.is_removed(),
        Change::Put { object: Object::Task(task), .. } => task.desired_state == TaskState::Remove,
        Change::Put { .. } => false,
    }
}

fn is_addition(change: &Change) -> bool {
    match change {
        Change::Put { object: Object::Network(network), .. } => !network.is_removed(),
        Change::Put { object, .. } => {
            !matches!(object, Object::Cluster(_) | Object::Node(_) | Object::Task(_))
        }
        Change::Delete { .. } => false,
    }
}

fn creates_object(change: &Change) -> bool {
    matches!(change, Change::Put { replaces, .. } if *replaces == Version::default())
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "no space left on the disk of the manager's state directory {dir}: {free} bytes are free, \
     {reserve} are reserved"
)]
pub struct DiskFull {
    pub dir: String,
    pub free: u64,
    pub reserve: u64,
}

/// Checks the free space in the state directory. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DiskSpace {
    dir: Arc<Path>,
    /// The space that the next snapshot and its purge need.
    snapshot_bytes: Arc<AtomicU64>,
}

impl DiskSpace {
    /// `dir` must exist.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.into(), snapshot_bytes: Arc::default() }
    }

    /// Sets the space that the next snapshot and the purge after it need. Additions leave that much
    /// space free.
    pub fn expect_snapshot(&self, bytes: u64) {
        self.snapshot_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Checks that `bytes` more may be written. The `statvfs` call takes about a microsecond.
    pub fn check(&self, write_class: WriteClass, bytes: u64) -> Result<(), DiskFull> {
        let disk = match statvfs(&*self.dir) {
            Ok(disk) => disk,
            Err(error) => {
                // The write itself will report the problem more precisely.
                tracing::debug!(
                    %error,
                    dir = %self.dir.display(),
                    "could not query the free disk space"
                );
                return Ok(());
            }
        };
        if disk.blocks() == 0 {
            // An in-memory file system without a size limit reports no blocks.
            return Ok(());
        }

        let unit = disk.fragment_size();
        let free = disk.blocks_available() * unit;
        let total = disk.blocks() * unit;
        let snapshot = if write_class == WriteClass::Addition {
            self.snapshot_bytes.load(Ordering::Relaxed)
        } else {
            0
        };
        let quarter = RESERVE_BYTES_MAX.min(total / RESERVE_DIVISOR) / 4;
        let reserve = quarter * write_class.reserved_quarters() + snapshot;

        if free >= reserve.saturating_add(bytes) {
            Ok(())
        } else {
            Err(DiskFull { dir: self.dir.display().to_string(), free, reserve })
        }
    }

    /// Like [`Self::check`], for entries of the log, which has a reserve of its own.
    pub fn check_entries(&self, write_class: WriteClass, bytes: u64) -> Result<(), DiskFull> {
        let Err(error) = self.check(write_class, bytes) else { return Ok(()) };

        let needed = match write_class {
            WriteClass::Addition => return Err(error),
            WriteClass::Maintenance => bytes + REMOVAL_BYTES_MIN,
            WriteClass::Removal | WriteClass::Recovery => bytes,
        };
        if LogReserve::new(&self.dir).has_space_for(needed) { Ok(()) } else { Err(error) }
    }

    /// Keeps the reserve of the open log filled. Runs until dropped.
    pub async fn refill_log_reserve(self) {
        loop {
            // Between these two limits the free space is needed for the snapshot that frees more.
            let is_due = self.check(WriteClass::Addition, 0).is_ok()
                || self.check(WriteClass::Recovery, 0).is_err();
            let reserve = LogReserve::new(&self.dir);
            if is_due
                && let Ok(Err(error)) = swarm_store::blocking::run(move || reserve.refill()).await
                && !is_full(&error)
            {
                tracing::warn!(
                    %error,
                    "could not reserve disk space for the log; a full disk would also reject \
                     removals"
                );
            }

            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits for enough space to open the log. Starting on a full disk would cause a crash loop.
    pub async fn wait_for_space(&self) {
        let mut is_logged = false;
        let mut had_space = false;
        while let Err(error) = self.check(WriteClass::Recovery, 0) {
            // The space must stay free for one interval, because a program that takes it during the
            // start can damage the log.
            let has_space = LogReserve::new(&self.dir).release_ballast().is_ok();
            if had_space && has_space {
                return;
            }
            had_space = has_space;

            if !has_space && !is_logged {
                tracing::error!(%error, "this manager waits for disk space before it starts");
                is_logged = true;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Whether an error or one of its sources reports a full disk.
#[must_use]
pub fn is_full(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(io) = error.downcast_ref::<std::io::Error>() {
            if matches!(
                io.kind(),
                std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded
            ) {
                return true;
            }

            // `io::Error::source` skips the wrapped error.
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

/// A snapshot writer that fails before it uses the space that the log needs.
pub struct SpaceLimitedWriter<'a, W> {
    inner: &'a mut W,
    disk_space: &'a DiskSpace,
    unchecked: usize,
}

/// Bytes written between two checks.
const UNCHECKED_BYTES_MAX: usize = 1 << 20;

impl<'a, W: std::io::Write> SpaceLimitedWriter<'a, W> {
    pub fn new(inner: &'a mut W, disk_space: &'a DiskSpace) -> Self {
        Self { inner, disk_space, unchecked: UNCHECKED_BYTES_MAX }
    }
}

impl<W: std::io::Write> std::io::Write for SpaceLimitedWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.unchecked >= UNCHECKED_BYTES_MAX {
            self.disk_space
                .check(WriteClass::Recovery, UNCHECKED_BYTES_MAX as u64)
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
    use std::io::{Error, ErrorKind, Write};
    use swarm_types::{Config, ConfigId, NodeId, PayloadSpec, Timestamp};

    #[test]
    fn a_full_disk_is_detected_in_nested_errors() {
        let full = || Error::new(ErrorKind::StorageFull, "x");
        assert!(is_full(&full()));
        assert!(is_full(&Error::other(Error::other(full()))));
        assert!(is_full(&crate::OpenError::Log(swarm_raftlog::LogError::File(
            swarm_raftlog::FileError {
                action: "sync",
                path: "/x".into(),
                source: Error::from_raw_os_error(28),
            }
        ))));
        assert!(!is_full(&Error::other("no space left")));
    }

    #[test]
    fn only_writes_that_fit_are_accepted() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk_space = DiskSpace::new(dir.path());
        assert_eq!(
            disk_space.check(WriteClass::Addition, 0),
            Ok(()),
            "the test needs some disk space"
        );
        let error = disk_space
            .check(WriteClass::Addition, u64::MAX / 2)
            .expect_err("no disk is that large");
        assert!(
            error
                .to_string()
                .starts_with("no space left on the disk of the manager's state directory")
        );
        let mut out = Vec::new();
        SpaceLimitedWriter::new(&mut out, &disk_space)
            .write_all(&[7; 3 << 20])
            .expect("the data fits");
        assert_eq!(out.len(), 3 << 20);
    }

    #[test]
    fn batches_are_classified_as_addition_maintenance_or_removal() {
        let id = ConfigId::from_random([1; 16]);
        let now = Timestamp::from_nanos(1);
        let config = Config {
            id,
            version: Version::default(),
            created_at: now,
            updated_at: now,
            spec: PayloadSpec::default(),
        };
        let node = swarm_fixtures::manager(NodeId::from_random([1; 16]), 1, "", now);
        let config = Object::Config(Arc::new(config));
        let node = Object::Node(Arc::new(node));
        let write_class = |by, changes| WriteClass::of(&Batch { by, guards: vec![], changes });
        assert_eq!(
            write_class(Actor::Operator, vec![Change::create(config.clone())]),
            WriteClass::Addition
        );
        assert_eq!(
            write_class(Actor::Operator, vec![Change::delete(&config)]),
            WriteClass::Removal
        );
        assert_eq!(
            write_class(Actor::Operator, vec![Change::create(node.clone())]),
            WriteClass::Maintenance
        );
        assert_eq!(
            write_class(Actor::Planner, vec![Change::delete(&config), Change::create(node)]),
            WriteClass::Maintenance
        );
        assert_eq!(write_class(Actor::Planner, vec![]), WriteClass::Removal);
    }
}
