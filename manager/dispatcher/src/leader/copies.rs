//! Commits what the nodes report about their copies. A node repeats a report that is dropped or
//! fails.
//!
//! One commit is in flight at a time, because the copies of many nodes may share one record.

use crate::now;
use std::time::Duration;
use swarm_data::volumes::record_conditions;
use swarm_store::{ProposeError, Store, Update};
use swarm_types::{Actor, NodeId, claims::CopyReport};
use tokio::sync::mpsc;

/// Further messages are dropped. The queue drains before the nodes repeat them.
const MESSAGES_WAITING_MAX: usize = 32;
/// Lets the planner change the same records between two commits.
const COMMIT_PAUSE: Duration = Duration::from_millis(50);

pub(super) type CopyReportSender = mpsc::Sender<(NodeId, Vec<CopyReport>)>;

/// The loop ends when the sender is dropped.
pub(super) fn commit_copy_reports(store: Store) -> CopyReportSender {
    let (reports_tx, mut reports_rx) =
        mpsc::channel::<(NodeId, Vec<CopyReport>)>(MESSAGES_WAITING_MAX);

    tokio::spawn(async move {
        while let Some((node, reports)) = reports_rx.recv().await {
            if record_conditions(&store.state(), node, &reports, now()).is_empty() {
                continue;
            }

            // The report of a first file cannot wait for its repetition after a conflict.
            let update = store.update(|state| {
                let changes = record_conditions(state, node, &reports, now());
                Ok::<_, ProposeError>(Update::in_parts(Actor::Agent, changes))
            });
            if let Err(error) = update.await {
                tracing::debug!(%node, %error, "could not store the conditions of volumes");
            }
            tokio::time::sleep(COMMIT_PAUSE).await;
        }
    });

    reports_tx
}
