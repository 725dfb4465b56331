//! Runs one controller while this manager leads: pass, pause, wait for a change.
//!
//! Invariants:
//! - A controller is built anew for each term and dropped at its end, with its pass and its jobs. A
//!   dropped proposal may still commit.
//! - The first state that a controller reads has all proposals of its predecessor that ever commit.
//! - No controller runs in a cluster that a newer epoch has replaced, because the nodes may run the
//!   tasks of that epoch.

use std::{sync::Arc, time::Duration};
use swarm_monitoring::ControllerFailures;
use swarm_state::{Cluster, Event};
use swarm_store::{Committed, Leadership, Store, barrier::TermBarrier};
use swarm_types::{Backoff, Timestamp};
use tokio::{
    sync::broadcast::{
        Receiver,
        error::{RecvError, TryRecvError},
    },
    time::{Instant, sleep_until, timeout_at},
};

/// An idle controller still runs this often, which bounds the effect of a step of the wall clock.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A leader without a quorum usually loses its leadership within the first delay.
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The wall clock has stepped if it gains more than this on the monotonic clock between two passes.
/// NTP slews far less.
const CLOCK_STEP_MIN: Duration = Duration::from_secs(5);

/// The time until the next pass if nothing changes, or the reason to repeat this one after a delay.
pub(crate) type PassResult = Result<Option<Duration>, Box<dyn std::error::Error + Send + Sync>>;

