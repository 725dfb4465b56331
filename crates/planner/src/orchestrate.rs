//! Decides which tasks a service has: creates, restarts, updates, stops and deletes them.
//!
//! For each dirty service, [`reconcile_service`] ends lost tasks, reconciles the slots, scales, advances the update and trims the task
//! history, in this order. The orchestrator chooses no nodes and no addresses.

use crate::{
    draft::Pass,
    global, job, leaving, lost,
    marks::Mark,
    plan::CHANGES_PER_PASS_MAX,
    quiet, reaper, replicated,
    slots::{Occupancy, ServiceView, SlotKey, is_wanted},
    template::Template,
    updater,
};
use std::{
    borrow::Cow,
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_state::{Service, Task};
use swarm_types::{NodeId, NodeState, ServiceId, SpecId, TaskId, TaskState, TaskStatus, Timestamp};

/// How much of its work a stage finished before the pass reached [`CHANGES_PER_PASS_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Seen {
    All,
    /// The dirty slots are reconciled, but scaling or the update is unfinished.
    Slots,
    Part,
}

pub(crate) fn orchestrate(pass: &mut Pass<'_>, id: ServiceId, mark: &Mark) -> Seen {
    let Some(service) = pass.state.service(id) else { return dissolve(pass, id, mark) };
    let mode = &service.current.spec.mode;
    let is_global = mode.global.is_some() || mode.global_job.is_some();
    let mut work = Work::new(pass, id, is_global);
    if work.is_job {
        return job::orchestrate(&mut work, mark);
    }
    let mut keys = work.marked(mark);
    keys.extend(leaving::slots(&work));
    keys.extend(work.view.into_iter().flat_map(|view| view.held()));
    keys.retain(|key| !quiet::is_quiet(&mut work, *key));
    let Some(mut keys) = watch(&mut work, keys) else { return Seen::Part };
    for key in &keys {
        if work.is_full() {
            return Seen::Part;
        }
        if is_global { global::tend(&mut work, *key) } else { replicated::tend(&mut work, *key) }
    }
    let scaled = if is_global { Seen::All } else { replicated::scale(&mut work, &keys) };
    let rolled = updater::roll(&mut work, &keys);
    if work.service().rollout.is_some() {
        keys.extend(work.pass.touched(id));
    }
    let reaped = keys.into_iter().map(|key| reaper::reap(&mut work, key)).max();
    scaled.max(rolled).max(reaped.unwrap_or(Seen::All))
}

/// Ends the lost tasks of these slots and counts the failures of a running update. Returns the slots to reconcile, or `None` if the pass is
/// full.
fn watch(work: &mut Work<'_, '_>, keys: BTreeSet<SlotKey>) -> Option<BTreeSet<SlotKey>> {
    let template = work.service().current.template;
    for key in &keys {
        if work.is_full() {
            return None;
        }
        lost::end_lost(work, *key);
        updater::watch(work, *key);
        if work.service().current.template != template {
            // A rollback has started. The previous spec may need other nodes, so all slots are checked again. This recurses only once,
            // because a rollback is never rolled back.
            let all = work.marked(&Mark { whole: true, slots: keys });
            return watch(work, all);
        }
    }
    Some(keys)
}

fn dissolve(pass: &mut Pass<'_>, id: ServiceId, mark: &Mark) -> Seen {
    let mut work = Work::new(pass, id, false);
    for key in work.marked(mark) {
        if work.is_full() {
            return Seen::Part;
        }
        work.remove_all(key);
        lost::end_lost(&mut work, key);
        work.remove_all(key);
    }
    Seen::All
}

/// The part of a pass that concerns one service. Its accessors include the decisions of the pass.
pub(crate) struct Work<'w, 'a> {
    pub(crate) pass: &'w mut Pass<'a>,
    pub(crate) id: ServiceId,
    pub(crate) is_global: bool,
    pub(crate) is_job: bool,
    /// The stored slots.
    pub(crate) view: Option<&'a ServiceView>,
    /// `None` if the service is deleted.
    service: Option<Arc<Service>>,
    template: Option<Arc<Template>>,
    /// The number of tasks kept per slot. A negative value means unlimited.
    pub(crate) history_limit: i64,
    /// Caches how older templates differ from the current one.
    pub(crate) verdicts: RefCell<BTreeMap<SpecId, updater::Verdict>>,
    /// The number of slots with an unfinished move or replacement. Computed on first use.
    pub(crate) moving: Option<usize>,
    /// The number of slots that are deliberately down. Computed on first use.
    pub(crate) down: Option<usize>,
}

impl<'w, 'a> Work<'w, 'a> {
    fn new(pass: &'w mut Pass<'a>, id: ServiceId, is_global: bool) -> Self {
        let service = pass.service(id).cloned();
        let template = service.as_ref().and_then(|s| pass.template(s.current.template).cloned());
        let view = pass.views.get(&id);
        let attempts = template.as_ref().map_or(0, |t| t.restart.max_attempts);
        let history_limit = reaper::limit(pass.state, attempts);
        let is_job = service.as_ref().is_some_and(|s| s.job.is_some());
        Self { pass, id, is_global, is_job, view, service, template, history_limit, verdicts: RefCell::default(), moving: None, down: None }
    }

    pub(crate) fn marked(&self, mark: &Mark) -> BTreeSet<SlotKey> {
        let mut keys = mark.slots.clone();
        if mark.whole {
            keys.extend(self.view.into_iter().flat_map(|view| view.slots().map(|(key, _)| key)));
            if self.is_global {
                keys.extend(self.pass.state.nodes().map(|n| SlotKey::Node(n.api.id)));
            }
        }
        keys
    }

