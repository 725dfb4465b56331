//! Runs the manager as a systemd unit of its own.
//!
//! A child process of the agent belongs to the control group of the agent's unit. systemd kills it
//! with that unit, and an upgrade does not restart it.

#![expect(clippy::disallowed_methods, reason = "only root writes these directories")]

use std::{
    ffi::{OsStr, OsString},
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::{process::Command, time::sleep};

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// `ExecMainCode` of a process whose end systemd has not seen.
const RUNNING: i32 = 0;
/// `ExecMainCode` of a process that exited, as opposed to one that a signal killed.
const EXITED: i32 = 1;

/// A unit that runs `swarm-manager @FILE`.
#[derive(Debug, Clone)]
pub struct Unit {
    name: String,
    /// The file with the manager's arguments, one per line.
    args_file: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum UnitError {
    #[error("could not write {path}")]
    Args {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not run systemctl")]
    Run(#[source] io::Error),
    #[error("systemctl {command}: {reason}")]
    Refused { command: String, reason: String },
    #[error("{0} ended at once")]
    Ended(String),
}

impl Unit {
    /// `name` is for example `swarm-manager.service`. The unit reads its arguments from `NAME.args`
    /// in `runtime_dir`.
    #[must_use]
    pub fn new(name: &str, runtime_dir: &Path) -> Self {
        Self { name: name.to_owned(), args_file: runtime_dir.join(format!("{name}.args")) }
    }

    /// Starts the unit and returns the process id of the manager.
    pub(super) async fn start(&self, args: &[OsString]) -> Result<i32, UnitError> {
        let text = args.join(OsStr::new("\n"));
        let directory = self.args_file.parent().unwrap_or(&self.args_file);
        let written = fs::create_dir_all(directory)
            .and_then(|()| fs::write(&self.args_file, text.as_encoded_bytes()));
        written.map_err(|source| UnitError::Args { path: self.args_file.clone(), source })?;

        self.systemctl(&["start"]).await?;
        match self.main_process().await? {
            Some(main) => Ok(main.pid),
            None => Err(UnitError::Ended(self.name.clone())),
        }
    }

    /// Returns the exit code of the unit's process `pid`, which has ended. `None`: a signal killed
    /// it, or the unit runs another process now.
    pub(super) async fn exit_code(&self, pid: i32) -> Option<i32> {
        loop {
            let main = match self.main_process().await {
                Ok(Some(main)) if main.pid == pid => main,
                Ok(Some(_)) => return None,
                // systemd unloads a unit whose process exited with code 0.
                Ok(None) => return Some(0),
                Err(error) => {
                    tracing::warn!(
                        error = swarm_types::error_chain::chain(&error),
                        "could not read the manager's exit code"
                    );
                    return None;
                }
            };

            match main.code {
                // systemd has not recorded the end yet.
                RUNNING => sleep(EXIT_POLL_INTERVAL).await,
                EXITED => return Some(main.status),
                _ => return None,
            }
        }
    }

    async fn main_process(&self) -> Result<Option<MainProcess>, UnitError> {
        let properties =
            self.systemctl(&["show", "--property=ExecMainPID,ExecMainCode,ExecMainStatus"]).await?;
        Ok(MainProcess::parse(&properties))
    }

    /// Has no time limit, because a start waits for other units while the host boots.
    async fn systemctl(&self, args: &[&str]) -> Result<String, UnitError> {
        let mut command = Command::new("systemctl");
        command.args(args).arg(&self.name).stdin(Stdio::null()).kill_on_drop(true);
        let output = command.output().await.map_err(UnitError::Run)?;

        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let reason = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(UnitError::Refused { command: format!("{} {}", args.join(" "), self.name), reason })
    }
}

/// The current or the last process of a unit.
#[derive(Debug, PartialEq, Eq)]
struct MainProcess {
    pid: i32,
    code: i32,
    status: i32,
}

impl MainProcess {
    /// Returns `None` for a unit that systemd has unloaded. It shows the process id 0 for that.
    fn parse(properties: &str) -> Option<Self> {
        let value = |key: &str| -> Option<i32> {
            properties
                .lines()
                .find_map(|line| line.strip_prefix(key)?.strip_prefix('=')?.parse().ok())
        };

        let pid = value("ExecMainPID").filter(|pid| *pid > 0)?;
        Some(Self { pid, code: value("ExecMainCode")?, status: value("ExecMainStatus")? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unloaded_unit_has_no_process() {
        let failed = MainProcess::parse("ExecMainPID=41\nExecMainCode=1\nExecMainStatus=3\n");
        let unloaded = MainProcess::parse("ExecMainPID=0\nExecMainCode=0\nExecMainStatus=0\n");

        assert_eq!(failed, Some(MainProcess { pid: 41, code: EXITED, status: 3 }));
        assert_eq!(unloaded, None);
    }

    /// SELinux denies systemd the files in `/var/lib`, and the unit would then never start.
    #[test]
    fn systemd_itself_opens_no_file_for_a_service() {
        let agent = include_str!("../../../../packaging/systemd/swarm-agent.service");
        let manager = include_str!("../../../../packaging/systemd/swarm-manager.service");

        let opened: Vec<_> = (agent.lines().chain(manager.lines()))
            .filter(|line| line.starts_with("Standard") && line.contains(":/"))
            .collect();

        assert_eq!(opened, [""; 0]);
    }
}
