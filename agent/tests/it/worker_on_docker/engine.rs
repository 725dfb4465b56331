//! Restarts the engine under a worker.

use super::fixture::{Fixture, spec, start_host, task};
use std::{sync::Arc, time::Instant};
use swarm_types::TaskState;
use tokio::task::spawn_blocking;

#[tokio::test]
#[ignore = "needs a host"]
async fn task_states_are_updated_after_an_engine_restart() {
    let testbed = start_host();
    let [stopping, starting] = [testbed.host(1); 2].map(Arc::clone);
    let mut fixture = Fixture::at(&testbed.host(1).docker_url(), 140, &testbed.dir().join("worker")).await;
    let spec = spec(140, "exec sleep 600");
    let tasks: Vec<_> = (1..=3).map(|n| task(&spec, n)).collect();
    fixture.assign(vec![spec.clone()], tasks[..2].to_vec()).await;
    for task in &tasks[..2] {
        fixture.reaches(task.id, TaskState::Running).await;
    }
    spawn_blocking(move || stopping.stop_dockerd()).await.expect("no panic").expect("dockerd stops");
    fixture.assign(vec![spec], tasks.clone()).await;
    let waiting = fixture.reaches(tasks[2].id, TaskState::Preparing).await;
    eprintln!("while it is away: {:?}", waiting.err);
    spawn_blocking(move || starting.start_dockerd()).await.expect("no panic").expect("dockerd starts");
    let began = Instant::now();
    fixture.reaches(tasks[2].id, TaskState::Running).await;
    eprintln!("the waiting task runs {:?} after the engine is back", began.elapsed());
    for task in &tasks[..2] {
        let failed = fixture.reaches(task.id, TaskState::Failed).await;
        eprintln!("the others: {:?}", failed.err);
    }
    fixture.close().await;
}
