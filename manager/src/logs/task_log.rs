//! The logs that a reading has of one node, and how far each has come.

use super::form::Origin;
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use swarm_protocol::{LogOptions, TaskLog};
use swarm_types::{TaskId, Timestamp};
use tokio::sync::watch;

/// The log of one task in a reading.
#[derive(Debug)]
pub(super) struct LogOfTask {
    pub(super) task: TaskId,
    pub(super) origin: Origin,
    /// Which part is wanted as long as nothing of it has come.
    options: LogOptions,
    progress: Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// Time of the last entry that went on to the client.
    last: Timestamp,
    is_over: bool,
}

impl LogOfTask {
    pub(super) fn new(task: TaskId, origin: Origin, options: LogOptions) -> Self {
        Self { task, origin, options, progress: Mutex::default() }
    }

    /// What is still to be read of it; `None` when that is nothing.
    fn rest(&self) -> Option<TaskLog> {
        let progress = self.progress.lock().expect("nothing panics while holding it");
        let mut options = self.options.clone();
        if !progress.last.is_zero() {
            (options.since, options.tail) = (progress.last.after(Duration::from_nanos(1)), None);
        }
        (!progress.is_over).then_some(TaskLog { task: self.task, options })
    }

    /// Entries up to this time went on to the client.
    pub(super) fn came_to(&self, last: Timestamp) {
        self.progress.lock().expect("nothing panics while holding it").last = last;
    }
}

/// The logs of one node's tasks. They outlive the connections over which they come.
#[derive(Debug, Default)]
pub(super) struct LogsOfNode {
    all: watch::Sender<Vec<Arc<LogOfTask>>>,
    /// How many of them are not over.
    open: AtomicUsize,
    /// Why some could not be read, by task; taken by who tells the client.
    failed: Mutex<Vec<(Arc<LogOfTask>, String)>>,
}

impl LogsOfNode {
    /// One more.
    pub(super) fn add(&self, log: LogOfTask) {
        self.open.fetch_add(1, Ordering::Relaxed);
        self.all.send_modify(|all| all.push(Arc::new(log)));
    }

    /// Those that there are, and changes when one more comes.
    pub(super) fn watch(&self) -> watch::Receiver<Vec<Arc<LogOfTask>>> {
        self.all.subscribe()
    }

    /// Any of them.
    pub(super) fn first(&self) -> Option<Arc<LogOfTask>> {
        self.all.borrow().first().cloned()
    }

    /// Nothing more comes of this one. Whether there is something to tell: it was the last one, or could not be read.
    pub(super) fn end(&self, log: &Arc<LogOfTask>, error: String) -> bool {
        let was_over = std::mem::replace(&mut log.progress.lock().expect("nothing panics while holding it").is_over, true);
        if was_over {
            return false;
        }
        let is_last = self.open.fetch_sub(1, Ordering::Relaxed) == 1;
        let failed = !error.is_empty();
        if failed {
            self.failed.lock().expect("nothing panics while holding it").push((Arc::clone(log), error));
        }
        is_last || failed
    }

    /// Whether nothing more comes of any.
    pub(super) fn are_over(&self) -> bool {
        self.open.load(Ordering::Relaxed) == 0
    }

    /// Those that could not be read, once.
    pub(super) fn take_failed(&self) -> Vec<(Arc<LogOfTask>, String)> {
        std::mem::take(&mut self.failed.lock().expect("nothing panics while holding it"))
    }
}

/// What is to be read of these logs.
pub(super) fn rests(logs: &[Arc<LogOfTask>]) -> Vec<TaskLog> {
    logs.iter().filter_map(|log| log.rest()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::NodeId;

    #[test]
    fn a_log_is_taken_up_after_the_last_entry_that_came() {
        let task = TaskId::from_random([3; 16]);
        let options = LogOptions { tail: Some(5), since: Timestamp::from_nanos(10), ..LogOptions::default() };
        let logs = LogsOfNode::default();
        logs.add(LogOfTask::new(task, Origin::new(NodeId::from_random([1; 16]), None, task), options.clone()));
        let log = logs.first().unwrap();
        assert_eq!(log.rest().unwrap().options, options);
        log.came_to(Timestamp::from_nanos(20));
        assert_eq!(log.rest().unwrap().options, LogOptions { tail: None, since: Timestamp::from_nanos(21), ..options });
        assert!(!logs.are_over());
        assert!(logs.end(&log, "no".into()) && !logs.end(&log, "no".into()));
        assert!(logs.are_over() && rests(&logs.watch().borrow()).is_empty());
        assert_eq!((logs.take_failed().len(), logs.take_failed().len()), (1, 0));
    }
}
