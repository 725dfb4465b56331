//! Decides which tasks a request for JSON lines reads. Each task costs a connection to its engine,
//! and each node one to this manager.

use super::{LogSource, line::LogLine};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};
use swarm_state::{State, Task};
use swarm_types::{NodeId, NodeState, TaskId};
use tokio::time::Instant;

/// A task that appears while one of these limits is reached is never read.
pub(super) const TASKS_MAX: usize = 200;
pub(super) const NODES_MAX: usize = 50;
/// A scan visits all tasks of the source, and an update changes the state hundreds of times per
/// second.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// Extends the interval, so that the scans of a large stack take less than one percent of a core.
const SCAN_INTERVAL_PER_TASK: Duration = Duration::from_micros(100);

#[derive(Default)]
pub(super) struct TaskSelection {
    /// The tasks that were selected or left out.
    decided: HashSet<TaskId>,
    /// The log index of the last scan, and the earliest time of the next one.
    last_scan: Option<(u64, Instant)>,
    has_omitted_tasks: bool,
}

impl TaskSelection {
    /// Returns `None` if the state has not changed since the last scan.
    pub(super) fn next_scan(&self, state: &State) -> Option<Instant> {
        self.last_scan.filter(|(index, _)| *index != state.last_change()).map(|(_, at)| at)
    }

    /// Returns the new tasks that fit beside the open logs of each node, and a notice when the
    /// first task does not fit.
    pub(super) fn scan<'a>(
        &mut self,
        state: &'a State,
        source: &LogSource,
        mut open_logs: BTreeMap<NodeId, usize>,
    ) -> (Vec<&'a Arc<Task>>, Option<LogLine>) {
        let mut tasks = source.tasks(state);
        let interval =
            SCAN_INTERVAL + SCAN_INTERVAL_PER_TASK * u32::try_from(tasks.len()).unwrap_or(u32::MAX);
        self.last_scan = Some((state.last_change(), Instant::now() + interval));

        if self.decided.len() > 2 * tasks.len() {
            self.decided.retain(|id| state.task(*id).is_some());
        }
        tasks.retain(|task| {
            task.node_id.is_some()
                && task.status.container_status.is_some()
                && self.decided.insert(task.id)
        });

        let is_down = |task: &Task| {
            task.node_id
                .and_then(|id| state.node(id))
                .is_none_or(|node| node.api.status.state == NodeState::Down)
        };
        // The order by slot gives each service of a stack its share.
        tasks.sort_by_cached_key(|task| {
            (is_down(task), task.status.state.is_terminal(), task.slot, Reverse(task.created_at))
        });

        let free = TASKS_MAX.saturating_sub(open_logs.values().sum());
        let mut selected = Vec::new();
        for (task, node) in tasks.iter().filter_map(|task| Some((*task, task.node_id?))) {
            let node_fits = open_logs.len() < NODES_MAX || open_logs.contains_key(&node);
            if selected.len() < free && node_fits {
                *open_logs.entry(node).or_default() += 1;
                selected.push(task);
            }
        }

        if selected.len() == tasks.len() || self.has_omitted_tasks {
            return (selected, None);
        }

        self.has_omitted_tasks = true;
        let text = format!(
            "Some tasks are left out, because a log shows at most {TASKS_MAX} tasks on {NODES_MAX} \
             nodes. Each task has its own log."
        );
        (selected, Some(LogLine::notice(&text)))
    }
}
