//! Ensures that only one agent uses a state directory.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use nix::fcntl::{Flock, FlockArg};
use std::{
    fs::{File, OpenOptions},
    io::{self, Read as _, Seek as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error("another agent{holder} uses the state directory {dir}")]
    Held {
        dir: PathBuf,
        /// ` (process N)`, or empty if the lock file holds no process id.
        holder: String,
    },
    #[error("could not lock {path}")]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// A child that a killed agent had just forked holds the lock until it calls `exec`.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Excludes other agents until it is dropped or the process exits.
#[derive(Debug)]
pub(super) struct StateLock {
    _file: Flock<File>,
}

impl StateLock {
    pub(super) fn acquire(path: &Path) -> Result<Self, LockError> {
        let failed = |source| LockError::Io { path: path.to_owned(), source };
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)
            .map_err(failed)?;

        let mut file = match lock(file) {
            Ok(file) => file,
            Err((mut file, nix::errno::Errno::EWOULDBLOCK)) => {
                let mut pid = String::new();
                let holder = match file.read_to_string(&mut pid) {
                    Ok(_) if !pid.trim().is_empty() => format!(" (process {})", pid.trim()),
                    _ => String::new(),
                };
                return Err(LockError::Held {
                    dir: path.parent().unwrap_or(path).to_owned(),
                    holder,
                });
            }
            Err((_, errno)) => return Err(failed(errno.into())),
        };

        // The process id is only a diagnostic.
        let text = std::process::id().to_string();
        let written = file
            .set_len(0)
            .and_then(|()| file.rewind())
            .and_then(|()| file.write_all(text.as_bytes()));
        if let Err(error) = written {
            tracing::warn!(
                path = %path.display(),
                %error,
                "could not write the process id to the lock file"
            );
        }

        Ok(Self { _file: file })
    }
}

fn lock(mut file: File) -> Result<Flock<File>, (File, nix::errno::Errno)> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Err((unlocked, nix::errno::Errno::EWOULDBLOCK)) if Instant::now() < deadline => {
                file = unlocked;
                // Polls, because a blocking `flock` has no timeout.
                std::thread::sleep(RETRY_INTERVAL);
            }
            locked => return locked,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_agent_reports_the_lock_holder() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("agent.lock");
        let first = StateLock::acquire(&path).expect("is free");
        let refused = StateLock::acquire(&path).expect_err("is held").to_string();
        assert!(
            refused.starts_with(&format!("another agent (process {}) uses", std::process::id())),
            "{refused}"
        );
        drop(first);
        StateLock::acquire(&path).expect("is free again");
    }

    #[test]
    fn an_unwritable_file_can_be_locked() {
        StateLock::acquire(Path::new("/dev/full")).expect("is free");
    }
}
