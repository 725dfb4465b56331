//! Tests restarts in place, with and without a manager.

use super::*;
use crate::executor::StopOrigin;
use swarm_types::{
    RestartCondition, RestartPolicy, TaskRestarts, Timestamp,
    restart::{
        RestartMode::{self, InPlace, Replace},
        RestartPermit,
    },
};
use tokio::time::{Instant, sleep};

/// Lets the worker finish all steps that need no delay.
const MOMENT: Duration = Duration::from_millis(10);

/// Allows three attempts after failures, each after 20 seconds.
pub(super) fn spec_with_policy() -> SharedSpec {
    let mut shared = spec(9, 0);
    shared.template.restart_policy = Some(RestartPolicy {
        condition: RestartCondition::OnFailure,
        delay: Some(20_000_000_000),
        max_attempts: Some(3),
        window: None,
    });
    shared
}

fn permitted(mode: RestartMode) -> AssignedTask {
    AssignedTask { restart: Some(RestartPermit { mode, ..RestartPermit::default() }), ..task(1) }
}

fn permit(task: &mut AssignedTask) -> &mut RestartPermit {
    task.restart.as_mut().expect("the task has a permit")
}

impl Fixture {
    async fn with_running(task: &AssignedTask) -> Self {
        let mut fixture = Self::new().await;
        fixture.engine.state().hooks.allows_restarts = true;
        fixture.engine.state().boot_id = Some("first".into());
        fixture.assign(std::slice::from_ref(task)).await;
        fixture.reaches(task.id, TaskState::Running).await;
        fixture.engine.take_operations();
        fixture
    }

    fn runs(&self) -> bool {
        matches!(self.engine.phase(task(1).id), Some(Phase::Running(_)))
    }

    fn crash(&self) {
        self.engine.exit(task(1).id, 137, String::new());
    }

    /// Returns the time until the container runs again, in tenths of a second.
    async fn time_crash(&self) -> u128 {
        let crashed_at = Instant::now();
        self.crash();
        self.until("the container runs again", |_| self.runs()).await;
        crashed_at.elapsed().as_millis() / 100
    }

    /// Returns the count, the attempts, and whether a restart is in progress.
    async fn restarts(&self, number: u8) -> (u64, u64, bool) {
        sleep(MOMENT).await;
        let status = self.reaches(task(number).id, TaskState::Running).await;
        let restarts = status.restarts.unwrap_or_default();
        (restarts.count, restarts.attempts, restarts.in_progress)
    }

