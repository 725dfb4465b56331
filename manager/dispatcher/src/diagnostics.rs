//! Collects network diagnoses from the nodes that have a session on this manager.

use crate::shared::DispatcherState;
use std::time::Duration;
use swarm_protocol::{DiagnoseRequest, FromManager};
use swarm_types::NodeDiagnosis;

/// Longer than the checks of a node whose packets are all lost, and shorter than the timeout of the
/// request from another manager.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(14);

/// Queries all local sessions. Omits nodes that do not respond in time.
pub(crate) async fn diagnose_local(
    shared: &DispatcherState,
    request: DiagnoseRequest,
) -> Vec<NodeDiagnosis> {
    let queues: Vec<_> = shared
        .sessions
        .lock()
        .expect("the lock is not poisoned")
        .values()
        .map(|entry| entry.calls_tx.clone())
        .collect();

    let (request_id, mut responses_rx) = shared.diagnoses.add(queues.len());
    let call = || {
        Box::new(FromManager::Diagnose {
            request_id,
            network: request.network,
            run_checks: request.run_checks,
        })
    };
    let mut outstanding =
        queues.iter().filter(|calls_tx| calls_tx.try_send(call()).is_ok()).count();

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
