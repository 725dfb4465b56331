//! Tracks the progress of each task log of a node, so that a new connection can resume it.

use super::{format::Origin, line::TaskNames};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use swarm_protocol::{
    LogOptions, TaskLog,
    logs::{KeptLog, KeptLogSelector},
};
use swarm_types::{TaskId, Timestamp};
use tokio::sync::watch;

#[derive(Debug)]
pub(super) struct TaskLogCursor {
    pub(super) task: TaskId,
    pub(super) origin: Origin,
    pub(super) names: Arc<TaskNames>,
    /// The options of the first read.
    options: LogOptions,
    progress: Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The time of the last entry forwarded to the client.
    last: Timestamp,
    has_ended: bool,
}

impl TaskLogCursor {
    pub(super) fn new(task: TaskId, origin: Origin, names: TaskNames, options: LogOptions) -> Self {
        Self { task, origin, names: Arc::new(names), options, progress: Mutex::default() }
    }

    /// Returns the read command for the remainder, or `None` if the log has ended.
    fn remainder(&self) -> Option<TaskLog> {
        let progress = self.progress.lock().expect("the lock is not poisoned");
        if progress.has_ended {
            return None;
        }

        let mut options = self.options.clone();
        if !progress.last.is_zero() {
            options.since = progress.last.after(Duration::from_nanos(1));
            options.tail = None;
        }
        Some(TaskLog { task: self.task, options })
    }

    pub(super) fn advance_to(&self, last: Timestamp) {
        self.progress.lock().expect("the lock is not poisoned").last = last;
    }
}

/// The logs of one node's tasks. They outlive the node's connections.
#[derive(Debug, Default)]
pub(super) struct NodeLogs {
    all: watch::Sender<Vec<Arc<TaskLogCursor>>>,
    /// The number of logs that have not ended. The list of kept logs counts as one until the
    /// subscription has taken it.
    open: AtomicUsize,
    /// Read errors that were not yet reported to the client.
    failed: Mutex<Vec<(Arc<TaskLogCursor>, String)>>,
    listing: Mutex<Listing>,
}

/// The progress of the list of a node's kept logs.
#[derive(Debug, Default)]
enum Listing {
    #[default]
    Idle,
    Requested(KeptLogSelector),
    Received(Vec<KeptLog>),
}

impl NodeLogs {
    /// Must precede the first connection.
    pub(super) fn request_listing(&self, selector: KeptLogSelector) {
        self.open.fetch_add(1, Ordering::Relaxed);
        *self.listing.lock().expect("the lock is not poisoned") = Listing::Requested(selector);
    }

    pub(super) fn requested_listing(&self) -> Option<KeptLogSelector> {
        match &*self.listing.lock().expect("the lock is not poisoned") {
            Listing::Requested(selector) => Some(selector.clone()),
            Listing::Idle | Listing::Received(_) => None,
        }
    }

    /// Returns whether the list was requested.
    pub(super) fn receive_listing(&self, logs: Vec<KeptLog>) -> bool {
        let mut listing = self.listing.lock().expect("the lock is not poisoned");
        let is_requested = matches!(*listing, Listing::Requested(_));
        if is_requested {
            *listing = Listing::Received(logs);
        }
        is_requested
    }

    pub(super) fn take_listing(&self) -> Vec<KeptLog> {
        let mut listing = self.listing.lock().expect("the lock is not poisoned");
        let Listing::Received(logs) = &mut *listing else { return Vec::new() };

        let logs = std::mem::take(logs);
        *listing = Listing::Idle;
        self.open.fetch_sub(1, Ordering::Relaxed);
        logs
    }

    pub(super) fn add(&self, log: TaskLogCursor) {
        self.open.fetch_add(1, Ordering::Relaxed);
        self.all.send_modify(|all| all.push(Arc::new(log)));
    }

    pub(super) fn watch(&self) -> watch::Receiver<Vec<Arc<TaskLogCursor>>> {
        self.all.subscribe()
    }

    pub(super) fn first(&self) -> Option<Arc<TaskLogCursor>> {
        self.all.borrow().first().cloned()
    }

    /// Marks a log as ended. Returns whether the subscription must wake up: the log failed or was
    /// the last one.
    pub(super) fn end(&self, log: &Arc<TaskLogCursor>, error: String) -> bool {
        let was_over = std::mem::replace(
            &mut log.progress.lock().expect("the lock is not poisoned").has_ended,
            true,
        );
        if was_over {
            return false;
        }

        let is_last = self.open.fetch_sub(1, Ordering::Relaxed) == 1;
        let failed = !error.is_empty();
        if failed {
            self.failed.lock().expect("the lock is not poisoned").push((Arc::clone(log), error));
        }
        is_last || failed
    }

    pub(super) fn have_ended(&self) -> bool {
        self.open_count() == 0
    }

    pub(super) fn open_count(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    pub(super) fn take_failed(&self) -> Vec<(Arc<TaskLogCursor>, String)> {
        std::mem::take(&mut self.failed.lock().expect("the lock is not poisoned"))
    }
}

pub(super) fn remainders(logs: &[Arc<TaskLogCursor>]) -> Vec<TaskLog> {
    logs.iter().filter_map(|log| log.remainder()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::NodeId;

    #[test]
    fn a_log_resumes_after_the_last_received_entry() {
        let task = TaskId::from_random([3; 16]);
        let options =
            LogOptions { tail: Some(5), since: Timestamp::from_nanos(10), ..LogOptions::default() };
        let logs = NodeLogs::default();
        logs.add(TaskLogCursor::new(
            task,
            Origin::new(NodeId::from_random([1; 16]), None, task),
            TaskNames::default(),
            options.clone(),
        ));
        let log = logs.first().unwrap();
        assert_eq!(log.remainder().unwrap().options, options);
        log.advance_to(Timestamp::from_nanos(20));
        assert_eq!(
            log.remainder().unwrap().options,
            LogOptions { tail: None, since: Timestamp::from_nanos(21), ..options }
        );
        assert!(!logs.have_ended());
        assert!(logs.end(&log, "no".into()) && !logs.end(&log, "no".into()));
        assert!(logs.have_ended() && remainders(&logs.watch().borrow()).is_empty());
        assert_eq!((logs.take_failed().len(), logs.take_failed().len()), (1, 0));
    }
}
