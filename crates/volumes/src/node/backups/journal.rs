//! Pauses containers, and records them in a file until they run again.
//!
//! The lock on the file allows one freeze on a node. A record without a lock belongs to a process that has died. The file is not synced,
//! because a power cut also ends the freeze.

use crate::{error::Result, node::engine::Engine};
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

#[derive(Debug, Clone)]
pub struct FreezeJournal(PathBuf);

pub(super) struct LockedJournal(File);

impl FreezeJournal {
    #[must_use]
    pub fn new(state_dir: &Path) -> Self {
        Self(state_dir.join("frozen-containers"))
    }

    /// Thaws the containers of a process that has died. Waits for a freeze whose process lives.
    ///
    /// The engine may still work on the last request of the dead process, so this thaws a second time after `settle_time`.
    pub fn thaw_abandoned(&self, engine: &dyn Engine, settle_time: Duration) -> Result {
        if !self.0.try_exists()? {
            return Ok(());
        }
        self.lock(engine, settle_time).map(drop)
    }

    pub(super) fn lock(&self, engine: &dyn Engine, settle_time: Duration) -> Result<LockedJournal> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&self.0)?;
        file.lock()?;
        let abandoned =
            Vec::from_iter(io::read_to_string(&file)?.split_inclusive('\n').filter_map(|id| id.strip_suffix('\n')).map(String::from));
        if !abandoned.is_empty() {
            engine.unpause_containers(&abandoned)?;
            std::thread::sleep(settle_time);
            engine.unpause_containers(&abandoned)?;
        }
        file.set_len(0)?;
        Ok(LockedJournal(file))
    }
}

impl LockedJournal {
    /// The record stays after a failed pause, which the engine may yet complete.
    pub(super) fn while_paused(self, engine: &dyn Engine, ids: &[String], time_limit: Duration, work: impl FnOnce() -> Result) -> Result {
        self.0.write_all_at(String::from_iter(ids.iter().flat_map(|id| [id, "\n"])).as_bytes(), 0)?;
        let paused = engine.pause_containers(ids, time_limit).map(|()| work());
        engine.unpause_containers(ids)?;
        let outcome = paused?;
        self.0.set_len(0)?;
        outcome
    }
}
