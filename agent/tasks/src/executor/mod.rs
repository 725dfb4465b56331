//! The container operations that the worker needs. Each can be retried, and none decides a task's
//! state.
//!
//! Invariants:
//! - A task never gets a second container. `create` adopts an existing one.
//! - An unreachable engine is a temporary error ([`ExecutorError::is_temporary`]) and never fails a
//!   task.
//! - Only containers with this node's or this agent's label are listed, so several agents can share
//!   one engine.
//! - The engine hangs only if it neither answers a ping nor works (`agent/engine/src/patience.rs`),
//!   because a repetition adds load. The limit on starts (`executor/throttle.rs`) holds while the
//!   engine is busy. The managers choose which tasks start first (`start_priority.rs`).
//! - The assignment says whether a task is restricted (`executor/docker/restricted/`), because an
//!   image can bring any label.
//! - A restricted container starts only after the packet filter covers it, so it has no moment
//!   without rules.
//! - The source of a secret's mount has the contents only while the agent starts the task
//!   (`docker/mounts/files.rs`), because dockerd mounts it again for `--volumes-from` and
//!   `docker cp`.
//!
//! An event ([`Executor::events`]) is only a hint to call [`Executor::inspect`]. A lost event costs
//! time, never correctness.

mod boot;
pub mod container_config;
mod devices;
pub mod docker;
pub mod fake;
pub mod files;
pub mod job_standby;
mod local_data;
pub(crate) mod option_quotes;
mod port_handover;
mod process_exit;
mod pull_failure;
mod slot_volumes;
mod sockets;
mod task_error;
mod throttle;
mod volume_claims;

pub use crate::log_files::LogChunks;
pub use container_config::{Attachment, ContainerConfig, ContainerConfigError, NodeContext};
pub use docker::DockerExecutor;
pub use files::{FilesError, TaskFile, task_files};
pub use local_data::{CopyObservation, LocalData, ProtectedVolumes};
pub use pull_failure::PullFailure;
pub use swarm_host::engine_error::{ExecutorError, ExecutorFuture};
pub(crate) use task_error::TaskError;
pub use volume_claims::VolumeClaims;

