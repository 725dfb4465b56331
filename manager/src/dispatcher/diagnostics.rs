//! Asking nodes what they hold of cluster networks, on the manager that has their session.

use super::{Inner, Questions};
use std::{collections::HashMap, sync::Mutex, time::Duration};
use swarm_protocol::DiagnoseRequest;
use swarm_types::{NodeDiagnosis, NodeId};
use tokio::sync::mpsc;

/// Nodes that have not answered by then say nothing. Less than a request may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(8);
/// Questions that may wait for one session; more are not asked.
pub(super) const QUESTIONS_MAX: usize = 4;

/// Those who wait for answers, by the number of their question.
#[derive(Debug, Default)]
pub(super) struct Asked(Mutex<HashMap<u64, mpsc::Sender<(NodeId, NodeDiagnosis)>>>);

impl Asked {
    /// Hands an answer to who asked, if anybody still waits for it.
    pub(super) fn answer(&self, question: u64, node: NodeId, diagnosis: NodeDiagnosis) {
        let asked = self.0.lock().expect("nothing panics while holding it");
        if let Some(answers) = asked.get(&question) {
            // There is room for one answer of each node; a second one of the same is too many.
            let _ = answers.try_send((node, diagnosis));
        }
    }
}

/// Asks the nodes with a session here. Those that do not answer are left out.
pub(super) async fn diagnose_here(inner: &Inner, asked: DiagnoseRequest) -> Vec<NodeDiagnosis> {
    let question: u64 = rand::random();
    let nodes: Vec<(NodeId, Questions)> = {
        let sessions = inner.sessions.lock().expect("nothing panics while holding it");
        sessions.iter().map(|(node, entry)| (*node, entry.questions.clone())).collect()
    };
    let (answers, mut answered) = mpsc::channel(nodes.len().max(1));
    inner.asked.0.lock().expect("nothing panics while holding it").insert(question, answers);
    let mut open = nodes.iter().filter(|(_, questions)| questions.try_send((question, asked.network)).is_ok()).count();
    let mut diagnoses = Vec::new();
    let collected = async {
        while open > 0 {
            let Some((node, diagnosis)) = answered.recv().await else { return };
            diagnoses.push(NodeDiagnosis { node_id: Some(node), ..diagnosis });
            open -= 1;
        }
    };
    if tokio::time::timeout(ANSWER_WITHIN, collected).await.is_err() {
        tracing::debug!(open, "nodes did not tell what they hold of networks in time");
    }
    inner.asked.0.lock().expect("nothing panics while holding it").remove(&question);
    diagnoses
}
