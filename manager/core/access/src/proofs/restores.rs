//! Proves the passes of a move and of a restore.
//!
//! For example, an admin has given the stack `shop` a volume `shop_files` with `o: bind`. Its name
//! lets a deployer start a restore. The proof says that the name must stand for a plain volume, so
//! the node neither replaces the host's directory nor hands out its backup.

use super::{
    mounts::{MountProof, Reading, Undoing, Writing, has_grant, scope_of_authors},
    requester::current_principal,
};
use crate::{Denial, Principal, StackNames, View};
use std::collections::BTreeSet;
use swarm_planner::{backups::SpecAuthor, mounting_tasks};
use swarm_state::{DataLocation, Requester, RestoreKind, State, VolumeMove, VolumeRestore};
use swarm_types::access::{GrantKind, MountScope, Right};

/// Allows to copy one volume of a move. Only an admin of the cluster starts a move, also for a
/// drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveProof {
    source: MountProof<Reading>,
    target: MountProof<Writing>,
}

impl MoveProof {
    /// Refuses a restore, which other clients may have started.
    pub fn new(moving: &VolumeMove, volume: &str) -> Result<Self, Denial> {
        if moving.restore.is_some() || !moving.volumes.contains(volume) {
            return Err(Denial(format!("no admin of the cluster moves volume {volume}")));
        }

        Ok(Self {
            source: MountProof::new(volume, moving.source, MountScope::PlainVolume),
            target: MountProof::new(volume, moving.target, MountScope::PlainVolume),
        })
    }

    #[must_use]
    pub fn source(&self) -> &MountProof<Reading> {
        &self.source
    }

    #[must_use]
    pub fn target(&self) -> &MountProof<Writing> {
        &self.target
    }
}

impl MountProof<Undoing> {
    /// Returns one proof for each volume. It needs no rights, so the tasks get their files back
    /// after a revocation too.
    #[must_use]
    pub fn for_undo(moving: &VolumeMove) -> Vec<Self> {
        moving
            .volumes
            .iter()
            .map(|volume| Self::new(volume, moving.target, MountScope::Any))
            .collect()
    }
}

/// Allows to write one snapshot to a volume or a bind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreProof {
    destination: MountProof<Writing>,
    origin_scope: MountScope,
}

impl RestoreProof {
    /// `volume` is one of those that get files.
    pub fn new(state: &State, moving: &VolumeMove, volume: &str) -> Result<Self, Denial> {
        let unknown = || Denial(format!("the cluster has no record of the backup for {volume}"));
        let restore = moving.restore.as_ref().ok_or_else(unknown)?;
        let origin = || find_origin(state, restore, volume).ok_or_else(unknown);
        let prove = |scope, origin_scope| Self {
            destination: MountProof::new(volume, moving.target, scope),
            origin_scope,
        };

        let principal = match &restore.requester {
            _ if restore.kind == RestoreKind::Recovery => {
                return Ok(prove(recovery_scope(state, origin()?)?, MountScope::Any));
            }
            Requester::Cluster => return Ok(prove(MountScope::Any, MountScope::Any)),
            Requester::Limited { client, rights } => current_principal(state, client, rights)?,
            // A deployer may have started it, if the stack has one.
            Requester::Unrecorded => match state.access().policy(&origin()?.stack) {
                Some(policy) if policy.restricted => Principal::deployer("(unknown)", &policy.name),
                _ => return Ok(prove(MountScope::Any, MountScope::Any)),
            },
        };

        let DataLocation { name: saved, stack, .. } = origin()?;
        let view = View { state: state.clone(), principal };
        view.principal.require(Right::Deploy)?;

        // The restore stops every task that mounts one of its volumes.
        let users = mounting_tasks(state, &moving.volumes, moving.target);
        if !view.principal.rights.covers(Some(stack))
            || users.iter().any(|task| !view.shows_task(task))
        {
            return Err(Denial(
                "only an admin of the cluster may restore data that another stack uses".to_owned(),
            ));
        }
        check_restored_name(state, stack, saved, volume)?;

        Ok(prove(own_volume_scope(state, stack, volume), own_volume_scope(state, stack, saved)))
    }

    #[must_use]
    pub fn destination(&self) -> &MountProof<Writing> {
        &self.destination
    }

    /// Returns what the data must have been when the snapshot was taken.
    #[must_use]
    pub fn origin_scope(&self) -> &MountScope {
        &self.origin_scope
    }
}

/// A grant lets a stack mount a path or a foreign volume, but not replace it. `written` gets the
/// files of `saved`.
pub fn check_restored_name(
    state: &State,
    stack: &str,
    saved: &str,
    written: &str,
) -> Result<(), Denial> {
    let names = StackNames::new(state, stack);
    if !stack.is_empty() && names.owns(saved) && names.owns(written) {
        return Ok(());
    }

    let reason = "only an admin of the cluster may restore a bind, or a volume whose name does not \
                  start with that of its stack";
    Err(Denial(reason.to_owned()))
}

fn find_origin<'a>(
    state: &'a State,
    restore: &VolumeRestore,
    volume: &str,
) -> Option<&'a DataLocation> {
    let snapshot = restore.snapshots.get(volume)?;
    state.backups().sources().find(|source| source.repository == snapshot.repository)?.location()
}

/// The leader brings the data back for the services that use it, so it has the rights of their
/// authors.
fn recovery_scope(state: &State, origin: &DataLocation) -> Result<MountScope, Denial> {
    let mut authors = BTreeSet::new();
    for primary in origin.slots.keys().filter_map(|name| state.service_named(name)) {
        let services = state.sidecars_of(&primary.current.spec).chain([primary]);
        authors.extend(services.map(|service| SpecAuthor::of(state, &service.current)));
    }

    // Only the admin who has restored the cluster asks for data whose services the backup does not
    // name.
    if authors.is_empty() {
        Ok(MountScope::Any)
    } else {
        scope_of_authors(state, &authors, &origin.name)
    }
}

/// A grant gives the stack a volume with its prefix that lacks its label. No grant lets it replace
/// a directory of the host.
fn own_volume_scope(state: &State, stack: &str, name: &str) -> MountScope {
    if has_grant(state, stack, GrantKind::Volume, name) {
        MountScope::PlainVolume
    } else {
        MountScope::OwnVolume { stack: stack.to_owned() }
    }
}
