//! Finds the report of a node that may lift the refusal of a second writer.
//!
//! For example, the operator creates `web` with the empty volume `cache`, and scales it at once.
//! The copy counts as filled until its node reports it as empty, a few seconds after the start.

use super::{mounts::volume_users, sole_writer::check_sole_writers};
use swarm_specs::predicates::{is_node_gone, is_on_node};
use swarm_state::{CopyState, State};
use swarm_types::{NodeId, ServiceSpec, claims::CopyCondition};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitedReport {
    /// The stack in the record of the data, or empty.
    pub stack: String,
    name: String,
    node: NodeId,
}

impl AwaitedReport {
    /// Returns `None` if `spec` gets no such refusal, or if no report is about to change it.
    #[must_use]
    pub fn find(state: &State, spec: &ServiceSpec) -> Option<Self> {
        let stored = state.service_named(&spec.name).map(|stored| &**stored);
        let refusal = check_sole_writers(state, stored, spec).err()?;
        let volume = state.volumes().named(refusal.volume())?;

        // The node of a removed service reports an empty copy when the last task has ended, and
        // says nothing about a filled one.
        let (node, _) = volume.homes().find(|(node, _)| {
            is_outstanding(state, &volume.name, *node)
                && volume_users(state, &volume.name, *node).any(|task| is_on_node(task))
        })?;
        Some(Self { stack: volume.stack.clone(), name: volume.name.clone(), node })
    }

    /// Whether the report has arrived, or cannot arrive any more.
    #[must_use]
    pub fn is_settled(&self, state: &State) -> bool {
        !is_outstanding(state, &self.name, self.node)
    }
}

fn is_outstanding(state: &State, name: &str, node: NodeId) -> bool {
    let copy = state.volumes().named(name).and_then(|volume| volume.copies.get(&node));
    let Some(copy) = copy else { return false };

    copy.state == CopyState::InUse
        && copy.condition == CopyCondition::Unchecked
        && !is_node_gone(state, node)
}
