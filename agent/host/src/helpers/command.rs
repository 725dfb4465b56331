//! Builds the command that starts a helper, and detaches the process as far as its lifetime needs.

use super::{Helper, HelperError, Lifetime, Program};
use std::{
    io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
};

/// Refers to the running program, even after an upgrade has replaced or removed its file.
const RUNNING_AGENT: &str = "/proc/self/exe";
/// systemd's watchdog applies only to the agent.
const WATCHDOG_VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

impl Helper {
    /// Returns `swarm-agent NAME` in the build of the running agent. The caller adds the arguments
    /// and the standard streams.
    pub fn command(&self) -> Command {
        let mut command = self.command_for(Path::new(RUNNING_AGENT));
        command.arg0("swarm-agent");
        command
    }

    /// Like [`Self::command`], but runs the file `program`.
    pub fn command_for(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        if let Program::Agent(_) = self.program {
            command.arg(self.name);
        }

        match self.lifetime {
            // Ctrl-C in the agent's terminal must not end the helper.
            Lifetime::EndsWithAgent | Lifetime::UntilAgentReturns => {
                command.process_group(0);
            }
            // The helper is a daemon of its own.
            Lifetime::OutlivesAgent => {
                for variable in WATCHDOG_VARIABLES {
                    command.env_remove(variable);
                }
                // SAFETY: setsid is async-signal-safe and touches no memory of the parent.
                unsafe { command.pre_exec(|| Ok(nix::unistd::setsid().map(drop)?)) };
            }
        }
        command
    }
}

/// Returns the path of the agent's file, or of the running program if that file is gone.
#[expect(clippy::disallowed_methods, reason = "these files are the kernel's")]
pub fn installed_agent() -> PathBuf {
    match std::env::current_exe() {
        Ok(path) if path.exists() => path,
        _ => RUNNING_AGENT.into(),
    }
}

/// Runs the work of a helper's main function on the calling thread.
pub fn block_on(work: impl Future<Output = io::Result<()>>) -> Result<(), HelperError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(work)?)
}
