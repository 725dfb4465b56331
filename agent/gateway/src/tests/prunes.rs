//! Tests what a prune keeps on a member of a swarm.

use super::fixture::{Fixture, serve_text};
use crate::{NodeServices, VolumeGuard};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use swarm_host::membership::NodeView;
use swarm_tasks::{executor::VolumeClaims, images::Images, volumes::VolumeRetention};
use swarm_types::LocalNodeState;
use tokio::sync::watch;

/// Makes the node a member, and serves `GET` from the table. Returns the log of the removals.
fn start_member(fixture: &Fixture, table: Vec<(&'static str, Value)>) -> Arc<Mutex<Vec<String>>> {
    fixture.node.set(NodeView { state: LocalNodeState::Active, ..NodeView::default() });

    let removals = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&removals);
    serve_text(fixture.dir.path().join("docker.sock"), move |request| {
        if request.starts_with("DELETE") {
            log.lock().expect("not poisoned").push(request.to_owned());
        }

        let row = table.iter().find(|(path, _)| request.contains(path));
        Some((200, row.map_or(json!({}), |(_, body)| body.clone()).to_string()))
    });
    removals
}

#[tokio::test]
async fn a_prune_keeps_and_names_the_files_of_a_removed_service() {
    let recorded = ["filled", "empty"].map(str::to_owned).into();
    let (_claims_tx, claims_rx) =
        watch::channel(Some(VolumeClaims { recorded, ..VolumeClaims::default() }));
    let fixture = Fixture::with_services(|_, dir| {
        let retention = VolumeRetention::load(dir.join("times"), claims_rx.clone());
        let volume_guard = VolumeGuard::new(claims_rx, Some(retention), "h1".to_owned());
        NodeServices { volume_guard, ..NodeServices::default() }
    })
    .await;
    let volume = |name: &str, labels: Value| {
        let mountpoint = fixture.dir.path().join(name).join("_data");
        std::fs::create_dir_all(&mountpoint).unwrap();
        if name != "empty" {
            std::fs::write(mountpoint.join("row"), "").unwrap();
        }
        json!({"Name": name, "Driver": "local", "Mountpoint": mountpoint, "Labels": labels})
    };
    let volumes = [
        volume("filled", json!({})),
        volume("empty", json!({})),
        volume("left", json!({"swarm.volume.kept": "true"})),
        volume("unrelated", json!({})),
    ];
    let removals = start_member(&fixture, vec![("/volumes?", json!({"Volumes": volumes}))]);

    let (status, body) = fixture.post("/v1.41/volumes/prune", "").await;

    let report: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(
        (status, &report["VolumesDeleted"]),
        (200, &json!(["empty", "unrelated"])),
        "{body}"
    );
    assert_eq!([&report["Kept"][0]["Name"], &report["Kept"][1]["Name"]], ["filled", "left"]);
    assert!(report["Kept"][0]["Until"].is_string(), "{body}");
    assert_eq!(removals.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn a_member_without_a_manager_prunes_no_image() {
    let fixture = Fixture::with_services(|engine, dir| NodeServices {
        images: Some(Images::new(engine.clone(), dir.to_owned())),
        ..NodeServices::default()
    })
    .await;
    let table = vec![
        ("/images/json", json!([{"Id": "a"}])),
        ("/images/a/json", json!({"Id": "a"})),
        ("/containers/json", json!([])),
    ];
    let removals = start_member(&fixture, table);

    let (status, body) = fixture.post("/images/prune", "").await;

    assert_eq!(status, 503);
    assert!(body.contains("no session with a manager"), "{body}");
    assert!(removals.lock().unwrap().is_empty());
}
