//! Takes a home back to the host on which the operator adopts its former data.
//!
//! For example, a restore has moved `./data`, `./uploads` and the home of a project from n1 to n2.
//! n1 returns with newer files. The operator adopts both paths there, and the second command ties
//! the project to n1 again.
//!
//! Invariant: the tie stays while its node has data that one of its services claims. Only the
//! operator chooses between two copies of such data.

use super::{
    home_records::{HomeRecords, list_named_nodes, list_revisions},
    hostname_ties::resolve_tie,
    ties::ProjectTie,
};
use std::collections::BTreeSet;
use swarm_data::{
    backups::follow_data,
    volumes::{
        commands::transfer_slots, global_copies::require_replaceable, mounts::slot_data,
        records::VolumeRecords, replaced_copies::record_replacement,
    },
};
use swarm_specs::SpecConstraints;
use swarm_state::{Change, CopyState, Node, Object, ReplacingData, State, VolumeCopy};
use swarm_types::{NodeId, Timestamp, claims::is_bind_path};

/// Completes `adoption`, the changes with which `target` adopts the data `name`. Returns a warning
/// for each project that stays, with the adoptions that it still needs.
#[must_use]
pub fn add_tie_return(
    state: &State,
    name: &str,
    target: &Node,
    adoption: &mut Vec<Change>,
    now: Timestamp,
) -> Vec<String> {
    let mut homes = HomeRecords::new(state);
    let mut warnings = Vec::new();
    for tie in ProjectTie::list(state) {
        let mut staying = list_claimed_data(state, tie);
        let uses_adopted_data = staying.remove(name);
        if !uses_adopted_data || !replaces_copy(adoption, name, tie.node) {
            continue;
        }
        // A host that never had the project may lack its other paths and its devices. A deployment
        // checks those.
        if !is_return(state, tie, name, target.id()) {
            continue;
        }
        if !staying.is_empty() {
            warnings.push(describe_staying_tie(state, tie, &staying, target));
            continue;
        }

        tie.move_home(state, &mut homes, target.id());
        adoption.extend(return_unclaimed_binds(state, tie, name, target, now));
    }

    return_hostname_homes(state, name, target, adoption, &mut homes);
    adoption.extend(homes.change());
    warnings
}

/// Puts `target` back into each home whose tie names it, in place of the node that gives up the
/// last data of the service.
fn return_hostname_homes<'a>(
    state: &'a State,
    name: &str,
    target: &Node,
    adoption: &[Change],
    homes: &mut HomeRecords<'a>,
) {
    let Some(adopted) = state.volumes().named(name) else { return };
    let replaced = adopted.homes().filter(|(node, _)| replaces_copy(adoption, name, *node));
    let replaced = Vec::from_iter(replaced);
    let target_host = target.api.description.hostname.to_lowercase();

    for own in list_revisions(state) {
        let mut left_hosts = BTreeSet::new();
        for (node, copy) in &replaced {
            if copy.slots.contains_key(own.service) && !has_other_data(state, own, *node, name) {
                left_hosts.insert(copy.hostname.to_lowercase());
            }
        }
        if left_hosts.is_empty() {
            continue;
        }

        for text in own.texts {
            let Some(mut hosts) = resolve_tie(state, own, text) else { continue };
            let named = list_named_nodes(text);
            if named.contains(&target_host) && hosts.insert(target_host.clone()) {
                hosts.retain(|host| named.contains(host) || !left_hosts.contains(host));
                homes.set(own, text, hosts);
            }
        }
    }
}

fn has_other_data(state: &State, own: SpecConstraints<'_>, node: NodeId, adopted: &str) -> bool {
    let others = state.volumes().iter().filter(|volume| volume.name != adopted);
    let mut copies = others.flat_map(|volume| volume.homes());
    copies.any(|(holder, copy)| holder == node && copy.slots.contains_key(own.service))
}

fn is_return(state: &State, tie: ProjectTie<'_>, name: &str, target: NodeId) -> bool {
    let Some(adopted) = state.volumes().named(name) else { return false };
    if adopted.state_on(target) == Some(CopyState::Kept) {
        return true;
    }

    // A bind that no task had used before the restore has no record on the former host. The restore
    // has pinned it, and the operator may adopt it after the other data.
    let mut others =
        tie.list_data(state).into_iter().filter_map(|name| state.volumes().named(&name));
    let has_begun = others.any(|other| {
        other.state_on(tie.node) == Some(CopyState::Kept)
            && other.state_on(target) == Some(CopyState::InUse)
    });
    adopted.is_pinned && has_begun
}

/// With `--from` or `--slot`, the copy on `node` may stay current.
fn replaces_copy(adoption: &[Change], name: &str, node: NodeId) -> bool {
    adoption.iter().any(|change| match change {
        Change::Put { object: Object::Volume(volume), .. } => {
            volume.name == name && volume.state_on(node) == Some(CopyState::Kept)
        }
        _ => false,
    })
}

/// Lists only the data that is current on the node of the tie.
fn list_claimed_data(state: &State, tie: ProjectTie<'_>) -> BTreeSet<String> {
    let models = tie.model_tasks(state);
    let claimed = models.iter().flat_map(|model| slot_data(state, model.spec, model.slot));
    claimed.filter(|name| find_current_copy(state, tie, name).is_some()).collect()
}

fn find_current_copy<'a>(
    state: &'a State,
    tie: ProjectTie<'_>,
    name: &str,
) -> Option<&'a VolumeCopy> {
    let (_, copy) = state.volumes().named(name)?.homes().find(|(node, _)| *node == tie.node)?;
    Some(copy)
}

/// The restore has given each read-only bind a record, which would keep its service on that node.
fn return_unclaimed_binds(
    state: &State,
    tie: ProjectTie<'_>,
    adopted: &str,
    target: &Node,
    now: Timestamp,
) -> Vec<Change> {
    let mut records = VolumeRecords::new(state);
    let mut changes = Vec::new();

    for path in tie.list_data(state).iter().filter(|name| is_bind_path(name) && *name != adopted) {
        let Some(copy) = find_current_copy(state, tie, path) else { continue };

        let mut users = copy.slots.keys().filter_map(|service| state.service_named(service));
        let has_other_user = users.any(|service| !tie.holds(state, &service.current.spec));
        let is_being_restored = records.get(path).is_some_and(|volume| volume.move_id.is_some());
        let has_global_user = require_replaceable(state, path, tie.node).is_err();
        if has_other_user || has_global_user || is_being_restored {
            continue;
        }

        // The operator may have edited the files since the restore, so they are a newer copy.
        let volume = records.edit(path);
        let successor = Some(target.id());
        record_replacement(state, volume, tie.node, ReplacingData::OtherFiles, successor, now);
        transfer_slots(volume, &[tie.node], target, now);
        changes.extend(follow_data(state, path, tie.node, target.id()));
    }

    changes.extend(records.changes());
    changes
}

fn describe_staying_tie(
    state: &State,
    tie: ProjectTie<'_>,
    staying: &BTreeSet<String>,
    target: &Node,
) -> String {
    let host = &target.api.description.hostname;
    let commands =
        Vec::from_iter(staying.iter().map(|name| format!("`swarm volume adopt {name} {host}`")));

    format!(
        "stack {} stays tied to {}, so its tasks cannot start on this copy until its other data \
         follows: run {}",
        tie.stack,
        state.hostname(tie.node),
        commands.join(", ")
    )
}
