//! Tests that a demoted manager gains nothing from its old manager certificate.

use super::world::{Manager, POLL_INTERVAL, WAIT_TIMEOUT, World, until};
use axum::body::Body;
use http::{Request, StatusCode};
use openraft::raft::VoteRequest;
use serde_json::json;
use std::sync::Arc;
use swarm_manager::recovery::member::MemberFile;
use swarm_pki::{CertStore, LiveIdentity};
use swarm_protocol::paths;
use swarm_raft::TypeConfig;
use swarm_raftlog::{Vote, log_id};
use swarm_store::peer::Peers;

/// The exit code of a removed manager.
const NO_MEMBER: Option<i32> = Some(3);

/// Returns a client with the manager's certificate, and the node id.
fn connections(manager: &Manager) -> (Peers, String) {
    let stored = CertStore::new(&manager.dir).load().unwrap().unwrap();
    let node_id = stored.credentials.identity().node_id.clone();
    let config =
        swarm_pki::client_config(Arc::new(LiveIdentity::new(stored.credentials)), &stored.roots);
    (Peers::new(Arc::new(config)), node_id)
}

fn demote(by: &Manager, node_id: &str) {
    until("the demotion is accepted", || {
        let (_, node) = by.try_request("GET", &format!("/nodes/{node_id}"), None)?;
        let path = format!("/nodes/{node_id}/update?version={}", node["Version"]["Index"]);
        let spec = json!({"Role": "worker", "Availability": "active"});
        by.try_request("POST", &path, Some(&spec)).filter(|(status, _)| *status == 200)
    });
}

/// The node becomes a worker only after its removal from Raft.
async fn until_refused(peers: &Peers, addr: &str) {
    loop {
        let request = Request::get(format!("{}/swarm/unlockkey", paths::FORWARD_PREFIX))
            .body(Body::empty())
            .unwrap();
        if peers.send(addr, request).await.unwrap().status() == StatusCode::FORBIDDEN {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test]
#[ignore = "needs an optimized build"]
async fn a_demoted_manager_can_neither_read_keys_nor_stop_the_cluster() {
    let mut world = World::start(3, &[]).await;
    let leader = world.leader();
    let former = (leader + 1) % 3;
    let (peers, node_id) = connections(&world.managers[former]);
    let own = MemberFile::load(&world.managers[former].state()).unwrap().unwrap().raft_id;
    demote(&world.managers[leader], &node_id);
    assert_eq!(world.managers[former].wait_for_exit(), NO_MEMBER);
    for other in (0..3).filter(|n| *n != former) {
        let addr = &world.managers[other].addr;
        tokio::time::timeout(WAIT_TIMEOUT, until_refused(&peers, addr))
            .await
            .expect("the manager applies the demotion");
        // The highest possible term would prevent all further elections.
        let to = MemberFile::load(&world.managers[other].state()).unwrap().unwrap().raft_id;
        let last = log_id(u64::MAX, own, u64::MAX);
        let message = rmp_serde::to_vec_named(&VoteRequest::<TypeConfig>::new(
            Vote::new(u64::MAX, own),
            Some(last),
        ))
        .unwrap();
        let request = Request::post(format!("{}?to={to}", paths::RAFT_VOTE))
            .body(Body::from(message))
            .unwrap();
        assert_eq!(peers.send(addr, request).await.unwrap().status(), StatusCode::FORBIDDEN);
    }
    // The two remaining managers must still be able to elect a leader.
    world.managers[leader].kill();
    world.managers[leader].start();
    world.managers[leader].ready();
    world.managers[leader].write("afterwards", b"x");
}
