//! Moves the tie of a Compose project from a lost node to the node that takes its place.
//!
//! For example, `db` binds `./data`, and `web` opens a port on the loopback. `--compose` has given
//! both the constraint `node.id==n1`. The batch that completes the restore of `./data` on n4 writes
//! n4 into both, and into all their earlier revisions.
//!
//! Invariants:
//! - The services of a stack that were tied to one node are tied to one node afterwards.
//! - The change is no update: it adds no revision, runs no job, and no rollback undoes it.

use crate::{service_status::replicas, volumes::mounts::slot_mounts};
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::{Change, Object, Service, ServiceHistory, State, StoredSpec, Task, Volume};
use swarm_types::{
    Labels, NodeId, ServiceSpec, SharedSpec, SpecId, TaskId, TaskSpec, Timestamp, Version,
    access::stack_of,
    deploy::{COMPOSE_LABEL, NODE_CONSTRAINT, tied_node},
};

/// The choice of a node ignores the further replicas of a service.
const SLOTS_MAX: u64 = 64;

/// The services of one stack that `--compose` has tied to one node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProjectTie<'a> {
    pub(super) stack: &'a str,
    pub(super) node: NodeId,
}

impl<'a> ProjectTie<'a> {
    /// The constraint of any other service is the choice of its author, and stays.
    fn of(labels: &'a Labels, template: &TaskSpec) -> Option<Self> {
        if !labels.contains_key(COMPOSE_LABEL) {
            return None;
        }

        Some(Self { stack: stack_of(labels)?, node: tied_node(template)? })
    }

    pub(super) fn of_spec(spec: &'a ServiceSpec) -> Option<Self> {
        Self::of(&spec.labels, &spec.task_template)
    }

    pub(super) fn of_template(template: &'a SharedSpec) -> Option<Self> {
        Self::of(&template.service_labels, &template.template)
    }

    pub(super) fn list(state: &'a State) -> BTreeSet<Self> {
        state.services().filter_map(|service| Self::of_spec(&service.current.spec)).collect()
    }

    /// Returns a model of each task that the new node must run.
    pub(super) fn model_tasks(self, state: &State) -> Vec<Task> {
        let mut models = Vec::new();
        for service in state.services().filter(|service| self.holds(&service.current.spec)) {
            let spec = service.stable().unwrap_or(&service.current).template;
            let slots = if service.current.spec.mode.is_global() {
                0..=0
            } else {
                1..=replicas(service).clamp(1, SLOTS_MAX)
            };

            models.extend(slots.map(|slot| model_task(service, spec, slot)));
        }
        models
    }

    /// Returns the names of the volumes and binds that the task mounts on the tied node.
    pub(super) fn data_of(self, state: &State, model: &Task) -> Vec<String> {
        let mounts = slot_mounts(state, model.spec, model.slot, Some(self.node));
        mounts.into_iter().map(|mount| mount.name).collect()
    }

    pub(super) fn list_data(self, state: &State) -> BTreeSet<String> {
        self.model_tasks(state).iter().flat_map(|model| self.data_of(state, model)).collect()
    }

    /// Returns the template without this tie, under the same id.
    pub(super) fn lift(self, template: &SharedSpec) -> SharedSpec {
        let mut lifted = template.clone();
        if let Some(placement) = &mut lifted.template.placement {
            placement.constraints.retain(|text| *text != constraint_for(self.node));
        }
        lifted
    }

    /// Replaces the node in everything from which a task of the stack can get its spec.
    pub(super) fn plan_move(self, state: &State, target: NodeId) -> Vec<Change> {
        let tie_move = TieMove { state, tie: self, target };

        let mut changes = tie_move.plan_templates();
        for service in state.services() {
            if stack_of(&service.current.spec.labels) == Some(self.stack) {
                changes.extend(tie_move.plan_service(service));
            }
        }
        changes.extend(tie_move.plan_stack_revisions());
        changes
    }

    pub(super) fn holds(self, spec: &ServiceSpec) -> bool {
        ProjectTie::of_spec(spec) == Some(self)
    }
}

