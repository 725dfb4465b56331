//! Proves the passes of a move and of a restore.
//!
//! For example, an admin has given the stack `shop` a volume `shop_files` with `o: bind`. Its name
//! lets a deployer start a restore. The proof says that the name must stand for a plain volume, so
//! the node neither replaces the host's directory nor hands out its backup.

use super::{
    mounts::{MountProof, Reading, Undoing, Writing, has_grant, scope_of_authors},
    refusal::ProofRefusal,
    requester::current_principal,
};
use crate::{Denial, Principal, StackNames, View, grants::Field};
use std::collections::BTreeSet;
use swarm_data::{
    backups::SpecAuthor,
    volumes::{mounting_tasks, resolve_bound_volume},
};
use swarm_state::{DataLocation, Requester, RestoreKind, State, VolumeMove, VolumeRestore};
use swarm_types::{
    NodeId, Role, VolumeOptions,
    access::{GrantKind, MountScope, Right},
    claims::{Storage, bound_device, is_bind_path},
};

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
            return Err(ProofRefusal::NotMoved(volume.to_owned()).into());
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
    bound_volume: Option<VolumeOptions>,
}

impl RestoreProof {
    /// `volume` is one of those that get files.
    pub fn new(state: &State, moving: &VolumeMove, volume: &str) -> Result<Self, Denial> {
        let restore = moving
            .restore
            .as_ref()
            .ok_or_else(|| ProofRefusal::UnknownBackup(volume.to_owned()))?;
        let prove = |scope, origin_scope| Self {
            bound_volume: match scope {
                MountScope::Any => find_bound_volume(state, restore, volume, moving.target),
                _ => None,
            },
            destination: MountProof::new(volume, moving.target, scope),
            origin_scope,
        };

        match find_authority(state, restore)? {
            RestoreAuthority::Admin => Ok(prove(MountScope::Any, MountScope::Any)),
            RestoreAuthority::SpecAuthors => {
                let origin = find_origin(state, restore, volume)?;
                Ok(prove(recovery_scope(state, origin)?, MountScope::Any))
            }
            RestoreAuthority::Client(principal) => {
                let DataLocation { name: saved, stack, .. } = find_origin(state, restore, volume)?;
                check_restoring_client(&View { state: state.clone(), principal }, moving, stack)?;
                check_restored_name(state, stack, saved, volume)?;

                let scope = own_volume_scope(state, stack, volume);
                Ok(prove(scope, own_volume_scope(state, stack, saved)))
            }
        }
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

    /// Returns the options of a volume whose mount binds a path of the host.
    #[must_use]
    pub fn bound_volume(&self) -> Option<&VolumeOptions> {
        self.bound_volume.as_ref()
    }

    /// Returns the path of the host that gets the files, if a spec names one.
    #[must_use]
    pub fn host_path(&self) -> Option<&str> {
        let name = self.destination.name();
        if is_bind_path(name) { Some(name) } else { path_of(self.bound_volume.as_ref()?) }
    }
}

/// The options make root write to a path. So they come from a spec whose author may choose them
/// now, and never from the snapshot, which a worker has written.
fn find_bound_volume(
    state: &State,
    restore: &VolumeRestore,
    volume: &str,
    target: NodeId,
) -> Option<VolumeOptions> {
    let origin = find_origin(state, restore, volume).ok()?;
    let primaries = origin.slots.keys().filter_map(|name| state.service_named(name));
    let users =
        primaries.flat_map(|primary| state.sidecars_of(&primary.current.spec).chain([primary]));

    let trusted = users.filter(|service| match SpecAuthor::of(state, &service.current) {
        SpecAuthor::Admin => true,
        SpecAuthor::Deployer { stack, .. } => {
            has_grant(state, &stack, GrantKind::Field, Field::VOLUME_DRIVER.name)
        }
    });

    // A job and a global service list no slot.
    let slot = origin.slots.values().flatten().next().copied();
    for service in trusted {
        let spec = &service.current.spec;
        let slot = slot.unwrap_or(u64::from(!spec.mode.is_global()));

        let mounts = spec.task_template.container_spec.iter().flat_map(|own| &own.mounts);
        for mount in mounts.filter(|mount| Storage::of(mount) == Some(Storage::Volume)) {
            if let Some((name, options)) = resolve_bound_volume(state, service, mount, slot, target)
                && name == volume
            {
                return Some(options);
            }
        }
    }

    None
}

fn path_of(options: &VolumeOptions) -> Option<&str> {
    bound_device(&options.driver_config.as_ref()?.options)
}

/// Whose rights a restore has.
enum RestoreAuthority {
    Admin,
    /// The authors of the services that use the data.
    SpecAuthors,
    /// A client that is no admin of the cluster.
    Client(Principal),
}

fn find_authority(
    state: &State,
    restore: &VolumeRestore,
) -> Result<RestoreAuthority, ProofRefusal> {
    // The leader brings the data back after `swarm restore`.
    if restore.kind == RestoreKind::Recovery {
        return Ok(RestoreAuthority::SpecAuthors);
    }

    match &restore.requester {
        Requester::Cluster => Ok(RestoreAuthority::Admin),
        // A deployer has run `swarm volume restore`, and may have lost rights since.
        Requester::Limited { client, rights } => {
            current_principal(state, client, rights).map(RestoreAuthority::Client)
        }
    }
}

/// `stack` owns the backup.
fn check_restoring_client(view: &View, moving: &VolumeMove, stack: &str) -> Result<(), Denial> {
    view.principal.require(Right::Deploy)?;

    // The restore stops every task that mounts one of its volumes.
    let users = mounting_tasks(&view.state, &moving.volumes, moving.target);
    let stops_other_stack = users.iter().any(|task| !view.shows_task(task));
    let owns_backup = view.principal.rights.covers(Some(stack));
    if !owns_backup || stops_other_stack {
        return Err(ProofRefusal::RestoresOtherStack.into());
    }

    // The node may have been promoted since the backup. A stack must not fill a manager's disk.
    let state = &view.state;
    let is_on_manager = state.node(moving.target).is_some_and(|node| node.role == Role::Manager);
    let is_restricted = state.access().policy(stack).is_some_and(|policy| policy.restricted);
    if is_on_manager && is_restricted && !has_grant(state, stack, GrantKind::Managers, "") {
        return Err(ProofRefusal::RestoresOnManager(stack.to_owned()).into());
    }

    Ok(())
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

    Err(ProofRefusal::RestoresForeignName.into())
}

fn find_origin<'a>(
    state: &'a State,
    restore: &VolumeRestore,
    volume: &str,
) -> Result<&'a DataLocation, ProofRefusal> {
    let unknown = || ProofRefusal::UnknownBackup(volume.to_owned());
    let snapshot = restore.snapshots.get(volume).ok_or_else(unknown)?;

    let source = state.backups().sources().find(|source| source.repository == snapshot.repository);
    source.and_then(|source| source.location()).ok_or_else(unknown)
}

/// The leader brings the data back for the services that use it, so it has the rights of their
/// authors.
fn recovery_scope(state: &State, origin: &DataLocation) -> Result<MountScope, ProofRefusal> {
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
