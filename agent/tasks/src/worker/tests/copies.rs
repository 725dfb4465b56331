//! Tests the reports about claimed copies, and the checks of a task with data.

use super::*;
use swarm_types::{
    Mount, MountType, Timestamp,
    claims::{ClaimedCopy, CopyCondition, CopyRole},
};

const NAME: &str = "data";

fn claim(condition: CopyCondition, is_blank: Option<bool>) -> ClaimedCopy {
    ClaimedCopy {
        name: NAME.into(),
        recorded_at: Timestamp::default(),
        role: CopyRole::Current,
        condition,
        is_protected: true,
        is_exclusive: false,
        is_blank,
        is_special_file: false,
    }
}

async fn assign(fixture: &mut Fixture, condition: CopyCondition, tasks: &[AssignedTask]) {
    send_claims(fixture, &[claim(condition, None)], tasks).await;
    fixture.settle().await;
}

/// Each task mounts the volume.
async fn send_claims(fixture: &mut Fixture, claims: &[ClaimedCopy], tasks: &[AssignedTask]) {
    let mut spec = spec(1, 0);
    let mount = Mount {
        kind: MountType::Volume,
        source: NAME.into(),
        target: "/d".into(),
        ..Mount::default()
    };
    spec.template.container_spec.as_mut().expect("a container").mounts.push(mount);
    fixture.generation += 1;
    let empty = Assignment::empty(None, Generation::of(fixture.generation));
    let assignment = Assignment {
        specs: vec![spec],
        tasks: tasks.to_vec(),
        claims: Some(claims.into()),
        ..empty
    };
    fixture.worker.assign(assignment).await.expect("the worker accepts the assignment");
}

/// Returns the condition in the pending report after this time, and whether it says blank.
async fn report_after(fixture: &Fixture, delay_ms: u64) -> Option<(CopyCondition, bool)> {
    tokio::time::sleep(Duration::from_millis(delay_ms)).await;
    let reports = fixture.worker.copy_reports_rx.borrow();
    reports.get(NAME).map(|report| (report.condition, report.is_blank))
}

/// Runs the first task on an empty volume.
async fn mount_empty_volume(is_blank: Option<bool>) -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.engine.install_volume(NAME, 0);
    send_claims(&mut fixture, &[claim(CopyCondition::Present, is_blank)], &[task(1)]).await;
    fixture
}

/// Runs the first task on an empty volume that the managers know nothing about.
async fn mount_new_volume() -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.engine.install_volume(NAME, 0);
    send_claims(&mut fixture, &[claim(CopyCondition::Unchecked, Some(false))], &[task(1)]).await;
    fixture
}

async fn reported(fixture: &Fixture) -> Option<CopyCondition> {
    tokio::time::sleep(Duration::from_secs(3)).await;
    fixture.worker.copy_reports_rx.borrow().get(NAME).map(|report| report.condition)
}

#[tokio::test(start_paused = true)]
async fn a_replaced_volume_is_lost_until_an_import() {
    let mut fixture = Fixture::new().await;
    let [first, second] = [1, 2].map(|n| AssignedTask {
        existing_volumes: [(NAME.to_owned(), Timestamp::default())].into(),
        ..task(n)
    });
    fixture.engine.set_volume_writes(NAME, 1);
    assign(&mut fixture, CopyCondition::Unchecked, &[]).await;
    assert_eq!(reported(&fixture).await, Some(CopyCondition::Present));
    assign(&mut fixture, CopyCondition::Present, &[desired(TaskState::Ready, &first)]).await;
    assert_eq!(reported(&fixture).await, None);
    fixture.engine.remove_volume(NAME);
    fixture.engine.set_volume_writes(NAME, 1);
    assert_eq!(reported(&fixture).await, Some(CopyCondition::Lost));
    assign(&mut fixture, CopyCondition::Lost, &[first, second]).await;
    for (n, state) in [(1, TaskState::Failed), (2, TaskState::Rejected)] {
        assert!(
            fixture
                .reaches(task(n).id, state)
                .await
                .err
                .starts_with("volume data no longer exists on node alpha")
        );
    }
    fixture.engine.install_volume(NAME, 1);
    assert_eq!(reported(&fixture).await, Some(CopyCondition::Present));
}

#[tokio::test(start_paused = true)]
async fn the_protection_outlives_a_restart_and_ends_with_a_leave() {
    let mut fixture = Fixture::new().await;
    fixture.engine.set_volume_writes(NAME, 1);
    fixture.engine.set_volume_writes("other", 1);
    assert!(fixture.engine.prune_volumes().is_empty());
    assign(&mut fixture, CopyCondition::Unchecked, &[]).await;
    fixture.engine.local_data().protected_volumes().send_replace(None);
    fixture.restart(true).await;
    assert_eq!(fixture.engine.prune_volumes(), ["other"]);
    fixture.worker.clear().await.expect("the engine responds");
    assert_eq!(fixture.engine.prune_volumes(), [NAME]);
}

