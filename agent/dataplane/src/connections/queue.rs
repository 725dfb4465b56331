//! Exchanges the packets on a thread of its own, so that a silent client delays no pass.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use super::injector::Injector;
use super::listing::{Connection, TcpEnd};
use crate::devices::netns::Netns;
use crate::error::Error;
use crate::netfilter::conntrack;

/// The caller waits while this many batches are queued.
const QUEUED_MAX: usize = 1024;
/// A failed batch is then dropped, because new connections may come to use its ports.
const ATTEMPTS_MAX: usize = 10;
/// Lets a shortage of memory or of file descriptors pass.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The selected connections of one namespace.
#[derive(Debug, Default)]
pub(super) struct ResetBatch {
    pub(super) lost: Vec<Connection>,
    pub(super) doubtful: Vec<TcpEnd>,
    /// Only in the host's namespace.
    pub(super) mesh: Option<MeshSnapshot>,
}

#[derive(Debug)]
pub(super) struct MeshSnapshot {
    /// The tasks on other nodes, with the indexes of these nodes.
    pub(super) tasks: BTreeMap<IpAddr, u16>,
    /// The far ends of the present connections.
    pub(super) in_use: BTreeSet<TcpEnd>,
    pub(super) returned_nodes: BTreeSet<u16>,
}

impl ResetBatch {
    pub(super) fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.doubtful.is_empty()
    }

    /// Acts in the calling thread's namespace, and blocks.
    pub(super) fn apply(&self) -> Result<(), Error> {
        let mut injector = Injector::default();
        for end in &self.doubtful {
            injector.verify(*end).map_err(Error::Reset)?;
        }

        let answered = injector.reset(&self.lost_sockets()).map_err(Error::Reset)?;
        if !answered.is_empty() {
            tracing::info!(
                count = answered.len(),
                "reset the connections of lost tasks or former primaries"
            );
        }

        // A client that no probe has reached gets its RST for its next packet.
        let flows = self.lost.iter().filter_map(|connection| connection.flow.clone());
        conntrack::delete_flows(&Vec::from_iter(flows)).map(drop)
    }

    fn lost_sockets(&self) -> Vec<Connection> {
        self.lost.iter().filter(|connection| connection.is_established_tcp()).cloned().collect()
    }
}

/// After a drop, the thread ends with its present batch.
#[derive(Debug)]
pub(super) struct ResetQueue {
    batches_tx: SyncSender<(Netns, ResetBatch)>,
    results_rx: Receiver<Result<(), Error>>,
    /// The number of the batches whose result is not taken yet.
    pending: usize,
}

impl ResetQueue {
    pub(super) fn start() -> Result<Self, Error> {
        let (batches_tx, batches_rx) = mpsc::sync_channel::<(Netns, ResetBatch)>(QUEUED_MAX);
        let (results_tx, results_rx) = mpsc::channel();

        let run = move || {
            let mut half_reset = HalfResetConnections::default();
            run_batches(&batches_rx, &results_tx, RETRY_DELAY, |(namespace, batch)| {
                // The snapshot would be outdated in a later attempt.
                let mesh = batch.mesh.take();
                namespace.enter(|| {
                    let applied = batch.apply();
                    applied.and(half_reset.update(batch, mesh.as_ref()))
                })
            });
        };
        thread::Builder::new().name("resets".into()).spawn(run).map_err(Error::Reset)?;
        Ok(Self { batches_tx, results_rx, pending: 0 })
    }

    pub(super) fn push(&mut self, namespace: Netns, batch: ResetBatch) {
        self.batches_tx.send((namespace, batch)).expect("the thread outlives its queue");
        self.pending += 1;
    }

    /// Returns the failures of the batches that have finished.
    pub(super) fn take_errors(&mut self) -> Vec<Error> {
        let results = Vec::from_iter(self.results_rx.try_iter());
        self.pending -= results.len();
        results.into_iter().filter_map(Result::err).collect()
    }

