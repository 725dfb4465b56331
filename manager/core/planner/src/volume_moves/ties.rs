//! Moves the tie of a Compose project from a lost node to the node that takes its place.
//!
//! For example, `db` binds `./data`, and `web` opens a port on the loopback. `--compose` has given
//! both the constraint `node.id==n1`. The batch that completes the restore of `./data` on n4 writes
//! n4 into both, and into all their earlier revisions.
//!
//! Invariant: the services of a stack that were tied to one node are tied to one node afterwards.

use super::tie_move::plan_tie_move;
use crate::{
    service_status::replicas,
    specs::project_node::{constraint_for, read_project_node},
    volumes::mounts::slot_mounts,
};
use std::collections::BTreeSet;
use swarm_state::{Change, Service, State, Task};
use swarm_types::{
    Labels, NodeId, ServiceSpec, SharedSpec, SpecId, TaskId, TaskSpec, Timestamp, access::stack_of,
    deploy::COMPOSE_LABEL,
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
    fn of(state: &State, labels: &'a Labels, template: &TaskSpec) -> Option<Self> {
        let node = read_project_node(state, labels, template)?;
        Some(Self { stack: stack_of(labels)?, node })
    }

    pub(super) fn of_spec(state: &State, spec: &'a ServiceSpec) -> Option<Self> {
        Self::of(state, &spec.labels, &spec.task_template)
    }

    pub(super) fn of_template(state: &State, template: &'a SharedSpec) -> Option<Self> {
        Self::of(state, &template.service_labels, &template.template)
    }

    pub(super) fn list(state: &'a State) -> BTreeSet<Self> {
        state.services().filter_map(|service| Self::of_spec(state, &service.current.spec)).collect()
    }

    /// Returns a model of each task that the new node must run.
    pub(super) fn model_tasks(self, state: &State) -> Vec<Task> {
        let mut models = Vec::new();
        for service in state.services().filter(|service| self.holds(state, &service.current.spec)) {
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
        let old = constraint_for(self.node);
        plan_tie_move(state, &|_, labels, constraint| {
            let is_own = labels.contains_key(COMPOSE_LABEL) && stack_of(labels) == Some(self.stack);
            if is_own && constraint == old { Some(constraint_for(target)) } else { None }
        })
    }

    pub(super) fn holds(self, state: &State, spec: &ServiceSpec) -> bool {
        ProjectTie::of_spec(state, spec) == Some(self)
    }
}

/// Returns a task that only serves to check a node.
pub(super) fn model_task(service: &Service, spec: SpecId, slot: u64) -> Task {
    Task::new(TaskId::from_random([0; 16]), spec, Timestamp::default()).with(|task| {
        task.service_id = Some(service.id);
        task.slot = slot;
    })
}
