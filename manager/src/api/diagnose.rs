//! Collects every node's comparison of its observed and desired cluster networks.

use super::{ApiError, Context, networks, request::Call, status::json, swarm};
use axum::body::Body;
use http::{Response, StatusCode};
use std::collections::BTreeMap;
use swarm_state::{Node, State};
use swarm_types::{NodeDiagnosis, NodeId, NodeState};

/// Queries the nodes through all managers. The parameter `network` limits the query to one network.
pub(super) async fn nodes(context: &Context, call: &Call, state: &State) -> Result<Response<Body>, ApiError> {
    swarm::required(state)?;
    let network = match call.query.get("network") {
        "" => None,
        input => Some(networks::named(state, input)?.id),
    };
    let answers = context.forward.diagnose(network).await;
    let mut answers: BTreeMap<NodeId, NodeDiagnosis> = answers.into_iter().filter_map(|answer| Some((answer.node_id?, answer))).collect();
    let mut diagnoses: Vec<NodeDiagnosis> = state.nodes().map(|node| of(node, answers.remove(&node.id()))).collect();
    diagnoses.sort_by(|a, b| (&a.hostname, a.node_id).cmp(&(&b.hostname, b.node_id)));
    json(StatusCode::OK, &diagnoses)
}

fn of(node: &Node, answer: Option<NodeDiagnosis>) -> NodeDiagnosis {
    let hostname = node.api.description.hostname.clone();
    match answer {
        Some(answer) => NodeDiagnosis { hostname, ..answer },
        None => {
            let error = match node.api.status.state {
                NodeState::Ready => "the node did not answer in time".to_owned(),
                other => format!("the node is {other}"),
            };
            NodeDiagnosis { node_id: Some(node.id()), hostname, error, ..NodeDiagnosis::default() }
        }
    }
}
