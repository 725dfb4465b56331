//! An in-memory [`Executor`] for unit tests, the simulation and the benchmarks.
//!
//! A container is an entry in a map and has the id of its task. Every operation succeeds at once,
//! unless [`Hooks`] add latency or a test injects a fault through [`FakeState`].

mod volumes;

use super::{
    Container, ContainerConfig, ContainerEvent, ContainerEventKind, ContainerId, Executor,
    ExecutorError, ExecutorFuture, ExitStatus, Health, ListedContainer, ListeningSockets,
    LocalData, Phase, ProbeOutcome, ProbedTask, ProtectedVolumes, RunningStatus, StopOrigin,
    TaskFile, WatchedProcess, container_config::DEFAULT_STOP_GRACE,
};
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
    time::Duration,
};
use swarm_types::{NodeDescription, NodeId, TaskId, access::PlainVolumes, hooks::StopHook};
use tokio::sync::{broadcast, watch};
use tokio_stream::wrappers::BroadcastStream;

const SIGTERM_EXIT_CODE: i64 = 143;
const POWER_LOSS_EXIT_CODE: i64 = 255;

#[derive(Debug, Clone, Copy)]
pub enum Operation<'a> {
    Create(&'a ContainerConfig),
    Start,
    Stop,
    Remove,
}

/// Observes and delays the operations of a [`FakeEngine`].
pub trait Hooks: Default + Send + 'static {
    /// Whether operations emit events. Changes that a test injects always do.
    const EMITS_EVENTS: bool = false;
    /// A subscriber that lags by more events loses the oldest. The buffer is allocated up front.
    const EVENTS_MAX: usize = 256;

    /// Runs when an operation is requested. Returns its latency.
    fn before(
        &mut self,
        _operation: Operation<'_>,
        _task: TaskId,
        _phase: Option<&Phase>,
    ) -> Option<Duration> {
        None
    }

    /// Runs after an operation has changed a container.
    fn after(&mut self, _operation: Operation<'_>, _task: TaskId) {}

    /// Runs when a command of `swarm.pre-stop` begins. Returns its duration.
    fn before_stop_hook(&mut self, _task: TaskId) -> Option<Duration> {
        None
    }

    /// Returns the time that the program needs to listen, and its port. Without an answer the host
    /// cannot read its sockets.
    fn listener(&self, _task: TaskId) -> Option<(Duration, u16)> {
        None
    }

    /// Returns the time after which the program closes its port again.
    fn listening_time(&self, _task: TaskId) -> Option<Duration> {
        None
    }

    /// Overrides [`FakeState::initial_health`] for one container.
    fn initial_health(&self, _task: TaskId) -> Option<Health> {
        None
    }
}

/// The cheapest engine, for thousands of nodes in one process.
impl Hooks for () {
    const EVENTS_MAX: usize = 1;
}

#[derive(Default)]
pub struct FakeEngine<H = ()> {
    state: Mutex<FakeState<H>>,
    /// [`Executor::describe`] and pings hang while this is true.
    pub hangs: watch::Sender<bool>,
    protected_tx: watch::Sender<ProtectedVolumes>,
}

/// The containers and the injected faults of a [`FakeEngine`].
#[derive(Default)]
pub struct FakeState<H> {
    pub hooks: H,
    pub containers: BTreeMap<TaskId, Phase>,
    /// The tasks whose containers belong to a former node of the agent.
    pub former_tasks: BTreeSet<TaskId>,
    /// Running containers that another client has created with the label of a task.
    pub duplicates: BTreeMap<ContainerId, TaskId>,
    pub initial_health: Health,
    pub create_error: Option<String>,
    pub start_error: Option<String>,
    pub stop_hangs: bool,
    pub describe_latency: Option<Duration>,
    /// Images are missing until a pull presents credentials.
    pub images_need_credentials: bool,
    /// The tasks whose secret and config files are missing, as after a reboot.
    pub lost_files: BTreeSet<TaskId>,
    /// The files and the signal of the last reload of each task.
    pub reloads: BTreeMap<TaskId, (Vec<TaskFile>, Option<String>)>,
    pub boot_id: Option<String>,
    /// The probe of any other task fails.
    pub probe_outcomes: BTreeMap<TaskId, ProbeOutcome>,
    /// The commands of the stop hooks so far. `false` fails, and `sleep` never ends.
    pub hook_commands: Vec<String>,
    volumes: volumes::FakeVolumes,
    /// The last watched process of each task, and the time from which it listens.
    listens_at: BTreeMap<TaskId, (i64, tokio::time::Instant)>,
    /// The first process of each container has the pid 1.
    last_restart_pid: i64,
    is_down: bool,
    events_tx: Option<broadcast::Sender<ContainerEvent>>,
}

