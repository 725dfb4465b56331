//! Tests the tasks that are ready only when they listen.

use super::*;
use swarm_types::readiness::PortRule;

/// The program listens on port 80 after two seconds.
async fn fixture() -> Fixture {
    let fixture = Fixture::new().await;
    fixture.engine.state().hooks.listener = Some((Duration::from_secs(2), 80));
    fixture
}

fn routed_to(ports: &[u16]) -> [AssignedTask; 1] {
    let rule = PortRule { routed: ports.iter().copied().collect(), ..PortRule::default() };
    [AssignedTask { port_rule: Some(Arc::new(rule)), ..task(1) }]
}

/// Returns what the task lacks, or "ready".
async fn verdict(fixture: &Fixture) -> String {
    let status = fixture.reaches(task(1).id, TaskState::Running).await;
    match status.listening {
        Some(listening) if !listening.is_ready() => listening.to_string(),
        _ => "ready".to_owned(),
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_is_ready_when_its_port_opens() {
    let mut fixture = fixture().await;

    fixture.assign(&routed_to(&[80])).await;

    assert_eq!(verdict(&fixture).await, "listens on no port, not on 80");
    fixture.settle().await;
    assert_eq!(verdict(&fixture).await, "ready");
}

#[tokio::test(start_paused = true)]
async fn a_wrong_port_stops_nothing_and_outlasts_a_restart_of_the_agent() {
    let mut fixture = fixture().await;
    fixture.assign(&routed_to(&[81])).await;
    fixture.settle().await;
    fixture.engine.take_operations();

    fixture.restart(true).await;
    fixture.settle().await;

    assert_eq!(verdict(&fixture).await, "listens on 80, not on 81");
    assert!(fixture.engine.take_operations().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_running_task_follows_its_routes() {
    let mut fixture = fixture().await;
    fixture.assign(&routed_to(&[])).await;
    fixture.settle().await;

    for (assigned, expected) in [
        (routed_to(&[81]), "listens on 80, not on 81"),
        (routed_to(&[80]), "ready"),
        (routed_to(&[80, 81]), "listens on 80, not on 81"),
        ([task(1)], "ready"),
    ] {
        fixture.assign(&assigned).await;
        fixture.settle().await;

        assert_eq!(verdict(&fixture).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_ran_before_it_had_a_rule_stays_ready_and_is_surveyed() {
    let mut fixture = fixture().await;
    fixture.assign(&[task(1)]).await;
    fixture.settle().await;

    fixture.assign(&routed_to(&[81])).await;
    fixture.settle().await;

    let status = fixture.reaches(task(1).id, TaskState::Running).await;
    assert!(!status.is_unready());
    assert_eq!(status.listening.unwrap().open, [80].into());
}

#[tokio::test(start_paused = true)]
async fn a_health_check_decides_alone() {
    let mut fixture = fixture().await;
    fixture.engine.state().initial_health = Health::Healthy;

    fixture.assign(&routed_to(&[81])).await;

    assert_eq!(verdict(&fixture).await, "ready");
}

#[tokio::test(start_paused = true)]
async fn a_worker_whose_port_closes_again_is_ready_and_no_server() {
    for (needs_any, restarts_agent) in [(false, false), (true, false), (false, true)] {
        let mut fixture = fixture().await;
        fixture.engine.state().hooks.listening_time = Some(SETTLED * 2);
        let rule = PortRule { needs_any, ..PortRule::default() };
        fixture.assign(&[AssignedTask { port_rule: Some(Arc::new(rule)), ..task(1) }]).await;
        fixture.settle().await;
        let while_open = fixture.reaches(task(1).id, TaskState::Running).await;

        if restarts_agent {
            fixture.restart(true).await;
        }
        fixture.settle().await;
        fixture.settle().await;

        let afterwards = fixture.reaches(task(1).id, TaskState::Running).await;
        assert_eq!(while_open.listening.unwrap().open, [80].into());
        assert_eq!(afterwards.listening, None, "{needs_any}, {restarts_agent}");
    }
}