/// One kind of work of the leader.
pub(crate) trait Controller: Send + 'static {
    const NAME: &str;
    /// The pause after each pass. It merges the wake-ups of a burst of changes.
    const PAUSE: Duration = Duration::ZERO;
    /// Whether the controller also receives the log entries that change only secrets and configs.
    const WATCHES_PAYLOADS: bool = false;

    fn wakes_on(&self, event: &Event) -> bool;

    /// Receives each log entry, and returns whether it needs a pass. A gap in the entries arrives
    /// as a replaced state.
    fn observe(&mut self, commit: &Committed) -> bool {
        commit.replaced || commit.events.iter().any(|event| self.wakes_on(event))
    }

    fn pass(&mut self, term: &LeaderTerm) -> impl Future<Output = PassResult> + Send;

    /// Returns when a job that outlasts its pass has ended, and thereby causes a pass. It must be
    /// cancel-safe.
    fn wait_for_job(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

pub(crate) struct LeaderTerm {
    pub(crate) store: Store,
    /// The start of this term, or the last step of the wall clock. The timeouts for agents count
    /// from here at the earliest.
    pub(crate) since: Timestamp,
    pub(crate) started_at: Instant,
}

/// Runs until the store stops.
pub(crate) async fn drive<C: Controller>(
    store: Store,
    failures: ControllerFailures,
    new_controller: impl Fn(&LeaderTerm) -> C + Send + Sync,
) {
    let is_superseded = |cluster: &Option<Arc<Cluster>>| {
        cluster.as_ref().is_some_and(|cluster| cluster.superseded_by.is_some())
    };
    let mut leadership_rx = store.leadership();
    let mut cluster_rx = store.watch_cluster();
    let mut barrier = TermBarrier::default();

    while cluster_rx.wait_for(|cluster| !is_superseded(cluster)).await.is_ok() {
        let Ok(own) = leadership_rx.wait_for(Leadership::is_own).await.map(|own| own.clone())
        else {
            return;
        };

        let run = async {
            barrier.wait(&store, &own).await;
            let term = LeaderTerm {
                store: store.clone(),
                since: crate::now(),
                started_at: Instant::now(),
            };
            run_term(term, &failures, &new_controller).await;
        };

        tokio::select! {
            biased;
            is_open = async { leadership_rx.wait_for(|next| *next != own).await.is_ok() } => {
                if !is_open {
                    return;
                }
            }
            _ = async { cluster_rx.wait_for(is_superseded).await.is_ok() } => {}
            () = run => return,
        }

        failures.send_if_modified(|failures| failures.remove(C::NAME).is_some());
    }
}

async fn run_term<C: Controller>(
    mut term: LeaderTerm,
    failures: &ControllerFailures,
    new_controller: &impl Fn(&LeaderTerm) -> C,
) {
    // The subscription precedes the controller's first read of the state, so no change falls
    // between.
    let mut commits_rx = if C::WATCHES_PAYLOADS {
        term.store.subscribe()
    } else {
        term.store.subscribe_without_payloads()
    };
    let mut controller = new_controller(&term);
    let mut last_pass = (term.since, term.started_at);
    let mut retry = RETRY;

    loop {
        let now = crate::now();
        let (last_now, last_started_at) = std::mem::replace(&mut last_pass, (now, Instant::now()));
        let step = now.since(last_now).saturating_sub(last_started_at.elapsed());
        if step > CLOCK_STEP_MIN || now < term.since {
            tracing::warn!(
                "the clock has stepped; the timeouts of tasks and deployments begin again"
            );
            term.since = now;
        }

        let (pause, timeout) = match controller.pass(&term).await {
            Ok(timeout) => {
                retry.reset();
                failures.send_if_modified(|failures| failures.remove(C::NAME).is_some());
                (C::PAUSE, timeout.unwrap_or(IDLE_MAX).min(IDLE_MAX))
            }
            Err(error) => {
                tracing::warn!(
                    controller = C::NAME,
                    error = crate::chain(&*error),
                    "a pass of the leader has failed; retrying"
                );
                failures.send_modify(|all| {
                    let (_, message) =
                        all.entry(C::NAME).or_insert((Instant::now(), String::new()));
                    *message = crate::chain(&*error);
                });
                (retry.next_delay().max(C::PAUSE), Duration::ZERO)
            }
        };

        let deadline = Instant::now() + timeout;
        let pause_end = Instant::now() + pause;
        let work =
            wait_for_work(&mut controller, &term.store, &mut commits_rx, pause_end, deadline).await;
        if work.is_none() {
            return;
        }
    }
}

/// Passes all queued entries to the controller, so that one pass handles them. Returns `None` if
/// the store has stopped.
///
/// It also reads during the pause, because each queued entry keeps a state in memory.
async fn wait_for_work(
    controller: &mut impl Controller,
    store: &Store,
    commits_rx: &mut Receiver<Arc<Committed>>,
    pause_end: Instant,
    deadline: Instant,
) -> Option<()> {
    let mut is_due = false;
    loop {
        let received = match commits_rx.try_recv() {
            Ok(commit) => Ok(commit),
            Err(TryRecvError::Lagged(missed)) => Err(RecvError::Lagged(missed)),
            Err(TryRecvError::Closed) => return None,
            Err(TryRecvError::Empty) if Instant::now() < pause_end => {
                match timeout_at(pause_end, commits_rx.recv()).await {
                    Ok(received) => received,
                    Err(_) => continue,
                }
            }
            Err(TryRecvError::Empty) if is_due => return Some(()),
            // All branches are cancel-safe.
            Err(TryRecvError::Empty) => tokio::select! {
                biased;
                () = controller.wait_for_job() => return Some(()),
                received = commits_rx.recv() => received,
                () = sleep_until(deadline) => return Some(()),
            },
        };

        is_due |= Instant::now() >= deadline;
        is_due |= match received {
            Ok(commit) => controller.observe(&commit),
            Err(RecvError::Lagged(_)) => {
                *commits_rx = commits_rx.resubscribe();
                let state = store.state();
                controller.observe(&Committed {
                    index: state.applied(),
                    events: Vec::new(),
                    state,
                    replaced: true,
                })
            }
            Err(RecvError::Closed) => return None,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use swarm_state::{Batch, Change, Key, Object, State, Successor};
    use swarm_store::testing::LocalLog;
    use swarm_types::{Actor, ClusterId, NodeId, RemoteManager};
    use tokio::sync::watch;
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    /// Records the tenth of a second of each pass, counted from the start of its term.
    struct Recorder {
        passes: Arc<Mutex<Vec<u128>>>,
        failures: u32,
    }

    impl Controller for Recorder {
        const NAME: &str = "recorder";

        fn wakes_on(&self, event: &Event) -> bool {
            matches!(event.key, Key::Node(_))
        }

        async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
            self.passes.lock().unwrap().push(term.started_at.elapsed().as_millis() / 100);
            self.failures = self.failures.saturating_sub(1);
            if self.failures > 0 { Err("the disk is full".into()) } else { Ok(None) }
        }
    }

    fn start(
        failures: u32,
    ) -> (Store, watch::Sender<Leadership>, impl AsyncFn(Duration) -> Vec<u128>) {
        let (store, _log, leadership_tx) = LocalLog::store(State::default());
        let passes = Arc::<Mutex<Vec<u128>>>::default();
        let recorded = Arc::clone(&passes);
        tokio::spawn(drive(store.clone(), Default::default(), move |_| Recorder {
            passes: Arc::clone(&recorded),
            failures: failures + 1,
        }));
        let passes_within = async move |time| {
            sleep(time).await;
            std::mem::take(&mut *passes.lock().unwrap())
        };
        (store, leadership_tx, passes_within)
    }

    async fn put(store: &Store, object: Object) {
        store
            .propose(Batch {
                by: Actor::Operator,
                guards: vec![],
                changes: vec![Change::update(object)],
            })
            .await
            .unwrap();
    }

    fn node(number: u8) -> Object {
        Object::Node(Arc::new(swarm_fixtures::ready_node(
            NodeId::from_random([number; 16]),
            "host",
            crate::now(),
        )))
    }

    fn cluster() -> Cluster {
        Cluster::new(
            swarm_fixtures::swarm(ClusterId::from_random([1; 16]), crate::now()),
            String::new(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn one_pass_handles_all_relevant_changes_and_only_the_leader_runs_it() {
        let (store, leadership_tx, passes_within) = start(0);
        assert_eq!(passes_within(SECOND).await, [0]);
        put(&store, Object::Cluster(Arc::new(cluster()))).await;
        assert_eq!(passes_within(SECOND).await.len(), 0);
        put(&store, node(1)).await;
        put(&store, node(2)).await;
        assert_eq!(passes_within(SECOND).await, [20]);
        leadership_tx.send_replace(Leadership::None);
        put(&store, node(3)).await;
        assert_eq!(passes_within(2 * IDLE_MAX).await.len(), 0);
        leadership_tx.send_replace(Leadership::Local { term: 2 });
        assert_eq!(passes_within(IDLE_MAX + SECOND).await, [0, 600]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_resumes_its_term_builds_a_controller_after_a_barrier() {
        let (store, _log, leadership_tx) = LocalLog::store(State::default());
        let (index_tx, index_rx) = watch::channel(0);
        tokio::spawn(drive(store, Default::default(), move |term| {
            index_tx.send_replace(term.store.state().applied());
            Recorder { passes: Arc::default(), failures: 0 }
        }));

        for (next, barriers) in [
            (Leadership::Local { term: 1 }, 0),
            (Leadership::None, 0),
            (Leadership::Local { term: 1 }, 1),
            (Leadership::Local { term: 2 }, 1),
        ] {
            leadership_tx.send_replace(next);
            sleep(SECOND).await;

            assert_eq!(*index_rx.borrow(), barriers);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_pass_is_repeated_with_growing_delays() {
        let (_store, _leadership_tx, passes_within) = start(3);
        assert_eq!(passes_within(10 * SECOND).await, [0, 2, 6, 14]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_newer_epoch_stops_the_passes() {
        let (store, _leadership_tx, passes_within) = start(0);
        assert_eq!(passes_within(SECOND).await, [0]);
        let manager =
            RemoteManager { node_id: NodeId::from_random([9; 16]), addr: "192.0.2.9:2377".into() };
        let superseded_by = Some(Successor { epoch: 7, manager });
        put(&store, Object::Cluster(Arc::new(Cluster { superseded_by, ..cluster() }))).await;
        put(&store, node(1)).await;
        assert_eq!(passes_within(2 * IDLE_MAX).await.len(), 0);
    }
}
