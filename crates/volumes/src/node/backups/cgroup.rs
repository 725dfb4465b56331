//! Freezes the processes of a container with the kernel's freezer.
//!
//! The engine's own pause has no bound: if a health check runs, `unpause` can wait for its timeout.
//! It also marks the container as unhealthy.

#![expect(clippy::disallowed_methods, reason = "only the kernel and the engine name these files")]

use crate::error::{Result, refused};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

const POLL_INTERVAL: Duration = Duration::from_millis(1);
const POLLS_BEFORE_THAW: u64 = 32;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CgroupFreezer {
    pub(super) container: String,
    directory: PathBuf,
    is_v2: bool,
}

impl CgroupFreezer {
    pub(super) fn new(container: &str, directory: PathBuf) -> Result<Self> {
        let is_v2 = directory.join("cgroup.freeze").try_exists()?;
        if !is_v2 && !directory.join("freezer.state").try_exists()? {
            return Err(refused(format!(
                "the kernel cannot freeze {}; name a dump command",
                directory.display()
            )));
        }

        Ok(Self { container: container.to_owned(), directory, is_v2 })
    }

    /// Does not wait for the processes. Succeeds for a container that has ended.
    pub(super) fn set_frozen(&self, is_frozen: bool) -> Result {
        let (file, value) = match (self.is_v2, is_frozen) {
            (true, true) => ("cgroup.freeze", "1"),
            (true, false) => ("cgroup.freeze", "0"),
            (false, true) => ("freezer.state", "FROZEN"),
            (false, false) => ("freezer.state", "THAWED"),
        };

        let path = self.directory.join(file);
        let written = File::options()
            .write(true)
            .open(&path)
            .and_then(|mut file| file.write_all(value.as_bytes()));
        unless_removed(&path, written).map(drop)
    }

    /// cgroup v1 can miss a process that is just starting, and can stay in `FREEZING` until the
    /// next thaw (Linux 7.3). The intervals between the thaws double, because each one lets the
    /// processes start new waits for a slow disk.
    pub(super) fn wait_until_frozen(&self, check: &dyn Fn() -> Result) -> Result {
        let mut polls = 0_u64;
        while self.is_frozen()? == Some(false) {
            polls += 1;
            if !self.is_v2 && polls >= POLLS_BEFORE_THAW && polls.is_power_of_two() {
                self.set_frozen(false)?;
            }

            check()?;
            thread::sleep(POLL_INTERVAL);
            self.set_frozen(true)?;
        }
        Ok(())
    }

    /// Returns `None` for a container that has ended.
    pub(super) fn is_frozen(&self) -> Result<Option<bool>> {
        let (file, frozen) =
            if self.is_v2 { ("cgroup.events", "frozen 1") } else { ("freezer.state", "FROZEN") };
        let path = self.directory.join(file);

        let text = unless_removed(&path, fs::read_to_string(&path))?;
        Ok(text.map(|text| text.lines().any(|line| line == frozen)))
    }
}

fn unless_removed<T>(path: &Path, result: io::Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV)) => Ok(None),
        result => result
            .map(Some)
            .map_err(|error| refused(format!("could not use {}: {error}", path.display()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn a_stuck_freeze_starts_over() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("freezer.state");
        // A shorter word leaves the last letters in the file, so the freeze stays incomplete.
        fs::write(&state, "FREEZING").unwrap();
        let polls = Cell::new(0);
        let act_as_kernel = || {
            assert!(
                polls.replace(polls.get() + 1) < POLLS_BEFORE_THAW,
                "the container was not thawed"
            );
            if fs::read_to_string(&state)?.starts_with("THAWED") {
                fs::write(&state, "THAWED")?;
            }
            Ok(())
        };
        let freezer = CgroupFreezer::new("db", directory.path().to_owned()).unwrap();
        freezer.wait_until_frozen(&act_as_kernel).unwrap();
        assert_eq!(fs::read_to_string(&state).unwrap(), "FROZEN");
    }
}