/// Returns a task that only serves to check a node.
pub(super) fn model_task(service: &Service, spec: SpecId, slot: u64) -> Task {
    Task::new(TaskId::from_random([0; 16]), spec, Timestamp::default()).with(|task| {
        task.service_id = Some(service.id);
        task.slot = slot;
    })
}

fn constraint_for(node: NodeId) -> String {
    format!("{NODE_CONSTRAINT}{node}")
}

struct TieMove<'a> {
    state: &'a State,
    tie: ProjectTie<'a>,
    target: NodeId,
}

impl TieMove<'_> {
    /// A template is immutable, so its tasks get a copy. That includes the ended ones, because an
    /// update would run an outdated slot again.
    fn plan_templates(&self) -> Vec<Change> {
        let state = self.state;

        let mut changes = Vec::new();
        for old in state.specs().filter(|old| ProjectTie::of_template(old) == Some(self.tie)) {
            let id = self.new_template_id(old.id);
            let mut new = SharedSpec { id, ..SharedSpec::clone(old) };
            self.edit_template(&mut new.template);
            changes.push(Change::create(Object::Spec(Arc::new(new))));

            let tasks = old.service_id.into_iter().flat_map(|id| state.tasks_of_service(id));
            for task in tasks.filter(|task| task.spec == old.id) {
                let moved = Task::clone(task).with(|task| task.spec = id);
                changes.push(Change::update(Object::Task(Arc::new(moved))));
            }
        }

        changes
    }

    fn plan_service(&self, old: &Service) -> Vec<Change> {
        let mut service = old.clone();
        self.edit_stored(&mut service.current);
        if let Some(previous) = &mut service.previous {
            self.edit_stored(previous);
        }

        // A client that has read the old spec must not write it back.
        if service.current != old.current {
            service.spec_version = Version::default();
        }

        let former = self.state.former_revisions(old.id);
        let mut revisions = former.to_vec();
        for revision in &mut revisions {
            self.edit_stored(&mut revision.stored);
        }

        // A history has no version, so it is deleted first. The version of its service guards it.
        let mut changes = Vec::new();
        if revisions != former {
            let history =
                Object::ServiceHistory(Arc::new(ServiceHistory { service: old.id, revisions }));
            changes.extend([Change::delete(&history), Change::create(history)]);
        }
        if service != *old || !changes.is_empty() {
            changes.push(Change::update(Object::Service(Arc::new(service))));
        }
        changes
    }

    fn plan_stack_revisions(&self) -> Vec<Change> {
        let stacks = self.state.stacks();
        let Some(stack) = stacks.named(self.tie.stack) else { return Vec::new() };

        let mut changes = Vec::new();
        for old in stack.revisions.iter().filter_map(|entry| stacks.revision(entry.id)) {
            let mut revision = (**old).clone();
            for service in revision.services.iter_mut().filter(|own| self.tie.holds(&own.spec)) {
                self.edit_template(&mut Arc::make_mut(&mut service.spec).task_template);
            }

            if revision != **old {
                changes.push(Change::update(Object::StackRevision(Arc::new(revision))));
            }
        }

        changes
    }

    fn edit_stored(&self, stored: &mut StoredSpec) {
        if self.tie.holds(&stored.spec) {
            stored.template = self.new_template_id(stored.template);
            self.edit_template(&mut Arc::make_mut(&mut stored.spec).task_template);
        }
    }

    fn edit_template(&self, template: &mut TaskSpec) {
        let old = constraint_for(self.tie.node);
        let constraints = template.placement.iter_mut().flat_map(|own| &mut own.constraints);
        for text in constraints.filter(|text| **text == old) {
            *text = constraint_for(self.target);
        }
    }

    /// A hash gives all users of a template the same new one.
    fn new_template_id(&self, old: SpecId) -> SpecId {
        let hash = Volume::id_of(&format!("{old} {}", self.state.applied()));
        SpecId::parse(hash.as_str()).expect("all ids have one format")
    }
}
