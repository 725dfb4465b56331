//! Collects the decisions of one pass as drafts on top of the state, and turns them into changes.

use crate::{
    accounting::{
        allocations::{Allocations, network_changes},
        loads::Loads,
    },
    dirty_set::DirtySet,
    kept_tasks::reboot::RebootExemptions,
    revisions::record_revision,
    rollbacks::keep_rotations,
    slots::{ServiceView, SlotKey},
};
use smallvec::SmallVec;
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_data::volumes::{
    obstacle::VolumeObstacle, records::VolumeRecords, writers::find_former_writer,
};
use swarm_specs::{
    admission::SpecAdmission,
    predicates::{is_on_node, is_unplaced},
    template::{Template, Templates},
};
use swarm_state::{Change, Node, Object, Service, State, Task};
use swarm_types::{IdSource, NodeId, ServiceId, SpecId, TaskId, Timestamp};

type SlotDrafts = SmallVec<TaskDraft, 1>;

#[derive(Debug, Clone)]
struct TaskDraft {
    /// The stored task, or `None` if this pass creates it.
    old: Option<Arc<Task>>,
    /// The planned task, or `None` if this pass deletes it.
    new: Option<Arc<Task>>,
}

impl TaskDraft {
    fn is_changed(&self) -> bool {
        match (&self.old, &self.new) {
            (Some(old), Some(new)) => !Arc::ptr_eq(old, new) && old != new,
            (None, None) => false,
            _ => true,
        }
    }
}

/// The inputs and the decisions of one pass. Its accessors return tasks and services with the
/// decisions applied.
pub(crate) struct PlanningPass<'a> {
    pub(crate) state: &'a State,
    pub(crate) now: Timestamp,
    /// The start of this leadership. Agents could not report before it.
    pub(crate) leader_since: Timestamp,
    pub(crate) admission: SpecAdmission,
    pub(crate) drained: &'a BTreeSet<NodeId>,
    pub(crate) templates: &'a Templates,
    pub(crate) views: &'a BTreeMap<ServiceId, ServiceView>,
    /// Includes the decisions of this pass until [`Self::finish`].
    pub(crate) loads: &'a mut Loads,
    pub(crate) dirty_set: &'a mut DirtySet,
    pub(crate) ids: &'a mut dyn IdSource,
    /// The tasks for which overcommitted nodes have no room.
    pub(crate) evicted: BTreeSet<TaskId>,
    /// The unschedulable tasks that fit once all their predecessors stop together.
    pub(crate) swappable: &'a BTreeSet<TaskId>,
    pub(crate) allocations: Allocations,
    pub(crate) volumes: VolumeRecords<'a>,
    /// The slots whose tasks a move of volumes replaces.
    pub(crate) moving_slots: BTreeSet<(ServiceId, SlotKey)>,
    /// The slots that may have an absent task and a successor for another node.
    pub(crate) absent_replicas: BTreeSet<(ServiceId, SlotKey)>,
    /// The tasks that the scheduler must keep pending, with the reason.
    pub(crate) held_successors: BTreeMap<TaskId, String>,
    pub(crate) reboots: RebootExemptions,
    /// The members whose stop this pass has held, with the reason.
    pub(crate) holds: BTreeMap<(ServiceId, SlotKey), (TaskId, String)>,
    services: BTreeMap<ServiceId, Arc<Service>>,
    slots: BTreeMap<ServiceId, BTreeMap<SlotKey, SlotDrafts>>,
    /// The slots whose new tasks carry a failure history.
    failing: BTreeSet<(ServiceId, SlotKey)>,
    changes: usize,
}

