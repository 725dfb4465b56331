//! Handles the node endpoints. They run on the leader, because only the leader knows which managers
//! are reachable.

pub(crate) mod admission;
pub(crate) mod rebalance;

use crate::Context;
use admission::UpdateNode;
use http::StatusCode;
use std::str::FromStr;
use swarm_access::View;
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, require_cluster},
    pipeline::admit,
    request::ApiRequest,
    resolve,
    status::{ApiResult, empty, json},
};
use swarm_engine_api::{FilterError, Filters};
use swarm_planner::commands::remove_node;
use swarm_state::Node;
use swarm_store::Peer;
use swarm_types::{Actor, ManagerStatus, NodeState, Reachability, Role};

const FILTERS: &[&str] = &["id", "label", "membership", "name", "node.label", "role"];

pub(crate) fn list(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let filters = Filters::parse(request.query.get("filters"), FILTERS)?;
    let roles: Vec<Role> = filters.parse_values("role")?;
    let memberships: Vec<Membership> = filters.parse_values("membership")?;

    let is_match = |node: &Node| {
        let shown = view.trim_node(&node.api);
        let host = &shown.description;
        filters.matches_prefix("id", node.id().as_str())
            && filters.matches_prefix("name", &host.hostname)
            && filters.matches_labels("label", &host.engine.labels)
            && filters.matches_labels("node.label", &shown.spec.labels)
            && (roles.is_empty() || roles.contains(&node.role))
            && (memberships.is_empty() || memberships.contains(&Membership::Accepted))
    };

    let peers = context.store.peers();
    let nodes: Vec<swarm_types::Node> =
        view.state.nodes().filter(|n| is_match(n)).map(|n| to_api(view, n, &peers)).collect();
    json(StatusCode::OK, &nodes)
}

pub(crate) fn inspect(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let node = resolve::node(view, &request.target)?;
    json(StatusCode::OK, &to_api(view, node, &context.store.peers()))
}

/// A client of named stacks sees neither the resources of nodes nor the tasks of other stacks.
pub(crate) fn devices(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    let node = resolve::node(view, &request.target)?;

    let devices = if view.principal.rights.cluster {
        swarm_planner::accounting::device_statuses(&view.state, node)
    } else {
        Vec::new()
    };
    json(StatusCode::OK, &devices)
}

/// Every node is `Accepted`, because a valid join token admits it immediately.
#[derive(PartialEq, Eq)]
enum Membership {
    Pending,
    Accepted,
}

impl FromStr for Membership {
    type Err = FilterError;

    fn from_str(value: &str) -> Result<Self, FilterError> {
        match value.to_lowercase().as_str() {
            "pending" => Ok(Self::Pending),
            "accepted" => Ok(Self::Accepted),
            _ => Err(FilterError::Value { key: "membership", value: value.to_owned() }),
        }
    }
}

/// Adds the node's Raft status.
fn to_api(view: &View, node: &Node, peers: &[Peer]) -> swarm_types::Node {
    let member = peers.iter().find(|peer| peer.node_id == node.id());
    let manager_status = member.map(|peer| ManagerStatus {
        leader: peer.leader,
        reachability: match peer.reachable {
            Some(true) => Reachability::Reachable,
            Some(false) => Reachability::Unreachable,
            None => Reachability::Unknown,
        },
        addr: if view.principal.rights.cluster { peer.addr.clone() } else { String::new() },
    });
    swarm_types::Node { manager_status, ..view.trim_node(&node.api).into_owned() }
}

pub(crate) async fn update(context: &Context, request: &ApiRequest) -> ApiResult {
    admit::<UpdateNode>(&context.committer, request).await?;
    Ok(empty(StatusCode::OK))
}

pub(crate) async fn remove(context: &Context, request: &ApiRequest) -> ApiResult {
    let force = request.query.lenient_flag("force");
    let plan_write = |view: &View| {
        let state = &view.state;
        let node = resolve::node(view, &request.target)?;

        // A learner may be removed. The leader then drops it from Raft.
        if context.store.peers().iter().any(|peer| peer.voter && peer.node_id == node.id()) {
            return Err(ApiError::RemoveManager(node.id()));
        }
        if !force && node.api.status.state == NodeState::Ready {
            return Err(ApiError::failed_precondition(format!(
                "node {} is not down and can't be removed",
                node.id()
            )));
        }

        // The removal orphans the node's tasks, which only the planner may do.
        let changes = remove_node(state, node.id(), crate::now());
        Ok(WritePlan { by: Actor::Planner, ..WritePlan::new(changes, ()) })
    };

    commit(&context.committer, request, plan_write).await?;
    Ok(empty(StatusCode::OK))
}
