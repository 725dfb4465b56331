//! Packs queued batches into log entries.
//!
//! openraft 0.9 syncs the log once per `client_write`, regardless of concurrency. So one loop drains the queue and proposes its batches as
//! one entry.

use super::{
    QUORUM_TIMEOUT, Raft, TypeConfig,
    pipeline::Pipeline,
    proposal::{EncodedBatch, Proposal},
};
use crate::{
    disk_space::{DiskSpace, WriteClass},
    loops::Loops,
    store::ProposeError,
};
use openraft::{error::ClientWriteError, raft::ClientWriteResult};
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::Batch;
use swarm_types::{RemoteManager, Version};
use tokio::sync::{Semaphore, mpsc, oneshot};

const BATCHES_PER_ENTRY_MAX: usize = 512;
/// Bounds the size of an entry and the time to apply it. A single batch may exceed this limit.
const CHANGES_PER_ENTRY_MAX: usize = 4096;
/// A follower should receive an entry within one heartbeat interval. A single batch may exceed this limit.
const BYTES_PER_ENTRY_MAX: usize = 2 << 20;
/// A full queue makes the callers wait.
const BATCHES_WAITING_MAX: usize = 4096;
/// With up to this many voters an overwritten entry is certainly lost, because a second copy would have prevented the new leader's
/// election. With more voters a copy may survive and commit later.
const CERTAIN_LOSS_VOTERS_MAX: usize = 4;
/// One entry is being synced while the next one fills.
const ENTRIES_IN_FLIGHT_MAX: usize = 2;

struct QueuedBatch {
    batch: EncodedBatch,
    result_tx: oneshot::Sender<Result<Version, ProposeError>>,
}

/// A handle to the proposer loop.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<QueuedBatch>,
}

impl Proposer {
    /// Starts the loop, which runs until all handles are dropped.
    #[must_use]
    pub fn start(loops: &Loops, raft: Raft, disk_space: DiskSpace, pipeline: Arc<Pipeline>) -> Self {
        let (queue, waiting) = mpsc::channel(BATCHES_WAITING_MAX);
        loops.spawn("proposer", run(raft, disk_space, pipeline, waiting));
        Self { queue }
    }

    /// Replicates the batch and returns once it is applied. The caller sets the timeout.
    pub async fn propose(&self, batch: Batch) -> Result<Version, ProposeError> {
        let (result_tx, result_rx) = oneshot::channel();
        let closed = || ProposeError::Closed("the proposer stopped".into());
        let batch = EncodedBatch::new(batch)?;
        self.queue.send(QueuedBatch { batch, result_tx }).await.map_err(|_| closed())?;
        result_rx.await.map_err(|_| closed())?
    }
}

async fn run(raft: Raft, disk_space: DiskSpace, pipeline: Arc<Pipeline>, mut queue: mpsc::Receiver<QueuedBatch>) {
    let in_flight = Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT_MAX));
    let mut left_over: Option<QueuedBatch> = None;
    loop {
        let Ok(permit) = Arc::clone(&in_flight).acquire_owned().await else { return };
        let first = match left_over.take() {
            Some(waiting) => waiting,
            None => match queue.recv().await {
                Some(waiting) => waiting,
                None => return,
            },
        };
        // The batch of a caller that gave up must not be stored.
        if first.result_tx.is_closed() {
            continue;
        }
        let mut changes = first.batch.change_count();
        let mut bytes = first.batch.byte_count();
        let mut batches = vec![first];
        while batches.len() < BATCHES_PER_ENTRY_MAX {
            let Ok(next) = queue.try_recv() else { break };
            if next.result_tx.is_closed() {
                continue;
            }
            changes += next.batch.change_count();
            bytes += next.batch.byte_count();
            if changes > CHANGES_PER_ENTRY_MAX || bytes > BYTES_PER_ENTRY_MAX {
                left_over = Some(next);
                break;
            }
            batches.push(next);
        }
        // The space is checked in advance, because a failed write stops the log.
        if disk_space.check(WriteClass::Addition, bytes as u64).is_err() {
            batches = reject_without_space(&disk_space, batches, bytes as u64);
        }
        if batches.is_empty() {
            continue;
        }
        let (contents, senders): (Vec<_>, Vec<_>) = batches.into_iter().map(|w| (w.batch, w.result_tx)).unzip();
        let truncations = pipeline.truncation_count();
        // Submitting in this loop keeps the entries in order. Only the wait is spawned.
        match raft.client_write_ff(Proposal::new(contents)).await {
            Ok(written) => {
                let (raft, pipeline) = (raft.clone(), Arc::clone(&pipeline));
                tokio::spawn(async move {
                    let stopped = "consensus stopped, and it is not known whether the change was stored";
                    // openraft never responds for an entry that a snapshot from a new leader replaced. The timeout releases the permit.
                    let result = match tokio::time::timeout(QUORUM_TIMEOUT, written).await {
                        Ok(written) => written.map_err(|_| ProposeError::Closed(stopped.into())),
                        Err(_) => Err(ProposeError::Unconfirmed),
                    };
                    let is_overwritten =
                        matches!(result, Ok(Err(ClientWriteError::ForwardToLeader(_)))) && pipeline.truncation_count() != truncations;
                    let result =
                        if is_overwritten && voters(&raft) > CERTAIN_LOSS_VOTERS_MAX { Err(ProposeError::Unconfirmed) } else { result };
                    send_results(senders, result);
                    drop(permit);
                });
            }
            Err(fatal) => send_results(senders, Err(ProposeError::Closed(fatal.to_string()))),
        }
    }
}

/// Rejects the batches whose class has no disk space left, and returns the rest. `bytes` is the size of all batches.
fn reject_without_space(disk_space: &DiskSpace, batches: Vec<QueuedBatch>, bytes: u64) -> Vec<QueuedBatch> {
    let mut accepted = Vec::new();
    for waiting in batches {
        match disk_space.check(waiting.batch.write_class(), bytes) {
            Ok(()) => accepted.push(waiting),
            // The caller may have given up.
            Err(error) => drop(waiting.result_tx.send(Err(ProposeError::DiskFull(error.to_string())))),
        }
    }
    accepted
}

/// The number of voters. During joint consensus, the size of the larger configuration.
fn voters(raft: &Raft) -> usize {
    let metrics = raft.metrics();
    let metrics = metrics.borrow();
    metrics.membership_config.membership().get_joint_config().iter().map(BTreeSet::len).max().unwrap_or(0)
}

fn send_results(senders: Vec<oneshot::Sender<Result<Version, ProposeError>>>, result: Result<ClientWriteResult<TypeConfig>, ProposeError>) {
    let outcome = result.and_then(|written| written.map(|response| response.data).map_err(propose_error));
    match outcome {
        Ok(results) => {
            for (result_tx, result) in senders.into_iter().zip(results) {
                // The caller may have given up.
                let _ = result_tx.send(result.map_err(ProposeError::Conflict));
            }
        }
        Err(error) => {
            for result_tx in senders {
                let _ = result_tx.send(Err(error.clone()));
            }
        }
    }
}

fn propose_error(error: ClientWriteError<u64, super::Member>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(to) => {
            ProposeError::NotLeader(to.leader_node.map(|m| RemoteManager { node_id: m.node_id, addr: m.addr }))
        }
        ClientWriteError::ChangeMembershipError(error) => ProposeError::Closed(error.to_string()),
    }
}
