//! Tests the worker against the fake engine, in virtual time.

use super::*;
use crate::executor::{
    ContainerEventKind, ExitStatus, Health, Phase, RunningStatus,
    fake::{self, Hooks, Operation},
};
use std::time::Duration;
use swarm_protocol::{AssignedTask, PayloadDelta, SharedSpec};
use swarm_types::{
    ContainerSpec, EndpointSpec, PortConfig, PublishMode, SpecId, TaskId, TaskSpec, TaskState,
    TaskStatus,
};
use tempfile::TempDir;

mod copies;
mod kept_health;
mod losses;
mod ports;
mod pre_stop;
mod predecessors;
mod restarts;
mod roles;
mod sidecars;
mod withdrawals;

/// Long enough for all pending work to finish.
const SETTLED: Duration = Duration::from_secs(120);

type FakeEngine = fake::FakeEngine<OperationLog>;

/// The engine's operations, each as `<verb> <task id prefix>`.
#[derive(Default)]
struct OperationLog {
    operations: Vec<String>,
    allows_restarts: bool,
    listener: Option<(Duration, u16)>,
    listening_time: Option<Duration>,
}

impl Hooks for OperationLog {
    fn before(
        &mut self,
        operation: Operation<'_>,
        _task: TaskId,
        phase: Option<&Phase>,
    ) -> Option<Duration> {
        let has_run = phase.is_some_and(|phase| *phase != Phase::Created);
        assert!(
            self.allows_restarts || !(has_run && matches!(operation, Operation::Start)),
            "the worker started a container twice"
        );
        None
    }

    fn listener(&self, _task: TaskId) -> Option<(Duration, u16)> {
        self.listener
    }

    fn listening_time(&self, _task: TaskId) -> Option<Duration> {
        self.listening_time
    }

    fn after(&mut self, operation: Operation<'_>, task: TaskId) {
        let verb = match operation {
            Operation::Create(_) => "create",
            Operation::Start => "start",
            Operation::Stop => "stop",
            Operation::Remove => "remove",
        };
        self.operations.push(format!("{verb} {}", &task.as_str()[..4]));
    }
}

impl FakeEngine {
    fn take_operations(&self) -> Vec<String> {
        std::mem::take(&mut self.state().hooks.operations)
    }

    fn set_health(&self, task: TaskId, health: Health) {
        self.change(
            task,
            Some(Phase::Running(RunningStatus { health, pid: 1, ..RunningStatus::default() })),
            ContainerEventKind::Health,
        );
    }
}

struct Fixture {
    engine: Arc<FakeEngine>,
    dir: TempDir,
    worker: WorkerHandle,
    generation: u64,
}

impl Fixture {
    async fn new() -> Self {
        Self::in_directory(tempfile::tempdir().expect("a directory")).await
    }

    async fn in_directory(dir: TempDir) -> Self {
        let engine = Arc::new(FakeEngine::default());
        let worker = open(&engine, &dir).await;
        Self { engine, dir, worker, generation: 0 }
    }

    /// Sends a full assignment.
    async fn assign(&mut self, tasks: &[AssignedTask]) {
        self.assign_with(tasks, PayloadDelta::default()).await;
    }

    async fn assign_with(&mut self, tasks: &[AssignedTask], payloads: PayloadDelta) {
        self.generation += 1;
        let assign = Assignment {
            from: None,
            generation: Generation::of(self.generation),
            specs: vec![
                spec(1, 0),
                spec(2, 8080),
                losses::spec_with_secret(),
                losses::spec_with_reload(),
                restarts::spec_with_policy(),
            ],
            tasks: tasks.to_vec(),
            removed: vec![],
            specs_removed: vec![],
            claims: None,
            networks: swarm_protocol::NetworkDelta::default(),
            payloads,
        };
        self.worker.assign(assign).await.expect("the worker accepts the assignment");
    }

    /// Waits until the worker reports `state` for the task.
    async fn reaches(&self, task: TaskId, state: TaskState) -> TaskStatus {
        let mut changed = self.worker.reports_changed();
        let waited = tokio::time::timeout(SETTLED, async {
            loop {
                changed.mark_unchanged();
                let reports = self.worker.unreported().await;
                let found =
                    reports.into_iter().find(|r| r.task_id == task && r.status.state == state);
                if let Some(report) = found {
                    return report.status;
                }
                changed.changed().await.expect("the worker runs");
            }
        });
        let Ok(status) = waited.await else {
            panic!("{task} does not reach {state}; reported: {:?}", self.worker.unreported().await)
        };
        status
    }

