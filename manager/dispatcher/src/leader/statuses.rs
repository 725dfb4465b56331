//! Batches the task statuses of all agents into few commits on the leader.
//!
//! One commit is in flight at a time. So a node's earlier report never overwrites a later one, even
//! if different managers forward them.

use super::write_result::to_response;
use crate::now;
use std::{collections::BTreeMap, time::Duration};
use swarm_protocol::{LeaderResponse, StatusReport};
use swarm_store::{Store, Update};
use swarm_types::{Actor, NodeId, TaskId, TaskStatus};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};

/// The minimum interval between the starts of two commits. A full commit starts at once.
const COMMIT_INTERVAL: Duration = Duration::from_millis(20);
/// A commit accepts no further requests once it has this many reports.
const STATUSES_PER_COMMIT_MAX: usize = 2000;

pub(crate) struct StatusRequest {
    /// Reports about tasks of other nodes are ignored.
    pub(crate) node_id: NodeId,
    pub(crate) reports: Vec<StatusReport>,
    pub(super) response_tx: oneshot::Sender<LeaderResponse>,
}

/// Runs until the sender is dropped.
pub(super) async fn commit_statuses(store: Store, mut queue: mpsc::Receiver<StatusRequest>) {
    let mut next_commit_at = Instant::now();
    while let Some(first) = queue.recv().await {
        let mut count = first.reports.len();
        let mut requests = vec![first];
        let window = sleep_until(next_commit_at);
        tokio::pin!(window);
        while count < STATUSES_PER_COMMIT_MAX {
            tokio::select! {
                // Queued requests take precedence over the end of the window.
                biased;
                next = queue.recv() => match next {
                    Some(next) => {
                        count += next.reports.len();
                        requests.push(next);
                    }
                    None => break,
                },
                () = &mut window => break,
            }
        }
        next_commit_at = Instant::now() + COMMIT_INTERVAL;

        // A sender that gave up repeats its reports in a new request.
        requests.retain(|r| !r.response_tx.is_closed());
        let response = commit_reports(&store, &mut requests).await;
        for request in requests {
            drop(request.response_tx.send(response.clone()));
        }
    }
}

async fn commit_reports(store: &Store, requests: &mut [StatusRequest]) -> LeaderResponse {
    // A node can appear twice after a reconnect. Its last report of each task wins.
    let mut by_node: BTreeMap<NodeId, Vec<(TaskId, TaskStatus)>> = BTreeMap::new();
    for request in requests {
        for report in &mut request.reports {
            swarm_state::upgrade::causes::derive_task_cause(&mut report.status);
        }

        let reports =
            std::mem::take(&mut request.reports).into_iter().map(|r| (r.task_id, r.status));
        by_node.entry(request.node_id).or_default().extend(reports);
    }

    let update = store.update(|state| {
        let mut changes = Vec::new();
        for (node_id, reports) in &by_node {
            let recorded =
                swarm_planner::task_reports::record_statuses(state, *node_id, reports, now());
            for refusal in &recorded.refused {
                tracing::debug!(node = %node_id, ?refusal, "status refused");
            }
            changes.extend(recorded.changes);
        }
        Ok(Update::in_parts(Actor::Agent, changes))
    });
    to_response(update.await, "the tasks")
}
