//! Spawns the manager process, or finds a running one through its lock file.

#![expect(
    clippy::disallowed_methods,
    reason = "these files are the kernel's, or in the state directory"
)]

use super::{
    ManagerCommand,
    unit::{Unit, UnitError},
};
use crate::helpers::LogFile;
use nix::{
    fcntl::{FcntlArg, FdFlag, fcntl},
    libc,
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

/// The agent cannot `wait` for a process that is not its child.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A process in an endless loop looks like a starved one, so the agent gives up after this time.
const STARVATION_MAX: Duration = Duration::from_secs(600);

/// A record lock on a whole file.
#[expect(clippy::cast_possible_truncation, reason = "both are below 3")]
const WHOLE_FILE: libc::flock = libc::flock {
    l_type: libc::F_WRLCK as _,
    l_whence: libc::SEEK_SET as _,
    l_start: 0,
    l_len: 0,
    l_pid: 0,
};

/// Identifies a process even if its id is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessIdentity {
    pid: i32,
    /// In clock ticks since boot.
    start_time: u64,
}

impl ProcessIdentity {
    /// Returns `None` if the process does not exist or is a zombie.
    pub(crate) fn of(pid: i32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let (state, start_time) = read_stat(&stat)?;
        let has_exited = matches!(state, "Z" | "X");
        if has_exited { None } else { Some(Self { pid, start_time }) }
    }

    pub(crate) fn is_alive(&self) -> bool {
        Self::of(self.pid) == Some(*self)
    }

    pub(crate) fn of_lock_holder(lock: &Path) -> Option<Self> {
        Self::of(lock_holder(lock)?)
    }

    /// Whether a process that has been silent for `silence` only lacks CPU time or waits for its
    /// disk. It then has not failed.
    pub(crate) fn is_starved(&self, silence: Duration) -> bool {
        silence < STARVATION_MAX
            && crate::backend::waits_for_cpu_or_disk(Path::new(&format!("/proc/{}", self.pid)))
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if !self.is_alive() {
            return;
        }

        if let Err(errno) = kill(Pid::from_raw(self.pid), signal) {
            tracing::debug!(pid = self.pid, %errno, "a process could not be signalled");
        }
    }
}

/// Parses the state and the start time from `/proc/PID/stat`. The command name may contain
/// parentheses.
fn read_stat(stat: &str) -> Option<(&str, u64)> {
    let name_end = stat.rfind(')')?;
    let mut fields = stat.get(name_end + 1..)?.split_ascii_whitespace();

    let state = fields.next()?;
    let start_time = fields.nth(18)?.parse().ok()?;
    Some((state, start_time))
}

