//! Finds the copies of a global service. Each belongs to its node, and replaces no other.
//!
//! For example, `agent` writes `spool` on n1 and on n2. No record lists its tasks, and the two
//! volumes have only their name in common. So the backup of n2 must not take the place of the files
//! on n1, and an adoption on n2 leaves the copy on n1 current.
//!
//! Invariant: no command makes a copy a kept one while a global task mounts it. A command stops the
//! task of a slot, or waits for its stop, and asks [`require_replaceable`] about the others.

use super::{
    commands::VolumeError,
    global_users::find_global_user,
    mounts::{group_users, mounting_tasks},
    users::UserIndex,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::predicates::{is_live, is_node_gone};
use swarm_state::{CopyState, State, Task};
use swarm_types::NodeId;

pub(crate) use super::global_users::GLOBAL_SLOT;

/// Returns a global service that mounts the name on `node`. `None` also if a service with slots
/// claims that name, because its data has one home.
#[must_use]
pub fn find_global_owner<'a>(state: &'a State, name: &str, node: NodeId) -> Option<&'a str> {
    let owner = find_global_user(state, name, node)?;

    let is_claimed = !UserIndex::new(state).of(name).is_empty();
    if is_claimed { None } else { Some(owner) }
}

/// Returns the tasks of global services that mount the name on `node`, including the ended ones.
#[must_use]
pub fn list_global_tasks<'a>(state: &'a State, name: &str, node: NodeId) -> Vec<&'a Arc<Task>> {
    let mut tasks = mounting_tasks(state, &BTreeSet::from([name.to_owned()]), node);
    tasks.retain(|task| task.slot == GLOBAL_SLOT);
    tasks
}

/// Refuses to make the current copy on `node` a kept one while a global task mounts it. That task
/// would go on with outdated files, and its successor would not start.
///
/// # Errors
/// [`VolumeError::GlobalUser`] names the service.
pub fn require_replaceable(state: &State, name: &str, node: NodeId) -> Result<(), VolumeError> {
    let copy = state.volumes().named(name).and_then(|volume| volume.copies.get(&node));
    let Some(copy) = copy else { return Ok(()) };

    // No task starts on a kept copy, or on one that a restored swarm still lacks.
    let is_usable = copy.state != CopyState::Kept && copy.recovery.is_none();
    if !is_usable || is_node_gone(state, node) {
        return Ok(());
    }

    require_no_global_task(state, &BTreeSet::from([name.to_owned()]), node)
}

/// Refuses a node on which a live task of a global service mounts one of the names, whatever its
/// labels say about that mount.
///
/// # Errors
/// [`VolumeError::GlobalUser`] names the service.
pub fn require_no_global_task(
    state: &State,
    names: &BTreeSet<String>,
    node: NodeId,
) -> Result<(), VolumeError> {
    // Only the claims include the volumes of plugins.
    let users =
        mounting_tasks(state, names, node).into_iter().chain(group_users(state, names, node));
    let live = users.filter(|task| task.slot == GLOBAL_SLOT && is_live(task));

    // The constraints of a primary also place its sidecars.
    let user = live.min_by_key(|task| task.primary().is_some());
    match user.and_then(|task| state.spec(task.spec)) {
        Some(spec) => Err(VolumeError::GlobalUser {
            service: spec.service_name.clone(),
            node: state.hostname(node),
        }),
        None => Ok(()),
    }
}