impl<'a> PlanningPass<'a> {
    #[expect(
        clippy::too_many_arguments,
        reason = "these are the parts of the planner, borrowed one by one"
    )]
    pub(crate) fn new(
        state: &'a State,
        now: Timestamp,
        drained: &'a BTreeSet<NodeId>,
        templates: &'a Templates,
        views: &'a BTreeMap<ServiceId, ServiceView>,
        loads: &'a mut Loads,
        dirty_set: &'a mut DirtySet,
        ids: &'a mut dyn IdSource,
        evicted: BTreeSet<TaskId>,
        swappable: &'a BTreeSet<TaskId>,
    ) -> Self {
        Self {
            state,
            now,
            leader_since: Timestamp::default(),
            admission: SpecAdmission::default(),
            drained,
            templates,
            views,
            loads,
            dirty_set,
            ids,
            evicted,
            swappable,
            allocations: Allocations::default(),
            volumes: VolumeRecords::new(state),
            moving_slots: BTreeSet::new(),
            absent_replicas: BTreeSet::new(),
            held_successors: BTreeMap::new(),
            reboots: RebootExemptions::default(),
            holds: BTreeMap::new(),
            services: BTreeMap::new(),
            slots: BTreeMap::new(),
            failing: BTreeSet::new(),
            changes: 0,
        }
    }

    /// Returns the approximate number of changes so far.
    pub(crate) fn change_count(&self) -> usize {
        self.changes
    }

    /// Counts the changes that the scheduler will add.
    pub(crate) fn expect_changes(&mut self, count: usize) {
        self.changes += count;
    }

    /// Ignores the slot of a global service or a sidecar, which has no other node.
    pub(crate) fn add_absence(&mut self, service: ServiceId, key: SlotKey) {
        if matches!(key, SlotKey::Number(_)) {
            self.absent_replicas.insert((service, key));
        }
    }

    pub(crate) fn service(&self, id: ServiceId) -> Option<&Arc<Service>> {
        self.services.get(&id).or_else(|| self.state.service(id))
    }

    pub(crate) fn edit_service(&mut self, id: ServiceId, edit: impl FnOnce(&mut Service)) {
        let Some(mut service) = self.service(id).cloned() else { return };
        let changed = Arc::make_mut(&mut service);
        edit(changed);
        changed.updated_at = self.now;

        if self.services.insert(id, service).is_none() {
            self.changes += 1;
        }
    }

    /// Returns a slot's tasks, oldest first.
    pub(crate) fn tasks(&self, service: ServiceId, key: SlotKey) -> Cow<'a, [Arc<Task>]> {
        self.tasks_of(self.views.get(&service), service, key)
    }

    /// Like [`Self::tasks`], but saves the lookup of the service's view.
    pub(crate) fn tasks_of(
        &self,
        view: Option<&'a ServiceView>,
        service: ServiceId,
        key: SlotKey,
    ) -> Cow<'a, [Arc<Task>]> {
        match self.slots.get(&service).and_then(|slots| slots.get(&key)) {
            Some(drafts) => drafts.iter().filter_map(|d| d.new.clone()).collect(),
            None => Cow::Borrowed(view.map_or(&[], |view| view.tasks(key))),
        }
    }

    /// Returns the service's tasks that wait for a node, in slot order.
    pub(crate) fn unplaced(&self, service: ServiceId) -> Vec<(SlotKey, Arc<Task>)> {
        let drafted = self.slots.get(&service);
        let untouched = |key: &SlotKey| drafted.is_none_or(|slots| !slots.contains_key(key));
        let view = self.views.get(&service);
        let stored = view.into_iter().flat_map(|view| {
            view.unplaced().iter().filter(|key| untouched(key)).map(|key| (*key, view.tasks(*key)))
        });
        let stored = stored.flat_map(|(key, tasks)| tasks.iter().map(move |task| (key, task)));

        let drafts = drafted
            .into_iter()
            .flatten()
            .flat_map(|(key, drafts)| drafts.iter().filter_map(|d| Some((*key, d.new.as_ref()?))));

        let unplaced = stored.chain(drafts).filter(|(_, task)| is_unplaced(task));
        let mut unplaced: Vec<(SlotKey, Arc<Task>)> =
            unplaced.map(|(key, task)| (key, Arc::clone(task))).collect();
        unplaced.sort_by_key(|(key, _)| *key);
        unplaced
    }

    /// Returns the slots whose newest task may carry a failure history.
    pub(crate) fn failing(&self, service: ServiceId) -> BTreeSet<SlotKey> {
        let stored =
            self.views.get(&service).into_iter().flat_map(|view| view.failing().iter().copied());
        let created = self
            .failing
            .range((service, SlotKey::Number(0))..)
            .take_while(|(id, _)| *id == service);
        stored.chain(created.map(|(_, key)| *key)).collect()
    }

    pub(crate) fn edited_slots(&self, service: ServiceId) -> impl Iterator<Item = SlotKey> {
        self.slots.get(&service).into_iter().flat_map(|slots| slots.keys().copied())
    }

    pub(crate) fn is_edited(&self, service: ServiceId, key: SlotKey) -> bool {
        self.slots.get(&service).is_some_and(|slots| slots.contains_key(&key))
    }

    pub(crate) fn edit(
        &mut self,
        service: ServiceId,
        key: SlotKey,
        id: TaskId,
        edit: impl FnOnce(&mut Task),
    ) {
        let now = self.now;
        let drafts = drafts_of(&mut self.slots, self.views, service, key);
        let Some(draft) = drafts.iter_mut().find(|d| d.new.as_ref().is_some_and(|t| t.id == id))
        else {
            return;
        };
        let Some(new) = &mut draft.new else { return };

        if draft.old.as_ref().is_some_and(|old| Arc::ptr_eq(old, new)) {
            self.changes += 1;
        }

        // Only a task on a node affects the loads. Without a second reference, `make_mut` edits a
        // new task in place.
        let before = if is_on_node(new) { Some(Arc::clone(new)) } else { None };
        let task = Arc::make_mut(new);
        edit(task);
        task.updated_at = now;
        self.loads.replace(before.as_deref(), Some(new), self.templates);
    }

    pub(crate) fn delete(&mut self, service: ServiceId, key: SlotKey, id: TaskId) {
        let drafts = drafts_of(&mut self.slots, self.views, service, key);
        let Some(draft) = drafts.iter_mut().find(|d| d.new.as_ref().is_some_and(|t| t.id == id))
        else {
            return;
        };

        let before = draft.new.take();
        if matches!((&draft.old, &before), (Some(old), Some(new)) if Arc::ptr_eq(old, new)) {
            self.changes += 1;
        }
        self.loads.replace(before.as_deref(), None, self.templates);
    }

    /// Adds a task as the newest of its slot, even if an earlier leader's clock was ahead.
    pub(crate) fn create(&mut self, service: ServiceId, key: SlotKey, mut task: Task) {
        let drafts = drafts_of(&mut self.slots, self.views, service, key);
        let newest =
            drafts.iter().flat_map(|d| [&d.old, &d.new]).flatten().map(|t| t.created_at).max();
        if let Some(newest) = newest
            && newest >= task.created_at
        {
            task.created_at = newest.after(Duration::from_nanos(1));
        }

        if !task.failures.is_empty() {
            self.failing.insert((service, key));
        }
        self.changes += 1;
        self.loads.replace(None, Some(&task), self.templates);
        drafts.push(TaskDraft { old: None, new: Some(Arc::new(task)) });
    }

    pub(crate) fn node(&self, id: Option<NodeId>) -> Option<&'a Arc<Node>> {
        self.state.node(id?)
    }

    pub(crate) fn template(&self, id: SpecId) -> Option<&'a Arc<Template>> {
        self.templates.get(id)
    }

    /// See [`find_former_writer`].
    pub(crate) fn find_former_writer(&self, task: &Task, node: NodeId) -> Option<VolumeObstacle> {
        let of_others = self.slots.iter().filter(|(service, _)| {
            Some(**service) != task.service_id && self.loads.of_service_on(**service, node).all > 0
        });
        let drafts = of_others
            .flat_map(|(_, slots)| slots.values().flatten())
            .filter_map(|draft| draft.new.as_deref());

        find_former_writer(self.state, drafts, self.service(task.service_id?)?, task, node)
    }

    /// Returns the changes in order and restores the loads. Changed slots and services stay dirty,
    /// in case the batch fails.
    pub(crate) fn finish(self) -> Vec<Change> {
        let mut changes = network_changes(self.state, &self.allocations);
        // A plan that is stored in parts must not assign a task before its record.
        changes.extend(self.volumes.changes());
        changes.reserve(self.changes);

        let services: BTreeSet<ServiceId> =
            self.services.keys().chain(self.slots.keys()).copied().collect();
        for id in services {
            for (key, drafts) in self.slots.get(&id).into_iter().flatten() {
                for draft in drafts {
                    if draft.is_changed() {
                        self.dirty_set.mark_slot(id, *key);
                    }
                    self.loads.replace(draft.new.as_deref(), draft.old.as_deref(), self.templates);
                    changes.extend(change(draft));
                }
            }

            let stored = self.state.service(id);
            if let Some(service) = self.services.get(&id)
                && stored != Some(service)
            {
                // Until the start of an update is stored, only a check of all slots finds the
                // outdated ones.
                self.dirty_set.mark_all_slots(id);
                let mut service = Arc::clone(service);
                changes.extend(keep_rotations(self.state, Arc::make_mut(&mut service), self.ids));
                record_revision(self.state, Arc::make_mut(&mut service), "", self.now);
                changes.push(Change::update(Object::Service(service)));
            }
        }

        changes
    }
}

fn drafts_of<'d>(
    slots: &'d mut BTreeMap<ServiceId, BTreeMap<SlotKey, SlotDrafts>>,
    views: &BTreeMap<ServiceId, ServiceView>,
    service: ServiceId,
    key: SlotKey,
) -> &'d mut SlotDrafts {
    slots.entry(service).or_default().entry(key).or_insert_with(|| {
        let tasks = views.get(&service).map_or(&[][..], |view| view.tasks(key));
        tasks
            .iter()
            .map(|t| TaskDraft { old: Some(Arc::clone(t)), new: Some(Arc::clone(t)) })
            .collect()
    })
}

fn change(draft: &TaskDraft) -> Option<Change> {
    if !draft.is_changed() {
        return None;
    }

    match (&draft.old, &draft.new) {
        (_, Some(new)) => Some(Change::update(Object::Task(Arc::clone(new)))),
        (Some(old), None) => Some(Change::delete(&Object::Task(Arc::clone(old)))),
        (None, None) => None,
    }
}