#[tokio::test(start_paused = true)]
async fn only_an_exclusive_writer_waits_for_a_stopping_task_of_another_slot() {
    let mut fixture = Fixture::new().await;
    fixture.engine.install_volume(NAME, 1);
    assign(&mut fixture, CopyCondition::Present, &[task(1)]).await;
    fixture.engine.state().stop_hangs = true;
    assign(
        &mut fixture,
        CopyCondition::Present,
        &[AssignedTask { exclusive_data: [NAME.to_owned()].into(), ..task(2) }, task(3)],
    )
    .await;
    assert_eq!(
        [2, 3].map(|n| fixture.engine.phase(task(n).id)),
        [Some(Phase::Created), Some(running())]
    );
    fixture.engine.state().stop_hangs = false;
    fixture.reaches(task(2).id, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn a_successor_is_rejected_before_its_volumes_arrive() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().create_error = Some("invalid bind mount source".into());
    fixture
        .assign(&[AssignedTask { awaits_volumes: true, ..desired(TaskState::Ready, &task(1)) }])
        .await;
    fixture.reaches(task(1).id, TaskState::Rejected).await;
}

#[tokio::test(start_paused = true)]
async fn a_mounted_copy_is_blank_after_a_delay_and_until_its_first_file() {
    let fixture = mount_new_volume().await;
    assert_eq!(report_after(&fixture, 3000).await, None);
    assert_eq!(report_after(&fixture, 4000).await, Some((CopyCondition::Present, true)));

    fixture.engine.set_volume_writes(NAME, 1);
    assert_eq!(report_after(&fixture, 10).await, Some((CopyCondition::Present, false)));

    // The task deletes its file.
    fixture.engine.set_volume_writes(NAME, 0);
    assert_eq!(report_after(&fixture, 120_000).await, Some((CopyCondition::Present, false)));
}

#[tokio::test(start_paused = true)]
async fn a_new_copy_is_reported_with_its_first_file() {
    let fixture = mount_new_volume().await;
    assert_eq!(report_after(&fixture, 1000).await, None);

    fixture.engine.set_volume_writes(NAME, 1);

    assert_eq!(report_after(&fixture, 10).await, Some((CopyCondition::Present, false)));
}

#[tokio::test(start_paused = true)]
async fn an_empty_copy_that_counts_as_filled_is_reported_at_once() {
    let fixture = mount_empty_volume(Some(false)).await;

    assert_eq!(report_after(&fixture, 500).await, Some((CopyCondition::Present, true)));
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_stores_no_blank_copies_gets_no_report() {
    let fixture = mount_empty_volume(None).await;

    assert_eq!(report_after(&fixture, 120_000).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_blank_copy_is_empty_only_after_the_end_of_its_container() {
    for (last_writes, expected) in
        [(0, (CopyCondition::Empty, true)), (1, (CopyCondition::Present, false))]
    {
        let mut fixture = mount_empty_volume(Some(true)).await;
        fixture.reaches(task(1).id, TaskState::Running).await;
        fixture.engine.state().stop_hangs = true;
        let claims = [claim(CopyCondition::Present, Some(true))];
        send_claims(&mut fixture, &claims, &[desired(TaskState::Shutdown, &task(1))]).await;
        assert_eq!(report_after(&fixture, 5000).await, None);

        fixture.engine.set_volume_writes(NAME, last_writes);
        fixture.engine.state().stop_hangs = false;
        fixture.reaches(task(1).id, TaskState::Shutdown).await;

        assert_eq!(report_after(&fixture, 10).await, Some(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn the_copy_of_a_task_that_the_managers_reject_is_empty_only_after_its_stop() {
    for (last_writes, expected) in
        [(0, (CopyCondition::Empty, true)), (1, (CopyCondition::Present, false))]
    {
        let mut fixture = mount_empty_volume(Some(true)).await;
        fixture.reaches(task(1).id, TaskState::Running).await;
        fixture.settle().await;
        fixture.engine.state().stop_hangs = true;
        let rejected = AssignedTask {
            recorded_state: TaskState::Rejected,
            ..desired(TaskState::Shutdown, &task(1))
        };
        send_claims(&mut fixture, &[claim(CopyCondition::Present, Some(true))], &[rejected]).await;
        assert_eq!(report_after(&fixture, 5000).await, None);

        fixture.engine.set_volume_writes(NAME, last_writes);
        fixture.engine.state().stop_hangs = false;

        // This engine sends no event, so the next list shows the stop.
        assert_eq!(report_after(&fixture, 60_000).await, Some(expected));
    }
}

/// The managers tell by the container that the task may have written.
#[tokio::test(start_paused = true)]
async fn a_task_that_stops_before_it_serves_reports_its_container() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().initial_health = Health::Starting;
    fixture.assign(&[task(1)]).await;
    fixture.reaches(task(1).id, TaskState::Starting).await;

    fixture.assign(&[desired(TaskState::Shutdown, &task(1))]).await;

    assert!(fixture.reaches(task(1).id, TaskState::Shutdown).await.container_status.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_hanging_plugin_does_not_delay_the_report_of_a_first_file() {
    let mut fixture = mount_empty_volume(Some(true)).await;
    fixture.engine.hang_volume("archive");
    let blank = claim(CopyCondition::Present, Some(true));
    let hanging = ClaimedCopy { name: "archive".into(), ..claim(CopyCondition::Present, None) };
    send_claims(&mut fixture, &[hanging, blank], &[task(1)]).await;
    assert_eq!(report_after(&fixture, 5000).await, None);

    fixture.engine.set_volume_writes(NAME, 1);

    assert_eq!(report_after(&fixture, 10).await, Some((CopyCondition::Present, false)));
}