    /// Responds to the last report as a manager with a quorum does.
    async fn confirm(&mut self, task: &AssignedTask) {
        sleep(MOMENT).await;
        let mut task = task.clone();
        let status = self.reaches(task.id, TaskState::Running).await;
        permit(&mut task).confirmed_exit = Some(status.timestamp);
        self.assign(&[task]).await;
        sleep(MOMENT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_backoff_doubles_until_a_run_is_stable() {
    let fixture = Fixture::with_running(&permitted(InPlace)).await;

    for tenths in [1, 2, 4, 8] {
        assert_eq!(fixture.time_crash().await, tenths);
    }
    fixture.settle().await;

    assert_eq!(fixture.time_crash().await, 1);
    assert_eq!(fixture.restarts(1).await, (5, 5, false));
    assert_eq!(verbs(&fixture.engine.take_operations()), ["start"; 5]);
}

#[tokio::test(start_paused = true)]
async fn without_the_label_only_an_unconfirmed_crash_is_healed() {
    let web = permitted(Replace);
    let mut fixture = Fixture::with_running(&web).await;
    fixture.worker.set_session_open(true).await;
    assert_eq!(fixture.time_crash().await, 200, "the session is silent");
    fixture.worker.set_session_open(false).await;
    assert_eq!(fixture.time_crash().await, 50, "the session has just ended");
    assert_eq!(fixture.time_crash().await, 30);
    assert_eq!(fixture.restarts(1).await, (3, 3, false));

    // The cluster is slow, and elects a leader.
    fixture.worker.set_session_open(true).await;
    fixture.crash();
    for is_open in [true, false, true] {
        fixture.worker.set_session_open(is_open).await;
        sleep(Duration::from_secs(4)).await;
    }
    fixture.confirm(&web).await;

    assert_eq!(fixture.reaches(web.id, TaskState::Failed).await.err, "task: non-zero exit (137)");
    assert!(!fixture.runs());
}

#[tokio::test(start_paused = true)]
async fn a_reboot_a_stop_by_hand_and_a_single_writer_need_a_recent_confirmation() {
    for (stopped_by, attempts) in
        [(Some(StopOrigin::Engine), 0), (Some(StopOrigin::Client), 1), (None, 1)]
    {
        for mode in [InPlace, Replace] {
            let mut db = permitted(mode);
            permit(&mut db).needs_manager = stopped_by.is_none();
            let mut fixture = Fixture::with_running(&db).await;

            let exit = ExitStatus { exit_code: 137, stopped_by, ..ExitStatus::default() };
            let died = ContainerEventKind::Died { exit_code: 137 };
            fixture.engine.change(db.id, Some(Phase::Exited(exit)), died);
            sleep(Duration::from_secs(20)).await;

            assert!(!fixture.runs(), "{stopped_by:?}");
            if mode == Replace {
                fixture.reaches(db.id, TaskState::Failed).await;
                continue;
            }
            fixture.confirm(&db).await;
            assert!(!fixture.runs(), "the request was too old");
            fixture.confirm(&db).await;
            assert_eq!(fixture.restarts(1).await, (1, attempts, false));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_by_hand_that_the_engine_has_forgotten_needs_a_manager() {
    let db = permitted(InPlace);
    let mut fixture = Fixture::with_running(&db).await;

    for stopped_by in [Some(StopOrigin::Client), None] {
        let exit = ExitStatus { exit_code: 137, stopped_by, ..ExitStatus::default() };
        let died = ContainerEventKind::Died { exit_code: 137 };
        fixture.engine.change(db.id, Some(Phase::Exited(exit)), died);
        sleep(Duration::from_secs(10)).await;
    }
    fixture.restart(true).await;
    sleep(Duration::from_secs(6)).await;

    assert!(!fixture.runs());
    fixture.confirm(&db).await;
    assert_eq!(fixture.restarts(1).await, (1, 1, false));
}

#[tokio::test(start_paused = true)]
async fn a_clean_stop_by_hand_keeps_the_container_of_an_on_failure_task() {
    let db = AssignedTask { spec: spec_with_policy().id, ..permitted(InPlace) };
    let mut fixture = Fixture::with_running(&db).await;

    let exit = ExitStatus { stopped_by: Some(StopOrigin::Client), ..ExitStatus::default() };
    let died = ContainerEventKind::Died { exit_code: 0 };
    fixture.engine.change(db.id, Some(Phase::Exited(exit)), died);
    sleep(Duration::from_secs(21)).await;
    fixture.confirm(&db).await;

    assert_eq!(fixture.restarts(1).await, (1, 1, false));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_was_replaced_during_a_reboot_stays_down() {
    let mut fixture = Fixture::with_running(&permitted(InPlace)).await;
    fixture.engine.reboot();
    fixture.settle().await;

    // The dispatcher withholds the stop.
    fixture.assign(&[task(1)]).await;

    fixture.reaches(task(1).id, TaskState::Failed).await;
    assert!(fixture.engine.take_operations().is_empty());
}

#[tokio::test(start_paused = true)]
async fn inherited_and_recorded_attempts_count_against_the_policy() {
    let mut web = AssignedTask { spec: spec_with_policy().id, ..permitted(InPlace) };
    let recorded = TaskRestarts { count: 1, attempts: 1, ..TaskRestarts::default() };
    permit(&mut web).inherited_attempts = vec![Timestamp::from_nanos(1)];
    permit(&mut web).recorded = Some(Box::new(recorded));
    let fixture = Fixture::with_running(&web).await;

    assert_eq!(fixture.time_crash().await, 200);
    fixture.crash();

    let status = fixture.reaches(web.id, TaskState::Failed).await;
    assert_eq!(status.restarts.map(|restarts| restarts.attempts), Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_agent_finishes_a_restart_and_counts_it_once() {
    let web = AssignedTask { spec: spec_with_policy().id, ..permitted(InPlace) };
    let mut fixture = Fixture::with_running(&web).await;
    fixture.crash();
    assert_eq!(fixture.restarts(1).await, (1, 1, true));

    fixture.restart(true).await;
    fixture.settle().await;

    assert_eq!(fixture.restarts(1).await, (1, 1, false));
}

#[tokio::test(start_paused = true)]
async fn an_unhealthy_container_restarts_and_serves_after_its_check() {
    let fixture = Fixture::with_running(&permitted(InPlace)).await;
    fixture.engine.state().initial_health = Health::Starting;

    fixture.engine.set_health(task(1).id, Health::Unhealthy);
    fixture.settle().await;

    assert_eq!(verbs(&fixture.engine.take_operations()), ["stop", "start"]);
    assert_eq!(fixture.restarts(1).await, (1, 1, true));
    fixture.engine.set_health(task(1).id, Health::Healthy);
    assert_eq!(fixture.restarts(1).await, (1, 1, false));
}

#[tokio::test(start_paused = true)]
async fn a_refused_start_fails_the_task_only_if_it_lasts() {
    let fixture = Fixture::with_running(&permitted(InPlace)).await;
    fixture.engine.state().start_error = Some("no such device".into());

    fixture.crash();
    sleep(Duration::from_secs(50)).await;

    assert_eq!(fixture.restarts(1).await, (1, 1, true));
    let status = fixture.reaches(task(1).id, TaskState::Failed).await;
    assert_eq!(status.err, "starting container failed: no such device");
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_rejoins_its_primary_before_that_serves() {
    let primary = permitted(InPlace);
    let restart = primary.restart.clone();
    let sidecar = AssignedTask { primary: Some(primary.id), restart, ..task(2) };
    let mut fixture = Fixture::with_running(&primary).await;
    fixture.assign(&[primary, sidecar]).await;
    fixture.reaches(task(2).id, TaskState::Running).await;
    fixture.engine.take_operations();
    fixture.engine.state().stop_hangs = true;

    fixture.time_crash().await;
    assert_eq!(fixture.restarts(1).await, (1, 1, true));
    fixture.engine.state().stop_hangs = false;
    fixture.settle().await;

    assert_eq!(verbs(&fixture.engine.take_operations()), ["start", "stop", "start"]);
    assert_eq!(fixture.restarts(1).await, (1, 1, false));
    assert_eq!(fixture.restarts(2).await, (1, 0, false));
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_rejoins_a_primary_that_crashed_while_the_records_were_lost() {
    let primary = permitted(InPlace);
    let restart = primary.restart.clone();
    let sidecar = AssignedTask { primary: Some(primary.id), restart, ..task(2) };
    let mut fixture = Fixture::with_running(&primary).await;
    let tasks = [primary, sidecar];
    fixture.assign(&tasks).await;
    fixture.reaches(task(2).id, TaskState::Running).await;

    fixture.restart(false).await;
    fixture.crash();
    fixture.engine.take_operations();
    let recorded = tasks.map(|task| AssignedTask { recorded_state: TaskState::Running, ..task });
    fixture.assign(&recorded).await;
    fixture.settle().await;

    assert_eq!(verbs(&fixture.engine.take_operations()), ["start", "stop", "start"]);
    assert_eq!(fixture.restarts(1).await, (1, 1, false));
}

#[tokio::test(start_paused = true)]
async fn a_reboot_that_the_engine_takes_for_a_crash_needs_a_manager() {
    let web = permitted(InPlace);
    let mut fixture = Fixture::with_running(&web).await;

    fixture.engine.state().boot_id = Some("second".into());
    fixture.crash();
    fixture.restart(true).await;
    sleep(Duration::from_secs(1)).await;

    assert!(!fixture.runs());
    fixture.confirm(&web).await;
    assert_eq!(fixture.restarts(1).await, (1, 0, false));
    assert_eq!(fixture.time_crash().await, 2);
}
