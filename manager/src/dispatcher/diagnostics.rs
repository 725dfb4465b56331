//! Collects network diagnoses from the nodes that have a session on this manager.

use super::shared::{DiagnoseSender, DispatcherState};
use std::time::Duration;
use swarm_protocol::DiagnoseRequest;
use swarm_types::{NodeDiagnosis, NodeId};

/// Longer than the checks of a node whose packets are all lost, and shorter than the timeout of the request from another manager.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(14);
/// Limits the queued requests per session. Further requests skip that node.
pub(super) const REQUESTS_QUEUED_MAX: usize = 4;

/// Queries all local sessions. Omits nodes that do not respond in time.
pub(super) async fn diagnose_local(shared: &DispatcherState, request: DiagnoseRequest) -> Vec<NodeDiagnosis> {
    let nodes: Vec<(NodeId, DiagnoseSender)> = {
        let sessions = shared.sessions.lock().expect("the lock is not poisoned");
        sessions.iter().map(|(node, entry)| (*node, entry.diagnose_tx.clone())).collect()
    };
    let (request_id, mut responses_rx) = shared.diagnoses.add(nodes.len());
    let mut outstanding = nodes.iter().filter(|(_, diagnose_tx)| diagnose_tx.try_send((request_id, request)).is_ok()).count();
    let mut diagnoses = Vec::new();
    let collected = async {
        while outstanding > 0 {
            let Some((node, diagnosis)) = responses_rx.recv().await else { return };
            diagnoses.push(NodeDiagnosis { node_id: Some(node), ..diagnosis });
            outstanding -= 1;
        }
    };
    if tokio::time::timeout(RESPONSE_TIMEOUT, collected).await.is_err() {
        tracing::debug!(outstanding, "some nodes did not send a network diagnosis in time");
    }
    diagnoses
}
