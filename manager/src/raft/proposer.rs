//! Packs waiting batches into log entries.
//!
//! openraft 0.9 syncs the log once per `client_write`, whatever the concurrency. So one loop drains the batches that wait and
//! proposes them as one entry, with at most two entries under way: while one is being synced, the next one fills.

use super::{
    Raft, TypeConfig,
    node::QUORUM_TIMEOUT,
    pipeline::Ahead,
    proposal::{EncodedBatch, Proposal},
};
use crate::{
    disk_space::{DiskSpace, Purpose},
    loops::Loops,
    store::ProposeError,
};
use openraft::error::ClientWriteError;
use openraft::raft::ClientWriteResult;
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::Batch;
use swarm_types::{RemoteManager, Version};
use tokio::sync::{Semaphore, mpsc, oneshot};

/// Batches in one entry at most.
const BATCHES_PER_ENTRY_MAX: usize = 512;
/// Changes in one entry at most, unless a single batch has more: bounds the entry's size and the time to apply it.
const CHANGES_PER_ENTRY_MAX: usize = 4096;
/// Bytes of changes in one entry at most, unless a single batch has more: a follower should take an entry within one Raft heartbeat.
const BYTES_PER_ENTRY_MAX: usize = 2 << 20;
/// Batches that may wait; more make their proposers wait in turn.
const BATCHES_WAITING_MAX: usize = 4096;
/// Up to so many voters, an entry that another leader overwrote is gone: one more that held it would have kept that one from
/// being elected. Among more it may have survived elsewhere, and come back with the next leader.
const VOTERS_MAX_TO_BE_SURE: usize = 4;
/// Entries under way: one being synced, one being filled.
const ENTRIES_IN_FLIGHT_MAX: usize = 2;

struct Waiting {
    batch: EncodedBatch,
    answer: oneshot::Sender<Result<Version, ProposeError>>,
}

/// The sending end.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Waiting>,
}

impl Proposer {
    /// Starts the loop. It ends when every sending end is gone. Nothing is proposed without room on the disk.
    #[must_use]
    pub fn start(loops: &Loops, raft: Raft, room: DiskSpace, ahead: Arc<Ahead>) -> Self {
        let (queue, waiting) = mpsc::channel(BATCHES_WAITING_MAX);
        loops.spawn("proposer", run(raft, room, ahead, waiting));
        Self { queue }
    }

    /// Replicates the batch and returns once it is applied.
    ///
    /// # Errors
    /// [`ProposeError`]; the caller owns the time.
    pub async fn propose(&self, batch: Batch) -> Result<Version, ProposeError> {
        let (answer, answered) = oneshot::channel();
        let closed = || ProposeError::Closed("the proposer stopped".into());
        let batch = EncodedBatch::new(batch)?;
        self.queue.send(Waiting { batch, answer }).await.map_err(|_| closed())?;
        answered.await.map_err(|_| closed())?
    }
}

async fn run(raft: Raft, room: DiskSpace, ahead: Arc<Ahead>, mut queue: mpsc::Receiver<Waiting>) {
    let in_flight = Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT_MAX));
    let mut left_over: Option<Waiting> = None;
    loop {
        let Ok(permit) = Arc::clone(&in_flight).acquire_owned().await else { return };
        let first = match left_over.take() {
            Some(waiting) => waiting,
            None => match queue.recv().await {
                Some(waiting) => waiting,
                None => return,
            },
        };
        // A proposer that gave up must not have its batch stored after all.
        if first.answer.is_closed() {
            continue;
        }
        let mut changes = first.batch.change_count();
        let mut bytes = first.batch.byte_count();
        let mut batches = vec![first];
        while batches.len() < BATCHES_PER_ENTRY_MAX {
            let Ok(next) = queue.try_recv() else { break };
            if next.answer.is_closed() {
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
        // What is already on its way to the disk must still fit, so this is asked before and not found out by a failure.
        if room.check(Purpose::Addition, bytes as u64).is_err() {
            batches = refuse_without_room(&room, batches, bytes as u64);
        }
        if batches.is_empty() {
            continue;
        }
        let (contents, answers): (Vec<_>, Vec<_>) = batches.into_iter().map(|w| (w.batch, w.answer)).unzip();
        let overwritten = ahead.overwritten();
        // Submitted here, so that entries keep their order; only the waiting is done aside.
        match raft.client_write_ff(Proposal::new(contents)).await {
            Ok(written) => {
                let (raft, ahead) = (raft.clone(), Arc::clone(&ahead));
                tokio::spawn(async move {
                    let stopped = "consensus stopped, and it is not known whether the change was stored";
                    // Of an entry that a leader's snapshot went past, as after a long time cut off, openraft never tells. Who proposed it
                    // has given up by then, and others must not wait for it.
                    let result = match tokio::time::timeout(QUORUM_TIMEOUT, written).await {
                        Ok(written) => written.map_err(|_| ProposeError::Closed(stopped.into())),
                        Err(_) => Err(ProposeError::Unconfirmed),
                    };
                    let is_overwritten =
                        matches!(result, Ok(Err(ClientWriteError::ForwardToLeader(_)))) && ahead.overwritten() != overwritten;
                    let result =
                        if is_overwritten && voters(&raft) > VOTERS_MAX_TO_BE_SURE { Err(ProposeError::Unconfirmed) } else { result };
                    answer_all(answers, result);
                    drop(permit);
                });
            }
            Err(fatal) => answer_all(answers, Err(ProposeError::Closed(fatal.to_string()))),
        }
    }
}

/// Refuses the batches for whose purpose there is no room, and gives back the others. All of them have `bytes`.
fn refuse_without_room(room: &DiskSpace, batches: Vec<Waiting>, bytes: u64) -> Vec<Waiting> {
    let mut accepted = Vec::new();
    for waiting in batches {
        match room.check(waiting.batch.purpose(), bytes) {
            Ok(()) => accepted.push(waiting),
            // A proposer that gave up waiting does not read its answer.
            Err(error) => drop(waiting.answer.send(Err(ProposeError::NoRoom(error.to_string())))),
        }
    }
    accepted
}

/// Voters in the larger half of a change that is under way, as a rule all of them.
fn voters(raft: &Raft) -> usize {
    let metrics = raft.metrics();
    let metrics = metrics.borrow();
    metrics.membership_config.membership().get_joint_config().iter().map(BTreeSet::len).max().unwrap_or(0)
}

fn answer_all(answers: Vec<oneshot::Sender<Result<Version, ProposeError>>>, result: Result<ClientWriteResult<TypeConfig>, ProposeError>) {
    let outcome = result.and_then(|written| written.map(|response| response.data).map_err(propose_error));
    match outcome {
        Ok(results) => {
            for (answer, result) in answers.into_iter().zip(results) {
                // A proposer that gave up waiting does not read its answer.
                let _ = answer.send(result.map_err(ProposeError::Conflict));
            }
        }
        Err(error) => {
            for answer in answers {
                let _ = answer.send(Err(error.clone()));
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
