//! Tests the tasks that a failed health check does not stop.

use super::*;
use std::time::SystemTime;
use swarm_protocol::RecordedCheck;
use swarm_types::{
    CheckState::{self, Failing, Pending},
    Timestamp,
};

async fn start_kept_task() -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().initial_health = Health::Starting;
    fixture.assign(&[AssignedTask { keeps_unhealthy: true, ..task(1) }]).await;

    assert_eq!(fixture.reaches(task(1).id, TaskState::Running).await.check, Some(Pending));
    fixture.engine.take_operations();
    fixture
}

/// Returns the report after the container has had this health for one second of virtual time.
async fn report_after(fixture: &Fixture, health: Health) -> Option<CheckState> {
    fixture.engine.set_health(task(1).id, health);
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.reaches(task(1).id, TaskState::Running).await.check
}

#[tokio::test(start_paused = true)]
async fn a_kept_task_outlives_failed_checks_a_freeze_and_a_restart_of_the_agent() {
    let mut fixture = start_kept_task().await;

    assert_eq!(report_after(&fixture, Health::Unhealthy).await, Some(Failing));
    fixture.restart(true).await;
    fixture.settle().await;

    // A freeze makes the health `Starting`.
    assert_eq!(report_after(&fixture, Health::Starting).await, Some(Failing));
    assert_eq!(report_after(&fixture, Health::Healthy).await, None);
    assert_eq!(report_after(&fixture, Health::Starting).await, None);
    assert!(fixture.engine.take_operations().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_recovery_is_dated_after_a_stored_report_from_the_future() {
    for keeps_records in [true, false] {
        let mut fixture = start_kept_task().await;
        report_after(&fixture, Health::Healthy).await;
        fixture.restart(keeps_records).await;
        fixture.worker.acknowledge(&fixture.worker.unreported().await).await;

        let reported_at =
            Timestamp::from_system(SystemTime::now() + Duration::from_secs(30 * 86_400));
        let assigned = AssignedTask {
            keeps_unhealthy: true,
            recorded_state: TaskState::Running,
            recorded_check: Some(RecordedCheck {
                state: Some(Pending),
                lacks_port: false,
                reported_at,
            }),
            ..task(1)
        };
        fixture.assign(&[assigned]).await;

        let status = fixture.reaches(task(1).id, TaskState::Running).await;
        assert_eq!(status.check, None);
        assert!(status.timestamp > reported_at, "{status:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_flapping_check_counts_as_failing_until_it_settles() {
    let fixture = start_kept_task().await;
    report_after(&fixture, Health::Unhealthy).await;
    report_after(&fixture, Health::Healthy).await;

    for health in [Health::Unhealthy, Health::Healthy].repeat(10) {
        assert_eq!(report_after(&fixture, health).await, Some(Failing));
    }
    fixture.settle().await;

    assert_eq!(fixture.reaches(task(1).id, TaskState::Running).await.check, None);
}

#[tokio::test(start_paused = true)]
async fn an_unhealthy_task_ends_when_it_loses_the_label() {
    let mut fixture = start_kept_task().await;
    report_after(&fixture, Health::Unhealthy).await;

    fixture.assign(&[task(1)]).await;

    assert_eq!(fixture.reaches(task(1).id, TaskState::Failed).await.check, None);
}

#[tokio::test(start_paused = true)]
async fn a_container_with_broken_mounts_is_not_kept() {
    for health in [Health::MissingFiles, Health::StaleSocket { fails_check: false }] {
        let fixture = start_kept_task().await;

        fixture.engine.set_health(task(1).id, health);

        fixture.reaches(task(1).id, TaskState::Failed).await;
    }
}
