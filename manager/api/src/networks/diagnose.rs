//! Collects every node's comparison of its observed and desired cluster networks.

use crate::{Context, networks};
use http::StatusCode;
use swarm_access::View;
use swarm_admission::{
    commit::require_cluster,
    request::ApiRequest,
    status::{ApiResult, json},
};
use swarm_nodes::relay::{Diagnose, Selection};
use swarm_protocol::DiagnoseRequest;
use swarm_state::Node;
use swarm_types::{NodeDiagnosis, NodeState};

/// Queries the nodes through all managers. The parameter `network` limits the query to one network.
pub(crate) async fn networks(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let network = match request.query.get("network") {
        "" => None,
        input => Some(networks::resolve_network(view, input)?.id),
    };

    let question = DiagnoseRequest { network, run_checks: false };
    let mut responses = context.nodes.ask::<Diagnose>(Selection::All, &question).await.by_node;

    let mut diagnoses: Vec<NodeDiagnosis> =
        view.state.nodes().map(|node| node_diagnosis(node, responses.remove(&node.id()))).collect();
    diagnoses.sort_by(|a, b| (&a.hostname, a.node_id).cmp(&(&b.hostname, b.node_id)));
    json(StatusCode::OK, &diagnoses)
}

fn node_diagnosis(node: &Node, response: Option<NodeDiagnosis>) -> NodeDiagnosis {
    let hostname = node.api.description.hostname.clone();
    match response {
        Some(response) => NodeDiagnosis { hostname, ..response },
        None => {
            let error = match node.api.status.state {
                NodeState::Ready => "the node did not answer in time".to_owned(),
                other => format!("the node is {other}"),
            };
            NodeDiagnosis { node_id: Some(node.id()), hostname, error, ..NodeDiagnosis::default() }
        }
    }
}
