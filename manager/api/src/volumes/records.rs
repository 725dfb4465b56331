//! Handles the endpoints that move volumes and correct their records.

use crate::{Context, backups::restores::shows_move, node_access::streams};
use http::StatusCode;
use std::time::Duration;
use swarm_access::View;
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, linearizable_state},
    request::ApiRequest,
    resolve,
    status::{ApiResult, json},
};
use swarm_data::volumes::{
    VolumeError, adopt_slot_volume, adopt_volume, forget_volume, move_status, newer_copies,
    require_known_age, require_not_older, volume_uses, warn_of_cut_off_node,
    warn_of_forgotten_writer,
};
use swarm_nodes::streams::volumes::list_volumes;
use swarm_planner::{
    orchestrator::predict_file_losses,
    volume_moves::{add_tie_return, cancel_move, start_move},
};
use swarm_protocol::volumes::replaced_volume_name;
use swarm_state::{Node, State, VolumeMove};
use swarm_types::{
    claims::is_bind_path,
    volumes::{StartedVolumeMove, VolumeUse, VolumeWarnings},
};
use tokio::time::timeout;

/// Leaves the write enough of the time of its request.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn list_uses(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let state = &view.state;
    let node = optional_node(view, request.query.get("node"))?.map(Node::id);
    let services: Vec<_> = match request.query.get("service") {
        "" => state.services().filter(|service| view.shows_service(service)).collect(),
        service => vec![resolve::service(view, service)?],
    };

    json(StatusCode::OK, &volume_uses(state, services.into_iter().map(|service| &**service), node))
}

/// Runs on the leader, because only the leader counts the bytes.
pub(crate) fn list_moves(context: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    let moves = view.state.volumes().moves().filter(|stored| shows_move(view, stored));
    let mut moves: Vec<_> = moves
        .map(|stored| {
            move_status(&view.state, stored, context.status.move_progress.copied_bytes(stored.id))
        })
        .collect();

    for status in &mut moves {
        view.redact_error(&mut status.error);
        status.error = swarm_health::redact_backup_error(view, &status.error);
    }

    moves.sort_by_key(|status| status.started_at);
    json(StatusCode::OK, &moves)
}

pub(crate) async fn start(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let target = optional_node(view, request.query.get("to"))?;
        let from = request.query.get("from");
        let (started, changes) = start_move(
            &view.state,
            &request.target,
            from,
            target,
            crate::now(),
            &mut rand::random::<[u8; 16]>,
        )?;

        let response = describe_start(&view.state, &started);
        let status = &response.status;
        let detail =
            format!("{} from {} to {}", status.volumes.join(", "), status.source, status.target);
        Ok(WritePlan { detail, ..WritePlan::new(changes, response) })
    };

    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

fn describe_start(state: &State, started: &VolumeMove) -> StartedVolumeMove {
    let status = move_status(state, started, 0);
    let is_moved = |used: &VolumeUse| {
        started.volumes.contains(&used.volume)
            && (used.node == status.source || used.node == status.target)
    };
    let all = volume_uses(state, state.services().map(|service| &**service), None);
    let (uses, others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_moved);

    // The binds of the moved slots stay on the source.
    let binds =
        others.iter().filter(|used| is_bind_path(&used.volume) && used.node == status.source);
    let binds = binds.filter(|bind| {
        uses.iter().any(|used| used.service == bind.service && used.slot == bind.slot)
    });
    let mut warnings =
        Vec::from_iter(binds.map(|bind| bind.describe_drain(Vec::new(), Some(true)).text));

    for volume in started.volumes.iter().filter_map(|name| state.volumes().named(name)) {
        if volume.current_copies().any(|(node, _)| node == started.target) {
            let replaced = replaced_volume_name(&volume.name, started.attempt);
            warnings.push(format!(
                "if volume {} has files on {}, the move keeps them in volume {replaced}",
                volume.name, status.target
            ));
        }
    }

    warnings.extend(predict_file_losses(state, &uses));

    // A volume that a global task uses cannot move.
    StartedVolumeMove { status, uses, global_uses: Vec::new(), warnings }
}

pub(crate) async fn cancel(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let (cancelled, changes) = cancel_move(&view.state, &request.target, crate::now())?;
        if !shows_move(view, cancelled) {
            return Err(VolumeError::NotMoving(request.target.clone()).into());
        }

        let mut status = move_status(&view.state, cancelled, 0);
        view.redact_error(&mut status.error);
        Ok(WritePlan { detail: request.target.clone(), ..WritePlan::new(changes, status) })
    };

    json(StatusCode::OK, &commit(&context.committer, request, plan_write).await?)
}

