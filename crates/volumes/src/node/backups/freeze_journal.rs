//! Freezes containers, and records which ones are or were frozen.
//!
//! A process holds the locks of the containers that it freezes. So an open record with a container
//! whose lock is free belongs to a process that has died.

#![expect(clippy::disallowed_methods, reason = "the journal is in the state directory")]

use super::{cgroup::CgroupFreezer, container_locks::ContainerLocks};
use crate::error::Result;
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    ops::Range,
    path::{Path, PathBuf},
    time::SystemTime,
};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};

/// Older records are dropped once they have ended. A record matters only for the next few health
/// checks.
const RECORDS_MAX: usize = 256;

declare_record! {
    /// Only a power cut damages the file, and it also ends each freeze.
    const FREEZES: Record<Vec<FreezeRecord>> = Record {
        format: Format::message_pack(),
        mode: FileMode::Private,
        durability: Durability::Unsynced,
        on_damage: OnDamage::Discard,
    };
}

#[derive(Serialize, Deserialize)]
struct FreezeRecord {
    freezers: Vec<CgroupFreezer>,
    began_at: SystemTime,
    ended_at: Option<SystemTime>,
}

#[derive(Debug, Clone)]
pub struct FreezeJournal(PathBuf);

/// No other process freezes its containers, and no open record has one of them.
pub(super) struct LockedJournal {
    journal: FreezeJournal,
    locks: ContainerLocks,
}

impl FreezeJournal {
    #[must_use]
    pub fn new(state_dir: &Path) -> Self {
        Self(state_dir.join("freezes"))
    }

    /// Returns when the container was frozen. A current freeze ends now.
    pub fn list_freezes(&self, container: &str) -> Result<Vec<Range<SystemTime>>> {
        let records = self
            .read()?
            .into_iter()
            .filter(|record| record.freezers.iter().any(|freezer| freezer.container == container));
        Ok(records
            .map(|record| record.began_at..record.ended_at.unwrap_or_else(SystemTime::now))
            .collect())
    }

    /// Thaws the containers of the processes that have died. Returns whether a living process still
    /// has a freeze.
    pub fn thaw_abandoned(&self) -> Result<bool> {
        if !self.0.try_exists()? {
            return Ok(false);
        }

        let mut has_living_freeze = false;
        for record in self.read()?.iter().filter(|record| record.ended_at.is_none()) {
            let containers =
                record.freezers.iter().map(|freezer| freezer.container.clone()).collect();
            match ContainerLocks::try_acquire(self.open_lock("containers")?, containers)? {
                Some(locks) => self.end_freezes(&locks)?,
                None => has_living_freeze = true,
            }
        }
        Ok(has_living_freeze)
    }

    /// Waits for the other freezes of these containers, and ends those of processes that have died.
    pub(super) fn lock(&self, containers: Vec<String>) -> Result<LockedJournal> {
        let locks = ContainerLocks::acquire(self.open_lock("containers")?, containers)?;
        self.end_freezes(&locks)?;
        Ok(LockedJournal { journal: self.clone(), locks })
    }

    /// Thaws each open record that has one of the locked containers.
    fn end_freezes(&self, locks: &ContainerLocks) -> Result {
        let (_lock, mut records) = self.read_for_update()?;

        let is_locked = |record: &FreezeRecord| {
            record.freezers.iter().any(|freezer| locks.covers(&freezer.container))
        };
        let mut has_changed = false;
        for record in
            records.iter_mut().filter(|record| record.ended_at.is_none() && is_locked(record))
        {
            // One failure must not leave the other containers frozen.
            let outcomes =
                Vec::from_iter(record.freezers.iter().map(|freezer| freezer.set_frozen(false)));
            outcomes.into_iter().collect::<Result>()?;

            record.ended_at = Some(SystemTime::now());
            has_changed = true;
        }

        if has_changed {
            FREEZES.save(&self.0, &records)?;
        }
        Ok(())
    }

    fn add_record(&self, freezers: &[CgroupFreezer]) -> Result {
        let (_lock, mut records) = self.read_for_update()?;

        let surplus = records.len().saturating_sub(RECORDS_MAX - 1);
        records.extract_if(..surplus, |record| record.ended_at.is_some()).for_each(drop);

        records.push(FreezeRecord {
            freezers: freezers.to_vec(),
            began_at: SystemTime::now(),
            ended_at: None,
        });
        Ok(FREEZES.save(&self.0, &records)?)
    }

    /// The lock is held only for one change.
    fn read_for_update(&self) -> Result<(File, Vec<FreezeRecord>)> {
        let lock = self.open_lock("lock")?;
        lock.lock()?;
        Ok((lock, self.read()?))
    }

    fn open_lock(&self, extension: &str) -> Result<File> {
        Ok(File::options().append(true).create(true).open(self.0.with_extension(extension))?)
    }

    fn read(&self) -> Result<Vec<FreezeRecord>> {
        Ok(FREEZES.load(&self.0)?.unwrap_or_default())
    }
}

impl LockedJournal {
    /// A process that waits for the disk freezes only afterwards, and an error of `check` ends the
    /// wait for it.
    pub(super) fn while_frozen(
        self,
        freezers: &[CgroupFreezer],
        check: &dyn Fn() -> Result,
        work: impl FnOnce() -> Result,
    ) -> Result {
        self.journal.add_record(freezers)?;
        let outcome = freeze_all(freezers, check).and_then(|()| work());

        // The tasks must not wait for the lock of the file. The next call repeats a thaw that fails
        // here, and reports it.
        freezers.iter().for_each(|freezer| _ = freezer.set_frozen(false));
        self.journal.end_freezes(&self.locks).and(outcome)
    }
}

fn freeze_all(freezers: &[CgroupFreezer], check: &dyn Fn() -> Result) -> Result {
    freezers.iter().try_for_each(|freezer| freezer.set_frozen(true))?;
    freezers.iter().try_for_each(|freezer| freezer.wait_until_frozen(check))
}
