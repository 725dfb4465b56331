//! Starts the restore of a volume. A deployer restores the volumes of its stacks, on the nodes that
//! have them.

use crate::Context;
use http::StatusCode;
use std::collections::BTreeSet;
use swarm_access::{
    ClientGroup, Denial, View,
    proofs::{RestoreProof, check_restored_name, requester_of},
};
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit},
    request::ApiRequest,
    resolve,
    status::{ApiResult, json},
};
use swarm_data::{
    backups::{awaited_managers, target_owner},
    volumes::{
        VolumeError, global_copies::list_global_tasks, global_uses, has_backup_name, move_status,
        volume_uses, warn_of_cut_off_node,
    },
};
use swarm_planner::{
    orchestrator::predict_file_losses,
    volume_moves::{
        RestoreRequest, StartedRestore, list_missing_data, plan_node_restore, start_restore,
    },
};
use swarm_protocol::volumes::{check_name, replaced_volume_name};
use swarm_state::{BackupSource, DataLocation, RestoreKind, State, VolumeMove};
use swarm_types::{
    Timestamp, backups::recovery::RecoveryStatus, claims::is_bind_path, volumes::StartedVolumeMove,
};

pub(crate) async fn start(context: &Context, request: &ApiRequest) -> ApiResult {
    let volume = request.target.as_str();
    let optional = |name| Some(request.query.get(name)).filter(|value| !value.is_empty());
    let at = optional("at")
        .map(Timestamp::parse)
        .transpose()
        .map_err(|_| ApiError::VolumeParameter("at"))?;
    let beside = optional("as");
    if let Some(name) = beside {
        check_name(name)?;
    }

    let plan_write = |view: &View| {
        let state = &view.state;
        if list_visible_backups(view, volume).is_empty() {
            return Err(VolumeError::NoBackup(volume.to_owned()).into());
        }
        require_own_name(view, volume, beside.unwrap_or(volume))?;

        let target =
            optional("node").map(|node| resolve::node(view, node)).transpose()?.map(|node| &**node);
        let requester = requester_of(&view.principal);
        let restore = RestoreRequest {
            volume,
            from: request.query.get("from"),
            target,
            at,
            beside,
            requester: Some(&requester),
        };
        let started = start_restore(state, restore, crate::now(), &mut rand::random::<[u8; 16]>)?;
        require_rights(view, &started)?;

        let response = describe_start(view, &started);
        let status = &response.status;
        let taken_at = status.restore.map(|restore| restore.taken_at).unwrap_or_default();
        let detail = format!(
            "{} on {} from the backup of {volume} at {taken_at}",
            status.volumes.join(", "),
            status.target
        );
        Ok(WritePlan { detail, ..WritePlan::new(started.changes, response) })
    };

    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

pub(crate) fn plan_for_node(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    match request.query.get("from") {
        "" => Err(VolumeError::NoNode.into()),
        node => json(StatusCode::OK, &plan_node_restore(&view.state, node)?),
    }
}

pub(crate) fn inspect_recovery(_: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    let state = &view.state;
    let awaited_managers = match state.backups().settings() {
        Some(settings) if target_owner(state, settings).is_some() => {
            awaited_managers(state, &settings.ownership)
        }
        // The backups are off, or this is a rehearsal.
        _ => Vec::new(),
    };
    let missing_data = list_missing_data(state, crate::now(), &mut rand::random::<[u8; 16]>);

    json(StatusCode::OK, &RecoveryStatus { awaited_managers, missing_data })
}

/// Only an admin of the cluster sees a move that is no restore.
pub(crate) fn shows_move(view: &View, moving: &VolumeMove) -> bool {
    if view.principal.is_cluster_admin() {
        return true;
    }

    let sources = restored_sources(&view.state, moving);
    !sources.is_empty() && sources.iter().all(|source| shows_source(view, source))
}

fn list_visible_backups<'a>(view: &'a View, volume: &str) -> Vec<&'a DataLocation> {
    let visible = view.state.backups().sources().filter(|source| shows_source(view, source));
    visible
        .filter(|source| has_backup_name(&view.state, source, volume))
        .filter_map(|source| source.location())
        .collect()
}

fn shows_source(view: &View, source: &BackupSource) -> bool {
    if view.principal.is_cluster_admin() {
        return true;
    }

    // Data without a stack belongs to the admins of the cluster.
    source.stack().is_some() && view.principal.rights.covers(source.stack())
}

fn restored_sources<'a>(state: &'a State, moving: &VolumeMove) -> Vec<&'a BackupSource> {
    let sources = state.backups().sources();
    sources
        .filter(|source| {
            moving.snapshots().any(|snapshot| snapshot.repository == source.repository)
        })
        .map(|source| &**source)
        .collect()
}

/// Runs before the plan, whose errors would tell a deployer which names of other stacks exist.
/// `written` gets the files of `volume`.
fn require_own_name(view: &View, volume: &str, written: &str) -> Result<(), Denial> {
    if view.principal.is_cluster_admin() {
        return Ok(());
    }

    let verdicts = list_visible_backups(view, volume)
        .into_iter()
        .map(|location| check_restored_name(&view.state, &location.stack, volume, written));
    // It is enough that the stack of one visible backup may use the name.
    verdicts.reduce(Result::or).unwrap_or(Ok(()))
}

