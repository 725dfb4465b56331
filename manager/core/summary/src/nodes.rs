//! Summarizes nodes.

use crate::{Disk, Inputs, NaturalOrder, Page, Parameters, SummaryError, Usage};
use serde::Serialize;
use swarm_access::resolve;
use swarm_health::{node_name, to_usage};
use swarm_state::Node;
use swarm_types::{Availability, Labels, NodeId, NodeState, Role, Timestamp};

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeRow {
    #[serde(rename = "ID")]
    id: NodeId,
    name: String,
    role: NodeRole,
    /// `unreachable` is a ready node whose manager does not respond.
    state: NodeCondition,
    availability: Availability,
    /// Empty for a client that sees only some stacks, whose capacities are `None`.
    address: String,
    running: u64,
    #[serde(flatten)]
    capacities: Capacities,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
enum NodeRole {
    Leader,
    Manager,
    Worker,
}

/// From the worst to the best.
#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
enum NodeCondition {
    Down,
    Unreachable,
    Disconnected,
    Unknown,
    Ready,
}

#[derive(Serialize, schemars::JsonSchema)]
pub(crate) struct Capacities {
    #[serde(rename = "CPU")]
    cpu: Option<Capacity>,
    #[serde(rename = "Memory")]
    memory: Option<Capacity>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct Capacity {
    total: u64,
    reserved: u64,
    /// By the whole host, including processes outside of tasks.
    used: Option<u64>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeDetail {
    #[serde(flatten)]
    row: NodeRow,
    labels: Labels,
    platform: String,
    engine_version: String,
    created_at: Timestamp,
    /// The file system of the engine.
    disk: Option<Disk>,
    /// `Task` is empty for a free device.
    devices: Vec<swarm_types::host_access::DeviceStatus>,
}

pub fn list(inputs: &Inputs<'_>, parameters: &Parameters) -> Result<Page<NodeRow>, SummaryError> {
    let key = parameters.sort_key(&["name", "state", "role", "tasks", "cpu", "memory"])?;
    let nodes = inputs
        .view
        .state
        .nodes()
        .filter(|node| parameters.matches(node_name(node), node.api.id.as_str()));

    let page = parameters.sorted_page(nodes, |&node| {
        let rank = match key {
            "state" => condition(inputs, node) as u64,
            "role" => role(inputs, node) as u64,
            "tasks" => inputs.tally.node(node.id()).running,
            _ => Usage::rank(host_usage(inputs, node), key),
        };
        (
            rank,
            key == "state" && node.api.spec.availability == Availability::Active,
            NaturalOrder(node_name(node)),
            node.id(),
        )
    });
    Ok(page.map(|node| NodeRow::new(inputs, node)))
}

pub fn detail(inputs: &Inputs<'_>, parameters: &Parameters) -> Result<NodeDetail, SummaryError> {
    let node = resolve::node(inputs.view, parameters.require("node")?)?;
    let shown = inputs.view.trim_node(&node.api);
    let platform = &shown.description.platform;
    let disk = inputs.usage.nodes.get(&node.id()).and_then(|usage| usage.disk);
    let sees_cluster = inputs.view.principal.rights.cluster;

    Ok(NodeDetail {
        row: NodeRow::new(inputs, node),
        labels: shown.spec.labels.clone(),
        platform: format!("{}/{}", platform.os, platform.architecture).trim_matches('/').to_owned(),
        engine_version: shown.description.engine.engine_version.clone(),
        created_at: shown.created_at,
        devices: if sees_cluster {
            swarm_planner::accounting::device_statuses(&inputs.view.state, node)
        } else {
            Vec::new()
        },
        disk: if sees_cluster { disk } else { None },
    })
}

impl NodeRow {
    pub(crate) fn new(inputs: &Inputs<'_>, node: &Node) -> Self {
        Self {
            id: node.id(),
            name: node_name(node).to_owned(),
            role: role(inputs, node),
            state: condition(inputs, node),
            availability: node.api.spec.availability,
            address: inputs.view.trim_node(&node.api).status.addr.clone(),
            running: inputs.tally.node(node.id()).running,
            capacities: Capacities::sum(inputs, &[node]),
        }
    }
}

impl Capacities {
    pub(crate) fn sum(inputs: &Inputs<'_>, nodes: &[&Node]) -> Self {
        if !inputs.view.principal.rights.cluster {
            return Self { cpu: None, memory: None };
        }

        let resources = nodes.iter().map(|node| &node.api.description.resources);
        let total = resources.fold(Usage::default(), |sum, resources| {
            sum + to_usage(resources.nano_cpus, resources.memory_bytes)
        });
        let reserved = nodes
            .iter()
            .fold(Usage::default(), |sum, node| sum + inputs.tally.node(node.id()).reserved);
        let used = nodes.iter().filter_map(|node| host_usage(inputs, node)).reduce(|a, b| a + b);

        let capacity = |amount: fn(Usage) -> u64| Capacity {
            total: amount(total),
            reserved: amount(reserved),
            used: used.map(amount),
        };
        Self {
            cpu: Some(capacity(|usage| usage.nano_cpus)),
            memory: Some(capacity(|usage| usage.memory_bytes)),
        }
    }
}

/// The order of a list must not reveal a hidden value either.
fn host_usage(inputs: &Inputs<'_>, node: &Node) -> Option<Usage> {
    if !inputs.view.principal.rights.cluster || node.api.status.state == NodeState::Down {
        return None;
    }

    inputs.usage.nodes.get(&node.id()).map(|usage| usage.host)
}

fn role(inputs: &Inputs<'_>, node: &Node) -> NodeRole {
    if inputs.managers.iter().any(|manager| manager.is_leader && manager.node == node.id()) {
        return NodeRole::Leader;
    }

    match node.api.spec.role {
        Role::Manager => NodeRole::Manager,
        Role::Worker => NodeRole::Worker,
    }
}

fn condition(inputs: &Inputs<'_>, node: &Node) -> NodeCondition {
    let is_unreachable =
        inputs.managers.iter().any(|manager| !manager.is_reachable && manager.node == node.id());

    match node.api.status.state {
        NodeState::Down => NodeCondition::Down,
        NodeState::Disconnected => NodeCondition::Disconnected,
        NodeState::Unknown => NodeCondition::Unknown,
        NodeState::Ready if is_unreachable => NodeCondition::Unreachable,
        NodeState::Ready => NodeCondition::Ready,
    }
}
