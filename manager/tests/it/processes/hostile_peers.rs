//! Tests oversized requests from authenticated nodes.

use super::world::{World, certify};
use serde_json::json;
use std::sync::Arc;
use swarm_pki::{CertStore, LiveIdentity};
use swarm_protocol::{AttachRequest, AttachResponse, calls};
use swarm_store::peer::Peers;

/// The name is stored twice, which would exceed the size of a log entry.
const NAME_BYTES: usize = 60 << 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an optimized build"]
async fn a_worker_cannot_store_oversized_attachments() {
    let world = World::start(1, &[]).await;
    let manager = &world.managers[0];
    let open = json!({"Name": "open", "Driver": "overlay", "Attachable": true});
    let (status, response) = manager.request("POST", "/networks/create", Some(&open));
    assert_eq!(status, 201, "{response}");
    let node_dir = manager.dir.with_file_name("worker");
    certify(manager, &node_dir, "Worker").await;
    let node = CertStore::new(&node_dir).load().unwrap().unwrap();
    let peers = Peers::new(Arc::new(swarm_pki::client_config(
        Arc::new(LiveIdentity::new(node.credentials)),
        &node.roots,
    )));
    let name = "x".repeat(NAME_BYTES);
    let attach = AttachRequest {
        container: "c".into(),
        name,
        network: "open".into(),
        addresses: vec![],
        aliases: vec![],
    };
    let response = peers.call::<calls::AttachContainer>(&manager.addr, &attach).await;
    assert!(
        !matches!(response, Ok(AttachResponse::Attached { .. })),
        "a name of {NAME_BYTES} bytes was stored"
    );
    // Each name is within the limit, and the subnet has enough addresses.
    let mut responses = Vec::new();
    for n in 0..200 {
        let attach = AttachRequest {
            container: n.to_string(),
            name: "x".repeat(16_000),
            network: "open".into(),
            addresses: vec![],
            aliases: vec![],
        };
        responses.push(peers.call::<calls::AttachContainer>(&manager.addr, &attach).await.unwrap());
    }
    assert!(
        matches!(&responses[..], [AttachResponse::Attached { .. }, .., AttachResponse::Refused(text)] if text.contains("too many containers"))
    );
    let (status, response) =
        manager.try_write("after", b"content").expect("the manager still responds");
    assert_eq!(status, 201, "{response}");
}