    /// Waits for all batches, and returns their failures.
    pub(super) fn flush(&mut self) -> Vec<Error> {
        let pending = std::mem::take(&mut self.pending);
        self.results_rx.iter().take(pending).filter_map(Result::err).collect()
    }
}

/// Sends the result of each batch's first attempt. Repeats a failed batch between the new ones,
/// because the caller learns of the failure too late to select the same connections.
fn run_batches<B>(
    batches_rx: &Receiver<B>,
    results_tx: &Sender<Result<(), Error>>,
    retry_delay: Duration,
    mut apply: impl FnMut(&mut B) -> Result<(), Error>,
) {
    let mut retries = VecDeque::<(Instant, usize, B)>::new();
    loop {
        let received = match retries.front() {
            Some((due_at, ..)) => {
                batches_rx.recv_timeout(due_at.saturating_duration_since(Instant::now()))
            }
            None => batches_rx.recv().map_err(RecvTimeoutError::from),
        };
        let (attempt, mut batch) = match received {
            Ok(batch) => (1, batch),
            Err(RecvTimeoutError::Timeout) => {
                let (_, attempt, batch) = retries.pop_front().expect("only a retry has a timeout");
                (attempt, batch)
            }
            Err(RecvTimeoutError::Disconnected) => return,
        };

        let result = apply(&mut batch);
        match &result {
            Ok(()) => {}
            Err(_) if attempt < ATTEMPTS_MAX && retries.len() < QUEUED_MAX => {
                retries.push_back((Instant::now() + retry_delay, attempt + 1, batch));
            }
            Err(error) => {
                tracing::warn!(%error, "gave up a reset, so its clients may stay connected")
            }
        }

        if attempt == 1 && results_tx.send(result).is_err() {
            return;
        }
    }
}

/// The reset connections of the routing mesh whose task may return, by their far ends. That task
/// cannot verify them, because the mesh device drops the packets of unknown connections.
#[derive(Debug, Default)]
struct HalfResetConnections(BTreeMap<TcpEnd, Connection>);

impl HalfResetConnections {
    /// Adds those of `batch`, and resets the ends on the nodes that have returned.
    fn update(&mut self, batch: &ResetBatch, mesh: Option<&MeshSnapshot>) -> Result<(), Error> {
        let Some(mesh) = mesh else { return Ok(()) };

        self.0.extend(batch.lost_sockets().into_iter().map(|lost| (lost.far, lost)));
        self.0.retain(|_, connection| {
            let node = connection.far_task.and_then(|task| mesh.tasks.get(&task));
            node.is_some_and(|node| connection.far_nodes.contains(node))
        });

        let mut of_tasks = Vec::new();
        for (far, connection) in &self.0 {
            let is_back =
                connection.far_nodes.iter().any(|node| mesh.returned_nodes.contains(node));
            // A new connection may use the same ports.
            if is_back && !mesh.in_use.contains(far) {
                of_tasks.push(connection.reversed());
            }
        }

        let answered = Injector::default().reset(&of_tasks).map_err(Error::Reset)?;
        self.0.retain(|far, _| !answered.contains(far));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_batch_is_repeated_and_reported_once() {
        let (batches_tx, batches_rx) = mpsc::channel::<usize>();
        let (results_tx, results_rx) = mpsc::channel();
        let (done_tx, done_rx) = mpsc::channel();
        let worker = thread::spawn(move || {
            run_batches(&batches_rx, &results_tx, Duration::ZERO, |failures_left| {
                if *failures_left == 0 {
                    done_tx.send(()).expect("the test waits");
                    return Ok(());
                }
                *failures_left -= 1;
                Err(Error::Reset(std::io::ErrorKind::OutOfMemory.into()))
            });
        });

        batches_tx.send(2).expect("the thread runs");
        done_rx.recv_timeout(Duration::from_secs(30)).expect("the third attempt succeeds");
        drop(batches_tx);
        worker.join().expect("the thread ends");

        assert_eq!(Vec::from_iter(results_rx.iter().map(|result| result.is_ok())), [false]);
    }
}
