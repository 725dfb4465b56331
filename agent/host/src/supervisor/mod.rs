//! Starts, monitors, restarts and stops the local manager process. The node loop decides whether a
//! manager should run.
//!
//! At most one manager runs per state directory. The manager outlives the agent, and the next agent
//! adopts it. After an upgrade, that agent restarts it as soon as the other managers can do without
//! it.

mod process;
mod replacement;
mod unit;

pub use process::{MANAGER, MANAGER_LOCK};
pub use unit::Unit;

use crate::{
    helpers::LogFile,
    logging::{LogFormat, LogLevel},
    manager_socket::{self, ManagerCallError},
    membership::UnlockError,
    watch_ext::send_if_changed,
};
use http::Method;
use process::ManagerProcess;
use replacement::Replacement;
use std::{path::PathBuf, time::Duration};
use swarm_backend::Endpoint;
use swarm_protocol::{
    EXIT_NOT_MEMBER, ManagerAddresses, ManagerPhase, ManagerStatus, UnlockRequest, calls,
};
use swarm_types::{Backoff, Node, NodeId, Reachability};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

/// Pauses before a restart.
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
/// A run of this length resets the back-off.
const STABLE_AFTER: Duration = Duration::from_secs(30);
const POLL_INTERVAL_STARTING: Duration = Duration::from_millis(50);
const POLL_INTERVAL_READY: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// A status holds the cluster object and one line per manager.
const STATUS_BYTES_MAX: usize = 4 << 20;
/// Each node takes a few kilobytes.
const NODES_BYTES_MAX: usize = 64 << 20;
/// Leaving the Raft membership needs a quorum.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug, Clone)]
pub struct ManagerCommand {
    /// The systemd unit that runs the manager. `None`: the agent runs it itself.
    pub unit: Option<Unit>,
    /// Unused with a systemd unit, which names its own binary.
    pub bin: PathBuf,
    pub state_dir: PathBuf,
    pub certificates: PathBuf,
    pub socket: PathBuf,
    /// The file that the manager process holds locked: the socket's path with the extension `lock`.
    pub lock: PathBuf,
    pub log_file: PathBuf,
    pub addresses: ManagerAddresses,
    pub log_level: LogLevel,
    pub log_format: LogFormat,
    pub start: StartMode,
}

/// A manager that already has Raft state ignores the start mode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartMode {
    /// Creates the cluster that this file describes.
    Init(PathBuf),
    /// Joins the managers at these addresses.
    Join(Vec<String>),
}

