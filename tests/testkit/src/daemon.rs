//! Locates our binaries, starts daemons on a host and reads their logs.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

use crate::process::{self, Process};

/// Returns the directory with `swarm`, `swarm-agent` and `swarm-manager`: `SWARM_BIN_DIR`, or else
/// the build directory of the running binary. Fails if they are not built.
pub fn bin_dir() -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os("SWARM_BIN_DIR") {
        return Ok(dir.into());
    }
    let own = std::env::current_exe().context("the running program has no path")?;
    own.ancestors()
        .skip(1)
        .take(3)
        .find(|dir| dir.join("swarm-agent").exists())
        .map(Path::to_owned)
        .context("swarm-agent is not built: `cargo build --workspace`")
}

/// Starts a background process in its own session, with no input and its output appended to `log`.
///
/// The kernel divides CPU time among sessions first, see sched(7). In the session of the tests, all
/// agents together would get the share of one container, and miss their deadlines.
pub(crate) fn spawn_daemon(mut command: Command, log: &Path) -> Result<Child> {
    let file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(log)
        .with_context(|| format!("could not open {}", log.display()))?;
    // SAFETY: `setsid` is async-signal-safe, and the closure allocates nothing.
    unsafe { command.pre_exec(|| Ok(nix::unistd::setsid().map(drop)?)) };
    command.stdin(Stdio::null()).stdout(File::try_clone(&file)?).stderr(file);
    command.spawn().with_context(|| format!("could not start {:?}", command.get_program()))
}

/// Finds the process that `nsenter` started inside a host.
pub(crate) fn find_in_host(child: &Child, program: &OsStr) -> Result<Process> {
    let children = process::children(child.id());
    let found = children.iter().find(|process| OsStr::new(process.program()) == program);
    found.cloned().with_context(|| format!("no {program:?} among {children:?}"))
}

/// Returns the last lines of a log, for failure messages.
pub(crate) fn tail(path: &Path, lines: usize) -> String {
    let bytes = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    // dockerd logs every state change of its connection to containerd, which is noise here.
    let is_relevant = |line: &&str| !line.contains("msg=\"[core] ");
    let all: Vec<_> = text.lines().filter(is_relevant).collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}