    async fn until(&self, what: &str, condition: impl Fn(&FakeEngine) -> bool) {
        let waited = tokio::time::timeout(SETTLED, async {
            while !condition(&self.engine) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        waited.await.unwrap_or_else(|_| panic!("never: {what}"));
    }

    async fn settle(&self) {
        tokio::time::sleep(SETTLED).await;
    }

    async fn restart(&mut self, keep_records: bool) {
        self.worker.shutdown().await;
        if !keep_records {
            self.dir = tempfile::tempdir().expect("a directory");
        }
        self.worker = open(&self.engine, &self.dir).await;
    }
}

async fn open(engine: &Arc<FakeEngine>, dir: &TempDir) -> WorkerHandle {
    let config = WorkerConfig {
        dir: Some(dir.path().join("worker")),
        node_id: swarm_types::NodeId::from_random([7; 16]),
        hostname: "alpha".into(),
        prefer_offline_images: false,
        networks: Arc::default(),
    };
    WorkerHandle::open(config, Arc::clone(engine) as Arc<dyn Executor>).await.expect("opens")
}

fn spec(n: u8, published_port: u32) -> SharedSpec {
    let port = PortConfig {
        target_port: 80,
        published_port,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    };
    let container = ContainerSpec { image: "busybox".into(), ..ContainerSpec::default() };
    SharedSpec {
        template: TaskSpec { container_spec: Some(container), ..TaskSpec::default() },
        endpoint: (published_port != 0).then(|| EndpointSpec { mode: None, ports: vec![port] }),
        ..swarm_fixtures::spec(SpecId::from_random([n; 16]))
    }
}

fn task(n: u8) -> AssignedTask {
    swarm_fixtures::assigned_task(
        TaskId::from_random([n; 16]),
        SpecId::from_random([1; 16]),
        n.into(),
    )
}

fn desired(desired_state: TaskState, task: &AssignedTask) -> AssignedTask {
    AssignedTask { desired_state, ..task.clone() }
}

fn running() -> Phase {
    Phase::Running(RunningStatus { health: Health::Unchecked, pid: 1, ..RunningStatus::default() })
}

fn verbs(done: &[String]) -> Vec<&str> {
    done.iter().filter_map(|line| line.split(' ').next()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_task_runs_stops_and_is_forgotten() {
    let mut fixture = Fixture::new().await;
    let one = task(1);
    fixture.assign(&[task(1)]).await;
    let status = fixture.reaches(one.id, TaskState::Running).await;
    assert_eq!((status.message.as_str(), status.err.as_str()), ("started", ""));
    assert_eq!(
        status.container_status.map(|c| (c.container_id, c.pid)),
        Some((one.id.to_string(), 1))
    );
    assert_eq!(verbs(&fixture.engine.take_operations()), ["create", "start"]);
    fixture.assign(&[desired(TaskState::Shutdown, &one)]).await;
    let status = fixture.reaches(one.id, TaskState::Shutdown).await;
    assert_eq!(status.message, "shutdown");
    assert_eq!(status.container_status.map(|c| c.exit_code), Some(143));
    fixture.assign(&[]).await;
    fixture.until("the container is removed", |engine| engine.state().containers.is_empty()).await;
    assert_eq!(verbs(&fixture.engine.take_operations()), ["stop", "remove"]);
    assert_eq!(fixture.worker.unreported().await, []);
}

#[tokio::test(start_paused = true)]
async fn a_prepared_task_waits_for_its_start() {
    let mut fixture = Fixture::new().await;
    let one = task(1);
    fixture.assign(&[desired(TaskState::Ready, &one)]).await;
    fixture.reaches(one.id, TaskState::Ready).await;
    fixture.settle().await;
    assert_eq!(fixture.engine.phase(one.id), Some(Phase::Created));
    fixture.assign(&[task(1)]).await;
    fixture.reaches(one.id, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn refusals_of_the_engine_end_a_task() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().start_error = Some("port is already allocated".into());
    fixture.assign(&[task(1)]).await;
    let status = fixture.reaches(task(1).id, TaskState::Failed).await;
    assert_eq!(status.message, "starting");
    assert_eq!(status.err, "starting container failed: port is already allocated");
    fixture.engine.state().create_error = Some("No such image: busybox:latest".into());
    fixture.assign(&[task(1), task(2)]).await;
    let status = fixture.reaches(task(2).id, TaskState::Rejected).await;
    assert_eq!(
        (status.message.as_str(), status.err.as_str()),
        ("preparing", "No such image: busybox:latest")
    );
}

#[tokio::test(start_paused = true)]
async fn long_errors_of_the_engine_are_cut() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().start_error = Some("x".repeat(7_000_000));
    fixture.assign(&[task(1)]).await;
    let status = fixture.reaches(task(1).id, TaskState::Failed).await;
    assert!(status.err.starts_with("starting container failed: x"), "{}", status.err);
    assert!(
        status.err.len() <= swarm_types::limits::STATUS_TEXT_BYTES_MAX,
        "{} bytes",
        status.err.len()
    );
}

#[tokio::test(start_paused = true)]
async fn a_bad_template_rejects_the_task() {
    let mut fixture = Fixture::new().await;
    fixture.generation += 1;
    let mut bad = spec(1, 0);
    bad.template.container_spec.as_mut().expect("the field is set").hostname = "{{.Nope}}".into();
    let assign = Assignment {
        from: None,
        generation: Generation::of(1),
        specs: vec![bad],
        tasks: vec![task(1)],
        removed: vec![],
        specs_removed: vec![],
        claims: None,
        networks: swarm_protocol::NetworkDelta::default(),
        payloads: PayloadDelta::default(),
    };
    fixture.worker.assign(assign).await.expect("the worker accepts the assignment");
    let status = fixture.reaches(task(1).id, TaskState::Rejected).await;
    assert_eq!(status.message, "resolving controller failed");
    assert!(status.err.starts_with("expanding hostname failed: "), "{}", status.err);
}

#[tokio::test(start_paused = true)]
async fn exits_and_removed_containers_end_their_tasks() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1), task(2), task(3)]).await;
    for n in 1..=3 {
        fixture.reaches(task(n).id, TaskState::Running).await;
    }
    fixture.engine.exit(task(1).id, 3, String::new());
    assert_eq!(fixture.reaches(task(1).id, TaskState::Failed).await.err, "task: non-zero exit (3)");
    fixture.engine.exit(task(2).id, 0, String::new());
    assert_eq!(fixture.reaches(task(2).id, TaskState::Complete).await.message, "finished");
    fixture.engine.change(task(3).id, None, ContainerEventKind::Removed);
    let status = fixture.reaches(task(3).id, TaskState::Failed).await;
    assert_eq!(status.err, format!("No such container: web.3.{}", task(3).id));
    assert_eq!(status.message, "started");
}

