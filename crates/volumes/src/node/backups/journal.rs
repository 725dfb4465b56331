//! Freezes containers, and records which ones are or were frozen.
//!
//! A lock allows one freeze on a node. An open record without the lock belongs to a process that has died. The file is not synced, because
//! a power cut also ends the freeze.

use super::cgroup::CgroupFreezer;
use crate::error::Result;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    ops::Range,
    path::{Path, PathBuf},
    time::SystemTime,
};
use swarm_files::{Durability, FileMode, ignore_not_found, replace_file};

/// Older records are dropped. A record matters only for the next few health checks.
const RECORDS_MAX: usize = 256;

#[derive(Serialize, Deserialize)]
struct FreezeRecord {
    freezers: Vec<CgroupFreezer>,
    began_at: SystemTime,
    ended_at: Option<SystemTime>,
}

#[derive(Debug, Clone)]
pub struct FreezeJournal(PathBuf);

pub(super) struct LockedJournal {
    _lock: File,
    path: PathBuf,
    records: Vec<FreezeRecord>,
}

impl FreezeJournal {
    #[must_use]
    pub fn new(state_dir: &Path) -> Self {
        Self(state_dir.join("freezes"))
    }

    /// Returns when the container was frozen. A current freeze ends now.
    pub fn list_freezes(&self, container: &str) -> Result<Vec<Range<SystemTime>>> {
        let records = self.read()?.into_iter().filter(|record| record.freezers.iter().any(|freezer| freezer.container == container));
        Ok(records.map(|record| record.began_at..record.ended_at.unwrap_or_else(SystemTime::now)).collect())
    }

    /// Thaws the containers of a process that has died. Waits for a freeze whose process lives.
    pub fn thaw_abandoned(&self) -> Result {
        if self.0.try_exists()? { self.lock().map(drop) } else { Ok(()) }
    }

    pub(super) fn lock(&self) -> Result<LockedJournal> {
        let lock = File::options().append(true).create(true).open(self.0.with_extension("lock"))?;
        lock.lock()?;
        let mut journal = LockedJournal { _lock: lock, path: self.0.clone(), records: self.read()? };
        journal.thaw().map(|()| journal)
    }

    /// Only a power cut damages the file.
    fn read(&self) -> Result<Vec<FreezeRecord>> {
        Ok(ignore_not_found(fs::read(&self.0))?.and_then(|bytes| rmp_serde::from_slice(&bytes).ok()).unwrap_or_default())
    }
}

impl LockedJournal {
    /// A process that waits for the disk freezes only afterwards, and an error of `check` ends the wait for it.
    pub(super) fn while_frozen(mut self, freezers: &[CgroupFreezer], check: &dyn Fn() -> Result, work: impl FnOnce() -> Result) -> Result {
        self.records.drain(..self.records.len().saturating_sub(RECORDS_MAX - 1));
        self.records.push(FreezeRecord { freezers: freezers.to_vec(), began_at: SystemTime::now(), ended_at: None });
        self.write()?;
        let outcome = freeze_all(freezers, check).and_then(|()| work());
        self.thaw().and(outcome)
    }

    fn thaw(&mut self) -> Result {
        let Some(record) = self.records.last_mut().filter(|record| record.ended_at.is_none()) else { return Ok(()) };
        let outcomes = Vec::from_iter(record.freezers.iter().map(|freezer| freezer.set_frozen(false)));
        outcomes.into_iter().collect::<Result>()?;
        record.ended_at = Some(SystemTime::now());
        self.write()
    }

    fn write(&self) -> Result {
        let bytes = rmp_serde::to_vec_named(&self.records).map_err(std::io::Error::other)?;
        Ok(replace_file(&self.path, &bytes, FileMode::Private, Durability::Unsynced)?)
    }
}

fn freeze_all(freezers: &[CgroupFreezer], check: &dyn Fn() -> Result) -> Result {
    freezers.iter().try_for_each(|freezer| freezer.set_frozen(true))?;
    freezers.iter().try_for_each(|freezer| freezer.wait_until_frozen(check))
}
