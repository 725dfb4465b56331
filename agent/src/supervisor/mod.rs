//! The manager process of this host: starting, watching, finding again, stopping.
//!
//! What always holds: at most one manager runs on a state folder. The manager outlives the agent, and the next agent finds it. The
//! supervisor does not decide whether there is to be a manager: the node loop does.

mod log_file;
mod process;
mod unit;

pub use unit::Unit;

use crate::{
    backend::{self, Endpoint},
    config::{LogFormat, LogLevel},
    membership::UnlockError,
    watch_ext::send_if_changed,
};
use http::Method;
use log_file::LogFile;
use process::{ManagerProcess, StartError};
use std::{path::PathBuf, time::Duration};
use swarm_protocol::{EXIT_NOT_MEMBER, ManagerPhase, ManagerStatus, UnlockRequest, paths};
use swarm_types::{Backoff, Node, NodeId, Reachability};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

/// What the manager gets in its environment unless the agent has one of that name: how many freed pieces of each size a thread of
/// glibc's allocator keeps for itself. Its default of seven is far below the hundreds that one log entry of many writes frees.
/// Measured with 256 writers: 14 % less processor time of the managers, and no more memory while idle.
pub const MALLOC_TUNABLES: (&str, &str) = ("GLIBC_TUNABLES", "glibc.malloc.tcache_count=200");
/// Pauses before a restart.
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
/// A manager that ran this long restarts as if it had never failed.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// Between two looks at a manager that is not ready yet, and at one that is.
const POLL_INTERVAL_STARTING: Duration = Duration::from_millis(50);
const POLL_INTERVAL_READY: Duration = Duration::from_secs(1);
/// How long a manager may take to say how it is.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes of its answer at most: the cluster object and a line per manager.
const STATUS_BYTES_MAX: usize = 4 << 20;
/// Bytes of a list of nodes at most: some kilobytes a node.
const NODES_BYTES_MAX: usize = 64 << 20;
/// How long a manager may take to get itself out of the group: the others have to agree.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a manager may take to try a key.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a manager may take to stop in order.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// How to start the manager.
#[derive(Debug, Clone)]
pub struct ManagerCommand {
    /// The systemd unit that runs the manager. `None`: the agent runs it itself.
    pub unit: Option<Unit>,
    /// The manager's program. A systemd unit names its own.
    pub bin: PathBuf,
    /// Its state folder.
    pub state_dir: PathBuf,
    /// The node's certificates.
    pub certificates: PathBuf,
    /// Its private socket.
    pub socket: PathBuf,
    /// The file that the manager process holds locked: the socket's path with the extension `lock`.
    pub lock: PathBuf,
    /// What it prints.
    pub log_file: PathBuf,
    /// `IP:PORT` to listen on.
    pub listen_addr: String,
    /// `IP:PORT` told to others.
    pub advertise_addr: String,
    /// Least severity it logs.
    pub log_level: LogLevel,
    /// Form of its log lines.
    pub log_format: LogFormat,
    /// What it is to begin with.
    pub start: StartMode,
}

/// What a manager begins with. Either is ignored by a manager that has state already.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartMode {
    /// Make the cluster described in this file.
    Init(PathBuf),
    /// Become a member of these managers' cluster.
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
            self.listen_addr.clone().into(),
            "--advertise-addr".into(),
            self.advertise_addr.clone().into(),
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

/// How the manager is.
#[derive(Debug, Clone, PartialEq)]
pub enum ManagerState {
    /// On its way, or between two attempts that have not failed yet.
    Starting,
    /// It waits for the unlock key.
    Locked,
    /// It answers calls.
    Ready(Box<ManagerStatus>),
    /// It ended, could not be started, or says that it cannot go on. It is tried again.
    Failed(String),
    /// It says that it is no member of the managers any more. It is not tried again.
    NotMember,
}

/// What to do with the manager when the supervisor ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopMode {
    /// Stop it.
    StopManager,
    /// Leave it running. The next agent finds it.
    KeepManager,
}

