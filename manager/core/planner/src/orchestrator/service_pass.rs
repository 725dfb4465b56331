//! Provides the operations on the tasks of one service that all parts of the orchestrator use.
//! `replacement/stop.rs` has those that end a task.

use super::{
    affinity::{OccupiedNodes, awaits_displaced_task},
    quorum::group::MemberGroup,
};
use crate::{
    dirty_set::DirtySlots,
    plan::CHANGES_PER_PASS_MAX,
    planning_pass::PlanningPass,
    sidecars::{attach, is_sidecar_service, primary_task, sidecars_of},
    slots::{Occupancy, ServiceView, SlotKey},
};
use std::{
    borrow::Cow,
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_specs::predicates::is_rolling_back;
use swarm_specs::{
    defaults::TASK_HISTORY_LIMIT,
    spec_diff::{SpecDiff, has_missed_reload},
    template::Template,
};
use swarm_state::{Service, State, Task};
use swarm_types::{NodeId, NodeState, ServiceId, SpecId, TaskId, TaskState, Timestamp};

/// The part of a pass that concerns one service. Its accessors include the decisions of the pass.
pub(crate) struct ServicePass<'w, 'a> {
    pub(crate) planning: &'w mut PlanningPass<'a>,
    pub(crate) id: ServiceId,
    /// Also true for a sidecar, because its slots determine their nodes too.
    pub(crate) is_global: bool,
    pub(crate) is_sidecar: bool,
    pub(crate) sidecar_count: usize,
    pub(crate) is_job: bool,
    /// The stored slots.
    pub(crate) view: Option<&'a ServiceView>,
    /// `None` if the service is deleted.
    service: Option<Arc<Service>>,
    template: Option<Arc<Template>>,
    /// The number of tasks kept per slot. A negative value means unlimited.
    pub(crate) history_limit: i64,
    /// Caches how older templates differ from the desired ones.
    spec_diffs: RefCell<BTreeMap<(SpecId, SpecId), SpecDiff>>,
    /// The number of slots that are deliberately down. Computed on first use.
    pub(crate) down: Option<usize>,
    pub(super) occupied_nodes: OnceCell<OccupiedNodes>,
    member_group: OnceCell<Option<MemberGroup>>,
}

impl<'w, 'a> ServicePass<'w, 'a> {
    pub(crate) fn new(planning: &'w mut PlanningPass<'a>, id: ServiceId, is_global: bool) -> Self {
        let service = planning.service(id).cloned();
        let template =
            service.as_ref().and_then(|s| planning.template(s.current.template).cloned());
        let view = planning.views.get(&id);
        let attempts = template.as_ref().map_or(0, |t| t.restart.max_attempts);
        let history_limit = history_limit(planning.state, attempts);
        let is_job = service.as_ref().is_some_and(|s| s.job.is_some());
        let is_sidecar = is_sidecar_service(planning.state, id);

        Self {
            sidecar_count: sidecars_of(planning.state, id).count(),
            planning,
            id,
            is_global: is_global || is_sidecar,
            is_sidecar,
            is_job,
            view,
            service,
            template,
            history_limit,
            spec_diffs: RefCell::default(),
            down: None,
            occupied_nodes: OnceCell::new(),
            member_group: OnceCell::new(),
        }
    }

    pub(crate) fn dirty_keys(&self, dirty: &DirtySlots) -> BTreeSet<SlotKey> {
        let mut keys = dirty.slots.clone();
        if dirty.all {
            keys.extend(self.view.into_iter().flat_map(|view| view.slots().map(|(key, _)| key)));
            if self.is_sidecar {
                let state = self.planning.state;
                let primaries = state
                    .primary_of(&self.service().current.spec)
                    .into_iter()
                    .flat_map(|primary| state.tasks_of_service(primary.id));
                keys.extend(primaries.map(|task| SlotKey::Primary(task.id)));
            } else if self.is_global {
                keys.extend(self.planning.state.nodes().map(|n| SlotKey::Node(n.api.id)));
            }
        }

        keys
    }

    /// Whether the pass has reached [`CHANGES_PER_PASS_MAX`].
    pub(crate) fn is_full(&self) -> bool {
        self.planning.change_count() >= CHANGES_PER_PASS_MAX
    }

    pub(crate) fn service(&self) -> Arc<Service> {
        Arc::clone(self.service.as_ref().expect("the service is not deleted"))
    }

    pub(crate) fn edit_service(&mut self, edit: impl FnOnce(&mut Service)) {
        let before = self.service().current.template;
        self.planning.edit_service(self.id, edit);
        self.service = self.planning.service(self.id).cloned();
        self.member_group = OnceCell::new();

        let after = self.service().current.template;
        if before != after {
            self.template = self.planning.template(after).cloned();
            self.history_limit =
                history_limit(self.planning.state, self.template().restart.max_attempts);
        }
    }

    /// Returns `None` if no stop of this service concerns a member, as after its removal.
    pub(crate) fn member_group(&self) -> Option<&MemberGroup> {
        let service = self.service.as_ref()?;
        self.member_group.get_or_init(|| MemberGroup::of(self.planning.state, service)).as_ref()
    }

    pub(crate) fn template(&self) -> Arc<Template> {
        Arc::clone(self.template.as_ref().expect("the state holds the template of every service"))
    }

    /// Returns the template that a successor of the task gets.
    pub(crate) fn template_for(&self, task: &Task) -> &'a Template {
        self.planning
            .template(self.service().spec_for(task).template)
            .expect("the state holds the templates of every service")
    }

    /// Returns the task that a slot of a sidecar belongs to.
    pub(crate) fn primary(&self, key: SlotKey) -> Option<Arc<Task>> {
        let SlotKey::Primary(id) = key else { return None };
        primary_task(self.planning, self.service.as_ref()?, id)
    }

    /// Whether only a move of volumes may start or replace the tasks of the slot.
    pub(crate) fn is_held_by_volume_move(&self, key: SlotKey) -> bool {
        self.planning.moving_slots.contains(&(self.id, key))
    }

    pub(crate) fn is_canary(&self, key: SlotKey) -> bool {
        self.tasks(key).last().is_some_and(|task| task.is_canary())
    }

    /// Returns the occupied slots of the stored canary tasks.
    pub(crate) fn canary_slots(&self) -> Vec<SlotKey> {
        let stored = self.view.into_iter().flat_map(ServiceView::canaries).copied();
        stored.filter(|key| self.is_canary(*key) && self.is_taken(*key)).collect()
    }

    /// Returns every slot that has tasks.
    pub(crate) fn all_slots(&self) -> BTreeSet<SlotKey> {
        let stored = self.view.into_iter().flat_map(|v| v.slots()).map(|(key, _)| key);
        stored.chain(self.planning.edited_slots(self.id)).collect()
    }

    /// Returns a slot's tasks, oldest first.
    pub(crate) fn tasks(&self, key: SlotKey) -> Cow<'a, [Arc<Task>]> {
        self.planning.tasks_of(self.view, self.id, key)
    }

    /// Whether the slot counts as a replica.
    pub(crate) fn is_taken(&self, key: SlotKey) -> bool {
        if self.planning.is_edited(self.id, key) {
            Occupancy::of(&self.tasks(key)).is_taken()
        } else {
            self.view.is_some_and(|view| view.is_taken(key))
        }
    }

    pub(crate) fn edit(&mut self, key: SlotKey, task: TaskId, edit: impl FnOnce(&mut Task)) {
        self.planning.edit(self.id, key, task, edit);
    }

    pub(crate) fn recheck_at(&mut self, at: Timestamp, key: SlotKey) {
        self.planning.dirty_set.mark_at(at, self.id, Some(key));
    }

    pub(crate) fn target_state(&self) -> TaskState {
        if self.is_job { TaskState::Complete } else { TaskState::Running }
    }

    /// Adds a task of the desired template to the slot. The scheduler sets its status message later
    /// in the pass.
    pub(crate) fn create(&mut self, key: SlotKey, finish: impl FnOnce(&mut Task)) {
        let (slot, node_id) = match key {
            SlotKey::Number(slot) => (slot, None),
            SlotKey::Node(node) => (0, Some(node)),
            SlotKey::Primary(_) => (0, None),
        };
        let now = self.planning.now;
        let id = TaskId::from_random(self.planning.ids.random());

        let mut task = Task::new(id, self.service().current.template, now);
        task.service_id = Some(self.id);
        task.slot = slot;
        task.node_id = node_id;
        task.status.timestamp = now;
        task.status.state = TaskState::Pending;
        task.desired_state = self.target_state();
        task.job_iteration = self.service().job.map(|job| job.job_iteration);
        if self.is_canary(key) {
            task.become_canary();
        }

        finish(&mut task);
        if let Some(primary) = self.primary(key) {
            attach(&mut task, &primary);
        }
        self.planning.expect_changes(self.sidecar_count);
        task.spec = self.service().spec_for(&task).template;
        let earlier = self.tasks(key);
        task.inherit_late_failures(earlier.iter().map(|other| &**other));
        if self.has_listened(&earlier) {
            task.follow_listener();
        }

        if task.is_part_of_update()
            && let Some(rollout) = &self.service().rollout
        {
            // An update recognizes its tasks by their creation time, and the leader that started it
            // may have had a fast clock.
            task.created_at = task.created_at.max(rollout.started);
        }

        let must_wait = task.has_restart_delay()
            || task.awaits_predecessor()
            || awaits_displaced_task(self, &task);
        if must_wait {
            task.desired_state = TaskState::Ready;
        }

        self.planning.create(self.id, key, task);
    }

    /// Whether the predecessor of the slot's next task has listened. An earlier run of the desired
    /// spec says more, so that a rollback can return to a program that does not listen.
    fn has_listened(&self, tasks: &[Arc<Task>]) -> bool {
        if !tasks.iter().any(|task| task.has_listened()) {
            return false;
        }

        let has_run_spec =
            |task: &Task| task.first_available_at().is_some() && !self.is_outdated(task);
        let predecessor = tasks.iter().rfind(|task| has_run_spec(task)).or(tasks.last());
        predecessor.is_some_and(|task| task.has_listened())
    }

    /// Whether the node exists and is not down.
    pub(crate) fn is_node_alive(&self, node: Option<NodeId>) -> bool {
        self.planning.node(node).is_some_and(|n| n.api.status.state != NodeState::Down)
    }

    /// Whether the task belongs to an update that is being rolled back.
    pub(crate) fn is_rolled_back(&self, task: &Task) -> bool {
        is_rolling_back(&self.service()) && task.is_part_of_update() && self.is_outdated(task)
    }

    /// Whether an update must replace the task.
    pub(crate) fn is_outdated(&self, task: &Task) -> bool {
        let service = self.service();
        let desired = service.spec_for(task);
        let current = desired.template;
        if task.spec == current {
            return false;
        }

        let (Some(old), Some(new)) =
            (self.planning.template(task.spec), self.planning.template(current))
        else {
            return true;
        };
        let diff = *self
            .spec_diffs
            .borrow_mut()
            .entry((task.spec, current))
            .or_insert_with(|| SpecDiff::of(&old.spec, &new.spec));
        let may_keep_container = match diff {
            _ if has_missed_reload(task, &old.spec, &new.spec) => false,
            SpecDiff::Equivalent => true,
            SpecDiff::Different => false,
            SpecDiff::PlacementOnly => {
                self.planning.node(task.node_id).is_some_and(|node| new.fits(node))
            }
        };
        if !may_keep_container {
            return true;
        }

        // If the author of the new files may not enter the task, a successor gets them instead.
        let needs_reload = old.spec.payload_versions != new.spec.payload_versions;
        needs_reload
            && (self.planning.admission.check_reload)(self.planning.state, desired, task).is_err()
    }
}

/// Returns the number of tasks kept per slot; negative means unlimited. A slot with limited restart
/// attempts keeps its first task and one task per attempt.
pub(super) fn history_limit(state: &State, attempts: u64) -> i64 {
    let configured =
        state.cluster().and_then(|c| c.api.spec.orchestration.task_history_retention_limit);
    let configured = configured.unwrap_or(TASK_HISTORY_LIMIT);

    if attempts > 0 && configured >= 0 {
        i64::try_from(attempts).unwrap_or(i64::MAX).saturating_add(1)
    } else {
        configured
    }
}
