//! Restarts the engine under a worker. Runs only if `SWARM_TEST_DOCKER_STOP` and `SWARM_TEST_DOCKER_START` hold blocking shell commands.

use super::fixture::{Fixture, spec, task};
use std::{process::Command, time::Instant};
use swarm_types::TaskState;

fn shell(variable: &str) -> Option<String> {
    let command = std::env::var(variable).ok();
    if command.is_none() {
        eprintln!("skipped: {variable} is not set");
    }
    command
}

async fn run(command: String) {
    let ran = tokio::task::spawn_blocking(move || Command::new("sh").args(["-c", &command]).status());
    assert!(ran.await.expect("no panic").expect("sh runs").success());
}

#[tokio::test]
async fn task_states_are_updated_after_an_engine_restart() {
    let commands = (shell("SWARM_TEST_DOCKER_STOP"), shell("SWARM_TEST_DOCKER_START"));
    let (Some(stop), Some(start)) = commands else {
        return;
    };
    let Some(mut fixture) = Fixture::new(140).await else {
        return;
    };
    let spec = spec(140, "exec sleep 600");
    let tasks: Vec<_> = (1..=3).map(|n| task(&spec, n)).collect();
    fixture.assign(vec![spec.clone()], tasks[..2].to_vec()).await;
    for task in &tasks[..2] {
        fixture.reaches(task.id, TaskState::Running).await;
    }
    run(stop).await;
    fixture.assign(vec![spec], tasks.clone()).await;
    let waiting = fixture.reaches(tasks[2].id, TaskState::Preparing).await;
    eprintln!("while it is away: {:?}", waiting.err);
    run(start).await;
    let began = Instant::now();
    fixture.reaches(tasks[2].id, TaskState::Running).await;
    eprintln!("the waiting task runs {:?} after the engine is back", began.elapsed());
    for task in &tasks[..2] {
        let failed = fixture.reaches(task.id, TaskState::Failed).await;
        eprintln!("the others: {:?}", failed.err);
    }
    fixture.close().await;
}