impl ManagerCommand {
    fn args(&self) -> Vec<std::ffi::OsString> {
        let mut args: Vec<std::ffi::OsString> = vec![
            "--state-dir".into(),
            self.state_dir.clone().into(),
            "--certs".into(),
            self.certificates.clone().into(),
            "--socket".into(),
            self.socket.clone().into(),
            "--listen-addr".into(),
            self.addresses.listen.clone().into(),
            "--advertise-addr".into(),
            self.addresses.advertise.clone().into(),
            "--log-level".into(),
            self.log_level.as_str().into(),
            "--log-format".into(),
            self.log_format.as_str().into(),
        ];

        match &self.start {
            StartMode::Init(file) => args.extend(["--init".into(), file.clone().into()]),
            StartMode::Join(managers) if managers.is_empty() => {}
            StartMode::Join(managers) => args.extend(["--join".into(), managers.join(",").into()]),
        }
        args
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum ManagerState {
    Starting,
    /// The manager waits for the unlock key.
    Locked,
    Ready(Box<ManagerStatus>),
    /// The manager exited, failed to start, or reports an error. The supervisor restarts it after
    /// an exit.
    Failed(String),
    /// The manager was removed from the Raft membership. The supervisor does not restart it.
    NotMember,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopMode {
    StopManager,
    /// The next agent adopts the running manager.
    KeepManager,
}

#[derive(Debug)]
pub struct Supervisor {
    pub command: ManagerCommand,
    /// Replaces the addresses in `command`.
    pub addresses_rx: watch::Receiver<ManagerAddresses>,
    pub state: watch::Sender<ManagerState>,
    /// `Some` stops the supervisor. Dropping the sender acts like [`StopMode::KeepManager`].
    pub stop: watch::Receiver<Option<StopMode>>,
}

impl Supervisor {
    /// Runs until it is stopped or the manager is removed from the Raft membership.
    pub async fn run(mut self) {
        let mut backoff = RESTART_BACKOFF;
        loop {
            let started_at = Instant::now();
            match self.run_once().await {
                RunOutcome::Stopped => return,
                RunOutcome::Restarted => drop(self.state.send_replace(ManagerState::Starting)),
                RunOutcome::NotMember => {
                    tracing::info!("the manager of this host was removed from the Raft membership");
                    self.state.send_replace(ManagerState::NotMember);
                    return;
                }
                RunOutcome::Failed(error) => {
                    tracing::error!(%error, "the manager failed");
                    self.state.send_replace(ManagerState::Failed(error));
                }
            }

            if started_at.elapsed() >= STABLE_AFTER {
                backoff.reset();
            }
            // Both are cancel-safe.
            tokio::select! {
                _ = stop_requested(&mut self.stop) => return,
                () = sleep(backoff.next_delay()) => {}
            }
        }
    }

    async fn run_once(&mut self) -> RunOutcome {
        self.command.addresses = self.addresses_rx.borrow_and_update().clone();
        let mut stop = self.stop.clone();
        let mut log = LogFile::new(&self.command.log_file);
        let mut process = match ManagerProcess::find_or_start(&self.command, &mut log).await {
            Ok(process) => process,
            Err(error) => return RunOutcome::Failed(swarm_types::error_chain::chain(&error)),
        };

        let mut poll_at = Instant::now();
        let mut silent_since = None;
        let mut replacement = Replacement::of(&process);
        loop {
            // All are cancel-safe.
            tokio::select! {
                mode = stop_requested(&mut stop) => {
                    if mode == StopMode::StopManager {
                        process.stop(STOP_TIMEOUT).await;
                    }
                    return RunOutcome::Stopped;
                }
                () = process.wait_for_exit() => {
                    process.remove_socket();
                    return match process.exit_code().await {
                        Some(code) if code == i32::from(EXIT_NOT_MEMBER) => RunOutcome::NotMember,
                        Some(code) => {
                            let what = format!("the manager ended with exit code {code}");
                            RunOutcome::Failed(with_log(what, &log))
                        }
                        None => {
                            let what = "the manager was ended by a signal".to_owned();
                            RunOutcome::Failed(with_log(what, &log))
                        }
                    };
                }
                Ok(()) = self.addresses_rx.changed() => {
                    self.command.addresses = self.addresses_rx.borrow_and_update().clone();
                    poll_at = Instant::now();
                }
                () = sleep_until(poll_at) => {
                    let sent_at = Instant::now();
                    let status = status(&self.command.socket).await;
                    let is_silent = status.is_none() && sent_at.elapsed() >= STATUS_TIMEOUT;
                    if !is_silent {
                        silent_since = None;
                    } else if silent_since
                        .is_none_or(|since: Instant| process.identity.is_starved(since.elapsed()))
                    {
                        // The manager keeps its state. The first timeout may only mean that the
                        // agent itself was starved.
                        silent_since.get_or_insert(sent_at);
                        continue;
                    }

                    if !self.update_addresses(status.as_ref()).await {
                        tracing::info!("restarting the manager with its new addresses");
                        process.stop(STOP_TIMEOUT).await;
                        return RunOutcome::Restarted;
                    }

                    if let (Some(replacement), Some(status)) = (&mut replacement, &status)
                        && replacement.is_due(&self.command.socket, status).await
                    {
                        tracing::info!("restarting the manager to run the installed build");
                        process.stop(STOP_TIMEOUT).await;
                        return RunOutcome::Restarted;
                    }

                    let is_settled = self.publish_status(status);
                    log.rotate_if_large();
                    let interval =
                        if is_settled { POLL_INTERVAL_READY } else { POLL_INTERVAL_STARTING };
                    poll_at = Instant::now() + interval;
                }
            }
        }
    }

    /// Sends the desired addresses to a manager that has other ones. Returns `false` if only a
    /// restart can apply them.
    async fn update_addresses(&self, status: Option<&ManagerStatus>) -> bool {
        let Some(ManagerStatus { addresses: Some(observed), state, .. }) = status else {
            return true;
        };

        let desired = &self.command.addresses;
        let joins_with_old_address =
            *state == ManagerPhase::Joining && observed.advertise != desired.advertise;
        if observed.listen != desired.listen || joins_with_old_address {
            return false;
        }

        if observed != desired {
            let endpoint = Endpoint::Unix(self.command.socket.clone());
            let response = manager_socket::call::<calls::SetAddresses>(
                &endpoint,
                desired,
                STATUS_TIMEOUT,
                STATUS_BYTES_MAX,
            )
            .await;
            if let Err(ManagerCallError::NoResponse(error)) = response {
                tracing::warn!(
                    %error,
                    "could not send the addresses of this host to the manager; retrying"
                );
            }
        }
        true
    }

    /// Publishes the manager's state. Returns whether the manager is ready or locked.
    fn publish_status(&self, status: Option<ManagerStatus>) -> bool {
        let state = match status {
            Some(status) => match status.state {
                ManagerPhase::Ready => ManagerState::Ready(Box::new(status)),
                ManagerPhase::Locked => ManagerState::Locked,
                ManagerPhase::Starting | ManagerPhase::Joining => ManagerState::Starting,
                ManagerPhase::Error => ManagerState::Failed(status.error),
            },
            // A failure stays visible until the manager reports another state.
            None => match &*self.state.borrow() {
                ManagerState::Failed(error) => ManagerState::Failed(error.clone()),
                _ => ManagerState::Starting,
            },
        };

        let is_settled = matches!(state, ManagerState::Ready(_) | ManagerState::Locked);
        send_if_changed(&self.state, state);
        is_settled
    }
}

/// Cancel-safe.
async fn stop_requested(stop: &mut watch::Receiver<Option<StopMode>>) -> StopMode {
    stop.wait_for(Option::is_some)
        .await
        .map_or(StopMode::KeepManager, |mode| mode.unwrap_or(StopMode::KeepManager))
}

enum RunOutcome {
    /// The supervisor stopped the manager to start it with new addresses or from a new build.
    Restarted,
    Stopped,
    NotMember,
    Failed(String),
}

fn with_log(what: String, log: &LogFile) -> String {
    match log.last_line() {
        Some(line) => format!("{what}: {line}"),
        None => what,
    }
}

/// Returns `None` if the manager does not respond.
pub async fn status(socket: &std::path::Path) -> Option<ManagerStatus> {
    let endpoint = Endpoint::Unix(socket.to_owned());
    let result = manager_socket::call::<calls::GetManagerStatus>(
        &endpoint,
        &(),
        STATUS_TIMEOUT,
        STATUS_BYTES_MAX,
    )
    .await;

    match result {
        Ok(status) => Some(status),
        Err(ManagerCallError::NoResponse(error)) => {
            tracing::trace!(%error, "the manager does not respond");
            None
        }
        Err(error) => {
            tracing::warn!(%error, "the manager's status cannot be read");
            None
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ManagerCounts {
    /// Whether the local manager is among the reachable ones.
    pub is_active: bool,
    pub reachable: u64,
    pub unreachable: u64,
}

/// Returns `None` if the local manager does not respond.
pub async fn count_managers(socket: &std::path::Path, local_id: NodeId) -> Option<ManagerCounts> {
    let endpoint = Endpoint::Unix(socket.to_owned());
    let response =
        swarm_backend::fetch(&endpoint, Method::GET, "/nodes", STATUS_TIMEOUT, NODES_BYTES_MAX)
            .await
            .ok()?;
    let nodes: Vec<Node> = serde_json::from_slice(&response.body).ok()?;

    let mut counts = ManagerCounts::default();
    for node in &nodes {
        match node.manager_status.as_ref().map(|status| status.reachability) {
            Some(Reachability::Reachable) => {
                counts.reachable += 1;
                counts.is_active |= node.id == local_id;
            }
            Some(Reachability::Unreachable) => counts.unreachable += 1,
            Some(Reachability::Unknown) | None => {}
        }
    }
    Some(counts)
}

/// Makes the manager leave the Raft membership, so that the others keep their quorum. This fails
/// for the last manager and without a leader. A failure is only logged, because the node leaves
/// anyway.
pub async fn leave_raft(socket: &std::path::Path) {
    let endpoint = Endpoint::Unix(socket.to_owned());
    let result = manager_socket::call::<calls::RemoveOwnMember>(
        &endpoint,
        &(),
        LEAVE_TIMEOUT,
        STATUS_BYTES_MAX,
    )
    .await;

    match result {
        Ok(()) => {}
        Err(ManagerCallError::Refused(response)) => {
            let reason = String::from_utf8_lossy(&response.body).into_owned();
            tracing::warn!(
                status = %response.status,
                reason,
                "this manager could not leave the Raft membership"
            );
        }
        Err(error) => tracing::warn!(%error, "this manager could not leave the Raft membership"),
    }
}

pub async fn unlock(socket: &std::path::Path, key: &str) -> Result<(), UnlockError> {
    let endpoint = Endpoint::Unix(socket.to_owned());
    let request = UnlockRequest { unlock_key: key.to_owned() };
    let result = manager_socket::call::<calls::UnlockManager>(
        &endpoint,
        &request,
        UNLOCK_TIMEOUT,
        STATUS_BYTES_MAX,
    )
    .await;

    result.map_err(|error| match error {
        ManagerCallError::Refused(response) => UnlockError::Refused {
            status: response.status.as_u16(),
            message: String::from_utf8_lossy(&response.body).into_owned(),
        },
        error => UnlockError::Unavailable(swarm_types::error_chain::chain(&error)),
    })
}

/// Makes the manager reload the node's certificate. A manager that is down reads it when it starts.
pub async fn certificates_changed(socket: &std::path::Path) {
    let endpoint = Endpoint::Unix(socket.to_owned());
    let result = manager_socket::call::<calls::ReloadCertificates>(
        &endpoint,
        &(),
        STATUS_TIMEOUT,
        STATUS_BYTES_MAX,
    )
    .await;

    match result {
        Ok(()) => {}
        Err(ManagerCallError::Refused(response)) => {
            tracing::warn!(status = %response.status, "the manager rejected the new certificate")
        }
        Err(error) => {
            tracing::debug!(%error, "could not notify the manager of the new certificate")
        }
    }
}

/// Stops a manager that a previous agent left running, if there is one.
pub async fn stop_orphan(command: &ManagerCommand) {
    if let Some(mut process) = ManagerProcess::find(command) {
        tracing::info!("stopping a manager that a previous agent left running");
        process.stop(STOP_TIMEOUT).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::signal::Signal;

    /// A busy loop stands in for a manager that waits for the CPU.
    #[tokio::test(start_paused = true)]
    async fn a_silent_manager_stays_ready_only_while_it_is_starved() {
        let dir = tempfile::tempdir().unwrap();
        let [bin, socket, lock, log_file] =
            ["manager", "socket", "lock", "log"].map(|name| dir.path().join(name));
        // A file that this process has open for writing during another test's fork cannot be run.
        let script = r#"printf '#!/bin/sh\necho >"$0.runs"; while [ -e "$0" ]; do :; done' >"$0"; chmod +x "$0""#;
        assert!(
            std::process::Command::new("sh")
                .args(["-c", script])
                .arg(&bin)
                .status()
                .unwrap()
                .success()
        );
        let _listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let addresses = ManagerAddresses::default();
        let (_addresses_tx, addresses_rx) = watch::channel(addresses.clone());
        let (_stop_tx, stop) = watch::channel(None);
        let (state, mut state_rx) = watch::channel(ManagerState::Ready(Box::default()));
        let command = ManagerCommand {
            unit: None,
            bin,
            state_dir: PathBuf::new(),
            certificates: PathBuf::new(),
            socket,
            lock,
            log_file,
            addresses,
            log_level: LogLevel::Info,
            log_format: LogFormat::Text,
            start: StartMode::Join(Vec::new()),
        };
        let process = ManagerProcess::find_or_start(&command, &mut LogFile::new(&command.log_file))
            .await
            .unwrap()
            .identity;
        while !dir.path().join("manager.runs").exists() {
            assert!(process.is_alive());
        }
        let checks = async {
            sleep(10 * STATUS_TIMEOUT).await;
            assert!(!state_rx.has_changed().unwrap());
            process.signal(Signal::SIGSTOP);
            while process.is_starved(Duration::ZERO) {}
            let changed = tokio::time::timeout(3 * STATUS_TIMEOUT, state_rx.changed()).await;
            process.signal(Signal::SIGKILL);
            changed.unwrap().unwrap();
        };
        tokio::select! {
            () = Supervisor { command, addresses_rx, state, stop }.run() => unreachable!("nothing stops the supervisor"),
            () = checks => {}
        }
    }
}
