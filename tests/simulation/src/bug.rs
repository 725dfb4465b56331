//! Bugs that can be injected to prove that the simulation's checks detect them.

use crate::{
    data::{UNLABELLED, UNLABELLED_VOLUME},
    topology::{NODES, node_id},
};
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use swarm_host::session::TaskWorker;
use swarm_protocol::{
    AssignedTask, Assignment, FrameDecoder, FromAgent, Generation, StatusReport,
    history::HistoryMarks,
};
use swarm_specs::predicates::{is_ready, is_unplaced};
use swarm_state::{Batch, Change, Object, State, Task};
use swarm_store::{Log, LogFuture, Peer, ProposeError, ReadError, Store};
use swarm_tasks::worker::WorkerHandle;
use swarm_types::{Actor, TaskState, TaskStatus, Version, claims::CopyReport};
use tokio::sync::watch;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Bug {
    /// Disks often acknowledge a sync without performing it, like a drive with a volatile cache.
    LyingDisk,
    /// Some writes are acknowledged but not applied.
    DroppedWrites,
    /// Managers serve reads without a read index.
    StaleReads,
    /// An agent that loses its session stops a container.
    NervousAgent,
    /// Managers trust the certificate of a demoted manager.
    BelievedCertificate,
    /// The leader stops the tasks of a node that is down, also without a successor.
    ImpatientLeader,
    /// An agent keeps the container of a global task whose end another host has reported.
    IgnoredEnd,
    /// An agent restarts no container.
    NoRestarts,
    /// An agent restarts a single writer without a manager.
    UnconfirmedRestart,
    /// A host does not respond when the leader looks for the original of a copy.
    SilentOriginal,
    /// An agent forgets what it has seen of its managers.
    ForgottenHistory,
    /// The leader gives a task without labels another node while that of its data is unavailable.
    IgnoredData,
}

impl Bug {
    const DROP_EVERY: u64 = 20;

    /// Wraps the store that the manager's API uses.
    pub(crate) fn store(self, store: &Store) -> Store {
        match self {
            Self::DroppedWrites | Self::StaleReads => store
                .with_log(|log| Arc::new(FaultyLog { log, bug: self, writes: AtomicU64::new(0) })),
            _ => store.clone(),
        }
    }

    fn distort_task(self, task: &mut AssignedTask) {
        match self {
            // Another check would notice a replica first, by its port or its address.
            Self::IgnoredEnd if task.slot == 0 && task.recorded_state.is_terminal() => {
                task.recorded_state = TaskState::Running;
                task.desired_state = TaskState::Running;
            }
            Self::NoRestarts => task.restart = None,
            Self::UnconfirmedRestart => {
                task.restart.iter_mut().for_each(|permit| permit.needs_manager = false);
            }
            _ => {}
        }
    }
}

struct FaultyLog {
    log: Arc<dyn Log>,
    bug: Bug,
    writes: AtomicU64,
}

impl Log for FaultyLog {
    fn propose(&self, batch: Batch) -> LogFuture<'_, Result<Version, ProposeError>> {
        let number = self.writes.fetch_add(1, Ordering::Relaxed);
        if self.bug == Bug::DroppedWrites && number % Bug::DROP_EVERY == Bug::DROP_EVERY - 1 {
            return Box::pin(async { Ok(Version::default()) });
        }
        self.log.propose(batch)
    }

    fn read_index(&self) -> LogFuture<'_, Result<u64, ReadError>> {
        if self.bug == Bug::StaleReads { Box::pin(async { Ok(0) }) } else { self.log.read_index() }
    }

    fn peers(&self) -> Vec<Peer> {
        self.log.peers()
    }

    fn member_version<'a>(&'a self, peer: &'a Peer) -> LogFuture<'a, Option<String>> {
        self.log.member_version(peer)
    }
}

/// Lets a bug change the assignments on their way to the worker.
pub(crate) struct FaultyWorker {
    pub(crate) worker: WorkerHandle,
    pub(crate) bug: Option<Bug>,
}