impl<H: Hooks> FakeState<H> {
    fn emit(&self, task: TaskId, kind: ContainerEventKind) {
        if let Some(events_tx) = &self.events_tx {
            // An agent that is not subscribed lists the containers when it returns.
            let _ = events_tx.send(ContainerEvent { task, kind });
        }
    }

    fn finish(&mut self, operation: Operation<'_>, task: TaskId, kind: ContainerEventKind) {
        self.hooks.after(operation, task);
        if H::EMITS_EVENTS {
            self.emit(task, kind);
        }
    }
}

impl<H: Hooks> FakeEngine<H> {
    pub fn state(&self) -> MutexGuard<'_, FakeState<H>> {
        self.state.lock().expect("the lock is not poisoned")
    }

    #[must_use]
    pub fn phase(&self, task: TaskId) -> Option<Phase> {
        self.state().containers.get(&task).cloned()
    }

    /// Changes or removes a container without a request from the agent, and emits an event.
    pub fn change(&self, task: TaskId, phase: Option<Phase>, kind: ContainerEventKind) {
        let mut state = self.state();
        state.containers.remove(&task).expect("the task has a container");
        state.containers.extend(phase.map(|phase| (task, phase)));
        state.emit(task, kind);
    }

    /// Lets the process of a container exit on its own.
    pub fn exit(&self, task: TaskId, exit_code: i64, error: String) {
        self.change(
            task,
            Some(Phase::Exited(ExitStatus { exit_code, error, ..ExitStatus::default() })),
            ContainerEventKind::Died { exit_code },
        );
    }

    /// Ends all processes, as a power cut does. Like dockerd, the engine then cannot tell an
    /// earlier exit from this one.
    pub fn reboot(&self) {
        let mut state = self.state();
        for (task, phase) in state.containers.clone() {
            let mut exit = match phase {
                Phase::Created => continue,
                Phase::Exited(exit) => exit,
                Phase::Running(_) => {
                    ExitStatus { exit_code: POWER_LOSS_EXIT_CODE, ..ExitStatus::default() }
                }
            };
            exit.stopped_by = Some(StopOrigin::Engine);

            state.emit(task, ContainerEventKind::Died { exit_code: exit.exit_code });
            state.containers.insert(task, Phase::Exited(exit));
        }
    }

    /// Makes the engine unreachable, which closes its event streams, or reachable again.
    pub fn set_down(&self, is_down: bool) {
        let mut state = self.state();
        state.is_down = is_down;
        if is_down {
            state.events_tx = None;
            state.volumes.changes_tx = None;
        }
    }

    fn connect(&self) -> Result<MutexGuard<'_, FakeState<H>>, ExecutorError> {
        let state = self.state();
        if state.is_down {
            return Err(ExecutorError::Unreachable {
                host: "fake".into(),
                source: "connection refused".into(),
            });
        }

        Ok(state)
    }

    async fn wait_until_responsive(&self) -> Result<(), ExecutorError> {
        self.hangs.subscribe().wait_for(|hangs| !hangs).await.expect("the engine owns the sender");
        self.connect().map(drop)
    }

    fn list(&self, is_former: bool) -> Result<Vec<ListedContainer>, ExecutorError> {
        let summary = |(task, phase): (&TaskId, &Phase)| ListedContainer {
            id: ContainerId::new(task.as_str()),
            task: *task,
            running: matches!(phase, Phase::Running(_)),
            unhealthy: matches!(
                phase,
                Phase::Running(running) if running.health == Health::Unhealthy
            ),
        };

        let state = self.connect()?;
        let duplicates = state.duplicates.iter().map(|(id, task)| ListedContainer {
            id: id.clone(),
            task: *task,
            running: true,
            unhealthy: false,
        });
        Ok(state
            .containers
            .iter()
            .map(summary)
            .chain(duplicates)
            .filter(|container| state.former_tasks.contains(&container.task) == is_former)
            .collect())
    }

    async fn begin(
        &self,
        operation: Operation<'_>,
        task: TaskId,
    ) -> Result<MutexGuard<'_, FakeState<H>>, ExecutorError> {
        let latency = {
            let state = &mut *self.connect()?;
            state.hooks.before(operation, task, state.containers.get(&task))
        };
        if let Some(latency) = latency {
            tokio::time::sleep(latency).await;
        }

        self.connect()
    }
}

impl<H: Hooks> Executor for FakeEngine<H> {
    fn boot_id(&self) -> Option<String> {
        self.state().boot_id.clone()
    }