#[tokio::test(start_paused = true)]
async fn health_decides_when_a_task_runs_and_fails() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().initial_health = Health::Starting;
    let one = task(1);
    fixture.assign(&[task(1)]).await;
    fixture.reaches(one.id, TaskState::Starting).await;
    fixture.settle().await;
    fixture.engine.set_health(one.id, Health::Healthy);
    fixture.reaches(one.id, TaskState::Running).await;
    fixture.engine.set_health(one.id, Health::Unhealthy);
    let status = fixture.reaches(one.id, TaskState::Failed).await;
    assert_eq!(status.err, "task: non-zero exit (143): dockerexec: unhealthy container");
    assert_eq!(status.cause_kind(), Some(&swarm_types::CauseKind::Unhealthy));
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_engine_fails_no_task() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1), task(2)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    fixture.reaches(task(2).id, TaskState::Running).await;
    fixture.engine.set_down(true);
    fixture.assign(&[task(1), task(2), task(3)]).await;
    fixture.settle().await;
    let states: Vec<_> = fixture.worker.unreported().await.iter().map(|r| r.status.state).collect();
    assert_eq!(states.iter().filter(|state| **state == TaskState::Running).count(), 2);
    let waiting = fixture.reaches(task(3).id, TaskState::Preparing).await;
    assert_eq!(waiting.err, "cannot reach the container engine at fake");
    // One container exits while the engine is down.
    let ended = ExitStatus { exit_code: 137, ..ExitStatus::default() };
    fixture.engine.change(task(2).id, Some(Phase::Exited(ended)), ContainerEventKind::Health);
    fixture.engine.set_down(false);
    assert_eq!(fixture.reaches(task(3).id, TaskState::Running).await.err, "");
    assert_eq!(
        fixture.reaches(task(2).id, TaskState::Failed).await.err,
        "task: non-zero exit (137)"
    );
    assert_eq!(fixture.engine.phase(task(1).id), Some(running()));
}

