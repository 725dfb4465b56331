//! Restores all members of a service in one move.
//!
//! For example, a table was dropped in `db`. If only `db.2` got the backup, it would copy the drop
//! from the primary again. So all members stop, and none starts until each has its files.

use super::{
    restore_group::RestoreGroup,
    restores::{RestoreDraft, RestoreRequest, StartedRestore},
};
use std::collections::BTreeSet;
use swarm_data::volumes::{commands::VolumeError, members::MemberVolume};
use swarm_specs::predicates::is_node_gone;
use swarm_state::{DataLocation, MemberRestore, RestoreKind};
use swarm_types::{IdSource, Timestamp};

/// Returns the volume of members that a restore of `origin` replaces. The request may name a volume
/// that is only written with it, such as that of a sidecar.
pub(super) fn find_member_volume<'a>(
    group: RestoreGroup<'a>,
    origin: &DataLocation,
) -> Option<MemberVolume<'a>> {
    if let Some(volume) = MemberVolume::of_location(group.state, origin) {
        return Some(volume);
    }

    let related = group.written_with(&origin.name);
    let sources = related.iter().filter_map(|name| group.backup(name));
    sources
        .filter(|source| !source.is_retired)
        .find_map(|source| MemberVolume::of_location(group.state, source.location()?))
}

pub(super) fn selects_all_members(volume: MemberVolume<'_>, request: RestoreRequest<'_>) -> bool {
    let copies = volume.copies();
    if copies.iter().all(|copy| volume.is_former(copy)) {
        // The operator has given up all copies. One member gets the backup.
        return false;
    }

    // A node, or a name such as `shard-2`, selects one shard.
    let names_one_member =
        !request.from.is_empty() || copies.iter().any(|copy| copy.name != request.volume);
    volume.is_replicated() || !names_one_member
}

/// Requires [`selects_all_members`].
pub(super) fn plan_member_restore(
    volume: MemberVolume<'_>,
    request: RestoreRequest<'_>,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<StartedRestore, VolumeError> {
    let state = volume.state;
    let service = volume.service.current.spec.name.clone();
    let mut copies = Vec::from_iter(volume.copies());
    if request.target.is_some() && copies.len() > 1 {
        return Err(VolumeError::OneNodeForMembers(service));
    }

    // A part avoids only the targets of earlier parts, so the members that keep their node go first.
    copies.sort_by_key(|copy| is_node_gone(state, copy.node));

    let mut draft = RestoreDraft::new(state, RestoreKind::Replace);
    let mut slots = BTreeSet::new();
    for copy in &copies {
        if volume.is_former(copy) && !copy.may_have_data(state) {
            continue;
        }

        let group = RestoreGroup { state, origin: copy.node, home: copy.node };
        match draft.add_part(group, RestoreRequest { volume: &copy.name, ..request }) {
            Ok(()) => {
                slots.insert(copy.slot);
            }
            // The cluster works without a slot that scaling has removed.
            Err(_) if volume.is_former(copy) => {}
            Err(error @ (VolumeError::Moving(_) | VolumeError::Restoring(_))) => return Err(error),
            Err(error @ VolumeError::NoEarlierBackup(_)) if volume.is_replicated() => {
                return Err(error);
            }
            Err(cause) => {
                let node = match copy.record(state) {
                    Some(record) => record.hostname.clone(),
                    None => state.hostname(copy.node),
                };
                let volume = copy.name.clone();
                return Err(VolumeError::Member { volume, node, cause: Box::new(cause) });
            }
        }
    }

    let members = MemberRestore { service, slots, other_parts: Vec::new() };
    draft.start(Some(members), request.requester, now, ids)
}

/// Returns a service of which the restore replaces one copy, and leaves others. A removed service
/// counts, because it may have had members.
pub(super) fn find_partial_service(
    group: RestoreGroup<'_>,
    origin: &DataLocation,
) -> Option<String> {
    if let Some(volume) = find_member_volume(group, origin) {
        let has_siblings = volume.copies().len() > 1;
        return if has_siblings { Some(volume.service.current.spec.name.clone()) } else { None };
    }

    let record = group.state.volumes().named(&origin.name)?;
    let others = record.homes().filter(|(node, _)| *node != group.home);
    others
        .flat_map(|(_, copy)| copy.slots.keys())
        .find(|name| origin.slots.contains_key(*name) && group.state.service_named(name).is_none())
        .cloned()
}