#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error("could not open {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not start {bin}")]
    Spawn {
        bin: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not start the manager's unit")]
    Unit(#[from] UnitError),
}

#[derive(Debug)]
pub(super) struct ManagerProcess {
    pub(super) identity: ProcessIdentity,
    /// `None` if an earlier agent or systemd started the process.
    child: Option<Child>,
    unit: Option<Unit>,
    socket: PathBuf,
}

impl ManagerProcess {
    pub(super) async fn find_or_start(
        command: &ManagerCommand,
        log: &mut LogFile,
    ) -> Result<Self, StartError> {
        if let Some(found) = Self::find(command) {
            tracing::info!(
                pid = found.identity.pid,
                "found the manager that an earlier agent started"
            );
            return Ok(found);
        }
        let Some(unit) = &command.unit else { return Self::start(command, log) };

        // The unit appends its output to the same file.
        log.open().map_err(|source| StartError::Open { path: command.log_file.clone(), source })?;
        let pid = unit.start(&command.args()).await?;
        tracing::info!(pid, "started the manager's unit");

        let identity = ProcessIdentity::of(pid).unwrap_or(ProcessIdentity { pid, start_time: 0 });
        Ok(Self::of(identity, None, command))
    }

    /// Returns the process that holds the manager's lock. Only the owner of the state directory can
    /// take that lock.
    pub(super) fn find(command: &ManagerCommand) -> Option<Self> {
        let identity = ProcessIdentity::of_lock_holder(&command.lock)?;
        Some(Self::of(identity, None, command))
    }

    fn of(identity: ProcessIdentity, child: Option<Child>, command: &ManagerCommand) -> Self {
        Self { identity, child, unit: command.unit.clone(), socket: command.socket.clone() }
    }

    fn start(command: &ManagerCommand, log: &mut LogFile) -> Result<Self, StartError> {
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| StartError::Open { path, source }
        };
        let out = log.open().map_err(failed(&command.log_file))?;
        let err = out.try_clone().map_err(failed(&command.log_file))?;
        let lock = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&command.lock);
        let lock = lock.map_err(failed(&command.lock))?;

        let mut process = Command::new(&command.bin);
        process
            .args(command.args())
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(err)
            // systemd's watchdog applies only to the agent.
            .env_remove("NOTIFY_SOCKET")
            .env_remove("WATCHDOG_USEC")
            .env_remove("WATCHDOG_PID");

        let begin = move || -> io::Result<()> {
            nix::unistd::setsid()?;
            // The manager takes this lock when it starts. The lock is taken here already, so that
            // another agent finds the process even if this agent is killed now. `exec` keeps the
            // lock as long as the file stays open.
            fcntl(&lock, FcntlArg::F_SETLK(&WHOLE_FILE))?;
            fcntl(&lock, FcntlArg::F_SETFD(FdFlag::empty()))?;
            Ok(())
        };
        // SAFETY: setsid and fcntl are async-signal-safe and touch no memory of the parent.
        unsafe {
            process.pre_exec(begin);
        }

        let spawn = |source| StartError::Spawn { bin: command.bin.clone(), source };
        let child = process.spawn().map_err(spawn)?;
        let pid = child
            .id()
            .and_then(|pid| i32::try_from(pid).ok())
            .ok_or_else(|| spawn(io::Error::other("the process exited immediately")))?;

        // The child is not reaped yet, so its id cannot have been reused. A zombie gets the start
        // time zero.
        let start_time = ProcessIdentity::of(pid).map_or(0, |identity| identity.start_time);
        let identity = ProcessIdentity { pid, start_time };
        tracing::info!(pid, "started the manager");
        Ok(Self::of(identity, Some(child), command))
    }

    /// Whether another file has taken the place of the program that the process runs.
    pub(super) fn is_program_replaced(&self) -> bool {
        let program = fs::read_link(format!("/proc/{}/exe", self.identity.pid)).unwrap_or_default();
        program
            .to_str()
            .and_then(|path| path.strip_suffix(" (deleted)"))
            .is_some_and(|path| Path::new(path).exists())
    }

    /// Returns at once after the exit, so it is cancel-safe.
    pub(super) async fn wait_for_exit(&mut self) {
        match &mut self.child {
            // `exit_code` gets the same result.
            Some(child) => drop(child.wait().await),
            None => {
                while self.identity.is_alive() {
                    sleep(EXIT_POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Returns the code of the exited process, if it is known. systemd may take seconds to tell it.
    pub(super) async fn exit_code(&mut self) -> Option<i32> {
        match &mut self.child {
            Some(child) => child
                .wait()
                .await
                .inspect_err(|error| tracing::warn!(%error, "could not wait for the manager"))
                .ok()?
                .code(),
            None => self.unit.as_ref()?.exit_code(self.identity.pid).await,
        }
    }

    /// Sends SIGTERM, and SIGKILL after `grace`.
    pub(super) async fn stop(&mut self, grace: Duration) {
        let started_at = Instant::now();
        self.identity.signal(Signal::SIGTERM);
        if timeout(grace, self.wait_for_exit()).await.is_err() {
            tracing::warn!("the manager did not stop in time and is killed");
            self.identity.signal(Signal::SIGKILL);
            self.wait_for_exit().await;
        }

        // systemd ignores a start until it has noticed the exit.
        let code = self.exit_code().await;
        tracing::info!(code, after_ms = started_at.elapsed().as_millis(), "the manager stopped");
        self.remove_socket();
    }

    pub(super) fn remove_socket(&self) {
        // Clients fail faster on a missing socket than on a stale one. After `systemctl restart`
        // the file belongs to the next manager.
        if self.unit.is_none()
            && let Err(error) = swarm_files::remove_if_exists(&self.socket)
        {
            tracing::debug!(%error, "the manager's socket could not be removed");
        }
    }
}

fn lock_holder(lock: &Path) -> Option<i32> {
    let file = match swarm_files::ignore_not_found(File::open(lock)) {
        Ok(file) => file?,
        Err(error) => {
            tracing::warn!(
                %error,
                path = %lock.display(),
                "could not check whether a manager runs"
            );
            return None;
        }
    };

    let mut held = WHOLE_FILE;
    if let Err(errno) = fcntl(&file, FcntlArg::F_GETLK(&mut held)) {
        tracing::warn!(%errno, path = %lock.display(), "could not check whether a manager runs");
        return None;
    }

    // Zero means that no process holds the lock, or a process of another PID namespace. In the
    // second case the new manager refuses to run.
    (held.l_pid != 0).then_some(held.l_pid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_identified_by_id_and_start_time() {
        let own = i32::try_from(std::process::id()).expect("a process id");
        let identity = ProcessIdentity::of(own).expect("this process runs");
        assert!(identity.is_alive());
        assert!(!ProcessIdentity { start_time: identity.start_time + 1, ..identity }.is_alive());
        let stat = "7 (a) b) (c) S 1 7 7 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 4711 1 1";
        assert_eq!(read_stat(stat), Some(("S", 4711)));
        assert_eq!(read_stat("7 (a"), None);
    }
}
