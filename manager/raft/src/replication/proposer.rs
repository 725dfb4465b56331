//! Packs queued batches into log entries.
//!
//! Each entry costs an encryption, a write and a published state. So one loop drains the queue and
//! proposes its batches as one entry.

use super::{pipeline::OVERLAPPING_ENTRIES_MAX, proposal::Proposal};
use crate::{
    QUORUM_TIMEOUT, Raft, TypeConfig,
    disk_space::{DiskSpace, WriteClass},
};
use openraft::{
    async_runtime::WatchReceiver, errors::ClientWriteError, impls::ProgressResponder,
    raft::ClientWriteResult,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use swarm_raftlog::SnapshotStore;
use swarm_state::Batch;
use swarm_store::{EncodedBatch, ProposeError, loops::Loops, peer::Peers};
use swarm_types::{RemoteManager, Version};
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::{Instant, timeout_at},
};

const BATCHES_PER_ENTRY_MAX: usize = 512;
/// Bounds the size of an entry and the time to apply it. A single batch may exceed this limit.
const CHANGES_PER_ENTRY_MAX: usize = 4096;
/// A follower should receive an entry within one heartbeat interval. A single batch may exceed this
/// limit.
const BYTES_PER_ENTRY_MAX: usize = 2 << 20;
/// A full queue makes the callers wait.
const BATCHES_WAITING_MAX: usize = 4096;
/// With up to this many voters an overwritten entry is certainly lost, because a second copy would
/// have prevented the new leader's election. With more voters a copy may survive and commit later.
const CERTAIN_LOSS_VOTERS_MAX: usize = 4;
/// One entry is being synced while the next one fills.
const ENTRIES_IN_FLIGHT_MAX: usize = 2;
/// With a distant quorum, entries up to this size overlap. A larger one waits for bandwidth rather
/// than for the round trip.
const OVERLAPPING_ENTRY_BYTES_MAX: usize = 64 << 10;
/// Spreads the overlapping entries, so that a burst leaves capacity for the writes after it.
const ENTRIES_PER_ROUND_TRIP: u32 = 16;
/// An entry waits for this share of the recent concurrent callers. The others keep the CPU busy
/// while the disk syncs.
const EXPECTED_PERCENT: usize = 75;
/// An entry never waits for fewer changes, because the shortest timer would cost a few writers more
/// than it saves.
const EXPECTED_MIN: usize = 6;
/// Larger entries save little more.
const EXPECTED_MAX: usize = 200;
/// About the time in which a busy host passes a write from a client to the proposer. An entry
/// therefore waits 40 ms at most.
const WAIT_PER_CHANGE: Duration = Duration::from_micros(200);

struct QueuedBatch {
    encoded: EncodedBatch,
    result_tx: oneshot::Sender<Result<Version, ProposeError>>,
}

/// A handle to the proposer loop.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<QueuedBatch>,
    /// Each caller holds a weak reference until it has its result.
    callers: Arc<()>,
}

impl Proposer {
    /// Starts the loop, which runs until all handles are dropped.
    #[must_use]
    pub fn start(
        loops: &Loops,
        raft: Raft,
        disk_space: DiskSpace,
        snapshots: Arc<SnapshotStore<TypeConfig>>,
        peers: Arc<Peers>,
    ) -> Self {
        let (queue, waiting) = mpsc::channel(BATCHES_WAITING_MAX);
        let callers = Arc::new(());
        let collector = BatchCollector {
            queue: waiting,
            left_over: None,
            callers: Arc::clone(&callers),
            callers_peak: 0,
        };

        loops.spawn("proposer", run(raft, disk_space, snapshots, peers, collector));
        Self { queue, callers }
    }

    /// Replicates the batch and returns once it is applied. The caller sets the timeout.
    pub async fn propose(&self, batch: Batch) -> Result<Version, ProposeError> {
        let (result_tx, result_rx) = oneshot::channel();
        let closed = || ProposeError::Closed("the proposer stopped".into());
        let encoded = EncodedBatch::new(batch)?;

        let _caller = Arc::downgrade(&self.callers);
        self.queue.send(QueuedBatch { encoded, result_tx }).await.map_err(|_| closed())?;
        result_rx.await.map_err(|_| closed())?
    }
}

/// Collects the batches of one entry.
///
/// An entry costs as much CPU time as about twenty small batches in it. So under concurrent writes
/// an entry waits briefly for more batches (group commit). A few writers do not wait, except for
/// the first entry after a burst.
struct BatchCollector {
    queue: mpsc::Receiver<QueuedBatch>,
    /// Did not fit into the previous entry.
    left_over: Option<QueuedBatch>,
    callers: Arc<()>,
    /// The most concurrent callers since the previous entry was collected.
    callers_peak: usize,
}

