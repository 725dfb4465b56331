//! Tests the admission of channels and silences, and what an alert may quote.

use super::*;
use swarm_monitoring::survey_for_alerts;

async fn with_channel() -> World {
    let world = World::new();
    let request = json!({"URL": "https://me:hunter2@hooks.example.com/hunter2"});
    assert_eq!(
        world.post("/swarm/alerts/ops", &request).await.0,
        400,
        "a manager of an unknown release may lack the table"
    );
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    assert_eq!(world.post("/swarm/alerts/ops", &request).await.0, 201);
    world
}

#[tokio::test]
async fn a_mistake_stores_nothing_and_no_response_has_a_url() {
    let world = with_channel().await;
    let applied = world.store.state().applied();
    for (path, body, expected) in [
        ("alerts/ops", json!({"URL": "https://example.com"}), 409),
        ("alerts/a.b", json!({"URL": "https://example.com"}), 400),
        ("alerts/new", json!({"URL": "hunter2://hunter2"}), 400),
        ("alerts/new", json!({"URL": "https://example.com", "After": 0}), 400),
        (
            "alerts/new",
            json!({"URL": "https://example.com", "Heartbeat": true, "Stacks": ["shop"]}),
            400,
        ),
        ("alert-silences", json!({"Subject": "m2", "Duration": 1}), 404),
        ("alert-silences", json!({"Duration": -1}), 400),
    ] {
        let (status, response) = world.post(&format!("/swarm/{path}"), &body).await;
        assert!(
            status == expected && !message(&response).contains("hunter2"),
            "{path} {body}: {status} {response}"
        );
    }
    assert_eq!(world.store.state().applied(), applied);
    for (duration, expected) in [(3_600_000_000_000_u64, vec!["m1"]), (0, vec![])] {
        assert_eq!(
            world
                .post("/swarm/alert-silences", &json!({"Subject": "m1", "Duration": duration}))
                .await
                .0,
            200
        );
        let (_, status) = world.get("/swarm/alerts").await;
        assert_eq!(
            (field(&status["Silences"], "/Subject"), field(&status["Channels"], "/Channel/Host")),
            (expected, vec!["hooks.example.com"])
        );
        assert!(!format!("{status} {:?}", world.store.state().alerts()).contains("hunter2"));
    }
    assert_eq!(world.delete("/swarm/alerts/ops").await.0, 204);
    assert_eq!(world.delete("/swarm/alerts/ops").await.0, 404);
}

#[tokio::test]
async fn an_alert_quotes_no_environment() {
    let world = with_channel().await;
    let id = world.task(7, world.service("web").await, 1, Some(1)).await;
    let mut task = (**world.store.state().task(id).unwrap()).clone();
    task.desired_state = TaskState::Shutdown;
    task.status.state = TaskState::Failed;
    task.status.err = "invalid environment variable: KEY=hunter2".into();
    let changes = vec![Change::update(Object::Task(Arc::new(task)))];
    world.store.propose(Batch { by: Actor::Agent, guards: vec![], changes }).await.unwrap();
    let (problems, _) = survey_for_alerts(&world.context.problems, &world.store.state());
    let cause = &problems.iter().find(|problem| problem.check == "tasks").unwrap().cause;
    assert!(cause.contains("environment variable") && !cause.contains("hunter2"), "{cause}");
}
