//! Moves the home of a Compose project from a lost node to the node that takes its place.
//!
//! For example, `db` binds `./data`, and `web` opens a port on the loopback. `--compose` has given
//! both the constraint `node.id==n1`. The batch that completes the restore of `./data` on n4 stores
//! n4 as the home of both.
//!
//! Invariant: the services of a stack that were tied to one node are tied to one node afterwards.

use super::home_records::{HomeRecords, list_revisions};
use std::collections::BTreeSet;
use swarm_data::volumes::mounts::slot_mounts;
use swarm_specs::{
    SpecConstraints, predicates::is_node_gone, project_node::read_project_node,
    service_status::replicas,
};
use swarm_state::{Service, State, Task};
use swarm_types::{NodeId, ServiceSpec, SharedSpec, SpecId, TaskId, Timestamp};

/// The choice of a node ignores the further replicas of a service.
const SLOTS_MAX: u64 = 64;

/// The services of one stack that `--compose` has tied to one node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProjectTie<'a> {
    pub(super) stack: &'a str,
    pub(super) node: NodeId,
}

impl<'a> ProjectTie<'a> {
    fn of(state: &State, own: SpecConstraints<'a>) -> Option<Self> {
        let node = read_project_node(state, own)?;
        Some(Self { stack: own.stack(), node })
    }

    pub(super) fn of_spec(state: &State, spec: &'a ServiceSpec) -> Option<Self> {
        Self::of(state, SpecConstraints::of(spec))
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

    /// Moves the home of every revision that leads to the node.
    pub(super) fn move_home<'s>(
        self,
        state: &'s State,
        homes: &mut HomeRecords<'s>,
        target: NodeId,
    ) {
        for own in list_revisions(state) {
            if ProjectTie::of(state, own) == Some(self)
                && let Some(tie) = own.node_tie()
            {
                homes.set(own, tie, BTreeSet::from([target.to_string()]));
            }
        }
    }

    pub(super) fn holds(self, state: &State, spec: &ServiceSpec) -> bool {
        ProjectTie::of_spec(state, spec) == Some(self)
    }
}

/// Returns the template without the tie of its project, under the same id, if that node is lost.
pub(super) fn lift_project_tie(state: &State, template: &SharedSpec) -> Option<SharedSpec> {
    let own = SpecConstraints::of_template(template);
    if !is_node_gone(state, read_project_node(state, own)?) {
        return None;
    }

    let tie = own.node_tie()?;
    let mut lifted = template.clone();
    lifted.template.placement.as_mut()?.constraints.retain(|text| text != tie);
    Some(lifted)
}

/// Returns a task that only serves to check a node.
pub(super) fn model_task(service: &Service, spec: SpecId, slot: u64) -> Task {
    Task::new(TaskId::from_random([0; 16]), spec, Timestamp::default()).with(|task| {
        task.service_id = Some(service.id);
        task.slot = slot;
    })
}
