//! Tests the log endpoints.

use super::*;

/// Returns the status, content type and body.
async fn get_logs(world: &World, path: &str) -> (StatusCode, String, String) {
    let response = world.send(Request::get(path).body(Body::empty()).unwrap()).await;
    let content = response.headers()["content-type"].to_str().unwrap().to_owned();
    let status = response.status();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, content, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn invalid_log_requests_get_dockers_errors() {
    let world = World::new();
    let service = world.service("web").await;
    let task = world.task(1, service, 1, Some(1)).await;
    let cases = [
        (
            "/services/web/logs".to_owned(),
            400,
            "Bad parameters: you must choose at least one stream",
        ),
        (
            "/services/nope/logs?stdout=0&stderr=false".into(),
            400,
            "Bad parameters: you must choose at least one stream",
        ),
        ("/services/nope/logs?stdout=1".into(), 404, "service nope not found"),
        (
            "/swarm/logs".into(),
            400,
            "exactly one of the parameters stack, service and task is required",
        ),
        (
            "/swarm/logs?service=web&stack=a".into(),
            400,
            "exactly one of the parameters stack, service and task is required",
        ),
        ("/swarm/logs?stack=nope".into(), 404, "stack nope not found"),
        (
            "/swarm/logs?service=web&since=5".into(),
            400,
            "since must be a time in RFC 3339, such as 2026-01-02T03:04:05Z",
        ),
        ("/swarm/logs/stream?service=nope".into(), 404, "service nope not found"),
        ("/swarm/logs/stream?service=web&grep=a(".into(), 400, "invalid pattern: unclosed group"),
        (
            "/swarm/logs/stream?service=web&follow=1&until=2026-01-02T03:04:05Z".into(),
            400,
            "until and follow exclude each other",
        ),
        ("/tasks/nope/logs?stderr=1".into(), 404, "task nope not found"),
        (
            "/services/web/logs?stdout=1&tail=x".into(),
            400,
            "tail value must be a positive integer or \"all\"",
        ),
        (format!("/tasks/{task}/logs?stdout=1&tail=-1"), 400, "negative tail values not supported"),
        (
            "/services/web/logs?stdout=1&since=soon".into(),
            400,
            "could not parse since timestamp: strconv.ParseInt: parsing \"soon\": invalid syntax",
        ),
    ];
    for (path, status, text) in cases {
        let (got, body) = world.get(&path).await;
        assert_eq!((got.as_u16(), message(&body)), (status, text), "{path}");
    }
}

#[tokio::test]
async fn the_content_type_shows_the_framing() {
    let world = World::new();
    world.service("web").await;
    world
        .post(
            "/services/create",
            &with(spec("screen"), "/TaskTemplate/ContainerSpec/TTY", json!(true)),
        )
        .await;
    for (path, content) in [
        ("/v1.42/services/web/logs?stdout=1", "application/vnd.docker.multiplexed-stream"),
        ("/swarm/logs?service=screen", "application/x-ndjson"),
        ("/v1.41/services/web/logs?stdout=1", "application/vnd.docker.raw-stream"),
        ("/v1.44/services/screen/logs?stdout=1", "application/vnd.docker.raw-stream"),
    ] {
        // Without tasks there is nothing to wait for.
        assert_eq!(
            get_logs(&world, path).await,
            (StatusCode::OK, content.to_owned(), String::new()),
            "{path}"
        );
    }
}

#[tokio::test]
async fn a_task_without_a_node_has_no_log() {
    let world = World::new();
    let service = world.service("web").await;
    let task = world.task(1, service, 1, None).await;
    let (_, _, body) = get_logs(&world, &format!("/tasks/{task}/logs?stdout=1")).await;
    let text = format!("for the following reasons: task {task} has not been scheduled\n");
    assert!(body.starts_with("\u{3}\0\0\0") && body.ends_with(&text), "{body}");
}