    /// Whether the pass has reached [`CHANGES_PER_PASS_MAX`].
    pub(crate) fn is_full(&self) -> bool {
        self.pass.change_count() >= CHANGES_PER_PASS_MAX
    }

    pub(crate) fn service(&self) -> Arc<Service> {
        Arc::clone(self.service.as_ref().expect("the service is not deleted"))
    }

    pub(crate) fn edit_service(&mut self, edit: impl FnOnce(&mut Service)) {
        let before = self.service().current.template;
        self.pass.edit_service(self.id, edit);
        self.service = self.pass.service(self.id).cloned();
        let after = self.service().current.template;
        if before != after {
            self.template = self.pass.template(after).cloned();
            self.history_limit = reaper::limit(self.pass.state, self.template().restart.max_attempts);
            self.verdicts.take();
        }
    }

    /// Returns the template of new tasks.
    pub(crate) fn template(&self) -> Arc<Template> {
        Arc::clone(self.template.as_ref().expect("the state holds the template of every service"))
    }

    /// Returns every slot that has tasks.
    pub(crate) fn all_slots(&self) -> BTreeSet<SlotKey> {
        let stored = self.view.into_iter().flat_map(|v| v.slots()).map(|(key, _)| key);
        stored.chain(self.pass.touched(self.id)).collect()
    }

    /// Returns a slot's tasks, oldest first.
    pub(crate) fn tasks(&self, key: SlotKey) -> Cow<'a, [Arc<Task>]> {
        self.pass.tasks_of(self.view, self.id, key)
    }

    /// Whether the slot counts as a replica.
    pub(crate) fn is_taken(&self, key: SlotKey) -> bool {
        if self.pass.is_touched(self.id, key) {
            Occupancy::of(&self.tasks(key)).is_taken()
        } else {
            self.view.is_some_and(|view| view.is_taken(key))
        }
    }

    pub(crate) fn edit(&mut self, key: SlotKey, task: TaskId, edit: impl FnOnce(&mut Task)) {
        self.pass.edit(self.id, key, task, edit);
    }

    pub(crate) fn look_again(&mut self, at: Timestamp, key: SlotKey) {
        self.pass.marks.due(at, self.id, Some(key));
    }

    /// Stops a task and keeps it as history. `frees_slot` is false only if the restart policy allows no replacement.
    pub(crate) fn stop(&mut self, key: SlotKey, task: TaskId, frees_slot: bool) {
        let now = self.pass.now;
        self.edit(key, task, |task| {
            task.desired_state = task.desired_state.max(TaskState::Shutdown);
            task.replaced |= frees_slot;
            end_if_unplaced(task, now);
        });
    }

    /// Deletes a task that is not on a node. Otherwise sets its desired state to `remove`.
    pub(crate) fn remove(&mut self, key: SlotKey, task: &Task) {
        if task.status.state < TaskState::Assigned || task.status.state.is_terminal() {
            self.pass.delete(self.id, key, task.id);
        } else if task.desired_state < TaskState::Remove {
            self.edit(key, task.id, |task| task.desired_state = TaskState::Remove);
        }
    }

    pub(crate) fn remove_all(&mut self, key: SlotKey) {
        for task in self.tasks(key).iter() {
            self.remove(key, task);
        }
    }

    /// Finishes the removal or shutdown of a task that is no longer desired.
    pub(crate) fn settle(&mut self, key: SlotKey, task: &Task) {
        if task.desired_state >= TaskState::Remove {
            self.remove(key, task);
        } else if !is_wanted(task) && task.status.state < TaskState::Assigned {
            let now = self.pass.now;
            self.edit(key, task.id, |task| end_if_unplaced(task, now));
        }
    }

    pub(crate) fn goal(&self) -> TaskState {
        if self.is_job { TaskState::Complete } else { TaskState::Running }
    }

    /// Adds a task of the current template to the slot. The scheduler sets its status message later in the pass.
    pub(crate) fn create(&mut self, key: SlotKey, finish: impl FnOnce(&mut Task)) {
        let (slot, node_id) = match key {
            SlotKey::Number(slot) => (slot, None),
            SlotKey::Node(node) => (0, Some(node)),
        };
        let now = self.pass.now;
        let mut task = Task {
            service_id: Some(self.id),
            slot,
            node_id,
            status: TaskStatus { timestamp: now, state: TaskState::Pending, ..TaskStatus::default() },
            desired_state: self.goal(),
            job_iteration: self.service().job.map(|job| job.job_iteration),
            ..Task::new(TaskId::from_random(self.pass.ids.random()), self.service().current.template, now)
        };
        finish(&mut task);
        if let Some(rollout) = self.service().rollout.as_ref().filter(|_| task.by_update) {
            // An update recognizes its tasks by their creation time, and the leader that started it may have had a fast clock.
            task.created_at = task.created_at.max(rollout.started);
        }
        if task.start_after.is_some() || task.start_behind.is_some() {
            task.desired_state = TaskState::Ready;
        }
        self.pass.create(self.id, key, task);
    }

    /// Whether the node exists and is not down.
    pub(crate) fn is_alive(&self, node: Option<NodeId>) -> bool {
        self.pass.node(node).is_some_and(|n| n.api.status.state != NodeState::Down)
    }
}

/// A task that never reached a node has no agent to report its shutdown.
fn end_if_unplaced(task: &mut Task, now: Timestamp) {
    if task.status.state < TaskState::Assigned {
        task.status.state = TaskState::Shutdown;
        task.status.timestamp = now;
        "shutdown".clone_into(&mut task.status.message);
    }
}