use futures_util::{
    StreamExt as _,
    future::{BoxFuture, join_all},
    stream::BoxStream,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use swarm_protocol::{LogOptions, StartPriority, logs::KeptLog, proxy::RoutedTask};
use swarm_types::{
    NodeDescription, NodeId, PortConfig, TaskId, Timestamp, access::PlainVolumes, hooks::StopHook,
    members::PrimaryProbe,
};

pub trait Executor: Send + Sync + 'static {
    /// Leaves `tls_info` empty.
    fn describe(&self) -> ExecutorFuture<'_, NodeDescription>;

    /// Sends the request that even an overloaded engine answers. Fails after `time_limit` without
    /// progress.
    fn ping_engine(&self, time_limit: Duration) -> ExecutorFuture<'_, ()>;

    /// Returns a future that ends when the process of the container exits, also while the engine is
    /// down. `None` if the host cannot tell.
    fn watch_process(&self, _container: &str, _pid: i64) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Streams the listening TCP sockets of a process: at once, and again when they may have
    /// changed. The stream ends if the host cannot tell.
    fn watch_listeners(&self, process: WatchedProcess) -> BoxStream<'static, ListeningSockets>;

    /// Replaces the list of the jobs whose completion must be recorded if the agent ends.
    fn watch_jobs(&self, _tasks: Vec<TaskId>) {}

    /// Fails with [`ExecutorError::DriverUnreachable`] if the engine cannot call the agent's
    /// network driver, which takes it 15 s to find out. Unless `force` is set, a success stays
    /// valid until an operation contradicts it.
    fn check_network_driver(&self, _force: bool) -> ExecutorFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Differs after each boot of the engine's host. `None` for a remote engine.
    fn boot_id(&self) -> Option<String>;

    /// Whether containers survive a stopped engine, as of the last [`Executor::describe`].
    fn has_live_restore(&self) -> bool {
        false
    }

    /// Pulls or fetches the image if necessary. Returns the reason of a failed pull, which matters
    /// only if `create` finds no image. Dropping the future cancels the pull.
    fn ensure_image<'a>(
        &'a self,
        config: &'a ContainerConfig,
    ) -> ExecutorFuture<'a, Option<PullFailure>>;

    /// Describes the transfer that [`Executor::ensure_image`] waits for, if there is one.
    fn image_progress(&self, _config: &ContainerConfig) -> Option<String> {
        None
    }

    fn local_data(&self) -> &dyn LocalData;

    /// Runs the checks of [`Executor::create`] that need no volume. Creates neither a container nor
    /// a volume.
    fn check_host<'a>(&'a self, config: &'a ContainerConfig) -> ExecutorFuture<'a, ()>;

    /// Creates the container, or adopts the one that has the task's label.
    fn create<'a>(&'a self, config: &'a ContainerConfig) -> ExecutorFuture<'a, Container>;

    /// Serves the task's service account, for an exited container of a previous agent process.
    fn ensure_task_socket(&self, _config: &ContainerConfig) -> Result<(), ExecutorError> {
        Ok(())
    }

    /// Starts a new or an exited container, and succeeds if it already runs. A task of a restricted
    /// stack starts only when it is isolated.
    fn start<'a>(
        &'a self,
        task: TaskId,
        id: &'a ContainerId,
        priority: StartPriority,
    ) -> ExecutorFuture<'a, ()>;

    /// Returns an endless stream. Asking for its next item starts one attempt of the probe.
    fn probe<'a>(&'a self, task: &'a ProbedTask) -> BoxStream<'a, ProbeOutcome>;

    /// Returns the exit code of the hook. After the future is dropped, the hook runs until its
    /// container stops at most.
    fn run_hook<'a>(
        &'a self,
        id: &'a ContainerId,
        plain_volumes: &'a PlainVolumes,
        hook: &'a StopHook,
    ) -> ExecutorFuture<'a, i64>;

    /// Counts the open connections from the proxies of all nodes to a task of this node.
    fn count_proxy_connections<'a>(&'a self, _task: &'a RoutedTask) -> ExecutorFuture<'a, usize> {
        Box::pin(async { Ok(0) })
    }

    /// Sends the stop signal, kills the container after `grace` (whole seconds), and waits for its
    /// exit. Succeeds if it does not run or exist.
    fn stop<'a>(&'a self, id: &'a ContainerId, grace: Duration) -> ExecutorFuture<'a, ()>;

    /// Like [`Executor::stop`], for a sidecar whose primary stays. New connections to its TCP ports
    /// wait for its successor.
    fn stop_sidecar<'a>(&'a self, id: &'a ContainerId, grace: Duration) -> ExecutorFuture<'a, ()> {
        self.stop(id, grace)
    }

    /// Reads the grace period from the container, for a task whose spec is unknown. Zero if the
    /// container does not exist.
    fn observe_stop_grace<'a>(&'a self, id: &'a ContainerId) -> ExecutorFuture<'a, Duration>;

    /// Kills and removes a container with its anonymous volumes, and keeps the end of its log.
    /// The volumes stay if the cluster has recorded one of them, or the slot keeps one.
    /// Succeeds if it does not exist.
    fn remove<'a>(&'a self, id: &'a ContainerId) -> ExecutorFuture<'a, ()>;

    /// Whether the task's secret and config files exist. They are in memory, so a reboot removes
    /// them.
    fn has_files(&self, task: TaskId) -> ExecutorFuture<'_, bool>;

    /// Restores the files of an existing container.
    fn write_files<'a>(&'a self, config: &'a ContainerConfig) -> ExecutorFuture<'a, ()>;

    /// Overwrites the files that differ, and then sends `signal` to its container. A container that
    /// has not started needs none.
    ///
    /// Sends no signal for equal files, unless an earlier call wrote them and did not finish, even
    /// in another agent process.
    fn reload_files<'a>(
        &'a self,
        task: TaskId,
        files: &'a [TaskFile],
        signal: Option<(&'a ContainerId, &'a str)>,
    ) -> ExecutorFuture<'a, ()>;

    /// Succeeds if the task has no files.
    fn remove_files(&self, task: TaskId) -> ExecutorFuture<'_, ()>;

    /// Removes the files that a previous agent process wrote, except those of `tasks`.
    fn remove_stale_files<'a>(&'a self, tasks: &'a BTreeSet<TaskId>) -> ExecutorFuture<'a, ()>;

    /// Also unmounts the tmpfs.
    fn remove_all_files(&self) -> ExecutorFuture<'_, ()>;

    fn inspect<'a>(&'a self, id: &'a ContainerId) -> ExecutorFuture<'a, Option<Container>>;

    /// Streams the log in chunks of complete entries, see [`swarm_protocol::logs`]. A slow reader
    /// blocks the engine's log reader, but not the container. A missing container has an empty log.
    fn logs<'a>(
        &'a self,
        _id: &'a ContainerId,
        _options: &'a LogOptions,
    ) -> ExecutorFuture<'a, LogChunks> {
        Box::pin(async { Ok(futures_util::stream::empty().boxed()) })
    }

    /// Describes the logs of the node's containers, as they will be kept.
    fn list_logs(&self, _node: NodeId) -> ExecutorFuture<'_, Vec<KeptLog>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Finds a container by its task label, for an agent that lost its records.
    fn find(&self, task: TaskId) -> ExecutorFuture<'_, Option<Container>>;

    /// Includes containers that do not run.
    fn list_containers(&self, node: NodeId) -> ExecutorFuture<'_, Vec<ListedContainer>>;

    /// Lists the task containers that this agent created under another node id than `current`.
    /// Never lists those of another agent or of Docker Swarm.
    fn list_former_containers(
        &self,
        current: Option<NodeId>,
    ) -> ExecutorFuture<'_, Vec<ListedContainer>>;

    /// Streams the node's container events, starting shortly before the call. The stream ends or
    /// fails when the engine disconnects, and the events of the outage are lost.
    fn events(&self, node: NodeId) -> BoxStream<'_, Result<ContainerEvent, ExecutorError>>;
}

