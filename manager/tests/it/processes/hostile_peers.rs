//! Nodes that send what their certificates let them send.

use super::world::{World, certify};
use serde_json::json;
use std::sync::Arc;
use swarm_manager::peer::Peers;
use swarm_pki::{CertStore, LiveIdentity};
use swarm_protocol::{AttachRequest, AttachResponse, paths};

/// Below what managers took in one message before, and stored twice it is more than a log entry holds.
const NAME_BYTES: usize = 60 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_stores_nothing_that_no_log_entry_holds() {
    let world = World::start(1, &[]).await;
    let manager = &world.managers[0];
    let open = json!({"Name": "open", "Driver": "overlay", "Attachable": true});
    let (status, answer) = manager.ask("POST", "/networks/create", Some(&open));
    assert_eq!(status, 201, "{answer}");
    let folder = manager.dir.with_file_name("worker");
    certify(manager, &folder, "Worker").await;
    let node = CertStore::new(&folder).load().unwrap().unwrap();
    let peers = Peers::new(Arc::new(swarm_pki::client_config(Arc::new(LiveIdentity::new(node.credentials)), &node.roots)));
    let name = "x".repeat(NAME_BYTES);
    let attach = AttachRequest { container: "c".into(), name, network: "open".into(), addresses: vec![], aliases: vec![] };
    let answer = peers.call::<_, AttachResponse>(&manager.addr, paths::NETWORKS_ATTACH, &attach).await;
    assert!(!matches!(answer, Ok(AttachResponse::Attached { .. })), "a name of {NAME_BYTES} bytes was stored");
    // Names that are short enough one by one. The subnet has addresses for all of them.
    let mut answers = Vec::new();
    for n in 0..200 {
        let attach = AttachRequest {
            container: n.to_string(),
            name: "x".repeat(16_000),
            network: "open".into(),
            addresses: vec![],
            aliases: vec![],
        };
        answers.push(peers.call::<_, AttachResponse>(&manager.addr, paths::NETWORKS_ATTACH, &attach).await.unwrap());
    }
    assert!(
        matches!(&answers[..], [AttachResponse::Attached { .. }, .., AttachResponse::Refused(text)] if text.contains("too many containers"))
    );
    let (status, answer) = manager.try_write("after", b"content").expect("the manager still answers");
    assert_eq!(status, 201, "{answer}");
}
