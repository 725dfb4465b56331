//! Restarts the engine under a worker.

use super::fixture::{Fixture, spec, start_host, task};
use std::{sync::Arc, time::Instant};
use swarm_protocol::AssignedTask;
use swarm_types::TaskState;
use tokio::task::spawn_blocking;

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn task_states_are_updated_after_an_engine_restart() {
    let testbed = start_host();
    let [stopping, starting] = [testbed.host(1); 2].map(Arc::clone);
    let mut fixture =
        Fixture::at(&testbed.host(1).docker_url(), 140, &testbed.dir().join("worker")).await;
    let spec = spec(140, "exec sleep 600");
    let tasks: Vec<_> = (1..=3).map(|n| task(&spec, n)).collect();
    fixture.assign(vec![spec.clone()], tasks[..2].to_vec()).await;
    for task in &tasks[..2] {
        fixture.reaches(task.id, TaskState::Running).await;
    }
    spawn_blocking(move || stopping.stop_dockerd())
        .await
        .expect("no panic")
        .expect("dockerd stops");
    fixture.assign(vec![spec], tasks.clone()).await;
    let waiting = fixture.reaches(tasks[2].id, TaskState::Preparing).await;
    eprintln!("while it is away: {:?}", waiting.err);
    spawn_blocking(move || starting.start_dockerd())
        .await
        .expect("no panic")
        .expect("dockerd starts");
    let began = Instant::now();
    fixture.reaches(tasks[2].id, TaskState::Running).await;
    eprintln!("the waiting task runs {:?} after the engine is back", began.elapsed());
    for task in &tasks[..2] {
        let failed = fixture.reaches(task.id, TaskState::Failed).await;
        eprintln!("the others: {:?}", failed.err);
    }
    fixture.close().await;
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn an_interrupted_program_does_not_complete_although_it_exits_with_0() {
    let testbed = start_host();
    let mut fixture =
        Fixture::at(&testbed.host(1).docker_url(), 141, &testbed.dir().join("worker")).await;
    let spec = spec(141, "trap 'exit 0' TERM USR1; echo > /ready; sleep 600 & wait");
    let tasks = [1, 2, 3, 4].map(|n| AssignedTask { is_job: n > 1, ..task(&spec, n) });
    fixture.assign(vec![spec], tasks.to_vec()).await;
    let mut containers = Vec::new();
    for task in &tasks {
        let id = fixture
            .reaches(task.id, TaskState::Running)
            .await
            .container_status
            .expect("it has a container")
            .container_id;
        let wait = ["exec", &id, "sh", "-c", "until test -e /ready; do sleep 0.1; done"];
        testbed
            .host(1)
            .docker(&wait)
            .and_then(swarm_testkit::Output::ok)
            .expect("the script sets its trap");
        containers.push(id);
    }
    fixture.worker.shutdown().await;
    for (id, signal) in containers.iter().zip(["TERM", "TERM", "USR1"]) {
        fixture.docker.kill_container(id, signal).await.expect("signals");
        let exit = fixture.docker.wait_container(id, "not-running").await.expect("a response");
        assert_eq!(exit.status_code, 0);
    }
    fixture.restart().await;
    assert!(
        fixture
            .reaches(tasks[0].id, TaskState::Complete)
            .await
            .cause
            .expect("it has a cause")
            .client_stopped
    );
    assert_eq!(
        fixture.reaches(tasks[1].id, TaskState::Failed).await.err,
        "another client stopped the container"
    );
    fixture.reaches(tasks[2].id, TaskState::Complete).await;

    fixture.worker.shutdown().await;
    let host = Arc::clone(testbed.host(1));
    spawn_blocking(move || host.stop_dockerd().and_then(|()| host.start_dockerd()))
        .await
        .expect("no panic")
        .expect("dockerd restarts");
    fixture.restart().await;
    let failed = fixture.reaches(tasks[3].id, TaskState::Failed).await;
    assert_eq!(failed.err, "the engine stopped the container");
    assert!(failed.cause.expect("it has a cause").engine_stopped);
    fixture.close().await;
}
