//! Observes, awaits and ends a process that need not be a child of this agent.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's")]

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// The interval between checks of a process that is about to exit.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A process in an endless loop looks like a starved one, so the agent gives up after this time.
const STARVATION_MAX: Duration = Duration::from_secs(600);

/// Identifies a process even if its id is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process {
    pid: i32,
    /// In clock ticks since boot.
    start_time: u64,
}

impl Process {
    /// Returns `None` if the process does not exist or is a zombie.
    pub(super) fn of(pid: i32) -> Option<Self> {
        let Stat { state, start_time, .. } = Stat::read(pid)?;
        let has_exited = matches!(state, 'Z' | 'X');
        if has_exited { None } else { Some(Self { pid, start_time }) }
    }

    /// Identifies a process that has just started, and may already have exited.
    pub fn started(pid: i32) -> Self {
        Self::of(pid).unwrap_or(Self { pid, start_time: 0 })
    }

    pub fn start_time(&self) -> u64 {
        self.start_time
    }

    pub fn pid(&self) -> i32 {
        self.pid
    }

    pub(super) fn proc_dir(&self) -> PathBuf {
        format!("/proc/{}", self.pid).into()
    }

    pub(crate) fn is_alive(&self) -> bool {
        Self::of(self.pid) == Some(*self)
    }

    pub(super) fn is_own_child(&self) -> bool {
        Stat::read(self.pid).is_some_and(|stat| stat.parent == std::process::id())
    }

    /// Whether a signal such as SIGSTOP holds the process.
    pub fn is_suspended(&self) -> bool {
        Stat::read(self.pid).is_some_and(|stat| stat.state == 'T')
    }

    /// Whether another file has taken the place of the program that the process runs.
    pub(crate) fn is_program_replaced(&self) -> bool {
        let program = fs::read_link(self.proc_dir().join("exe")).unwrap_or_default();
        program
            .to_str()
            .and_then(|path| path.strip_suffix(" (deleted)"))
            .is_some_and(|path| Path::new(path).exists())
    }

    /// Whether a process that has been silent for `silence` only lacks CPU time or waits for its
    /// disk. It then has not failed.
    pub fn is_starved(&self, silence: Duration) -> bool {
        silence < STARVATION_MAX && swarm_backend::waits_for_cpu_or_disk(&self.proc_dir())
    }

    pub fn signal(&self, signal: Signal) {
        if !self.is_alive() {
            return;
        }

        if let Err(errno) = kill(Pid::from_raw(self.pid), signal) {
            tracing::debug!(pid = self.pid, %errno, "a process could not be signalled");
        }
    }

    /// Polls, because the agent cannot `wait` for a process that is not its child. Cancel-safe.
    pub(crate) async fn wait_for_exit(&self, poll_interval: Duration) {
        while self.is_alive() {
            sleep(poll_interval).await;
        }
    }
}

/// Sends SIGTERM, and SIGKILL after `grace`. Then waits for another `grace` at most.
pub async fn end_processes(processes: &[Process], grace: Duration) {
    let were_killed = terminate(processes, grace, wait_for_exits(processes)).await;
    if were_killed {
        // A process that waits for a broken disk outlasts even SIGKILL.
        timeout(grace, wait_for_exits(processes)).await.ok();
    }
}

/// Sends SIGTERM, and SIGKILL unless `exit` completes within `grace`. Returns whether it has sent
/// SIGKILL.
pub(crate) async fn terminate(
    processes: &[Process],
    grace: Duration,
    exit: impl Future<Output = ()>,
) -> bool {
    processes.iter().for_each(|process| process.signal(Signal::SIGTERM));
    if timeout(grace, exit).await.is_ok() {
        return false;
    }

    processes.iter().for_each(|process| process.signal(Signal::SIGKILL));
    true
}

pub(super) async fn wait_for_exits(processes: &[Process]) {
    for process in processes {
        process.wait_for_exit(EXIT_POLL_INTERVAL).await;
    }
}

/// Fields of `/proc/PID/stat`.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    state: char,
    parent: u32,
    start_time: u64,
}

impl Stat {
    fn read(pid: i32) -> Option<Self> {
        Self::parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        // The command name may contain parentheses.
        let (_, fields) = text.rsplit_once(')')?;
        let mut fields = fields.split_ascii_whitespace();

        let state = fields.next()?.parse().ok()?;
        let parent = fields.next()?.parse().ok()?;
        let start_time = fields.nth(17)?.parse().ok()?;
        Some(Self { state, parent, start_time })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_identified_by_id_and_start_time() {
        let own = i32::try_from(std::process::id()).expect("a process id");
        let identity = Process::of(own).expect("this process runs");
        assert!(identity.is_alive());
        assert!(!Process { start_time: identity.start_time + 1, ..identity }.is_alive());
        let stat = "7 (a) b) (c) S 1 7 7 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 4711 1 1";
        assert_eq!(Stat::parse(stat), Some(Stat { state: 'S', parent: 1, start_time: 4711 }));
        assert_eq!(Stat::parse("7 (a"), None);
    }
}
