//! Detects that the tasks of a service keep failing, and describes a failed task.

use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{
    NodeId, Service, Task, TaskId, TaskState, Timestamp, UpdateState, Version,
    restart::RestartRules,
};

/// The slot of a replicated task, or the node of a global one.
pub(super) type SlotKey = (u64, Option<NodeId>);

pub(super) const NOT_RESTARTED: &str =
    "a task ended, and the restart policy allows no further attempt";

#[derive(Debug, Default)]
pub(super) struct FailureCounter {
    /// The service's version at the first poll. Versions are log indexes, so a task with a lower
    /// one failed before this command.
    baseline: Option<Version>,
    /// The desired tasks of the previous poll.
    desired: BTreeMap<TaskId, SlotKey>,
    failed: BTreeMap<SlotKey, BTreeSet<TaskId>>,
    /// The number of each task's restarts in place at the previous poll.
    restarts: BTreeMap<TaskId, u64>,
    /// The restarts in place during this command.
    crashes: BTreeMap<SlotKey, CrashSeries>,
    /// The failed task to display.
    pub(super) latest: Option<Task>,
}

/// The times are those of the agent.
#[derive(Debug, Clone, Copy, Default)]
struct CrashSeries {
    count: u64,
    first_at: Timestamp,
    last_at: Timestamp,
}

impl FailureCounter {
    /// Counts the failures among the tasks of the current spec. Returns the reason to stop waiting,
    /// if there is one.
    ///
    /// A slot may fail `failures_max` times, or as often as a limited restart policy allows. A
    /// running update has its own failure action.
    pub(super) fn observe_tasks(
        &mut self,
        service: &Service,
        tasks: &[Task],
        failures_max: u64,
    ) -> Option<String> {
        let baseline = *self.baseline.get_or_insert(service.version);
        let mode = &service.spec.mode;
        let slot_of = |task: &Task| (task.slot, if mode.is_global() { task.node_id } else { None });
        let is_failure = |task: &Task| task.version > baseline && has_failed(task);

        let mut newest: BTreeMap<SlotKey, &Task> = BTreeMap::new();
        let mut deleted = std::mem::take(&mut self.desired);
        let iteration = service.job_status.map(|status| status.job_iteration);
        for task in tasks.iter().filter(|task| task.job_iteration == iteration) {
            let slot = slot_of(task);
            deleted.remove(&task.id);
            if task.desired_state.is_desired() {
                self.desired.insert(task.id, slot);
            }
            if is_failure(task) && self.failed.entry(slot).or_default().insert(task.id) {
                self.latest = Some(task.clone());
            }
            self.count_crashes(service, task, slot);

            let entry = newest.entry(slot).or_insert(task);
            *entry = std::cmp::max_by_key(*entry, task, |task| {
                (task.desired_state.is_desired(), task.created_at)
            });
        }

        if is_updating(service) {
            return None;
        }

        // With a task history limit of 0 or 1, the planner deletes a failed task before a poll sees
        // it.
        for (id, slot) in deleted {
            self.failed.entry(slot).or_default().insert(id);
        }

        let rules = RestartRules::of(&service.spec.task_template);
        let (slot, reason) = newest.into_iter().find_map(|(slot, task)| {
            if is_failure(task) && !task.desired_state.is_desired() {
                return Some((slot, NOT_RESTARTED.to_owned()));
            }

            let failed = self.failed.get(&slot).map_or(0, BTreeSet::len) as u64;
            let crashes = self.crashes.get(&slot).copied().unwrap_or_default();
            let count = failed + crashes.count;
            let span = crashes.last_at.since(crashes.first_at);
            let is_loop = failed + rules.count_as_failures(crashes.count, span) >= failures_max;

            let is_down = task.status.state < TaskState::Running || is_failure(task);
            if is_loop && count > rules.max_attempts && is_down {
                let reason =
                    format!("a task failed {count} times; the cluster keeps restarting it");
                return Some((slot, reason));
            }
            None
        })?;

        let last_failure = tasks
            .iter()
            .filter(|task| slot_of(task) == slot && is_failure(task))
            .max_by_key(|task| task.created_at);
        self.latest = last_failure.cloned().or(self.latest.take());
        Some(reason)
    }

    fn count_crashes(&mut self, service: &Service, task: &Task, slot: SlotKey) {
        let count = task.status.restart_count();
        let known = match self.restarts.insert(task.id, count) {
            Some(known) => known,
            // An older task has had its restarts before this command.
            None if task.created_at < service.updated_at => count,
            None => 0,
        };

        if count > known
            && let Some(crash) = task.status.last_crash()
        {
            let first = CrashSeries { first_at: crash.timestamp, ..CrashSeries::default() };
            let series = self.crashes.entry(slot).or_insert(first);
            series.count += count - known;
            series.last_at = crash.timestamp;
            self.latest = Some(task.clone());
        }
    }
}

pub(crate) fn is_updating(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| {
        matches!(status.state, UpdateState::Updating | UpdateState::RollbackStarted)
    })
}

/// The wait needs running tasks, except for a job. It has ended before if they exit as intended.
fn has_failed(task: &Task) -> bool {
    if task.desired_state == TaskState::Remove {
        return false;
    }

    match task.status.state {
        TaskState::Failed | TaskState::Rejected => true,
        TaskState::Complete => task.job_iteration.is_none(),
        _ => false,
    }
}

/// Returns a line such as `web.1 on h1: exit 3`, followed by the indented `log`.
pub(super) fn describe_failure(
    service: &str,
    task: &Task,
    hostname: Option<&str>,
    log: &str,
) -> String {
    // After a restart in place the task may run again, or a rollback may have stopped it.
    let crash = if has_failed(task) || task.status.is_failing_check() {
        None
    } else {
        task.status.last_crash()
    };
    let status = crash.as_ref().unwrap_or(&task.status);

    let cause = match (status.state, status.err.as_str()) {
        (TaskState::Complete, _) => {
            "exit 0; a program that ends by itself needs --mode replicated-job".to_owned()
        }
        (state, "") if !state.is_terminal() => "its node is down or drained".to_owned(),
        (state, "") => state.to_string(),
        _ => shorten_exit(status),
    };
    let cause =
        if task.explanation.is_empty() { cause } else { format!("{cause}. {}", task.explanation) };

    let slot = if task.slot == 0 { String::new() } else { format!(".{}", task.slot) };
    let node = hostname.map(|hostname| format!(" on {hostname}")).unwrap_or_default();
    log.lines().fold(format!("{service}{slot}{node}: {cause}"), |text, line| text + "\n  | " + line)
}

/// Returns the error with "exit 3" in place of Docker's "task: non-zero exit (3)".
fn shorten_exit(status: &swarm_types::TaskStatus) -> String {
    let code = status.container_status.as_ref().map_or(0, |container| container.exit_code);
    status.err.replacen(&format!("task: non-zero exit ({code})"), &format!("exit {code}"), 1)
}
