//! Tests the summaries that need the reports of nodes.

use super::*;
use futures_util::future::BoxFuture;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use swarm_protocol::{
    DiagnoseRequest,
    usage::{
        DiskUsage, NamedVolume, NodeReport, ResourceUsage, UsageReport, UsageRequest, VolumeList,
    },
};
use swarm_types::{Finding, NodeDiagnosis};
use tokio::time::sleep;

/// The tests run on virtual time.
const SEVERAL_STEPS: Duration = Duration::from_secs(30);

/// Responds as the node `m1`.
#[derive(Default)]
struct FakeNode {
    requests: AtomicUsize,
}

impl OwnSessions for FakeNode {
    fn request_usage(&self) {
        self.requests.fetch_add(1, Relaxed);
    }

    fn usage_reports(&self, _: &UsageRequest) -> Vec<NodeReport> {
        let disk = Some(DiskUsage { total_bytes: 10, used_bytes: 99 });
        let usage = Arc::new(UsageReport {
            host: Some(ResourceUsage::default()),
            disk,
            ..UsageReport::default()
        });
        let list = VolumeList {
            volumes: vec![NamedVolume { name: "orphan".into(), ..NamedVolume::default() }],
            ..VolumeList::default()
        };
        vec![NodeReport {
            node: node_id(1),
            age: Duration::ZERO,
            usage,
            volumes: Some(Arc::new(list)),
        }]
    }

    fn diagnose(&self, _: DiagnoseRequest) -> BoxFuture<'_, Vec<NodeDiagnosis>> {
        self.requests.fetch_add(1, Relaxed);
        let findings = vec![Finding::error("disk", "the disk has 1 MB left", "Remove images")];
        Box::pin(async {
            vec![NodeDiagnosis { node_id: Some(node_id(1)), findings, ..NodeDiagnosis::default() }]
        })
    }
}

async fn switch_port(world: &World, is_enabled: bool) {
    assert_eq!(
        update_settings(world, json!({"API": {"Enabled": is_enabled, "Port": 2376}})).await.0,
        200
    );
    sleep(SEVERAL_STEPS).await;
}

#[tokio::test(start_paused = true)]
async fn usage_and_volumes_exist_only_while_the_port_is_on() {
    let world = World::new();
    let node = Arc::new(FakeNode::default());
    let nodes = Nodes::of_single_manager(&world.store, Arc::clone(&node) as _);
    tokio::spawn(world.context.status.usage.clone().run(world.store.clone(), nodes));
    let get = async |query| world.get(&format!("/swarm/summaries/{query}")).await.1;
    sleep(SEVERAL_STEPS).await;
    assert_eq!(node.requests.load(Relaxed), 0);
    switch_port(&world, true).await;
    assert_eq!(get("node?node=m1").await["Disk"], json!({"Total": 10, "Used": 10}));
    assert!(!get("usage?node=m1").await["Samples"].as_object().unwrap().is_empty());
    assert_eq!(field(&get("volumes").await["Rows"], "/Name"), ["orphan"]);
    assert_eq!(field(&get("search?search=orph").await, "/Kind"), ["volume"]);
    switch_port(&world, false).await;
    assert_eq!(get("usage?node=m1").await, json!({"Step": 10, "Samples": {}}));
    assert_eq!(get("volumes").await["Total"], 0);
}

#[tokio::test(start_paused = true)]
async fn only_an_admin_of_the_cluster_makes_the_nodes_run_their_checks() {
    let node = Arc::new(FakeNode::default());
    let world = World::with_sessions(
        World::new().store.state(),
        Arc::new(NoOtherManager),
        Arc::clone(&node) as _,
    );
    switch_port(&world, true).await;
    for (name, rights, requests) in [
        ("a", of_cluster("deployer"), 0),
        ("b", of_stack("admin", "shop"), 0),
        ("c", of_cluster("admin"), 1),
    ] {
        let user = create_user(&world, name, rights, "token").await;
        let (mut stream, _serving) = send_in_memory(
            &world.port,
            &user,
            "GET /swarm/summaries/problems HTTP/1.1\r\nHost: a\r\n\r\n",
        )
        .await;
        assert_eq!(read_status(&mut stream).await, 200);
        sleep(SEVERAL_STEPS).await;
        assert_eq!(node.requests.load(Relaxed), requests, "{name}");
    }
    assert!(world.get("/swarm/summaries/problems").await.1.to_string().contains("1 MB left"));
}
