//! Finds processes through /proc, and signals them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::wait;

/// A process as seen from outside the hosts.
#[derive(Debug, Clone)]
pub struct Process {
    /// Process id in the machine's own namespace.
    pub pid: u32,
    /// The parent's id, or 0 if the parent is outside this PID namespace.
    pub parent: u32,
    /// The executable; `None` for kernel threads and exiting processes.
    pub exe: Option<PathBuf>,
    /// The command line, including `argv[0]`.
    pub args: Vec<String>,
    pub zombie: bool,
    /// The inode number of the PID namespace, which identifies the host. Containers have their own.
    pub(crate) pid_namespace: Option<u64>,
}

impl Process {
    /// The file name of the executable, also after an upgrade has replaced it.
    #[must_use]
    pub fn program(&self) -> &str {
        self.exe
            .as_deref()
            .and_then(Path::file_name)
            .and_then(|name| name.to_str())
            .unwrap_or_default()
            .trim_end_matches(" (deleted)")
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        // nsenter stops when its child stops. Until it continues too, it reaps no child, and the
        // host cannot be switched off.
        let parent = self.status_field("PPid");
        send(self.pid, signal)?;
        if signal == Signal::SIGCONT {
            // The process may have outlived its parent.
            drop(parent.and_then(|parent| send(parent.parse()?, signal)));
        }
        Ok(())
    }

    /// Sends SIGKILL and waits up to ten seconds until the process is gone. Succeeds if it has
    /// already exited.
    pub fn kill(&self) -> Result<()> {
        match kill(to_pid(self.pid), Signal::SIGKILL) {
            Ok(()) | Err(nix::errno::Errno::ESRCH) => {}
            Err(error) => {
                return Err(error).with_context(|| format!("could not kill process {}", self.pid));
            }
        }
        wait_for_exit(self.pid, Duration::from_secs(10))
    }

    /// Returns a field of `/proc/PID/status`, such as `Uid`.
    pub fn status_field(&self, name: &str) -> Result<String> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid))?;
        let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        Ok(value.with_context(|| format!("process {} has no {name}", self.pid))?.trim().to_owned())
    }

    /// Lists the threads. Each one has its own user and capabilities.
    pub fn threads(&self) -> Result<Vec<Self>> {
        let entries = fs::read_dir(format!("/proc/{}/task", self.pid))?;
        entries
            .map(|entry| {
                Ok(Self { pid: entry?.file_name().to_string_lossy().parse()?, ..self.clone() })
            })
            .collect()
    }

    /// Whether the process runs: it exists and is no zombie.
    #[must_use]
    pub fn alive(&self) -> bool {
        read(self.pid).is_some_and(|process| !process.zombie)
    }
}

pub(crate) fn send(pid: u32, signal: Signal) -> Result<()> {
    kill(to_pid(pid), signal).with_context(|| format!("could not send {signal} to process {pid}"))
}

/// Waits until a process has exited. It may still be a zombie.
pub(crate) fn wait_for_exit(pid: u32, timeout: Duration) -> Result<()> {
    wait::until(&format!("end of process {pid}"), timeout, || {
        let left = read(pid).filter(|process| !process.zombie);
        ensure!(left.is_none(), "the process still runs");
        Ok(())
    })
}

/// Lists all processes of the machine. A process that exits during the scan may be missing.
pub(crate) fn all() -> Vec<Process> {
    let Ok(entries) = fs::read_dir("/proc") else {
        return Vec::new();
    };
    entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter_map(read)
        .collect()
}

pub(crate) fn children(pid: u32) -> Vec<Process> {
    let mut found = all();
    found.retain(|process| process.parent == pid);
    found
}

/// Kills a process and its descendants, ignoring those that have already exited.
pub(crate) fn kill_tree(pid: u32) {
    for child in children(pid) {
        kill_tree(child.pid);
    }
    let _ = kill(to_pid(pid), Signal::SIGKILL);
}

pub(crate) fn pid_namespace(pid: u32) -> Option<u64> {
    let link = fs::read_link(format!("/proc/{pid}/ns/pid")).ok()?;
    // The link reads `pid:[4026531836]`.
    let digits = link.to_str()?.strip_prefix("pid:[")?.strip_suffix(']')?;
    digits.parse().ok()
}

fn read(pid: u32) -> Option<Process> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The process name is in parentheses and may itself contain spaces and parentheses.
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
    let state = fields.next()?;
    let parent = fields.next()?.parse().ok()?;
    let cmdline = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let args = cmdline
        .split(|byte| *byte == 0)
        .filter(|word| !word.is_empty())
        .map(|word| String::from_utf8_lossy(word).into_owned())
        .collect();
    Some(Process {
        pid,
        parent,
        exe: fs::read_link(format!("/proc/{pid}/exe")).ok(),
        args,
        zombie: matches!(state, "Z" | "X"),
        pid_namespace: pid_namespace(pid),
    })
}

fn to_pid(pid: u32) -> Pid {
    Pid::from_raw(i32::try_from(pid).expect("process ids are below 2^22"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_process_is_read_from_proc() {
        let own = read(std::process::id()).unwrap();
        assert_eq!(own.exe, std::env::current_exe().ok());
        assert!(own.alive());
        assert_eq!(own.pid_namespace, pid_namespace(own.pid));
    }

    #[test]
    fn a_tree_is_killed_with_its_leaves() {
        let mut child =
            std::process::Command::new("sh").args(["-c", "sleep 1000; true"]).spawn().unwrap();
        let leaf = wait::until("a leaf", Duration::from_secs(10), || {
            let leaves = children(child.id());
            ensure!(leaves.len() == 1, "{leaves:?}");
            Ok(leaves[0].pid)
        })
        .unwrap();
        kill_tree(child.id());
        child.wait().unwrap();
        wait_for_exit(leaf, Duration::from_secs(10)).unwrap();
    }
}
