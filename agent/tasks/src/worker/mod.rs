//! Runs the tasks that the managers assign to this node, and reports their statuses.
//!
//! The `reconciler` owns the assignment and the task records. One `actor` per task performs the
//! actions that the pure function `step` returns. The `watcher` follows the engine. Invariants:
//! - A task has one container. Only `worker/restart.rs` starts it again, and never after the task
//!   has ended. A restarted agent adopts running containers, even after a crash.
//! - The agent reports an exit before it ends the task, so it can heal the crash if no manager
//!   confirms the report (`worker/restart.rs`).
//! - The container of an ended task is stopped (`must_stay_stopped` in `worker/step.rs`).
//! - Observed states only go forward, even if the agent lost its records.
//! - The container of an unknown task is removed only after this process has received a full
//!   assignment.
//! - An unreachable engine changes no task's state. The worker checks every container when the
//!   engine returns.
//! - The worker touches only containers with this node's label, and those that this agent created
//!   as a former node.
//! - A task starts only after those containers, and the stopping tasks of its slot and of its data,
//!   have stopped.
//! - Each container gets its stop signal and its grace period before its removal.
//! - Only `worker/upgrade/` knows how the records of earlier releases differ.
//! - Secrets, configs and registry credentials stay in memory.
//! - The agent confirms a generation after its proxy has, so a task stops only when no proxy sends
//!   it requests. Its stop signal then waits, for one grace period at most, until conntrack shows
//!   no connection from a proxy (`worker/request_drain.rs`).
//! - A task that the agent stops by itself is reported as exited first, so it leaves DNS, the load
//!   balancers and the routes before its grace period (`TaskEntry::is_withdrawn`).
//! - A primary becomes ready, running and shut down only after its sidecars (`worker/sidecars.rs`),
//!   so updates, drains and moves wait for all of them.
//! - The probe of `swarm.primary` runs beside the actor (`worker/role_probe.rs`), so it continues
//!   while the task hands over and stops.
//! - Hooks delay a stop by one grace period at most (`worker/actor/pre_stop.rs`).
//! - A reload marks its signal as due before it writes the files (`worker/actor/reload.rs`), so a
//!   crash loses no signal.

mod actor;
mod copies;
mod former_nodes;
mod kept_health;
mod mounted_volumes;
mod port_watch;
mod reconciler;
mod record;
mod record_store;
mod request_drain;
mod restart;
mod role_judge;
mod role_probe;
mod sidecars;
mod start_gate;
mod step;
mod task_entry;
mod task_worker;
mod upgrade;
mod watcher;

pub use crate::executor::NodeContext;
pub use record_store::RecordStoreError;

pub(crate) use task_entry::ContainerRuns;
pub use task_entry::RunningTask;

use crate::executor::{ContainerId, Executor, ExecutorError};
use reconciler::{Reconciler, Request};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};
use swarm_network::{MemberConfig, NetworkConfig};
use swarm_protocol::{Assignment, AssignmentError, Generation, StatusReport};
use swarm_types::{NodeId, TaskId};
use tokio::sync::{mpsc, oneshot, watch};

/// Further callers wait.
const QUEUED_REQUESTS_MAX: usize = 64;

#[derive(Debug, Clone)]
pub struct WorkerConfig {
    /// The directory of the task records. `None` disables persistence, for workers that never
    /// restart.
    pub dir: Option<PathBuf>,
    /// The worker discards the records of any other node.
    pub node_id: NodeId,
    /// Templates use this name until [`WorkerHandle::set_node`] is called.
    pub hostname: String,
    /// Skips the pull of an image that is already on the host.
    pub prefer_offline_images: bool,
    /// The worker publishes the network part of its assignment here.
    pub networks: Arc<watch::Sender<NetworkConfig>>,
}