#[tokio::test(start_paused = true)]
async fn the_next_list_recovers_a_lost_event() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1), task(2)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    fixture.reaches(task(2).id, TaskState::Running).await;
    // The worker ignores a `Started` event of a running task.
    let silent = |task: &AssignedTask, phase| {
        fixture.engine.change(task.id, phase, ContainerEventKind::Started);
    };
    silent(&task(1), Some(Phase::Exited(ExitStatus { exit_code: 9, ..ExitStatus::default() })));
    silent(&task(2), None);
    fixture.reaches(task(1).id, TaskState::Failed).await;
    fixture.reaches(task(2).id, TaskState::Failed).await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_agent_adopts_with_and_without_its_records() {
    for keep_records in [true, false] {
        let mut fixture = Fixture::new().await;
        fixture.assign(&[task(1), task(2), desired(TaskState::Ready, &task(3))]).await;
        fixture.reaches(task(1).id, TaskState::Running).await;
        fixture.reaches(task(2).id, TaskState::Running).await;
        fixture.reaches(task(3).id, TaskState::Ready).await;

        fixture.restart(keep_records).await;
        fixture.engine.take_operations();
        if keep_records {
            // The worker restores its assignment without a manager.
            fixture.settle().await;
            assert_eq!(fixture.worker.generation(), Generation::of(1));
        }

        let recorded = |task: AssignedTask, recorded_state| AssignedTask { recorded_state, ..task };
        fixture
            .assign(&[
                recorded(task(1), TaskState::Running),
                recorded(task(2), TaskState::Assigned), // The managers have no report yet.
                recorded(task(3), TaskState::Ready),
            ])
            .await;
        for n in 1..=3 {
            fixture.reaches(task(n).id, TaskState::Running).await;
        }

        assert_eq!(
            verbs(&fixture.engine.take_operations()),
            ["start"],
            "only the prepared task is started"
        );
        assert_eq!(fixture.engine.state().containers.len(), 3);

        fixture.engine.exit(task(1).id, 1, String::new());
        fixture.reaches(task(1).id, TaskState::Failed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_agent_without_records_does_not_run_a_task_twice() {
    let mut fixture = Fixture::new().await;
    // The managers recorded the task as running, but it has no container.
    fixture.assign(&[AssignedTask { recorded_state: TaskState::Running, ..task(1) }]).await;
    fixture.reaches(task(1).id, TaskState::Failed).await;
    assert_eq!(fixture.engine.take_operations(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_task_that_the_managers_recorded_as_terminal_is_stopped() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    fixture.assign(&[AssignedTask { recorded_state: TaskState::Rejected, ..task(1) }]).await;
    fixture
        .until("the container is stopped", |engine| {
            engine.take_operations().contains(&format!("stop {}", &task(1).id.as_str()[..4]))
        })
        .await;
    assert_eq!(fixture.worker.unreported().await, [], "the state of the managers takes precedence");
}

#[tokio::test(start_paused = true)]
async fn a_container_that_a_client_starts_again_runs_only_while_its_successor_waits_here() {
    let mut fixture = Fixture::new().await;
    let old = AssignedTask { spec: restarts::spec_with_policy().id, ..task(1) };
    fixture.assign(std::slice::from_ref(&old)).await;
    fixture.reaches(old.id, TaskState::Running).await;
    fixture.engine.exit(old.id, 0, String::new());
    fixture.reaches(old.id, TaskState::Complete).await;
    let ended =
        AssignedTask { recorded_state: TaskState::Complete, ..desired(TaskState::Shutdown, &old) };
    fixture.assign(std::slice::from_ref(&ended)).await;

    // The successor may be on another node.
    fixture.engine.change(old.id, Some(running()), ContainerEventKind::Started);
    fixture.settle().await;
    assert_eq!(verbs(&fixture.engine.take_operations()), ["create", "start", "stop"]);

    let successor = AssignedTask { slot: 1, ..task(2) };
    fixture.assign(&[ended.clone(), desired(TaskState::Ready, &successor)]).await;
    fixture.reaches(successor.id, TaskState::Ready).await;
    fixture.engine.change(old.id, Some(running()), ContainerEventKind::Started);
    fixture.restart(true).await;
    fixture.settle().await;
    assert_eq!(verbs(&fixture.engine.take_operations()), ["create"]);

    fixture.assign(&[ended, successor]).await;
    fixture.reaches(task(2).id, TaskState::Running).await;

    assert_eq!(verbs(&fixture.engine.take_operations()), ["stop", "start"]);
}

#[tokio::test(start_paused = true)]
async fn a_task_whose_end_another_host_has_reported_is_stopped() {
    for keep_records in [true, false] {
        let mut fixture = Fixture::new().await;
        fixture.assign(&[task(1)]).await;
        fixture.reaches(task(1).id, TaskState::Running).await;
        fixture.restart(keep_records).await;

        fixture.assign(&[AssignedTask { recorded_state: TaskState::Failed, ..task(1) }]).await;
        fixture.settle().await;

        assert_eq!(verbs(&fixture.engine.take_operations()), ["create", "start", "stop"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stored_task_has_its_first_start_only_after_an_assignment() {
    let mut fixture = Fixture::new().await;
    fixture.engine.set_down(true);
    fixture.assign(&[task(1)]).await;

    fixture.restart(true).await;
    fixture.engine.set_down(false);
    fixture.settle().await;

    assert_eq!(fixture.engine.phase(task(1).id), Some(Phase::Created));
    fixture.assign(&[task(1)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_keeps_a_container_that_its_records_lack() {
    let fixture = Fixture::new().await;
    fixture.engine.state().containers.insert(task(9).id, running());

    fixture.worker.stand_down().await;
    fixture.settle().await;

    assert!(fixture.engine.phase(task(9).id).is_some_and(|phase| phase != running()));
}

#[tokio::test(start_paused = true)]
async fn a_copy_stops_its_containers_and_keeps_them() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;

    fixture.worker.stand_down().await;

    fixture.reaches(task(1).id, TaskState::Shutdown).await;
    assert!(fixture.engine.phase(task(1).id).is_some_and(|phase| phase != running()));
}

#[tokio::test(start_paused = true)]
async fn orphan_containers_are_removed_only_after_a_full_assignment() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().containers.insert(task(9).id, running());
    fixture.settle().await;
    assert_eq!(fixture.engine.state().containers.len(), 1);
    fixture.assign(&[]).await;
    fixture.until("the container is removed", |engine| engine.state().containers.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_removal_resumes_after_a_restart() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    fixture.engine.set_down(true);
    fixture.assign(&[]).await;
    fixture.settle().await;
    fixture.restart(true).await;
    fixture.engine.set_down(false);
    fixture.until("the container is removed", |engine| engine.state().containers.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_task_waits_for_the_port_of_one_that_stops() {
    let mut fixture = Fixture::new().await;
    let on_port = |n| AssignedTask { spec: SpecId::from_random([2; 16]), ..task(n) };
    fixture.assign(&[on_port(1)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    fixture.engine.state().stop_hangs = true;
    fixture.assign(&[desired(TaskState::Shutdown, &on_port(1)), on_port(2)]).await;
    fixture.reaches(task(2).id, TaskState::Ready).await;
    tokio::time::sleep(SETTLED).await;
    assert_eq!(fixture.engine.phase(task(2).id), Some(Phase::Created));
    fixture.engine.state().stop_hangs = false;
    fixture.reaches(task(2).id, TaskState::Running).await;
    let done = fixture.engine.take_operations();
    assert_eq!(verbs(&done), ["create", "start", "create", "stop", "start"]);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_is_to_stop_is_found_without_its_record() {
    let mut fixture = Fixture::new().await;
    let on_port = |n| AssignedTask { spec: SpecId::from_random([2; 16]), ..task(n) };
    fixture.assign(&[on_port(1)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    fixture.restart(false).await;
    fixture.engine.take_operations();
    // The managers never received the `Running` status.
    fixture.assign(&[desired(TaskState::Shutdown, &on_port(1)), on_port(2)]).await;
    fixture.reaches(task(2).id, TaskState::Running).await;
    let done = fixture.engine.take_operations();
    let first = |verb: &str| verbs(&done).iter().position(|done| *done == verb);
    assert!(first("stop").is_some() && first("stop") < first("start"), "{done:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stop_before_the_adoption_of_a_container_is_reported_only_after_its_exit() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    fixture.restart(false).await;
    fixture.engine.take_operations();

    // The managers never received a status. The volumes delay the `create` that would adopt the
    // container, as a pull or the primary of a sidecar does.
    let waiting = AssignedTask { awaits_volumes: true, ..task(1) };
    fixture.assign(std::slice::from_ref(&waiting)).await;
    fixture.reaches(waiting.id, TaskState::Ready).await;

    fixture.assign(&[desired(TaskState::Shutdown, &waiting)]).await;
    let status = fixture.reaches(waiting.id, TaskState::Shutdown).await;

    assert!(status.container_status.is_some(), "the end was reported before the stop");
    assert_eq!(verbs(&fixture.engine.take_operations()), ["stop"]);
}

#[tokio::test(start_paused = true)]
async fn an_interim_status_is_reported_only_if_it_lasts() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().initial_health = Health::Starting;
    let assigned_at = tokio::time::Instant::now();
    fixture.assign(&[task(1)]).await;
    fixture.reaches(task(1).id, TaskState::Starting).await;
    let delay = assigned_at.elapsed();
    assert!(!delay.is_zero() && delay < Duration::from_secs(1), "{delay:?}");
    fixture.engine.set_health(task(1).id, Health::Healthy);
    fixture.reaches(task(1).id, TaskState::Running).await;
    assert_eq!(assigned_at.elapsed(), delay, "the planner waits for this status");
}

#[tokio::test(start_paused = true)]
async fn only_the_newest_status_is_reported_until_it_is_acknowledged() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    let reports = fixture.worker.unreported().await;
    assert_eq!(reports.len(), 1);
    fixture.engine.exit(task(1).id, 1, String::new());
    fixture.reaches(task(1).id, TaskState::Failed).await;
    fixture.worker.acknowledge(&reports).await;
    let newer = fixture.worker.unreported().await;
    assert_eq!(newer.len(), 1, "only an older status was acknowledged");
    fixture.worker.acknowledge(&newer).await;
    assert_eq!(fixture.worker.unreported().await, []);
    fixture.worker.report_all_again().await;
    assert_eq!(fixture.worker.unreported().await, newer);
}

#[tokio::test(start_paused = true)]
async fn assignments_that_do_not_fit_change_nothing() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1)]).await;
    let gap = Assignment {
        from: Some(Generation::of(7)),
        generation: Generation::of(8),
        specs: vec![],
        tasks: vec![],
        removed: vec![task(1).id],
        specs_removed: vec![],
        claims: None,
        networks: swarm_protocol::NetworkDelta::default(),
        payloads: PayloadDelta::default(),
    };
    assert!(matches!(
        fixture.worker.assign(gap).await,
        Err(AssignError::Refused(AssignmentError::Gap { .. }))
    ));
    assert_eq!(fixture.worker.generation(), Generation::of(1));
    fixture.reaches(task(1).id, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn clearing_removes_all_containers_or_leaves_the_tasks_running() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1), task(2)]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    fixture.reaches(task(2).id, TaskState::Running).await;
    fixture.engine.set_down(true);
    assert!(matches!(fixture.worker.clear().await, Err(WorkerError::Engine(_))));
    fixture.engine.set_down(false);
    fixture.engine.exit(task(1).id, 1, String::new());
    fixture.reaches(task(1).id, TaskState::Failed).await;
    fixture.engine.take_operations();
    fixture.worker.clear().await.expect("the engine is there");
    assert!(
        verbs(&fixture.engine.take_operations()).contains(&"stop"),
        "the running task was killed"
    );
    assert_eq!(fixture.engine.state().containers.len(), 0);
    assert_eq!(fixture.worker.generation(), Generation::of(0));
    assert_eq!(fixture.worker.unreported().await, []);
    fixture.worker.shutdown().await;
    assert!(matches!(fixture.worker.clear().await, Err(WorkerError::Stopped)));
    fixture.worker.shutdown().await;
}
