//! Tests which stops run the hooks of a task.

use super::*;
use swarm_protocol::AssignedHooks;
use swarm_types::hooks::StopHook;

fn allowed(programs: [&str; 2]) -> AssignedHooks {
    let hooks = programs.map(|name| StopHook { command: vec![name.into()], ..Default::default() });
    AssignedHooks::Allowed { hooks: hooks.into(), plain_volumes: Default::default() }
}

async fn start_with(hooks: AssignedHooks) -> (Fixture, AssignedTask) {
    let mut fixture = Fixture::new().await;
    let db = AssignedTask { pre_stop: Some(Arc::new(hooks)), ..task(1) };
    fixture.assign(std::slice::from_ref(&db)).await;
    fixture.reaches(db.id, TaskState::Running).await;
    (fixture, db)
}

#[tokio::test(start_paused = true)]
async fn hooks_run_in_order_and_a_failure_is_reported_and_blocks_no_stop() {
    for (hooks, commands, error) in [
        (allowed(["a", "b"]), "a b", ""),
        (allowed(["false", "b"]), "false", "command 1 exited with 1"),
        (allowed(["sleep", "b"]), "sleep", "did not finish"),
        (AssignedHooks::Refused, "", "may not enter"),
    ] {
        let (mut fixture, db) = start_with(hooks).await;

        fixture.assign(&[desired(TaskState::Shutdown, &db)]).await;
        let status = fixture.reaches(db.id, TaskState::Shutdown).await;

        assert_eq!(fixture.engine.state().hook_commands.join(" "), commands);
        assert_eq!(status.err.is_empty(), error.is_empty());
        assert!(status.err.contains(error), "{}", status.err);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_health_check_runs_no_hook() {
    let (fixture, db) = start_with(allowed(["a", "b"])).await;

    fixture.engine.set_health(db.id, Health::Unhealthy);
    fixture.reaches(db.id, TaskState::Failed).await;

    assert!(fixture.engine.state().hook_commands.is_empty());
}
