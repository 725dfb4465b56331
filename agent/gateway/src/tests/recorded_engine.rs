//! Tests the executor and the gateway against the recorded responses of Docker Engine 29.

use super::fixture::{Fixture, serve_text};
use futures_util::TryStreamExt as _;
use serde_json::{Value, json};
use std::{
    path::Path,
    sync::{Arc, Mutex},
};
use swarm_engine::{ContainerListing, EventQuery};
use swarm_tasks::executor::{ContainerId, Executor as _, Health, Phase, docker::DockerExecutor};
use swarm_types::ApiVersion;

const RECORDINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/engine-29.10.2");
const LAN_ID: &str = "0123456789abcdefghijklmno";

/// Returns the log of the requests. The engine accepts each write.
fn serve_recordings(fixture: &Fixture, store: &'static str) -> Arc<Mutex<Vec<String>>> {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&requests);

    serve_text(fixture.dir.path().join("docker.sock"), move |request| {
        log.lock().expect("not poisoned").push(request.to_owned());
        let request = request.replace(&format!("/v{}/", ApiVersion::NEWEST), "/");

        let file = match request.split('?').next()?.strip_prefix("GET ") {
            Some("/version") => "version.json".to_owned(),
            Some("/networks") => "networks.json".to_owned(),
            Some("/events") => "events.jsonl".to_owned(),
            Some("/info") => format!("{store}/info.json"),
            Some("/containers/json") => format!("{store}/containers.json"),
            Some("/containers/web/json") => format!("{store}/container.json"),
            Some("/images/sleep/json") => format!("{store}/image.json"),
            Some(_) => return Some((404, json!({"message": "not found"}).to_string())),
            None => return Some((200, "{}".to_owned())),
        };
        Some((200, std::fs::read_to_string(Path::new(RECORDINGS).join(file)).expect("a recording")))
    });

    requests
}

async fn get_json(fixture: &Fixture, path: &str) -> Value {
    let (status, body) = fixture.get(path).await;

    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).expect("JSON")
}

#[tokio::test]
async fn the_agent_reads_the_engine_with_either_image_store() {
    for store in ["containerd", "classic"] {
        let fixture = Fixture::new().await;
        serve_recordings(&fixture, store);
        let engine = &fixture.engine;
        let executor = DockerExecutor::new(engine, "sw01abcd", fixture.dir.path());

        let description = executor.describe().await.unwrap();
        let container = executor.inspect(&ContainerId::new("web")).await.unwrap().unwrap();
        let listed = engine.list_containers(ContainerListing::All, &[]).await.unwrap();
        let image = engine.find_image("sleep").await.unwrap().unwrap();
        let events = engine.events(EventQuery::remembered(&[])).await.unwrap();
        let actions: Vec<_> = events.map_ok(|event| event.action).try_collect().await.unwrap();

        assert_eq!(description.engine.engine_version, "29.10.2");
        let Phase::Running(status) = container.phase else { panic!("{container:?}") };
        assert_eq!((status.health, status.ports[0].published_port), (Health::Healthy, 8080));
        assert_eq!(listed[0].id.as_deref(), Some(container.id.as_str()));
        assert_eq!(image.diff_ids().count(), 1);
        assert_eq!(engine.image_store().await.unwrap().is_containerd, store == "containerd");
        assert_eq!(actions.last(), Some(&Some("destroy".to_owned())));
    }
}

#[tokio::test]
async fn a_client_can_use_each_version_that_it_reads() {
    let fixture = Fixture::new().await;
    serve_recordings(&fixture, "containerd");

    let version = get_json(&fixture, "/version").await;

    for offer in [&version["ApiVersion"], &version["Components"][0]["Details"]["ApiVersion"]] {
        let path = format!("/v{}/containers/json", offer.as_str().unwrap());
        assert_eq!(get_json(&fixture, &path).await[0]["Names"][0], "/web");
    }
    assert_eq!(version["MinAPIVersion"], "1.40");
}

#[tokio::test]
async fn a_worker_shows_a_network_from_a_config_only_one_as_that_of_the_cluster() {
    let fixture = Fixture::new().await;
    serve_recordings(&fixture, "containerd");

    let list = get_json(&fixture, "/networks?filters=%7B%7D").await;
    let lan = get_json(&fixture, "/networks/lan").await;

    let names: Vec<_> = list.as_array().unwrap().iter().map(|network| &network["Name"]).collect();
    assert_eq!(names, ["lan", "none", "host", "bridge", "settings"]);
    assert_eq!([&lan["Id"], &lan["Scope"], &lan["Options"]["parent"]], [LAN_ID, "swarm", "eth0"]);
    assert_eq!(lan["IPAM"]["Config"][0]["IPRange"], "192.0.2.128/25");
}

#[tokio::test]
async fn a_prune_keeps_a_backing_network_that_has_no_label() {
    let fixture = Fixture::new().await;
    let requests = serve_recordings(&fixture, "containerd");

    let (status, _) = fixture.post("/networks/prune", "").await;

    let mut writes = requests.lock().unwrap().clone();
    writes.retain(|request| !request.starts_with("GET"));
    let [prune] = &writes[..] else { panic!("{writes:?}") };
    assert_eq!(status, 200);
    assert!(prune.contains("%22label%22"), "the engine must select no network: {prune}");
}
