//! Spawns the manager process, or finds a running one through its lock file.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::{
    ManagerCommand,
    unit::{Unit, UnitError},
};
use crate::helpers::{
    Helper, Lifetime, Locator, LogFile, Process, Program, Starter, lock_before_exec, terminate,
};
use std::{
    io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    time::Instant,
};

/// The supervisor starts and replaces the manager, directly or through a systemd unit.
pub const MANAGER: Helper = Helper {
    name: "manager",
    program: Program::Separate,
    starter: Starter::Module,
    lifetime: Lifetime::OutlivesAgent,
    locator: Locator::Lock(MANAGER_LOCK),
};

/// The file in the state directory that a running manager holds locked.
pub const MANAGER_LOCK: &str = "manager.lock";
/// The supervisor polls for as long as an adopted manager runs.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);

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
    pub(super) identity: Process,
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
                pid = found.identity.pid(),
                "found the manager that an earlier agent started"
            );
            return Ok(found);
        }
        let Some(unit) = &command.unit else { return Self::start(command, log) };

        // The unit appends its output to the same file.
        log.open().map_err(|source| StartError::Open { path: command.log_file.clone(), source })?;
        let pid = unit.start(&command.args()).await?;
        tracing::info!(pid, "started the manager's unit");

        Ok(Self::of(Process::started(pid), None, command))
    }

    pub(super) fn find(command: &ManagerCommand) -> Option<Self> {
        let identity = MANAGER.find_lock_holder(&command.lock)?;
        Some(Self::of(identity, None, command))
    }

    fn of(identity: Process, child: Option<Child>, command: &ManagerCommand) -> Self {
        Self { identity, child, unit: command.unit.clone(), socket: command.socket.clone() }
    }

    fn start(command: &ManagerCommand, log: &mut LogFile) -> Result<Self, StartError> {
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| StartError::Open { path, source }
        };
        let out = log.open().map_err(failed(&command.log_file))?;
        let err = out.try_clone().map_err(failed(&command.log_file))?;

        let mut process = MANAGER.command_for(&command.bin);
        process.args(command.args()).stdin(Stdio::null()).stdout(out).stderr(err);
        lock_before_exec(&mut process, &command.lock).map_err(failed(&command.lock))?;

        let spawn = |source| StartError::Spawn { bin: command.bin.clone(), source };
        let child = Command::from(process).spawn().map_err(spawn)?;
        let pid = child
            .id()
            .and_then(|pid| i32::try_from(pid).ok())
            .ok_or_else(|| spawn(io::Error::other("the process exited immediately")))?;

        // The child is not reaped yet, so its id cannot have been reused.
        let identity = Process::started(pid);
        tracing::info!(pid, "started the manager");
        Ok(Self::of(identity, Some(child), command))
    }

    /// Returns at once after the exit, so it is cancel-safe.
    pub(super) async fn wait_for_exit(&mut self) {
        match &mut self.child {
            // `exit_code` gets the same result.
            Some(child) => drop(child.wait().await),
            None => self.identity.wait_for_exit(EXIT_POLL_INTERVAL).await,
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
            None => self.unit.as_ref()?.exit_code(self.identity.pid()).await,
        }
    }

    /// Sends SIGTERM, and SIGKILL after `grace`.
    pub(super) async fn stop(&mut self, grace: Duration) {
        let started_at = Instant::now();
        let was_killed = terminate(&[self.identity], grace, self.wait_for_exit()).await;
        if was_killed {
            tracing::warn!("the manager did not stop in time and is killed");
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
