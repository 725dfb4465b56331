//! Runs requests against a server with scripted responses.

use super::*;
use futures_util::TryStreamExt as _;
use std::time::Duration;
use swarm_backend::{BackendError, Endpoint};
use swarm_types::{ApiVersion, Timestamp};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixListener,
    sync::mpsc,
};

const VERSION_20: (u16, &str) = (200, r#"{"ApiVersion":"1.41"}"#);
const MINUTE: Duration = Duration::from_secs(60);

struct Dockerd {
    requests_rx: mpsc::UnboundedReceiver<String>,
    _dir: tempfile::TempDir,
}

impl Dockerd {
    /// Sends the responses in their order, and then hangs.
    fn start(responses: &[(u16, &'static str)]) -> (Self, Engine) {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("docker.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let (requests_tx, requests_rx) = mpsc::unbounded_channel();
        let responses = responses.to_vec();

        tokio::spawn(async move {
            for (status, body) in responses {
                let (mut client, _) = listener.accept().await.unwrap();
                let mut request = Vec::with_capacity(4096);
                client.read_buf(&mut request).await.unwrap();
                requests_tx.send(String::from_utf8(request).unwrap()).unwrap();

                let response =
                    format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                client.write_all(response.as_bytes()).await.unwrap();
            }
            std::future::pending::<()>().await;
        });

        let engine = Engine::new(Endpoint::Unix(socket)).with_patience(Patience::AtMost(MINUTE));
        (Self { requests_rx, _dir: dir }, engine)
    }

    async fn expect<T: Send + 'static>(&mut self, request: EngineRequest<T>, line: &str) {
        request.response().await.unwrap();

        let received = self.requests_rx.recv().await.unwrap();
        assert_eq!(received.split(" HTTP/1.1").next(), Some(line));
        assert!(!received.contains("chunked"), "{received}");
    }
}

#[tokio::test]
async fn requests_have_the_paths_of_the_engine_api() {
    let (mut dockerd, engine) = Dockerd::start(&[VERSION_20; 100]);
    engine.connect().await.unwrap();
    dockerd.requests_rx.recv().await.unwrap();

    dockerd.expect(engine.system_info(), "GET /info").await;
    dockerd.expect(engine.list_plugins(), "GET /v1.41/plugins").await;

    let labelled = engine.list_containers(ContainerListing::All, &[("label", "a=b")]);
    let filters = "%7B%22label%22%3A%5B%22a%3Db%22%5D%7D";
    dockerd.expect(labelled, &format!("GET /containers/json?all=1&filters={filters}")).await;
    dockerd.expect(engine.inspect_container("a?b"), "GET /containers/a%3Fb/json").await;
    dockerd.expect(engine.measure_container("c"), "GET /containers/c/json?size=1").await;
    dockerd.expect(engine.start_container("c"), "POST /containers/c/start").await;
    dockerd.expect(engine.stop_container("c", MINUTE), "POST /containers/c/stop?t=60").await;
    dockerd.expect(engine.remove_container("c", Removal::default()), "DELETE /containers/c").await;
    let forced = engine.remove_container("c", Removal { force: true, anonymous_volumes: true });
    dockerd.expect(forced, "DELETE /containers/c?force=1&v=1").await;

    dockerd.expect(engine.image_disk_usage(), "GET /system/df?type=image").await;
    dockerd.expect(engine.inspect_image("a/b:1"), "GET /images/a/b:1/json").await;
    dockerd
        .expect(engine.tag_image("i", "a:5/b:1"), "POST /images/i/tag?repo=a%3A5%2Fb&tag=1")
        .await;
    dockerd.expect(engine.pull_image("a:1", None), "POST /images/create?fromImage=a%3A1").await;

    dockerd.expect(engine.list_volumes(""), "GET /volumes").await;
    dockerd.expect(engine.remove_volume("db"), "DELETE /volumes/db").await;
    dockerd.expect(engine.remove_network("blue"), "DELETE /networks/blue").await;

    let until = Some(Timestamp::from_nanos(2_000_000_003));
    let events = engine.events(EventQuery { until, ..EventQuery::remembered(&[]) });
    dockerd.expect(events, "GET /events?since=1.000000000&until=2.000000003").await;
}

#[tokio::test]
async fn only_a_model_rejects_an_unknown_state() {
    let (_dockerd, engine) = Dockerd::start(&[(200, r#"{"State":{"Status":"asleep"}}"#); 2]);

    let strict = engine.inspect_container("c").await;
    let lenient = engine.inspect_container("c").json().await;

    assert!(matches!(strict, Err(EngineError::Malformed(_))));
    assert_eq!(lenient.unwrap()["State"]["Status"], "asleep");
}

#[tokio::test]
async fn a_later_engine_gets_a_version_that_it_accepts() {
    let ours = ApiVersion::NEWEST.to_string();
    for (version, sent) in [
        (r#"{"ApiVersion":"1.99","MinAPIVersion":"1.44"}"#, &*ours),
        (r#"{"ApiVersion":"1.99","MinAPIVersion":"1.90"}"#, "1.90"),
    ] {
        let (mut dockerd, engine) = Dockerd::start(&[(200, version); 3]);
        let engine = engine.with_negotiation();

        engine.connect().await.unwrap();
        dockerd.requests_rx.recv().await.unwrap();

        dockerd.expect(engine.system_info(), &format!("GET /v{sent}/info")).await;
        dockerd.expect(engine.list_plugins(), &format!("GET /v{sent}/plugins")).await;
    }
}

#[tokio::test]
async fn the_models_read_new_words_and_omitted_fields() {
    let (_dockerd, engine) = Dockerd::start(&[
        (200, r#"[{"Id":"a","State":"asleep","Ports":[{"Type":"quic"}]},{"State":"running"}]"#),
        (200, r#"{"Id":"a","HostConfig":{"Isolation":"vm"},"GraphDriver":{"Name":"x"}}"#),
        (200, r#"{"NCPU":2,"CgroupVersion":"3"}"#),
        (201, r#"{"Id":"n"}"#),
        (200, "{\"Type\":\"model\"}\n{\"Type\":\"volume\"}\n"),
    ]);

    let listed = engine.list_containers(ContainerListing::All, &[]).await.unwrap();
    let inspected = engine.inspect_container("a").await.unwrap();
    let info = engine.system_info().await.unwrap();
    let created = engine.create_network(&models::NetworkCreateRequest::default()).await.unwrap();
    let events = engine.events(EventQuery::upcoming(&[])).await.unwrap();

    let states: Vec<_> = listed.iter().map(|container| container.state).collect();
    assert_eq!(states, [None, Some(models::ContainerSummaryStateEnum::RUNNING)]);
    assert_eq!((inspected.id.as_deref(), info.ncpu, &*created.id), (Some("a"), Some(2), "n"));
    let kinds: Vec<_> = events.map_ok(|event| event.typ).try_collect().await.unwrap();
    assert_eq!(kinds, [None, Some(models::EventMessageTypeEnum::VOLUME)]);
}

#[tokio::test]
async fn the_volume_of_a_plugin_may_have_any_status() {
    let volume = r#"{"Name":"db","Driver":"nas","Status":{"size":"1G"},"Scope":"global",
        "Mountpoint":"","Labels":null,"Options":null}"#;
    let (_dockerd, engine) = Dockerd::start(&[(200, volume)]);

    let inspected = engine.inspect_volume("db").await.unwrap();

    assert_eq!(inspected.driver, "nas");
}

#[tokio::test]
async fn a_refusal_keeps_the_text_of_the_engine_and_only_a_404_means_missing() {
    let (_dockerd, engine) =
        Dockerd::start(&[(404, "{}"), (500, r#"{"message":"no plugin"}"#), (304, "")]);

    assert!(engine.inspect_volume("db").optional().await.unwrap().is_none());
    assert_eq!(engine.inspect_volume("db").optional().await.unwrap_err().to_string(), "no plugin");
    engine.start_container("c").await.expect("the container runs already");
}

#[tokio::test]
async fn a_lost_engine_must_name_its_version_before_the_next_request() {
    let truncated = (200, "{");
    let upgraded = (200, r#"{"ApiVersion":"1.52"}"#);
    let (_dockerd, engine) = Dockerd::start(&[VERSION_20, truncated, (404, "a proxy"), upgraded]);
    let engine = engine.with_negotiation();

    for _ in 0..2 {
        let inspected = engine.inspect_container("c").optional().await;
        assert!(matches!(inspected, Err(EngineError::Unreachable { .. })));
    }

    let connection = engine.connect().await.unwrap();
    assert_eq!(connection, Connection { api: ApiVersion::new(1, 52), serial: 2 });
}

#[tokio::test]
async fn a_pull_can_fail_after_the_status_200() {
    let (_dockerd, engine) = Dockerd::start(&[
        (200, "{\"status\":\"Extracting\"}\r\n{\"status\":\"Pull complete\"}\r\n"),
        (200, "{\"status\":\"Pulling\"}\r\n{\"error\":\"denied\"}\r\n"),
        (200, r#"{"errorDetail":{"message":"denied"}}"#),
    ]);
    let pull = || engine.complete_pull("a:1", None, MINUTE);

    pull().await.unwrap();
    assert_eq!(pull().await.unwrap_err().to_string(), "denied");
    assert_eq!(pull().await.unwrap_err().to_string(), "denied");
}

#[tokio::test]
async fn events_are_read_line_by_line() {
    let (_dockerd, engine) = Dockerd::start(&[(200, "{}\n\n{\"Action\":\"die\"}\n")]);

    let events = engine.events(EventQuery::upcoming(&[])).await.unwrap();

    let actions: Vec<_> = events.map_ok(|event| event.action).try_collect().await.unwrap();
    assert_eq!(actions, [None, Some("die".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn the_patience_of_the_handle_ends_a_request_to_a_silent_engine() {
    let (_dockerd, engine) = Dockerd::start(&[]);

    for (patience, expected) in
        [(Patience::AtMost(MINUTE), MINUTE), (Patience::WhileResponsive, PING_TIMEOUT)]
    {
        let result = engine.with_patience(patience).system_info().await;
        assert!(matches!(
            result,
            Err(EngineError::Transport(BackendError::Timeout { after, .. })) if after == expected
        ));
    }
}

#[test]
fn only_unix_and_tcp_addresses_are_accepted() {
    for good in ["unix:///run/docker.sock", "tcp://10.0.0.1:2375"] {
        assert!(Engine::at(good).is_ok(), "{good}");
    }
    for bad in ["", "unix://", "npipe:////./pipe/docker", "ssh://host", "/run/docker.sock"] {
        assert!(Engine::at(bad).is_err(), "{bad}");
    }
}

#[tokio::test]
async fn an_absent_engine_is_a_temporary_error() {
    let engine = Engine::at("unix:///nonexistent/docker.sock").expect("a good address");

    let error = engine.connect().await.expect_err("the socket does not exist");

    assert!(error.is_temporary());
    assert_eq!(
        error.to_string(),
        "cannot reach the container engine at unix:///nonexistent/docker.sock"
    );
}
