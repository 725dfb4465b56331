//! Removes the copy of a volume from a node, and records an imported one.

use crate::{Context, node_access::streams};
use http::StatusCode;
use std::sync::Arc;
use swarm_access::{View, proofs::MountProof};
use swarm_admission::{
    ApiError, audit,
    commit::{WritePlan, commit, linearizable_state},
    request::ApiRequest,
    resolve,
    status::{ApiResult, empty},
};
use swarm_data::volumes::{record_replacement, volume_users, volume_uses};
use swarm_nodes::streams::volumes::{ProvenRequest, VolumeStream, list_volumes};
use swarm_protocol::{
    Subject,
    volumes::{VolumeError, check_name},
};
use swarm_state::{Change, CopyState, Node, Object, ReplacingData, State, Volume, VolumeCopy};
use swarm_types::access::AuditRecord;

/// The record changes last, so a repetition completes an interrupted request.
pub(crate) async fn remove(context: &Context, request: &ApiRequest) -> ApiResult {
    let name = &request.target;
    let view = request.authorize(linearizable_state(&context.store).await?)?;
    let node = requested_node(&view, request)?;
    let detail = format!("on node {}", node.api.description.hostname);

    check_name(name)?;
    let proof = MountProof::for_admin(&view, name, node.id())?;
    require_unused(&view.state, name, node)?;
    require_not_awaited(&view.state, name, node)?;
    require_not_newer(&view.state, name, node)?;

    let find_record = |state: &State| {
        state.volumes().named(name).filter(|record| record.copies.contains_key(&node.id())).cloned()
    };
    // Without a record, only the node knows whether the volume exists.
    if find_record(&view.state).is_none() {
        let volumes = list_volumes(streams(context)?, node.id(), "", false).await?;
        if !request.query.lenient_flag("force") && volumes.iter().all(|volume| volume.name != *name)
        {
            return Err(ApiError::NoSuchVolume(format!("{name} {detail}")));
        }
    }

    // The audit log has the request before the node deletes a file.
    commit(&context.committer, request, |view| {
        Ok(plan_audit_record(&view.state, request, &detail))
    })
    .await?;
    VolumeStream::open(streams(context)?, ProvenRequest::remove(&proof))
        .await?
        .reader
        .wait_for_success()
        .await?;

    let plan = |view: &View| {
        require_unused(&view.state, name, node)?;

        let change = find_record(&view.state).map(|mut record| {
            Arc::make_mut(&mut record).copies.remove(&node.id());
            if record.copies.is_empty() {
                Change::delete(&Object::Volume(record))
            } else {
                Change::update(Object::Volume(record))
            }
        });
        Ok(WritePlan {
            detail: detail.clone(),
            ..WritePlan::new(Vec::from_iter(change), empty(StatusCode::NO_CONTENT))
        })
    };
    commit(&context.committer, request, plan).await
}

fn require_unused(state: &State, name: &str, node: &Node) -> Result<(), VolumeError> {
    require_not_moving(state, name)?;

    let task = volume_users(state, name, node.id()).find(|task| !task.status.state.is_terminal());
    match task.and_then(|task| state.spec(task.spec)) {
        Some(spec) => Err(VolumeError::Refused(format!(
            "service {} uses volume {name} on node {}",
            spec.service_name, node.api.description.hostname
        ))),
        None => Ok(()),
    }
}

/// A slot that waits for the node would start on an empty volume at once, and so would the next run
/// of a schedule.
fn require_not_awaited(state: &State, name: &str, node: &Node) -> Result<(), VolumeError> {
    let uses = volume_uses(state, state.services().map(|service| &**service), Some(node.id()));
    let is_scheduled = |service: &str| {
        state.service_named(service).is_some_and(|service| service.schedule.is_some())
    };
    let Some(used) = uses
        .iter()
        .find(|used| used.volume == name && (used.sticky || is_scheduled(&used.service)))
    else {
        return Ok(());
    };

    Err(VolumeError::Refused(format!(
        "volume {name} on node {node} has the current data of {}: to give it up, run \
         `swarm volume forget --node {node} {name}` first",
        used.slot_name(),
        node = used.node
    )))
}

/// The same command removes the leftover of a move, so it is no decision on the only copy of some
/// writes. The name of files that were set aside leaves no such doubt.
fn require_not_newer(state: &State, name: &str, node: &Node) -> ApiResult<()> {
    match state.volumes().named(name).and_then(|record| record.copies.get(&node.id())) {
        Some(copy) if copy.is_newer() && copy.state == CopyState::Kept => {
            let volume = name.to_owned();
            let node = copy.hostname.clone();
            Err(swarm_data::volumes::VolumeError::NewerCopy { volume, node }.into())
        }
        _ => Ok(()),
    }
}

/// A volume without a record has no other write that the audit log could show.
fn plan_audit_record(state: &State, request: &ApiRequest, detail: &str) -> WritePlan<()> {
    let is_on = state
        .cluster()
        .is_some_and(|cluster| audit::is_on(cluster, request.subject == Subject::Local));
    let record = audit::new_record(state, request.subject, &request.caller, "volume.delete-files");
    let record =
        AuditRecord { object: request.target.clone(), detail: detail.to_owned(), ..record };

    let changes = if is_on { vec![audit::to_change(record)] } else { Vec::new() };
    WritePlan::new(changes, ())
}

/// The manager that relays an import calls it.
pub(crate) async fn record_import(context: &Context, request: &ApiRequest) -> ApiResult {
    let name = request.query.get("volume");
    check_name(name)?;

    let plan = |view: &View| {
        require_not_moving(&view.state, name)?;
        let node = requested_node(view, request)?;

        let stored = view.state.volumes().named(name);
        let mut record = stored.map_or_else(|| Volume::new(name), |record| (**record).clone());
        record.is_pinned = true;

        // The archive may be older than the source of an earlier move.
        let archive = ReplacingData::OtherFiles;
        record_replacement(
            &view.state,
            &mut record,
            node.id(),
            archive,
            Some(node.id()),
            crate::now(),
        );

        let slots = record.copies.remove(&node.id()).map(|copy| copy.slots).unwrap_or_default();
        record.copies.insert(
            node.id(),
            VolumeCopy { slots, ..VolumeCopy::new(node, CopyState::InUse, crate::now()) },
        );

        let object = Object::Volume(Arc::new(record));
        let change = if stored.is_some() { Change::update(object) } else { Change::create(object) };
        Ok(WritePlan {
            detail: format!("on node {}", node.api.description.hostname),
            ..WritePlan::new(vec![change], empty(StatusCode::OK))
        })
    };

    commit(&context.committer, request, plan).await
}

pub(crate) fn require_not_moving(state: &State, name: &str) -> Result<(), VolumeError> {
    let is_moving = state.volumes().named(name).is_some_and(|record| record.move_id.is_some());
    if is_moving {
        Err(VolumeError::Refused(format!("volume {name} is being moved")))
    } else {
        Ok(())
    }
}

fn requested_node<'a>(view: &'a View, request: &ApiRequest) -> ApiResult<&'a Arc<Node>> {
    match request.query.get("node") {
        "" => Err(ApiError::VolumeParameter("node")),
        node => Ok(resolve::node(view, node)?),
    }
}
