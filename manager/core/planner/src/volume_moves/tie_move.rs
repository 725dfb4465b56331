//! Replaces a constraint in everything from which a task can get its spec.
//!
//! Invariant: the change is no update. It adds no revision, runs no job, and no rollback undoes it.

use std::sync::Arc;
use swarm_state::{Change, Object, Service, ServiceHistory, State, StoredSpec, Task, Volume};
use swarm_types::{Labels, ServiceSpec, SharedSpec, SpecId, TaskSpec, Version};

/// Gets the name of a service, its labels and one constraint. Returns `None` to keep that.
pub(super) type ConstraintEdit<'a> = &'a dyn Fn(&str, &Labels, &str) -> Option<String>;

pub(super) fn plan_tie_move(state: &State, edit: ConstraintEdit<'_>) -> Vec<Change> {
    let tie_move = TieMove { state, edit };

    let mut changes = tie_move.plan_templates();
    for service in state.services() {
        changes.extend(tie_move.plan_service(service));
    }
    changes.extend(tie_move.plan_stack_revisions());
    changes
}

struct TieMove<'a> {
    state: &'a State,
    edit: ConstraintEdit<'a>,
}

impl TieMove<'_> {
    /// A template is immutable, so its tasks get a copy. That includes the ended ones, because an
    /// update would run an outdated slot again.
    fn plan_templates(&self) -> Vec<Change> {
        let state = self.state;

        let mut changes = Vec::new();
        for old in state.specs() {
            let edited = self.edit_template(&old.service_name, &old.service_labels, &old.template);
            let Some(template) = edited else { continue };

            let id = self.new_template_id(old.id);
            let new = SharedSpec { id, template, ..SharedSpec::clone(old) };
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
        let mut changes = Vec::new();
        for old in self.state.stacks().revisions() {
            let mut revision = (**old).clone();
            for service in &mut revision.services {
                if let Some(spec) = self.edit_spec(&service.spec) {
                    service.spec = spec;
                }
            }

            if revision != **old {
                changes.push(Change::update(Object::StackRevision(Arc::new(revision))));
            }
        }

        changes
    }

    fn edit_stored(&self, stored: &mut StoredSpec) {
        if let Some(spec) = self.edit_spec(&stored.spec) {
            stored.template = self.new_template_id(stored.template);
            stored.spec = spec;
        }
    }

    fn edit_spec(&self, old: &ServiceSpec) -> Option<Arc<ServiceSpec>> {
        let task_template = self.edit_template(&old.name, &old.labels, &old.task_template)?;
        Some(Arc::new(ServiceSpec { task_template, ..old.clone() }))
    }

    /// Returns `None` if all constraints stay.
    fn edit_template(&self, service: &str, labels: &Labels, old: &TaskSpec) -> Option<TaskSpec> {
        let mut placement = old.placement.clone();
        for text in placement.iter_mut().flat_map(|own| &mut own.constraints) {
            if let Some(edited) = (self.edit)(service, labels, text) {
                *text = edited;
            }
        }

        if placement == old.placement { None } else { Some(TaskSpec { placement, ..old.clone() }) }
    }

    /// A hash gives all users of a template the same new one.
    fn new_template_id(&self, old: SpecId) -> SpecId {
        let hash = Volume::id_of(&format!("{old} {}", self.state.applied()));
        SpecId::parse(hash.as_str()).expect("all ids have one format")
    }
}
