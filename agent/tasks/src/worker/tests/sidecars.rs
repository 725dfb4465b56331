//! Tests the order of a primary and its sidecar on a node.

use super::*;

fn pair() -> [AssignedTask; 2] {
    [task(1), AssignedTask { primary: Some(task(1).id), ..task(2) }]
}

fn operations(expected: &[(&str, u8)]) -> Vec<String> {
    expected.iter().map(|(verb, n)| format!("{verb} {}", &task(*n).id.as_str()[..4])).collect()
}

async fn running_pair() -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.assign(&pair()).await;
    fixture.reaches(task(1).id, TaskState::Running).await;
    assert_eq!(
        fixture.engine.take_operations(),
        operations(&[("create", 1), ("create", 2), ("start", 1), ("start", 2)])
    );
    fixture
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_stops_after_its_primary_and_is_removed_before_it() {
    let mut fixture = running_pair().await;
    fixture.assign(&pair().map(|task| desired(TaskState::Shutdown, &task))).await;
    fixture.reaches(task(1).id, TaskState::Shutdown).await;
    assert_eq!(fixture.engine.take_operations(), operations(&[("stop", 1), ("stop", 2)]));
    let mut fixture = running_pair().await;
    fixture.assign(&[]).await;
    fixture.settle().await;
    assert_eq!(
        fixture.engine.take_operations(),
        operations(&[("stop", 1), ("stop", 2), ("remove", 2), ("remove", 1)])
    );
}

#[tokio::test(start_paused = true)]
async fn a_primary_runs_only_once_its_sidecar_does_and_says_why() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().initial_health = Health::Starting;
    fixture.assign(&pair()).await;
    fixture.settle().await;
    fixture.engine.set_health(task(1).id, Health::Healthy);
    fixture.engine.exit(task(2).id, 3, String::new());
    fixture.settle().await;
    let status = fixture.reaches(task(1).id, TaskState::Starting).await;
    assert!(status.err.ends_with("does not start: task: non-zero exit (3)"), "{status:?}");
    fixture.engine.state().initial_health = Health::Unchecked;
    fixture.assign(&[task(1), AssignedTask { primary: Some(task(1).id), ..task(3) }]).await;
    assert_eq!(fixture.reaches(task(1).id, TaskState::Running).await.err, "");
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_that_depends_on_the_health_of_its_primary_starts_after_the_first_check() {
    let mut fixture = Fixture::new().await;
    fixture.engine.state().initial_health = Health::Starting;
    let [primary, sidecar] = pair();
    fixture.assign(&[primary, AssignedTask { awaits_healthy_primary: true, ..sidecar }]).await;
    fixture.settle().await;
    assert_eq!(
        fixture.engine.take_operations(),
        operations(&[("create", 1), ("create", 2), ("start", 1)])
    );
    fixture.engine.state().initial_health = Health::Unchecked;
    fixture.engine.set_health(task(1).id, Health::Healthy);
    fixture.reaches(task(1).id, TaskState::Running).await;
    assert_eq!(fixture.engine.take_operations(), operations(&[("start", 2)]));
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_leaves_a_dead_namespace_without_a_manager() {
    let restarted = Phase::Running(RunningStatus { pid: 2, ..RunningStatus::default() });
    for phase in [Some(Phase::Exited(Default::default())), Some(restarted), None] {
        let mut fixture = running_pair().await;
        fixture.restart(true).await;
        fixture.settle().await;
        assert_eq!(fixture.engine.phase(task(2).id), Some(running()));
        fixture.worker.shutdown().await;
        fixture.engine.change(task(1).id, phase, ContainerEventKind::Health);
        fixture.restart(true).await;
        fixture.reaches(task(2).id, TaskState::Shutdown).await;
    }
}