// A default method would hide a call from the worker.
#[deny(clippy::missing_trait_methods)]
impl TaskWorker for FaultyWorker {
    fn generation(&self) -> Generation {
        self.worker.generation()
    }

    async fn assign(&self, mut assignment: Assignment) -> Result<(), String> {
        if let Some(bug) = self.bug {
            assignment.tasks.iter_mut().for_each(|task| bug.distort_task(task));
        }
        TaskWorker::assign(&self.worker, assignment).await
    }

    fn reports_changed(&self) -> watch::Receiver<u64> {
        self.worker.reports_changed()
    }

    fn copy_reports(&self) -> watch::Receiver<BTreeMap<String, CopyReport>> {
        self.worker.copy_reports()
    }

    async fn unreported(&self) -> Vec<StatusReport> {
        self.worker.unreported().await
    }

    async fn acknowledge(&self, reports: &[StatusReport]) {
        self.worker.acknowledge(reports).await;
    }

    async fn stand_down(&self) {
        TaskWorker::stand_down(&self.worker).await;
    }

    async fn set_session_open(&self, is_open: bool) {
        self.worker.set_session_open(is_open).await;
    }

    async fn report_all_again(&self) {
        self.worker.report_all_again().await;
    }
}

/// Runs on each manager, for [`Bug::ImpatientLeader`].
pub(crate) async fn stop_absent_tasks(store: Store) {
    let mut state_rx = store.watch_state();

    while state_rx.changed().await.is_ok() {
        let absent = store.state().tasks().find(|task| task.is_absent()).cloned();
        let Some(absent) = absent else { continue };

        let mut task = Task::clone(&absent);
        task.end_absence();
        task.desired_state = TaskState::Shutdown;
        let changes = vec![Change::update(Object::Task(Arc::new(task)))];
        // Only the leader succeeds, and a conflict comes with a newer state.
        drop(store.propose(Batch { by: Actor::Planner, guards: Vec::new(), changes }).await);
    }
}

/// Runs on each manager, for [`Bug::IgnoredData`].
pub(crate) async fn place_waiting_tasks(store: Store) {
    let mut state_rx = store.watch_state();

    while state_rx.changed().await.is_ok() {
        let Some(task) = place_without_data(&store.state()) else { continue };

        let changes = vec![Change::update(Object::Task(Arc::new(task)))];
        // Only the leader succeeds, and a conflict comes with a newer state.
        drop(store.propose(Batch { by: Actor::Planner, guards: Vec::new(), changes }).await);
    }
}

/// Returns the task that waits for the volume without labels, assigned to a node that lacks it.
fn place_without_data(state: &State) -> Option<Task> {
    let service = state.service_named(UNLABELLED)?;
    let waiting = state
        .tasks_of_service(service.id)
        .find(|task| is_unplaced(task) && task.node_id.is_none())?;

    let volume = state.volumes().named(UNLABELLED_VOLUME)?;
    let (home, _) = volume.homes().find(|(_, copy)| copy.has_slot(UNLABELLED, 1))?;
    let is_available = |id| state.node(id).is_some_and(|node| is_ready(node));
    if is_available(home) {
        return None;
    }

    let mut task = Task::clone(waiting);
    task.node_id = Some((0..NODES).map(node_id).find(|id| is_available(*id))?);
    task.status = TaskStatus {
        state: TaskState::Assigned,
        timestamp: waiting.status.timestamp,
        ..TaskStatus::default()
    };
    Some(task)
}

/// Whether the frame responds to a question, for [`Bug::SilentOriginal`].
pub(crate) fn is_response(frame: &Bytes) -> bool {
    let mut decoder = FrameDecoder::default();
    decoder.extend(frame);
    matches!(decoder.next_value(), Ok(Some(FromAgent::Response { .. })))
}

/// Runs on each agent, for [`Bug::ForgottenHistory`].
pub(crate) async fn forget_history(history_tx: watch::Sender<HistoryMarks>) {
    let mut history_rx = history_tx.subscribe();
    while history_rx.wait_for(|marks| !marks.by_raft_id.is_empty()).await.is_ok() {
        history_tx.send_replace(HistoryMarks::default());
    }
}
