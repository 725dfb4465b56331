//! Converts the restores of release 0.2, which name neither their client nor the replaced copy.

use crate::{
    CopyReplacement, CopyState, LimitedClient, Object, ReplacingData, Requester, RestoreKind,
    RestoredSnapshot, State, VolumeMove, VolumeRestore,
};
use std::sync::Arc;
use swarm_types::{access::Rights, claims::CopyCondition, volumes::MovePhase};

/// Returns a client without rights. Its restore is refused and undone, like that of a removed user.
pub(crate) fn unknown_requester() -> Requester {
    let client = LimitedClient::User("(unknown)".to_owned());
    Requester::Limited { client, rights: Rights::default() }
}

pub(super) fn convert(state: &mut State) {
    let moves = state.volumes().moves().filter(|moving| moving.restore.is_some());
    for moving in Vec::from_iter(moves.cloned()) {
        let Some(restore) = &moving.restore else { continue };

        if restore.requester == unknown_requester() && is_of_cluster(state, restore) {
            let restore = VolumeRestore { requester: Requester::Cluster, ..restore.clone() };
            let converted = VolumeMove { restore: Some(restore), ..VolumeMove::clone(&moving) };
            state.put(Object::VolumeMove(Arc::new(converted)));
        }

        if moving.phase == MovePhase::Completed {
            for (name, snapshot) in &restore.snapshots {
                mark_replaced_copy(state, &moving, name, snapshot);
            }
        }
    }
}

fn is_of_cluster(state: &State, restore: &VolumeRestore) -> bool {
    // Only the leader starts a recovery. Release 0.3 names no client for it either.
    if restore.kind == RestoreKind::Recovery {
        return true;
    }

    // A deployer can restore only the backups of a restricted stack.
    restore.snapshots.values().all(|snapshot| {
        let mut sources = state.backups().sources();
        let source = sources.find(|source| source.repository == snapshot.repository);
        match source.and_then(|source| source.location()) {
            Some(origin) => state.access().policy(&origin.stack).is_none_or(|own| !own.restricted),
            None => false,
        }
    })
}

/// The copy has the writes since the snapshot, and only its mark keeps a prune from deleting it.
fn mark_replaced_copy(
    state: &mut State,
    moving: &VolumeMove,
    name: &str,
    snapshot: &RestoredSnapshot,
) {
    let Some(volume) = state.volumes().named(name) else { return };
    let Some(copy) = volume.copies.get(&moving.source) else { return };
    let is_unmarked = copy.state == CopyState::Kept && copy.replacement.is_none();
    let has_replaced_files =
        copy.condition != CopyCondition::Lost && copy.recorded_at < moving.started_at;
    if !is_unmarked || !has_replaced_files {
        return;
    }

    let mut marked = copy.clone();
    marked.replacement = Some(CopyReplacement {
        at: moving.phase_since,
        by: ReplacingData::Backup(snapshot.taken_at),
        successor: Some(moving.target),
        is_settled: false,
    });

    let mut volume = Arc::clone(volume);
    Arc::make_mut(&mut volume).copies.insert(moving.source, marked);
    state.put(Object::Volume(volume));
}