    fn describe(&self) -> ExecutorFuture<'_, NodeDescription> {
        Box::pin(async move {
            self.wait_until_responsive().await?;
            let latency = self.state().describe_latency;
            if let Some(latency) = latency {
                tokio::time::sleep(latency).await;
            }

            Ok(NodeDescription::default())
        })
    }

    fn run_hook<'a>(
        &'a self,
        id: &'a ContainerId,
        _plain_volumes: &'a PlainVolumes,
        hook: &'a StopHook,
    ) -> ExecutorFuture<'a, i64> {
        let command = hook.command.join(" ");
        self.state().hook_commands.push(command.clone());

        Box::pin(async move {
            let duration = self.state().hooks.before_stop_hook(task_of(id)?);
            if let Some(duration) = duration {
                tokio::time::sleep(duration).await;
            }

            match command.as_str() {
                "sleep" => std::future::pending().await,
                "false" => Ok(1),
                _ => Ok(0),
            }
        })
    }

    fn probe<'a>(&'a self, task: &'a ProbedTask) -> BoxStream<'a, ProbeOutcome> {
        let outcomes = stream::repeat_with(move || {
            self.state().probe_outcomes.get(&task.id).cloned().unwrap_or(ProbeOutcome::Failed)
        });
        outcomes.boxed()
    }

    fn watch_listeners(&self, process: WatchedProcess) -> BoxStream<'static, ListeningSockets> {
        let mut state = self.state();
        let Some((delay, port)) = state.hooks.listener(process.task) else {
            return stream::empty().boxed();
        };

        let now = tokio::time::Instant::now();
        let listens_at = match state.listens_at.get(&process.task) {
            Some(&(pid, at)) if pid == process.pid => at,
            _ => now + delay,
        };
        state.listens_at.insert(process.task, (process.pid, listens_at));

        let closes_at = state.hooks.listening_time(process.task).map(|time| listens_at + time);
        let closing = stream::once(async move {
            match closes_at {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
            ListeningSockets::new()
        });
        if closes_at.is_some_and(|at| at <= now) {
            return closing.chain(stream::pending()).boxed();
        }

        let before = if now < listens_at { Some(ListeningSockets::new()) } else { None };
        let after = stream::once(async move {
            tokio::time::sleep_until(listens_at).await;
            ListeningSockets::from([([0; 4], port).into()])
        });
        stream::iter(before).chain(after).chain(closing).chain(stream::pending()).boxed()
    }

    fn ping_engine(&self, time_limit: Duration) -> ExecutorFuture<'_, ()> {
        Box::pin(async move {
            let silent =
                |_| ExecutorError::Transient { what: "the engine hangs".into(), source: None };
            tokio::time::timeout(time_limit, self.wait_until_responsive()).await.map_err(silent)?
        })
    }

    fn ensure_image<'a>(
        &'a self,
        config: &'a ContainerConfig,
    ) -> ExecutorFuture<'a, Option<super::PullFailure>> {
        Box::pin(async move {
            let mut state = self.connect()?;
            state.images_need_credentials &= config.registry_auth.is_none();

            if state.images_need_credentials {
                Ok(Some(super::PullFailure::new("unauthorized".to_owned())))
            } else {
                Ok(None)
            }
        })
    }

    fn local_data(&self) -> &dyn LocalData {
        self
    }

    fn check_host<'a>(&'a self, _config: &'a ContainerConfig) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            let create_error = self.connect()?.create_error.clone();
            match create_error {
                Some(text) => Err(ExecutorError::Rejected(text)),
                None => Ok(()),
            }
        })
    }

    fn create<'a>(&'a self, config: &'a ContainerConfig) -> ExecutorFuture<'a, Container> {
        Box::pin(async move {
            let task = config.task_id;
            let mut state = self.begin(Operation::Create(config), task).await?;

            if let Some(text) = &state.create_error {
                return Err(ExecutorError::Rejected(text.clone()));
            }
            if state.images_need_credentials {
                return Err(ExecutorError::NoImage(format!(
                    "No such image: {}",
                    config.spec.image
                )));
            }
            if let Some(phase) = state.containers.get(&task) {
                return Ok(container(task, phase));
            }

            state.containers.insert(task, Phase::Created);
            state.volumes.mount(config);
            state.hooks.after(Operation::Create(config), task);
            Ok(container(task, &Phase::Created))
        })
    }

    fn start<'a>(
        &'a self,
        _task: TaskId,
        id: &'a ContainerId,
        _priority: swarm_protocol::StartPriority,
    ) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            let task = task_of(id)?;
            let mut state = self.begin(Operation::Start, task).await?;

            if let Some(text) = &state.start_error {
                return Err(ExecutorError::Rejected(text.clone()));
            }
            if state.lost_files.contains(&task) {
                return Err(ExecutorError::Rejected("bind source path does not exist".into()));
            }

            let pid = match state.containers.get(&task).ok_or_else(|| no_such_container(id))? {
                Phase::Running(_) => return Ok(()),
                Phase::Created => 1,
                Phase::Exited(_) => state.last_restart_pid.max(1) + 1,
            };
            state.last_restart_pid = state.last_restart_pid.max(pid);

            let health = state.hooks.initial_health(task).unwrap_or(state.initial_health);
            let running = RunningStatus { health, pid, ..RunningStatus::default() };
            state.containers.insert(task, Phase::Running(running));
            state.finish(Operation::Start, task, ContainerEventKind::Started);
            Ok(())
        })
    }

    fn stop<'a>(&'a self, id: &'a ContainerId, _grace: Duration) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            while self.connect()?.stop_hangs {
                // A busy loop would keep virtual time from advancing.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }

            if self.connect()?.duplicates.remove(id).is_some() {
                return Ok(());
            }

            let task = task_of(id)?;
            let mut state = self.begin(Operation::Stop, task).await?;
            if let Some(phase @ Phase::Running(_)) = state.containers.get_mut(&task) {
                *phase = Phase::Exited(ExitStatus {
                    exit_code: SIGTERM_EXIT_CODE,
                    ..ExitStatus::default()
                });
                state.finish(
                    Operation::Stop,
                    task,
                    ContainerEventKind::Died { exit_code: SIGTERM_EXIT_CODE },
                );
            }
            Ok(())
        })
    }

    fn observe_stop_grace<'a>(&'a self, _id: &'a ContainerId) -> ExecutorFuture<'a, Duration> {
        Box::pin(async { self.connect().map(|_| DEFAULT_STOP_GRACE) })
    }

    fn remove<'a>(&'a self, id: &'a ContainerId) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            let task = task_of(id)?;
            let mut state = self.begin(Operation::Remove, task).await?;

            state.lost_files.remove(&task);
            state.volumes.mounts.remove(&task);
            if state.containers.remove(&task).is_some() {
                state.finish(Operation::Remove, task, ContainerEventKind::Removed);
            }
            Ok(())
        })
    }

    fn has_files(&self, task: TaskId) -> ExecutorFuture<'_, bool> {
        Box::pin(async move { Ok(!self.connect()?.lost_files.contains(&task)) })
    }

    fn write_files<'a>(&'a self, config: &'a ContainerConfig) -> ExecutorFuture<'a, ()> {
        let task = config.task_id;
        Box::pin(async move {
            self.connect().map(|mut state| state.lost_files.retain(|lost| *lost != task))
        })
    }

    fn reload_files<'a>(
        &'a self,
        task: TaskId,
        files: &'a [TaskFile],
        signal: Option<(&'a ContainerId, &'a str)>,
    ) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            self.connect()?
                .reloads
                .insert(task, (files.to_vec(), signal.map(|(_, signal)| signal.to_owned())));
            Ok(())
        })
    }

    fn remove_files(&self, task: TaskId) -> ExecutorFuture<'_, ()> {
        Box::pin(async move {
            let mut state = self.state();
            if matches!(state.containers.get(&task), Some(Phase::Exited(_))) {
                state.lost_files.insert(task);
            }
            Ok(())
        })
    }

    fn remove_stale_files<'a>(&'a self, _tasks: &'a BTreeSet<TaskId>) -> ExecutorFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn remove_all_files(&self) -> ExecutorFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn inspect<'a>(&'a self, id: &'a ContainerId) -> ExecutorFuture<'a, Option<Container>> {
        Box::pin(async { self.find(task_of(id)?).await })
    }

    fn find(&self, task: TaskId) -> ExecutorFuture<'_, Option<Container>> {
        Box::pin(async move {
            Ok(self.connect()?.containers.get(&task).map(|phase| container(task, phase)))
        })
    }

    fn list_containers(&self, _node: NodeId) -> ExecutorFuture<'_, Vec<ListedContainer>> {
        Box::pin(async { self.list(false) })
    }

    fn list_former_containers(
        &self,
        _current: Option<NodeId>,
    ) -> ExecutorFuture<'_, Vec<ListedContainer>> {
        Box::pin(async { self.list(true) })
    }

    fn events(&self, _node: NodeId) -> BoxStream<'_, Result<ContainerEvent, ExecutorError>> {
        let events_rx = self
            .state()
            .events_tx
            .get_or_insert_with(|| broadcast::Sender::new(H::EVENTS_MAX))
            .subscribe();
        BroadcastStream::new(events_rx)
            .filter_map(|event| std::future::ready(event.ok().map(Ok)))
            .boxed()
    }
}

fn container(task: TaskId, phase: &Phase) -> Container {
    Container {
        id: ContainerId::new(task.as_str()),
        phase: phase.clone(),
        slot_volume_targets: Vec::new(),
        has_image_volume: false,
    }
}

fn task_of(id: &ContainerId) -> Result<TaskId, ExecutorError> {
    TaskId::parse(id.as_str()).map_err(|_| no_such_container(id))
}

fn no_such_container(id: &ContainerId) -> ExecutorError {
    ExecutorError::Rejected(format!("No such container: {id}"))
}