#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error("the worker has no records")]
    RecordStore(#[from] RecordStoreError),
    #[error("could not remove the containers of this node")]
    Engine(#[from] ExecutorError),
    #[error("the worker has stopped")]
    Stopped,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AssignError {
    /// The assignment does not apply to the worker's current one. The caller must request a full
    /// assignment.
    #[error(transparent)]
    Refused(#[from] AssignmentError),
    #[error("the worker has stopped")]
    Stopped,
}

/// The worker stops when the last handle is dropped. Containers keep running.
#[derive(Clone)]
pub struct WorkerHandle {
    requests: mpsc::Sender<Request>,
    generation: watch::Receiver<Generation>,
    changed: watch::Receiver<u64>,
    copy_reports_rx: watch::Receiver<copies::PendingReports>,
    network_config_rx: watch::Receiver<NetworkConfig>,
}

impl WorkerHandle {
    /// Opens the records and spawns the loops, which adopt the containers of known tasks when the
    /// engine responds.
    ///
    /// Fails if another agent uses the directory. After other disk errors the worker runs without
    /// persistence and retries later.
    pub async fn open(
        config: WorkerConfig,
        executor: Arc<dyn Executor>,
    ) -> Result<Self, WorkerError> {
        let (requests, received) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let (reconciler, generation, changed) = Reconciler::open(config, executor).await?;
        let copy_reports_rx = reconciler.context.copies.reports_rx.clone();
        let network_config_rx = reconciler.context.networks.clone();

        tokio::spawn(reconciler.run(received));
        Ok(Self { requests, generation, changed, copy_reports_rx, network_config_rx })
    }

    /// Returns the generation of the last accepted assignment, or zero.
    #[must_use]
    pub fn generation(&self) -> Generation {
        *self.generation.borrow()
    }

    /// Accepts an assignment and returns before any container changes. Stops are initiated before
    /// new tasks. A rejected assignment changes nothing. If the future is dropped, the assignment
    /// may still be applied.
    pub async fn assign(&self, assign: Assignment) -> Result<(), AssignError> {
        let result = self.call(|reply_tx| Request::Assign(Box::new(assign), reply_tx)).await;
        Ok(result.ok_or(AssignError::Stopped)??)
    }

    /// Changes whenever there may be a new status to report.
    #[must_use]
    pub fn reports_changed(&self) -> watch::Receiver<u64> {
        self.changed.clone()
    }

    /// Returns the newest unacknowledged status of each task. Empty after a shutdown.
    pub async fn unreported(&self) -> Vec<StatusReport> {
        self.call(Request::Unreported).await.unwrap_or_default()
    }

    /// Marks these reports as acknowledged. A newer status of the same task stays unreported.
    pub async fn acknowledge(&self, reports: &[StatusReport]) {
        self.call(|reply_tx| Request::Acknowledge(reports.to_vec(), reply_tx)).await;
    }

    /// Marks every status as unreported, for a new session.
    pub async fn report_all_again(&self) {
        self.call(Request::ReportAllAgain).await;
    }

    /// A node that has had no session for some seconds heals its crashes alone.
    pub async fn set_session_open(&self, is_open: bool) {
        self.call(|reply_tx| Request::SetSessionOpen(is_open, reply_tx)).await;
    }

    /// Affects only containers that are created afterwards.
    pub async fn set_node(&self, node: NodeContext) {
        self.call(|reply_tx| Request::SetNode(Box::new(node), reply_tx)).await;
    }

    /// Omits the tasks that have no container.
    pub async fn containers(&self, tasks: Vec<TaskId>) -> BTreeMap<TaskId, ContainerId> {
        self.call(|reply_tx| Request::Containers(tasks, reply_tx)).await.unwrap_or_default()
    }

    /// Returns `None` for an unknown task. The channel closes when the task is removed.
    pub(crate) async fn watch_runs(&self, task: TaskId) -> Option<watch::Receiver<ContainerRuns>> {
        self.call(|reply_tx| Request::WatchRuns(task, reply_tx)).await.flatten()
    }

    /// Empty after a shutdown.
    pub async fn running_tasks(&self) -> Vec<RunningTask> {
        self.call(Request::RunningTasks).await.unwrap_or_default()
    }

    /// Takes all tasks out of service before [`Self::clear`], while the session is still open. Waits
    /// a few seconds at most. A failure of `clear` puts them back.
    pub async fn withdraw_tasks(&self) {
        let since = tokio::time::Instant::now();

        for task in self.call(Request::WithdrawTasks).await.unwrap_or_default() {
            request_drain::wait_for_withdrawal(&self.network_config_rx, task, since).await;
        }
    }

    /// Stops and removes all containers of this node and deletes all records, when the node leaves
    /// its swarm.
    ///
    /// After [`WorkerError::Engine`] the records and the remaining tasks are intact, and the caller
    /// can retry.
    pub async fn clear(&self) -> Result<(), WorkerError> {
        self.call(Request::Clear).await.ok_or(WorkerError::Stopped)?
    }

    /// Begins to stop all tasks, and leaves the cluster networks. The containers and the volumes
    /// stay, because this host may have the data that the operator wants.
    pub async fn stand_down(&self) {
        self.call(Request::StandDown).await;
    }

    /// Stops the loops and flushes the records. Containers keep running. Idempotent.
    pub async fn shutdown(&self) {
        self.call(Request::Shutdown).await;
    }

    /// Waits until the worker has shut down or panicked.
    pub async fn ended(&self) {
        self.requests.closed().await;
    }

    /// Returns `None` after a shutdown.
    async fn call<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (reply_tx, reply_rx) = oneshot::channel();
        self.requests.send(request(reply_tx)).await.ok()?;
        reply_rx.await.ok()
    }
}

/// Protects the volumes of the last assignment and returns its networks, without starting a worker.
pub async fn load_last_assignment(
    dir: PathBuf,
    node: NodeId,
    executor: &dyn Executor,
) -> Result<NetworkConfig, WorkerError> {
    let loading = tokio::task::spawn_blocking(move || {
        record_store::RecordStore::open(&dir, node).map(|(_, stored)| stored.view)
    });
    let view = loading.await.map_err(|_| WorkerError::Stopped)??;
    if view.generation == Generation::default() {
        return Ok(NetworkConfig::Unknown);
    }

    executor.local_data().protect_volumes(&view.claims, &[]);
    Ok(NetworkConfig::Member(MemberConfig::from_view(node, &view)))
}

#[cfg(test)]
mod tests;