/// Gives a running container its stop signal and its grace period, and then removes it.
pub(crate) async fn stop_and_remove(
    executor: &dyn Executor,
    container: &ListedContainer,
) -> Result<(), ExecutorError> {
    stop_listed(executor, container).await?;
    executor.remove(&container.id).await
}

/// Takes the grace period from the container.
pub(crate) async fn stop_listed(
    executor: &dyn Executor,
    container: &ListedContainer,
) -> Result<(), ExecutorError> {
    if container.running {
        let grace = executor.observe_stop_grace(&container.id).await?;
        executor.stop(&container.id, grace).await?;
    }
    Ok(())
}

/// Handles all containers concurrently, and returns the first failure.
pub async fn stop_and_remove_all(
    executor: &dyn Executor,
    containers: &[ListedContainer],
) -> Result<(), ExecutorError> {
    join_all(containers.iter().map(|container| stop_and_remove(executor, container)))
        .await
        .into_iter()
        .collect()
}

/// The engine's id of a container: 64 hexadecimal digits with dockerd.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ContainerId(String);

impl ContainerId {
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.get(..12).unwrap_or(&self.0))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    pub id: ContainerId,
    pub phase: Phase,
    /// The targets of the anonymous volumes that are named after its slot.
    pub slot_volume_targets: Vec<String>,
    /// It runs on a volume that this node keeps for its slot, or has written in one.
    pub has_image_volume: bool,
}

impl Container {
    #[must_use]
    pub fn exit(&self) -> Option<&ExitStatus> {
        if let Phase::Exited(exit) = &self.phase { Some(exit) } else { None }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    /// The container has never run.
    Created,
    Running(RunningStatus),
    Exited(ExitStatus),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunningStatus {
    pub health: Health,
    /// What the last check of an unhealthy container printed.
    pub health_output: String,
    pub pid: i64,
    /// The published host ports, including those that the engine chose.
    pub ports: Vec<PortConfig>,
    pub has_anonymous_volume: bool,
    /// Set for a container that has started on new data, until this time has passed.
    pub first_start_timeout: Option<Duration>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExitStatus {
    pub exit_code: i64,
    /// The engine's error message; usually empty.
    pub error: String,
    pub oom_killed: bool,
    /// Tells one exit of the container from the next. Zero if the engine does not report it.
    pub finished_at: Timestamp,
    /// `None` if the engine shows no sign that the program was asked to end.
    pub stopped_by: Option<StopOrigin>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopOrigin {
    /// The container did not outlive its engine or its host.
    Engine,
    /// A client of the engine sent a signal, as `docker stop` does.
    Client,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Health {
    /// The container has no health check.
    #[default]
    Unchecked,
    Starting,
    Healthy,
    Unhealthy,
    /// The container mounts the socket of a previous agent process, which refuses all connections.
    StaleSocket {
        fails_check: bool,
    },
    /// Another client has started the container without its secrets and configs.
    MissingFiles,
}

impl Health {
    pub(crate) fn fails_check(self) -> bool {
        matches!(self, Self::Unhealthy | Self::StaleSocket { fails_check: true })
    }

    pub(crate) fn has_stale_socket(self) -> bool {
        matches!(self, Self::StaleSocket { .. })
    }

    /// Keeps a failed check, because a node acts on that also without a manager.
    fn with_stale_socket(self) -> Self {
        Self::StaleSocket { fails_check: self.fails_check() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedContainer {
    pub id: ContainerId,
    pub task: TaskId,
    pub running: bool,
    pub unhealthy: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerEvent {
    pub task: TaskId,
    pub kind: ContainerEventKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerEventKind {
    Started,
    Died { exit_code: i64 },
    Health,
    Removed,
}

/// One run of a task's container, whose sockets the agent reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchedProcess {
    pub task: TaskId,
    pub container: ContainerId,
    pub pid: i64,
    /// The sockets of other containers in its namespace count too.
    pub counts_neighbours: bool,
    /// The task is not ready until it listens. Any other is read rarely, and only for some minutes.
    pub is_awaited: bool,
}

pub type ListeningSockets = BTreeSet<SocketAddr>;

/// One run of a task's container, with the probe of its service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbedTask {
    pub id: TaskId,
    pub container: ContainerId,
    pub pid: i64,
    /// The addresses of the task on the cluster networks.
    pub addresses: Vec<IpAddr>,
    pub probe: PrimaryProbe,
    pub plain_volumes: PlainVolumes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeOutcome {
    Passed,
    Failed,
    /// The attempt has timed out or could not run, for this reason.
    Unanswered(String),
    /// The engine is down, or a backup has frozen the container. That says nothing about the task.
    Skipped,
}
