//! Tests that a task starts only after the containers that it replaces have stopped.

use super::*;

/// Checks that `next` waits while the stop of `previous` hangs, and runs afterwards.
async fn expect_start_after_stop(fixture: &Fixture, previous: TaskId, next: TaskId) {
    fixture.settle().await;
    assert_eq!(
        (fixture.engine.phase(previous), fixture.engine.phase(next)),
        (Some(running()), Some(Phase::Created))
    );
    fixture.engine.take_operations();
    fixture.engine.state().stop_hangs = false;
    fixture.reaches(next, TaskState::Running).await;
    assert_eq!(verbs(&fixture.engine.take_operations())[0], "stop");
}

#[tokio::test(start_paused = true)]
async fn a_task_waits_for_the_containers_of_a_former_node() {
    let mut fixture = Fixture::new().await;
    fixture.worker.shutdown().await;
    fixture.engine.state().containers.insert(task(9).id, running());
    fixture.engine.state().former_tasks.insert(task(9).id);
    fixture.engine.state().stop_hangs = true;
    fixture.restart(false).await;
    fixture.assign(&[task(1)]).await;
    expect_start_after_stop(&fixture, task(9).id, task(1).id).await;
    assert_eq!(fixture.engine.phase(task(9).id), None);
}

#[tokio::test(start_paused = true)]
async fn a_task_waits_for_a_container_whose_record_is_lost() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(9)]).await;
    fixture.reaches(task(9).id, TaskState::Running).await;
    fixture.engine.state().stop_hangs = true;
    fixture.restart(false).await;
    fixture.assign(&[task(1)]).await;
    expect_start_after_stop(&fixture, task(9).id, task(1).id).await;
}

#[tokio::test(start_paused = true)]
async fn a_task_waits_only_for_a_stopping_task_of_its_own_slot() {
    let old = task(1);
    let next = AssignedTask { slot: 1, ..task(2) };
    let stopping = desired(TaskState::Shutdown, &old);
    let orphaned = AssignedTask { recorded_state: TaskState::Orphaned, ..stopping.clone() };
    for rest in [vec![], vec![stopping], vec![orphaned]] {
        let mut fixture = Fixture::new().await;
        fixture.assign(std::slice::from_ref(&old)).await;
        fixture.settle().await;
        fixture.engine.state().stop_hangs = true;
        fixture.assign(&[rest, vec![next.clone(), task(3)]].concat()).await;
        fixture.reaches(task(3).id, TaskState::Running).await;
        expect_start_after_stop(&fixture, old.id, next.id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_first_update_runs_both_tasks_of_a_slot() {
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1), AssignedTask { slot: 1, ..task(2) }]).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    fixture.reaches(task(2).id, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn a_task_waits_for_the_device_of_a_task_that_the_managers_gave_up() {
    let device = swarm_types::GenericResource::Named {
        kind: swarm_types::NodeDevice::KIND.into(),
        value: "a/gpu=0".into(),
    };
    let [old, next] = [1, 2]
        .map(|number| AssignedTask { generic_resources: vec![device.clone()], ..task(number) });
    let mut fixture = Fixture::new().await;
    fixture.assign(std::slice::from_ref(&old)).await;
    fixture.settle().await;
    fixture.engine.state().stop_hangs = true;
    fixture
        .assign(&[
            AssignedTask {
                recorded_state: TaskState::Rejected,
                ..desired(TaskState::Shutdown, &old)
            },
            next.clone(),
        ])
        .await;
    expect_start_after_stop(&fixture, old.id, next.id).await;
}

#[tokio::test(start_paused = true)]
async fn a_task_waits_for_a_second_container_of_its_predecessor() {
    let old = desired(TaskState::Shutdown, &task(1));
    let next = AssignedTask { slot: 1, ..task(2) };
    let mut fixture = Fixture::new().await;
    fixture.assign(&[task(1)]).await;
    fixture.reaches(old.id, TaskState::Running).await;
    fixture.assign(std::slice::from_ref(&old)).await;
    fixture.reaches(old.id, TaskState::Shutdown).await;

    fixture.engine.state().stop_hangs = true;
    fixture.engine.state().duplicates.insert(crate::executor::ContainerId::new("second"), old.id);
    fixture.settle().await;
    fixture.assign(&[old, next.clone()]).await;
    fixture.settle().await;
    assert_eq!(fixture.engine.phase(next.id), Some(Phase::Created));

    fixture.engine.state().stop_hangs = false;
    fixture.reaches(next.id, TaskState::Running).await;
    assert!(fixture.engine.state().duplicates.is_empty());
}