fn require_rights(
    view: &View,
    StartedRestore { volume_move: moving, changes_node, .. }: &StartedRestore,
) -> Result<(), Denial> {
    let state = &view.state;
    if view.principal.is_cluster_admin() {
        return Ok(());
    }

    // The leader proves each pass again. This only refuses early.
    for part in moving.parts() {
        for volume in &part.volumes {
            RestoreProof::new(state, &part, volume)?;
        }
    }

    let refuse = |action: &str| Denial(format!("only an admin of the cluster may {action}"));
    if *changes_node {
        return Err(refuse("restore a volume on another node"));
    }

    // All clients share the limit of moves.
    let has_active_restore = state
        .volumes()
        .active_moves()
        .any(|other| shows_move(view, other) || has_same_group(state, moving, other));
    if has_active_restore {
        return Err(refuse("start a restore while another one runs"));
    }

    Ok(())
}

/// A deployer of the cluster can create many stacks, each with a service account that sees only its
/// own restores.
fn has_same_group(state: &State, moving: &VolumeMove, other: &VolumeMove) -> bool {
    let group_of =
        |source: &BackupSource| ClientGroup::of_stack(state, source.stack().unwrap_or_default());
    let own_groups = Vec::from_iter(restored_sources(state, moving).into_iter().map(group_of));
    restored_sources(state, other).into_iter().any(|source| own_groups.contains(&group_of(source)))
}

fn describe_start(
    view: &View,
    StartedRestore { volume_move: moving, without_backup, partial_service, .. }: &StartedRestore,
) -> StartedVolumeMove {
    let state = &view.state;
    let status = move_status(state, moving, 0);
    let mut uses = volume_uses(state, view.services().into_iter().map(|service| &**service), None);
    let parts = moving.parts();
    let statuses = Vec::from_iter(parts.iter().map(|part| move_status(state, part, 0)));
    uses.retain(|used| {
        statuses.iter().any(|part| part.volumes.contains(&used.volume) && used.node == part.source)
    });

    let mut global_uses = global_uses(state, moving);
    global_uses.retain(|used| {
        state.service_named(&used.service).is_some_and(|service| view.shows_service(service))
    });

    let mut warnings = Vec::from_iter(
        without_backup
            .iter()
            .map(|name| format!("the tasks also use {name}, which has no such backup")),
    );

    if let Some(members) = moving.members() {
        warnings.push(format!("all members of {} stop, and return to the backup", members.service));
    }
    if let Some(service) = partial_service {
        warnings.push(format!(
            "the other replicas of {service} keep their files, and may overwrite the restored ones"
        ));
    }

    for source in restored_sources(state, moving) {
        let Some(snapshot) = source.shrunk_from() else { continue };
        let before = snapshot.time;
        if status.restore.is_some_and(|restore| restore.taken_at > before) {
            warnings.push(format!(
                "{} had lost much of its data before this backup: `--at {before}` takes the last \
                 one before that",
                source.name()
            ));
        }
    }

    warnings.extend(parts.iter().flat_map(|part| warn_of_former_writers(state, part)));
    warnings.extend(parts.iter().flat_map(|part| describe_replaced_files(state, part)));
    warnings.extend(predict_file_losses(state, &uses));
    StartedVolumeMove { status, uses, global_uses, warnings }
}

/// The slots have written on the node of the backup, and on the one where they have started empty.
fn warn_of_former_writers(state: &State, moving: &VolumeMove) -> Vec<String> {
    let Some(restore) = &moving.restore else { return Vec::new() };
    if restore.kind == RestoreKind::Beside {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    for node in BTreeSet::from([restore.origin, moving.source]) {
        // Only a record still has the name of a removed node.
        let mut records = moving.volumes.iter().filter_map(|name| state.volumes().named(name));
        let host = match records.find_map(|record| record.copies.get(&node)) {
            Some(copy) => copy.hostname.clone(),
            None => state.hostname(node),
        };

        match warn_of_cut_off_node(state, node, &host) {
            Some(warning) => warnings.push(warning),
            // A node stays ready for some seconds after it is cut off.
            None if node == moving.source && node != moving.target => warnings.push(format!(
                "if {host} is cut off before its tasks have stopped, the restore continues, and a \
                 database there may still accept writes"
            )),
            None => {}
        }
    }
    warnings
}

fn describe_replaced_files(state: &State, moving: &VolumeMove) -> Vec<String> {
    let mut warnings = Vec::new();
    let replaces_files =
        moving.restore.as_ref().is_some_and(|restore| restore.kind == RestoreKind::Replace);
    for name in &moving.volumes {
        let record = state.volumes().named(name);
        let has_copy = record.is_some_and(|record| record.copies.contains_key(&moving.target));
        let has_global_task = !list_global_tasks(state, name, moving.target).is_empty();
        let may_have_files =
            moving.source == moving.target || is_bind_path(name) || has_copy || has_global_task;
        if replaces_files && may_have_files {
            let replaced = replaced_volume_name(name, moving.attempt);
            warnings.push(format!(
                "if {name} has files on {}, the restore keeps them in {replaced}",
                state.hostname(moving.target)
            ));
        }
    }

    warnings
}
