//! Finds the global service that a copy belongs to, also if a service with slots shares its name.
//!
//! For example, `agent` writes `spool` on each node, and a new `db` mounts that name too. The search
//! for `db.1` records all copies, but those on which it never runs stay the data of `agent`.

use super::mounts::{slot_data, slot_mounts};
use swarm_state::{State, Volume};
use swarm_types::NodeId;

/// The slot of every task of a global service. Its node tells it from the others.
pub(crate) const GLOBAL_SLOT: u64 = 0;

/// Returns a global service that mounts the name on `node`, even if a constraint keeps it off that
/// node.
pub(super) fn find_global_user<'a>(state: &'a State, name: &str, node: NodeId) -> Option<&'a str> {
    let user = state.services().find(|service| {
        let template = service.current.template;
        if !service.current.spec.mode.is_global() {
            return false;
        }

        // Only the claims include the volumes of plugins.
        slot_mounts(state, template, GLOBAL_SLOT, Some(node)).iter().any(|mount| mount.name == name)
            || slot_data(state, template, GLOBAL_SLOT).contains(name)
    })?;
    Some(user.current.spec.name.as_str())
}

/// Returns the global service whose own data the copy on `node` is, because no other service has
/// used it. The copy of a removed node, and one that a restored swarm lacks, belongs to none.
pub(super) fn find_sole_global_user<'a>(
    state: &'a State,
    volume: &Volume,
    node: NodeId,
) -> Option<&'a str> {
    let copy = volume.copies.get(&node)?;
    if state.node(node).is_none() || copy.recovery.is_some() {
        return None;
    }

    let only_global = copy.slots.keys().all(|name| {
        state.service_named(name).is_some_and(|service| service.current.spec.mode.is_global())
    });
    if !only_global || copy.left_by.is_some() {
        return None;
    }

    find_global_user(state, &volume.name, node)
}
