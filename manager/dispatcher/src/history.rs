//! Counts the ticks of this manager, gives the sessions the marks of all voters, and checks the
//! marks that a node presents. [`swarm_protocol::session::history`] has the rule and an example.
//!
//! The ticks are in a file of each manager, so an idle cluster still writes nothing to its log.

use crate::LeaderLink;
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use swarm_protocol::history::{HistoryMark, HistoryMarks, HistoryVerdict, ManagerHistory, RunLog};
use swarm_store::Store;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// The original must outlive the moment of a copy by this time, which is less than a boot takes.
/// Each tick syncs one block.
const TICK_PERIOD: Duration = Duration::from_secs(2);
/// A session pauses this long for each node between two ticks that it sends. All sessions together
/// thus send at most 50 per second.
const PAUSE_PER_NODE: Duration = Duration::from_millis(20);
/// False marks must not push the true runs out of the log. So each caller ends one run of this
/// process, and further callers end none. A rollback of the memory also forgets its later callers.
const RUN_ENDERS_MAX: usize = 16;

/// Replaces the stored run log, and returns once that is durable.
pub type SaveRunLog = Box<dyn Fn(RunLog) -> BoxFuture<'static, io::Result<()>> + Send + Sync>;

/// Returns the last index of the Raft log that is on the disk.
pub type ReadDurableIndex = Box<dyn Fn() -> u64 + Send + Sync>;

/// The disk of a starting manager.
pub struct HistoryStorage {
    pub runs: RunLog,
    /// The last index in the Raft log or its snapshot, before this process has appended any.
    pub log_index: u64,
    pub read_durable_index: ReadDurableIndex,
    pub save: SaveRunLog,
}

#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The text names this manager, and has the advice for the operator.
    #[error("{0}")]
    Incomplete(String),
    #[error("the disk of this manager was rolled back, and too few other managers respond")]
    Undecided,
}

pub(crate) struct History {
    store: Store,
    link: Arc<dyn LeaderLink>,
    raft_id: u64,
    read_durable_index: ReadDurableIndex,
    save: SaveRunLog,
    /// Has only the ticks that are on the disk. Only [`Self::run`] changes it.
    runs: Mutex<RunLog>,
    must_end_run: AtomicBool,
    /// The node ids of the callers that have ended a run. `None` stands for all without one.
    run_enders: Mutex<BTreeSet<Option<String>>>,
    /// The newest marks of the other members, by Raft id. Changes after each tick.
    other_marks: watch::Sender<BTreeMap<u64, HistoryMark>>,
}

impl History {
    pub(crate) fn new(store: Store, link: Arc<dyn LeaderLink>, storage: HistoryStorage) -> Self {
        let HistoryStorage { mut runs, log_index, read_durable_index, save } = storage;
        runs.begin_run(rand::random(), log_index);

        Self {
            store,
            link,
            raft_id: runs.raft_id,
            read_durable_index,
            save,
            runs: Mutex::new(runs),
            must_end_run: AtomicBool::new(false),
            run_enders: Mutex::default(),
            other_marks: watch::Sender::default(),
        }
    }

    /// Runs until Raft stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let leadership_rx = self.store.leadership();
        let mut previous_addr = None;
        let mut is_disk_failing = false;