impl BatchCollector {
    /// Returns at least one batch, or `None` when all proposers are dropped.
    async fn collect(&mut self) -> Option<Vec<QueuedBatch>> {
        let mut next = match self.left_over.take() {
            Some(first) => Some(first),
            None => Some(self.queue.recv().await?),
        };

        let started_at = Instant::now();
        let mut batches = Vec::new();
        let mut changes = 0;
        let mut bytes = 0;
        while let Some(queued) = next {
            changes += queued.encoded.batch.changes.len();
            bytes += queued.encoded.bytes.len();
            let is_full = batches.len() == BATCHES_PER_ENTRY_MAX
                || changes > CHANGES_PER_ENTRY_MAX
                || bytes > BYTES_PER_ENTRY_MAX;
            if is_full && !batches.is_empty() {
                self.left_over = Some(queued);
                break;
            }
            batches.push(queued);

            next = self.queue.try_recv().ok();
            self.callers_peak = self.callers_peak.max(Arc::weak_count(&self.callers));
            let expected = (self.callers_peak * EXPECTED_PERCENT / 100).min(EXPECTED_MAX);
            if next.is_none() && expected >= EXPECTED_MIN && changes < expected {
                let deadline = started_at + WAIT_PER_CHANGE * expected as u32;
                next = timeout_at(deadline, self.queue.recv()).await.ok().flatten();
            }
        }

        self.callers_peak = Arc::weak_count(&self.callers);
        Some(batches)
    }
}

async fn run(
    raft: Raft,
    disk_space: DiskSpace,
    snapshots: Arc<SnapshotStore<TypeConfig>>,
    peers: Arc<Peers>,
    mut collector: BatchCollector,
) {
    let in_flight = Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT_MAX));
    let overlapping = Arc::new(Semaphore::new(OVERLAPPING_ENTRIES_MAX - ENTRIES_IN_FLIGHT_MAX));

    loop {
        let Ok(mut permit) = Arc::clone(&in_flight).acquire_owned().await else { return };
        let Some(mut batches) = collector.collect().await else { return };

        // The batch of a caller that gave up must not be stored.
        batches.retain(|queued| !queued.result_tx.is_closed());
        let bytes: usize = batches.iter().map(|queued| queued.encoded.bytes.len()).sum();
        // The space is checked in advance, because a failed write stops the log.
        if disk_space.check(WriteClass::Addition, bytes as u64).is_err() {
            batches = reject_without_space(&disk_space, batches, bytes as u64);
        }
        if batches.is_empty() {
            continue;
        }

        let (contents, senders): (Vec<_>, Vec<_>) =
            batches.into_iter().map(|w| (w.encoded, w.result_tx)).unzip();
        let may_overlap = peers.latency().is_distant() && bytes <= OVERLAPPING_ENTRY_BYTES_MAX;
        if may_overlap && let Ok(overlapping_permit) = Arc::clone(&overlapping).try_acquire_owned()
        {
            permit = overlapping_permit;
        }

        let snapshot_end = snapshots.covered_end();
        let (responder, written) = ProgressResponder::complete_only();
        // Submitting in this loop keeps the entries in order. Only the wait is spawned.
        match raft.client_write_ff(Proposal::new(contents), Some(responder)).await {
            Ok(()) => {
                let raft = raft.clone();
                let snapshots = Arc::clone(&snapshots);
                tokio::spawn(async move {
                    let stopped =
                        "consensus stopped, and it is not known whether the change was stored";
                    // openraft does not respond without a quorum. The timeout releases the permit.
                    let result = match tokio::time::timeout(QUORUM_TIMEOUT, written).await {
                        Ok(written) => written.map_err(|_| ProposeError::Closed(stopped.into())),
                        Err(_) => Err(ProposeError::Unconfirmed),
                    };

                    // A snapshot from a new leader also discards entries, and may contain them.
                    let may_commit = || {
                        snapshots.covered_end() != snapshot_end
                            || voters(&raft) > CERTAIN_LOSS_VOTERS_MAX
                    };
                    let result = match result {
                        Ok(Err(ClientWriteError::LogEntryDiscarded(_))) if may_commit() => {
                            Err(ProposeError::Unconfirmed)
                        }
                        result => result,
                    };

                    drop(permit);
                    send_results(senders, result);
                });
            }
            Err(fatal) => send_results(senders, Err(ProposeError::Closed(fatal.to_string()))),
        }

        if may_overlap {
            tokio::time::sleep(peers.latency().round_trip() / ENTRIES_PER_ROUND_TRIP).await;
        }
    }
}

