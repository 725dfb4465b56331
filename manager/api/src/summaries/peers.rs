//! Tells a follower which managers the leader reaches, and which faults only the leader observes.

use crate::Context;
use axum::body::{Body, to_bytes};
use http::Request;
use std::time::Duration;
use swarm_engine_api::with_parameter;
use swarm_monitoring::{LEADER_FAULTS_PATH, LeaderFaults};
use swarm_store::{Leadership, Peer};
use swarm_types::{Node, Reachability, RemoteManager, limits::OPERATOR_BATCH_BYTES_MAX};
use tokio::time::{Instant, timeout};

/// Also the timeout of a refresh, so at most one is open.
const REFRESH_INTERVAL: Duration = Duration::from_millis(2500);
/// A summary uses the earlier response after this time, so a leader that does not respond delays no
/// screen.
const RESPONSE_WAIT: Duration = Duration::from_millis(200);

pub(super) async fn current(context: &Context) -> Vec<Peer> {
    let leadership = context.store.leadership().borrow().clone();
    match leadership {
        Leadership::Local { .. } => return context.store.peers(),
        Leadership::Other(leader) if begin_refresh(context) => {
            drop(timeout(RESPONSE_WAIT, tokio::spawn(refresh(context.clone(), leader))).await)
        }
        Leadership::Other(_) | Leadership::None => {}
    }

    let mut peers = context.store.peers();
    let report = context.summarizer.leader_report();
    for peer in &mut peers {
        peer.reachable = Some(peer.leader || !report.unreachable.contains(&peer.node_id));
    }
    peers
}

fn begin_refresh(context: &Context) -> bool {
    let mut report = context.summarizer.leader_report();
    let is_due = report.requested_at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL);
    if is_due {
        report.requested_at = Some(Instant::now());
    }
    is_due
}

async fn refresh(context: Context, leader: RemoteManager) {
    let result = timeout(REFRESH_INTERVAL, update_report(&context, &leader))
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()));
    if let Err(error) = result {
        tracing::debug!(
            %error,
            "could not ask the leader for its unreachable managers and its faults"
        );
    }
}

async fn update_report(context: &Context, leader: &RemoteManager) -> Result<(), axum::BoxError> {
    let query = with_parameter("", "filters", r#"{"role":{"manager":true}}"#);
    let nodes: Vec<Node> = fetch(context, leader, &format!("/nodes{query}")).await?;
    let is_unreachable = |node: &&Node| {
        node.manager_status
            .as_ref()
            .is_some_and(|status| status.reachability == Reachability::Unreachable)
    };
    context.summarizer.leader_report().unreachable =
        nodes.iter().filter(is_unreachable).map(|node| node.id).collect();

    // The faults of an earlier leader must not remain if this one does not respond.
    let faults: Result<LeaderFaults, _> = fetch(context, leader, LEADER_FAULTS_PATH).await;
    context.problems.record_leader_faults(faults.as_ref().cloned().unwrap_or_default());
    faults.map(drop)
}

async fn fetch<T: serde::de::DeserializeOwned>(
    context: &Context,
    leader: &RemoteManager,
    path: &str,
) -> Result<T, axum::BoxError> {
    let response = context.forward.forward(leader, Request::get(path).body(Body::empty())?).await?;
    if !response.status().is_success() {
        return Err(format!("the leader responded with {}", response.status()).into());
    }

    Ok(serde_json::from_slice(&to_bytes(response.into_body(), OPERATOR_BATCH_BYTES_MAX).await?)?)
}
