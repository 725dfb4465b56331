//! Lists the summaries by name, and gives each its inputs.

use super::{Snapshot, events};
use crate::api::{ApiError, Context, resolve::ResolveError, status::ApiResult};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use swarm_access::{Principal, View};
use swarm_engine_api::Query;
use swarm_summary::{Inputs, Kind, ManagerState, Parameters, lists, map, nodes, overview, problems, search, services, stacks, tasks};

/// `snapshot` was taken for the rights of `principal`.
pub(super) fn compute(context: &Context, principal: &Principal, snapshot: &Snapshot, name: &str, query: Query) -> ApiResult<Box<RawValue>> {
    let parameters = &Parameters::parse(query)?;
    let view = &View { state: snapshot.state.clone(), principal: principal.clone() };
    let peers = snapshot.survey.peers.iter();
    let managers: Vec<_> = peers
        .map(|peer| ManagerState { node: peer.node_id, is_leader: peer.leader, is_reachable: peer.reachable != Some(false) })
        .collect();
    let usage = context.usage.current();
    let inputs = &Inputs { view, now: snapshot.survey.now, usage: &usage.latest, tally: &snapshot.survey.tally, managers: &managers };
    match name {
        "overview" => encode(overview::build(inputs)),
        "problems" => encode(problems::list(view, parameters, snapshot.survey.list_problems(context, view))?),
        "events" => encode(events::list(&context.events, view, parameters)),
        "map" => encode(map::build(inputs, parameters)?),
        "search" => encode(search::find(view, parameters, &snapshot.survey.routes, &usage.volumes)),
        "stacks" => encode(stacks::list(inputs, parameters)?),
        "stack" => encode(stacks::detail(inputs, parameters)?),
        "services" => encode(services::list(inputs, parameters)?),
        "service" => {
            let traffic = parameters.service(view)?.and_then(|service| context.usage.canary_traffic(&view.state, service));
            encode(services::detail(inputs, parameters, traffic.as_deref())?)
        }
        "history" => encode(stacks::history(view, parameters)?),
        "slots" => encode(tasks::slots(inputs, parameters)?),
        "task" => encode(tasks::detail(inputs, parameters)?),
        "nodes" => encode(nodes::list(inputs, parameters)?),
        "node" => encode(nodes::detail(inputs, parameters)?),
        "drain" => encode(nodes::drain(inputs, parameters)?),
        "networks" => encode(lists::objects(view, parameters, Kind::Network)?),
        "secrets" => encode(lists::objects(view, parameters, Kind::Secret)?),
        "configs" => encode(lists::objects(view, parameters, Kind::Config)?),
        "volumes" => encode(usage.volumes.summarize(view, parameters)?),
        "usage" => encode(usage.history.summarize(view, parameters)?),
        "routes" => encode(lists::routes(view, parameters, &snapshot.survey.routes)?),
        "users" => encode(lists::users(view, parameters)?),
        "audit" => encode(lists::audit(view, parameters)?),
        _ => Err(ResolveError::NotFound { kind: "summary", input: name.to_owned() }.into()),
    }
}

pub(super) fn encode(value: impl Serialize) -> ApiResult<Box<RawValue>> {
    to_raw_value(&value).map_err(|error| ApiError::Encode(error.to_string()))
}
