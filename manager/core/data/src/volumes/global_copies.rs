//! Finds the copies of a global service. Each belongs to its node, and replaces no other.
//!
//! For example, `agent` writes `spool` on n1 and on n2. No record lists its tasks, and the two
//! volumes have only their name in common. So the backup of n2 must not take the place of the files
//! on n1, and an adoption on n2 leaves the copy on n1 current.

use super::{
    mounts::{mounting_tasks, slot_mounts},
    users::UserIndex,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::{State, Task};
use swarm_types::NodeId;

/// The slot of every task of a global service. Its node tells it from the others.
pub(crate) const GLOBAL_SLOT: u64 = 0;

/// Returns a global service that mounts the name on `node`. `None` also if a service with slots
/// claims that name, because its data has one home.
#[must_use]
pub fn find_global_owner<'a>(state: &'a State, name: &str, node: NodeId) -> Option<&'a str> {
    let owner = state.services().find(|service| {
        service.current.spec.mode.is_global()
            && slot_mounts(state, service.current.template, GLOBAL_SLOT, Some(node))
                .iter()
                .any(|mount| mount.name == name)
    })?;

    let is_claimed = !UserIndex::new(state).of(name).is_empty();
    if is_claimed { None } else { Some(owner.current.spec.name.as_str()) }
}

/// Returns the tasks of global services that mount the name on `node`, including the ended ones.
#[must_use]
pub fn list_global_tasks<'a>(state: &'a State, name: &str, node: NodeId) -> Vec<&'a Arc<Task>> {
    let mut tasks = mounting_tasks(state, &BTreeSet::from([name.to_owned()]), node);
    tasks.retain(|task| task.slot == GLOBAL_SLOT);
    tasks
}