/// Rejects the batches whose class has no disk space left, and returns the rest. `bytes` is the
/// size of all batches.
fn reject_without_space(
    disk_space: &DiskSpace,
    batches: Vec<QueuedBatch>,
    bytes: u64,
) -> Vec<QueuedBatch> {
    let mut accepted = Vec::new();
    for waiting in batches {
        match disk_space.check_entries(WriteClass::of(&waiting.encoded.batch), bytes) {
            Ok(()) => accepted.push(waiting),
            // The caller may have given up.
            Err(error) => {
                drop(waiting.result_tx.send(Err(ProposeError::DiskFull(error.to_string()))))
            }
        }
    }
    accepted
}

/// The number of voters. During joint consensus, the size of the larger configuration.
fn voters(raft: &Raft) -> usize {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics
        .membership_config
        .membership()
        .get_joint_config()
        .iter()
        .map(BTreeSet::len)
        .max()
        .unwrap_or(0)
}

fn send_results(
    senders: Vec<oneshot::Sender<Result<Version, ProposeError>>>,
    result: Result<ClientWriteResult<TypeConfig>, ProposeError>,
) {
    let outcome =
        result.and_then(|written| written.map(|response| response.data).map_err(propose_error));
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

fn propose_error(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to) => {
            ProposeError::NotLeader(
                to.leader_node.map(|m| RemoteManager { node_id: m.node_id, addr: m.addr }),
            )
        }
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposeError::Closed(error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_state::{Change, Key};
    use swarm_types::Actor;

    fn queued(changes: usize) -> QueuedBatch {
        let changes =
            vec![Change::Delete { replaces: Version::default(), key: Key::Cluster }; changes];
        let encoded = EncodedBatch::new(Batch { by: Actor::Operator, guards: vec![], changes })
            .expect("is small");
        QueuedBatch { encoded, result_tx: oneshot::channel().0 }
    }

    /// Queues the batches while `others` writers wait for an earlier entry. Returns how many the
    /// entry takes, and how long it waits.
    async fn collect(
        collector: &mut BatchCollector,
        queue: &mpsc::Sender<QueuedBatch>,
        sizes: &[usize],
        others: usize,
    ) -> (usize, Duration) {
        let _callers: Vec<_> =
            (0..sizes.len() + others).map(|_| Arc::downgrade(&collector.callers)).collect();
        sizes.iter().for_each(|changes| assert!(queue.try_send(queued(*changes)).is_ok()));
        let started_at = Instant::now();
        (collector.collect().await.expect("the queue is open").len(), started_at.elapsed())
    }

    fn collector() -> (BatchCollector, mpsc::Sender<QueuedBatch>) {
        let (queue_tx, queue) = mpsc::channel(BATCHES_WAITING_MAX);
        (
            BatchCollector { queue, left_over: None, callers: Arc::default(), callers_peak: 0 },
            queue_tx,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_writers_never_wait() {
        let (mut collector, queue) = collector();
        for (writers, others) in [(1, 0), (1, 6), (4, 3)].into_iter().flat_map(|case| [case; 50]) {
            assert_eq!(
                collect(&mut collector, &queue, &vec![1; writers], others).await,
                (writers, Duration::ZERO)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_never_waits_for_more_writers_than_there_are() {
        let (mut collector, queue) = collector();
        for _ in 0..50 {
            assert_eq!(collect(&mut collector, &queue, &[1; 28], 4).await, (28, Duration::ZERO));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn after_many_writers_an_entry_waits_for_more_but_only_once() {
        let (mut collector, queue) = collector();
        collect(&mut collector, &queue, &[1; 300], 0).await;
        assert_eq!(
            collect(&mut collector, &queue, &[1000], 300).await,
            (1, Duration::ZERO),
            "a plan is large enough"
        );
        let late_write = async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            assert!(queue.try_send(queued(1)).is_ok());
        };
        let ((count, waited), ()) =
            tokio::join!(collect(&mut collector, &queue, &[1], 0), late_write);
        assert!(count == 2 && waited <= Duration::from_millis(41), "{count} after {waited:?}");
        assert_eq!(collect(&mut collector, &queue, &[1], 0).await, (1, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_that_does_not_fit_starts_the_next_entry() {
        let (mut collector, queue) = collector();
        assert_eq!(
            collect(&mut collector, &queue, &[1, CHANGES_PER_ENTRY_MAX + 1, 1], 0).await.0,
            1
        );
        for _ in 0..2 {
            assert_eq!(collect(&mut collector, &queue, &[], 0).await.0, 1);
        }
    }
}