/// Keeps one manager running.
#[derive(Debug)]
pub struct Supervisor {
    /// What to run.
    pub command: ManagerCommand,
    /// How it goes.
    pub state: watch::Sender<ManagerState>,
    /// Ends the supervisor when it becomes `Some`, or when its sender goes (the manager stays then).
    pub stop: watch::Receiver<Option<StopMode>>,
}

impl Supervisor {
    /// Runs until stopped, or until the manager says that it is no member.
    pub async fn run(mut self) {
        let mut backoff = RESTART_BACKOFF;
        loop {
            let started_at = Instant::now();
            match self.run_once().await {
                RunOutcome::Stopped => return,
                RunOutcome::NotMember => {
                    tracing::info!("the manager of this host is no member of the managers any more");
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
        let mut stop = self.stop.clone();
        let mut log = LogFile::new(&self.command.log_file);
        let mut process = match ManagerProcess::find_or_start(&self.command, &mut log).await {
            Ok(process) => process,
            Err(error) => return RunOutcome::Failed(start_text(&error)),
        };
        let mut poll_at = Instant::now();
        loop {
            // All are cancel-safe.
            tokio::select! {
                mode = stop_requested(&mut stop) => {
                    if mode == StopMode::StopManager {
                        process.stop(STOP_TIMEOUT).await;
                    }
                    return RunOutcome::Stopped;
                }
                code = process.wait_for_exit() => {
                    process.remove_socket();
                    return match code {
                        Some(code) if code == i32::from(EXIT_NOT_MEMBER) => RunOutcome::NotMember,
                        Some(code) => RunOutcome::Failed(with_log(format!("the manager ended with exit code {code}"), &log)),
                        None => RunOutcome::Failed(with_log("the manager was ended by a signal".to_owned(), &log)),
                    };
                }
                () = sleep_until(poll_at) => {
                    let is_settled = self.poll_status().await;
                    log.rotate_if_large();
                    poll_at = Instant::now() + if is_settled { POLL_INTERVAL_READY } else { POLL_INTERVAL_STARTING };
                }
            }
        }
    }

    /// Asks the manager how it is and tells it on; whether it is ready, or waits for somebody to unlock it.
    async fn poll_status(&self) -> bool {
        let state = match status(&self.command.socket).await {
            Some(status) => match status.state {
                ManagerPhase::Ready => ManagerState::Ready(Box::new(status)),
                ManagerPhase::Locked => ManagerState::Locked,
                ManagerPhase::Starting | ManagerPhase::Joining => ManagerState::Starting,
                ManagerPhase::Error => ManagerState::Failed(status.error),
            },
            // A failure stays known until the manager says something else.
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

/// Waits for the order to stop. Cancel-safe.
async fn stop_requested(stop: &mut watch::Receiver<Option<StopMode>>) -> StopMode {
    stop.wait_for(Option::is_some).await.map_or(StopMode::KeepManager, |mode| mode.unwrap_or(StopMode::KeepManager))
}

/// How one run of the manager ended.
enum RunOutcome {
    Stopped,
    NotMember,
    Failed(String),
}

fn start_text(error: &StartError) -> String {
    let source = std::error::Error::source(error).map(|source| format!(": {source}")).unwrap_or_default();
    format!("{error}{source}")
}

fn with_log(what: String, log: &LogFile) -> String {
    match log.last_line() {
        Some(line) => format!("{what}: {line}"),
        None => what,
    }
}

/// How the manager behind this socket is; `None` if it does not answer.
pub async fn status(socket: &std::path::Path) -> Option<ManagerStatus> {
    let endpoint = Endpoint::Unix(socket.to_owned());
    let response = match backend::fetch(&endpoint, Method::GET, paths::INTERNAL_STATUS, STATUS_TIMEOUT, STATUS_BYTES_MAX).await {
        Ok(response) => response,
        Err(error) => {
            tracing::trace!(%error, "the manager does not answer");
            return None;
        }
    };
    match serde_json::from_slice(&response.body) {
        Ok(status) => Some(status),
        Err(error) => {
            tracing::warn!(%error, status = %response.status, "the manager's status cannot be read");
            None
        }
    }
}

/// How many managers of the cluster answer, and whether this host's is one of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ManagerCounts {
    /// Whether the asked node is a manager that answers its peers.
    pub is_active: bool,
    /// Managers that answer their peers.
    pub reachable: u64,
    /// Managers that do not.
    pub unreachable: u64,
}

/// Counts the managers as the manager behind this socket sees them; `None` if it does not answer.
pub async fn count_managers(socket: &std::path::Path, own: NodeId) -> Option<ManagerCounts> {
    let endpoint = Endpoint::Unix(socket.to_owned());
    let response = backend::fetch(&endpoint, Method::GET, "/nodes", STATUS_TIMEOUT, NODES_BYTES_MAX).await.ok()?;
    let nodes: Vec<Node> = serde_json::from_slice(&response.body).ok()?;
    let mut counts = ManagerCounts::default();
    for node in &nodes {
        match node.manager_status.as_ref().map(|status| status.reachability) {
            Some(Reachability::Reachable) => {
                counts.reachable += 1;
                counts.is_active |= node.id == own;
            }
            Some(Reachability::Unreachable) => counts.unreachable += 1,
            Some(Reachability::Unknown) | None => {}
        }
    }
    Some(counts)
}

/// Lets the manager behind this socket take itself out of the group, so that the others are no weaker for its absence. A
/// refusal is only logged: whoever calls this leaves in any case. The last manager cannot, and one without a leader neither.
pub async fn leave_group(socket: &std::path::Path) {
    let endpoint = Endpoint::Unix(socket.to_owned());
    let result = backend::fetch(&endpoint, Method::POST, paths::INTERNAL_LEAVE, LEAVE_TIMEOUT, STATUS_BYTES_MAX).await;
    match result {
        Ok(response) if response.status.is_success() => {}
        Ok(response) => {
            let reason = String::from_utf8_lossy(&response.body).into_owned();
            tracing::warn!(status = %response.status, reason, "this manager could not leave the group of managers");
        }
        Err(error) => tracing::warn!(%error, "this manager could not leave the group of managers"),
    }
}

/// Gives the locked manager behind this socket the unlock key.
///
/// # Errors
/// [`UnlockError`]: the manager's refusal, or that it does not answer.
pub async fn unlock(socket: &std::path::Path, key: &str) -> Result<(), UnlockError> {
    let endpoint = Endpoint::Unix(socket.to_owned());
    let body = serde_json::json!(UnlockRequest { unlock_key: key.to_owned() });
    let response = backend::post_json(&endpoint, paths::INTERNAL_UNLOCK, &body, UNLOCK_TIMEOUT, STATUS_BYTES_MAX).await;
    let response = response.map_err(|error| UnlockError::Unavailable(crate::chain(&error)))?;
    if response.status.is_success() {
        return Ok(());
    }
    Err(UnlockError::Refused { status: response.status.as_u16(), message: String::from_utf8_lossy(&response.body).into_owned() })
}

/// Tells the manager behind this socket that the node's certificate was replaced. One that does not answer reads it when
/// it starts.
pub async fn certificates_changed(socket: &std::path::Path) {
    let endpoint = Endpoint::Unix(socket.to_owned());
    let result = backend::fetch(&endpoint, Method::POST, paths::INTERNAL_CERTS_CHANGED, STATUS_TIMEOUT, STATUS_BYTES_MAX).await;
    match result {
        Ok(response) if response.status.is_success() => {}
        Ok(response) => {
            tracing::warn!(status = %response.status, "the manager did not take the new certificate")
        }
        Err(error) => {
            tracing::debug!(%error, "the manager could not be told of the new certificate")
        }
    }
}

/// Stops a manager left over by an earlier agent, if there is one.
pub async fn stop_orphan(command: &ManagerCommand) {
    if let Some(mut process) = ManagerProcess::find(command) {
        tracing::info!("stopping a manager that an earlier agent left");
        process.stop(STOP_TIMEOUT).await;
    }
}