        while leadership_rx.has_changed().is_ok() {
            let next_tick_at = Instant::now() + TICK_PERIOD;

            // A clone with the memory of a virtual machine never restarts, but it moves.
            let addr = self.own_addr();
            let has_moved = previous_addr.is_some() && previous_addr != addr;
            previous_addr = addr;
            if self.must_end_run.swap(false, Ordering::Relaxed) || has_moved {
                let mut runs = self.lock_runs();
                runs.begin_run(rand::random(), self.store.state().applied());
            }

            // A copy cannot take a node from a cluster of one host, so that disk may rest.
            let is_needed = self.store.state().node_count() > 1 || self.own_mark().is_none();
            if is_needed {
                let stored = self.store_tick().await;
                if !is_disk_failing && let Err(error) = &stored {
                    tracing::warn!(
                        %error,
                        "could not store the runs of this manager; nodes cannot recognize a new \
                         copy of it"
                    );
                }
                is_disk_failing = stored.is_err();

                self.collect_marks().await;
            }

            sleep_until(next_tick_at).await;
        }
    }

    async fn store_tick(&self) -> io::Result<()> {
        let mut ticked = self.lock_runs().clone();
        ticked.tick();

        (self.save)(ticked.clone()).await?;
        *self.lock_runs() = ticked;
        Ok(())
    }

    async fn collect_marks(&self) {
        let histories = self.link.read_other_histories().await;
        let members = self.member_ids();

        // A silent manager keeps its last mark, which stays true.
        self.other_marks.send_modify(|marks| {
            marks.extend(histories.iter().filter_map(|it| Some((it.runs.raft_id, it.mark?))));
            marks.retain(|raft_id, _| members.contains(raft_id));
        });
    }

    pub(crate) fn describe(&self) -> ManagerHistory {
        let mark = self.own_mark();
        ManagerHistory { mark, runs: self.lock_runs().clone() }
    }

    /// Returns `None` if the nodes must keep their marks, because this manager has none yet.
    pub(crate) fn marks(&self) -> Option<HistoryMarks> {
        let own_mark = self.own_mark()?;
        let peers = self.store.peers();
        let voters: BTreeSet<u64> =
            peers.iter().filter(|peer| peer.voter).map(|peer| peer.raft_id).collect();

        let mut by_raft_id = self.other_marks.borrow().clone();
        by_raft_id.insert(self.raft_id, own_mark);
        by_raft_id.retain(|raft_id, _| voters.contains(raft_id));
        if by_raft_id.is_empty() {
            return None;
        }

        Some(HistoryMarks { voter_count: voters.len(), by_raft_id })
    }

    /// Whether this manager's own disk lacks its mark.
    pub(crate) fn lacks(&self, marks: &HistoryMarks) -> bool {
        self.lock_runs().lacks(marks)
    }

    /// May wait a second for the other managers.
    pub(crate) async fn judge(&self, caller: Option<&str>, marks: &HistoryMarks) -> HistoryVerdict {
        let own = self.lock_runs().clone();
        if own.is_current_run_behind(marks) {
            self.request_end_of_run(caller);
        }

        let members = self.member_ids();
        let has_own_mark = marks.by_raft_id.contains_key(&self.raft_id) && !own.lacks(marks);
        let names_a_member = members.iter().any(|id| marks.by_raft_id.contains_key(id));
        let histories = if names_a_member && !has_own_mark {
            self.link.read_other_histories().await
        } else {
            Vec::new()
        };

        let others: Vec<RunLog> = histories.into_iter().map(|history| history.runs).collect();
        marks.judge(&own, &others, &members)
    }

    fn request_end_of_run(&self, caller: Option<&str>) {
        // All nodes report one rollback, and only the first uses up its right.
        if self.must_end_run.load(Ordering::Relaxed) {
            return;
        }

        let mut enders = self.run_enders.lock().expect("the lock is not poisoned");
        if enders.len() < RUN_ENDERS_MAX && enders.insert(caller.map(str::to_owned)) {
            self.must_end_run.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn own_addr(&self) -> Option<String> {
        let own = self.store.peers().into_iter().find(|peer| peer.raft_id == self.raft_id)?;
        Some(own.addr)
    }

    /// The index is read under the lock, so that it precedes the start of the next run.
    fn own_mark(&self) -> Option<HistoryMark> {
        let runs = self.lock_runs();

        // A crash takes the entries that a slow disk has not stored, although they were applied.
        let index = self.store.state().applied().min((self.read_durable_index)());
        runs.mark(index)
    }

    fn member_ids(&self) -> BTreeSet<u64> {
        self.store.peers().iter().map(|peer| peer.raft_id).collect()
    }

    fn lock_runs(&self) -> MutexGuard<'_, RunLog> {
        self.runs.lock().expect("the lock is not poisoned")
    }
}

/// Paces the marks that one session sends after the ticks.
pub(crate) struct MarkFeed {
    history: Arc<History>,
    ticks_rx: watch::Receiver<BTreeMap<u64, HistoryMark>>,
    paused_until: Instant,
}

impl MarkFeed {
    pub(crate) fn new(history: Arc<History>) -> Self {
        let ticks_rx = history.other_marks.subscribe();
        Self { history, ticks_rx, paused_until: Instant::now() }
    }

    /// Cancel-safe.
    pub(crate) async fn next_marks(&mut self) -> HistoryMarks {
        loop {
            sleep_until(self.paused_until).await;
            self.ticks_rx.changed().await.expect("`history` has the sender");

            let node_count = self.history.store.state().node_count();
            let pause = PAUSE_PER_NODE * u32::try_from(node_count).unwrap_or(u32::MAX);
            self.paused_until = Instant::now() + pause;

            if let Some(marks) = self.history.marks() {
                return marks;
            }
        }
    }
}