pub(crate) async fn forget(context: &Context, request: &ApiRequest) -> ApiResult {
    let node = request.query.get("node");
    let plan_write = |view: &View| {
        let changes = forget_volume(&view.state, &request.target, node, crate::now())?;
        let warnings = Vec::from_iter(warn_of_forgotten_writer(&view.state, &request.target, node));
        Ok(WritePlan { detail: node.to_owned(), ..WritePlan::new(changes, warnings) })
    };

    let warnings = commit(&context.committer, request, plan_write).await?;
    json(StatusCode::OK, &VolumeWarnings { warnings })
}

pub(crate) async fn adopt(context: &Context, request: &ApiRequest) -> ApiResult {
    require_volume_on_node(context, request).await?;

    let plan_write = |view: &View| {
        let node = optional_node(view, request.query.get("node"))?.ok_or(VolumeError::NoNode)?;
        if !request.query.lenient_flag("force") {
            require_not_older(&view.state, &request.target, node)?;

            // The adoption of one slot replaces no copy.
            if request.query.get("slot").is_empty() {
                require_known_age(&view.state, &request.target, node, request.query.get("from"))?;
            }
        }

        let mut changes = match request.query.get("slot") {
            "" => adopt_volume(
                &view.state,
                &request.target,
                node,
                request.query.get("from"),
                crate::now(),
            )?,
            slot => {
                let (service, slot) = parse_slot(slot).ok_or(VolumeError::MalformedSlot)?;
                adopt_slot_volume(&view.state, &request.target, node, service, slot, crate::now())?
            }
        };

        let warnings =
            add_tie_return(&view.state, &request.target, node, &mut changes, crate::now());

        Ok(WritePlan {
            detail: node.api.description.hostname.clone(),
            ..WritePlan::new(changes, warnings)
        })
    };

    let tie_warnings = commit(&context.committer, request, plan_write).await?;

    let mut warnings = warn_of_newer_copies(&context.store.state(), &request.target);
    warnings.extend(tie_warnings);
    json(StatusCode::OK, &VolumeWarnings { warnings })
}

fn warn_of_newer_copies(state: &State, name: &str) -> Vec<String> {
    let Some(volume) = state.volumes().named(name) else { return Vec::new() };

    let mut warnings = Vec::new();
    for newer in newer_copies(state, volume) {
        warnings.push(format!("{}: {}", newer.cause, newer.advice));
        warnings.extend(warn_of_cut_off_node(state, newer.node, &state.hostname(newer.node)));
    }
    warnings
}

/// A wrong node would turn the real data into a kept copy. The operator decides for a node that
/// cannot be asked.
async fn require_volume_on_node(context: &Context, request: &ApiRequest) -> ApiResult<()> {
    let name = &request.target;
    let view = request.authorize(linearizable_state(&context.store).await?)?;
    let node = optional_node(&view, request.query.get("node"))?.ok_or(VolumeError::NoNode)?.id();

    if is_bind_path(name) {
        return Ok(());
    }
    let Ok(streams) = streams(context) else { return Ok(()) };

    let filters = filters_for_any_driver(name);
    let response = timeout(NODE_TIMEOUT, list_volumes(streams, node, &filters, false)).await;
    let Ok(Ok(volumes)) = response else { return Ok(()) };

    if volumes.iter().all(|volume| volume.name != *name) {
        return Err(VolumeError::NotOnNode {
            volume: name.clone(),
            node: view.state.hostname(node),
        }
        .into());
    }

    Ok(())
}

/// Returns the engine's filters for the volumes whose names contain `name`. An engine has one volume
/// of a name, and that may be a plugin's.
fn filters_for_any_driver(name: &str) -> String {
    serde_json::json!({"name": [name]}).to_string()
}

fn parse_slot(text: &str) -> Option<(&str, u64)> {
    let (service, slot) = text.rsplit_once('.')?;
    swarm_types::validate::check_service_name(service).ok()?;
    Some((service, slot.parse().ok().filter(|slot| *slot > 0)?))
}

fn optional_node<'a>(view: &'a View, name: &str) -> Result<Option<&'a Node>, ApiError> {
    Ok(if name.is_empty() { None } else { Some(resolve::node(view, name)?) })
}

#[cfg(test)]
mod tests {
    use super::filters_for_any_driver;

    #[test]
    fn an_adoption_asks_the_node_for_the_name_under_any_driver() {
        assert_eq!(filters_for_any_driver("pv"), r#"{"name":["pv"]}"#);
    }
}
