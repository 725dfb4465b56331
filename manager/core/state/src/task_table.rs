//! Stores the tasks, and indexes them by service and by node.

use crate::{
    Task,
    rows::{Row, Rows},
};
use imbl::{OrdMap, OrdSet};
use std::{collections::BTreeSet, sync::Arc};
use swarm_types::{NodeId, ServiceId, TaskId, TaskState, Version};

/// The attributes by which the state counts the tasks of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskClass {
    pub job_iteration: Option<Version>,
    pub observed: TaskState,
    pub desired: TaskState,
    pub is_in_service: bool,
    pub is_fallback: bool,
    pub awaits_port: bool,
    /// The task has not ended, and it or its predecessor has listened.
    pub is_listener: bool,
}

impl TaskClass {
    #[must_use]
    pub fn of(task: &Task) -> Self {
        Self {
            job_iteration: task.job_iteration,
            observed: task.observed_state(),
            desired: task.effective_desired_state(),
            is_in_service: task.is_in_service(),
            is_fallback: task.is_fallback(),
            awaits_port: task.awaits_port(),
            is_listener: task.has_listened() && !task.status.state.is_terminal(),
        }
    }
}

/// Invariants: the indexes and the counts match `rows`, and have no empty entries.
#[derive(Debug, Clone, Default)]
pub(crate) struct TaskTable {
    rows: Rows<Task>,
    by_service: OrdMap<ServiceId, OrdSet<Row>>,
    by_node: OrdMap<NodeId, OrdSet<Row>>,
    counts: OrdMap<ServiceId, OrdMap<TaskClass, u64>>,
}

impl TaskTable {
    pub(crate) fn get(&self, id: &TaskId) -> Option<&Arc<Task>> {
        self.rows.get(id)
    }

    pub(crate) fn values(&self) -> impl DoubleEndedIterator<Item = &Arc<Task>> {
        self.rows.values()
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = ServiceId> {
        self.by_service.keys().copied()
    }

    pub(crate) fn of_service(&self, id: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.by_service.get(&id).into_iter().flatten().filter_map(|row| self.rows.at(*row))
    }

    pub(crate) fn of_node(&self, id: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.by_node.get(&id).into_iter().flatten().filter_map(|row| self.rows.at(*row))
    }

    pub(crate) fn counts(&self, id: ServiceId) -> impl Iterator<Item = (TaskClass, u64)> {
        self.counts.get(&id).into_iter().flatten().map(|(class, count)| (*class, *count))
    }

    /// Stores a task and returns the one that it replaces.
    pub(crate) fn insert(&mut self, new: &Arc<Task>) -> Option<Arc<Task>> {
        let (row, old) = self.rows.insert(Arc::clone(new));
        self.update_indexes(row, old.as_deref(), Some(new));
        old
    }

    pub(crate) fn remove(&mut self, id: &TaskId) -> Option<Arc<Task>> {
        let (row, old) = self.rows.remove(id)?;
        self.update_indexes(row, Some(&old), None);
        Some(old)
    }

    fn update_indexes(&mut self, row: Row, old: Option<&Task>, new: Option<&Task>) {
        move_row(
            &mut self.by_service,
            row,
            old.and_then(|task| task.service_id),
            new.and_then(|task| task.service_id),
        );
        move_row(
            &mut self.by_node,
            row,
            old.and_then(|task| task.node_id),
            new.and_then(|task| task.node_id),
        );

        for (task, by) in [(new, 1), (old, -1)] {
            if let Some(task) = task
                && let Some(service) = task.service_id
            {
                self.count(service, TaskClass::of(task), by);
            }
        }
    }

    fn count(&mut self, service: ServiceId, class: TaskClass, by: i64) {
        let counts = self.counts.entry(service).or_default();
        let count = counts.entry(class).or_default();
        *count =
            count.checked_add_signed(by).expect("a task is subtracted only after it was added");

        if *count == 0 {
            counts.remove(&class);
        }
        if counts.is_empty() {
            self.counts.remove(&service);
        }
    }

    /// Returns an index with task ids in the place of rows.
    fn resolve_rows<K: Ord + Copy>(
        &self,
        index: &OrdMap<K, OrdSet<Row>>,
    ) -> BTreeSet<(K, Option<TaskId>)> {
        let entries = index.iter().flat_map(|(key, rows)| rows.iter().map(move |row| (*key, row)));
        entries.map(|(key, row)| (key, self.rows.at(*row).map(|task| task.id))).collect()
    }
}

/// Ignores the rows.
impl PartialEq for TaskTable {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
            && self.resolve_rows(&self.by_service) == other.resolve_rows(&other.by_service)
            && self.resolve_rows(&self.by_node) == other.resolve_rows(&other.by_node)
            && self.counts == other.counts
    }
}

fn move_row<K: Ord + Copy>(
    index: &mut OrdMap<K, OrdSet<Row>>,
    row: Row,
    from: Option<K>,
    to: Option<K>,
) {
    if from == to {
        return;
    }

    if let Some(key) = to {
        index.entry(key).or_default().insert(row);
    }
    if let Some(key) = from
        && let Some(rows) = index.get_mut(&key)
    {
        rows.remove(&row);
        if rows.is_empty() {
            index.remove(&key);
        }
    }
}
