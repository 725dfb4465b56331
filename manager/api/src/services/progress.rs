//! Gives a waiting client the verdict on a service.

use http::StatusCode;
use std::collections::BTreeSet;
use swarm_access::View;
use swarm_admission::{
    ApiError,
    commit::require_cluster,
    request::ApiRequest,
    resolve,
    status::{ApiResult, json},
};
use swarm_health::{ProgressQuery, Selection};
use swarm_types::{NodeId, ServiceSpec, Timestamp};

pub(crate) fn inspect(_: &crate::Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let service = resolve::service(view, &request.target)?;
    let now = crate::now();

    let slots = parse_slots(request.query.get("slots"))?;
    let wants_canary = request.query.strict_flag("canary")?;
    let node = parse_node(request.query.get("node"), &service.current.spec)?;
    let selection = match (node, &service.canary) {
        (Some(node), _) => Selection::Node(node),
        _ if !slots.is_empty() => Selection::Slots(&slots),
        (None, Some(_)) if wants_canary => Selection::Canary,
        (None, Some(_)) => Selection::Stable,
        (None, None) => Selection::CurrentSpec,
    };

    // A drain or a move does not change the service.
    let since = match request.query.get("since") {
        "" if slots.is_empty() => service.updated_at,
        "" => now,
        text => Timestamp::parse(text).map_err(|_| invalid("since", "a time in RFC 3339", text))?,
    };

    let query = ProgressQuery { selection, since, now };
    json(StatusCode::OK, &swarm_deploy::service_progress(view, service, query))
}

fn parse_slots(text: &str) -> Result<BTreeSet<u64>, ApiError> {
    let numbers = text.split_terminator(',').map(str::parse).collect::<Result<_, _>>();
    numbers.map_err(|_| invalid("slots", "numbers with commas", text))
}

fn parse_node(text: &str, spec: &ServiceSpec) -> Result<Option<NodeId>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }

    let node = NodeId::parse(text).map_err(|_| invalid("node", "the id of a node", text))?;
    if spec.mode.global.is_none() {
        return Err(invalid("node", "empty unless the service is global", text));
    }
    Ok(Some(node))
}

fn invalid(name: &str, expected: &str, text: &str) -> ApiError {
    ApiError::invalid_stack(format!("the parameter {name} must be {expected}, not {text:?}"))
}
