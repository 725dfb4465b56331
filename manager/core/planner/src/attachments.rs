//! Attaches standalone containers to cluster networks, and detaches them.
//!
//! An attachment is a task without a service. It is created in the state `running` on the
//! requesting node and is never replaced. It is deleted when its container or its node is gone.

use crate::{
    accounting::{
        allocations::{Allocations, network_changes},
        quarantine::quarantine_addresses,
    },
    allocator::{addresses::choose_for_container, lost_holders::find_reclaimable},
    orchestrator::{
        orphans::{OrphanDecision, orphan_decision},
        replacement::{address_handover::ADDRESS_TAKEN, stop::plan_orphaning},
    },
};
use ipnet::IpNet;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};
use swarm_specs::predicates::is_on_node;
use swarm_state::{Attachment, Change, Guard, Key, Network, Object, State, Task};
use swarm_types::{
    ContainerStatus, IdSource, NetworkAttachmentConfig, NetworkId, NodeId, SharedSpec, SpecId,
    TaskId, TaskSpec, TaskState, TaskStatus, Timestamp,
};

/// Docker's runtime name for such tasks.
const RUNTIME: &str = "attachment";

/// Limits the id, name and aliases of a container together. Every manager stores them, and a DNS
/// name has at most 253 bytes.
const NAMES_BYTES_MAX: usize = 16 << 10;
/// Limits the attachments of one node to a few thousand containers. The nodes of a network receive
/// all its names in one message, so without a limit one node could break their sessions.
const NODE_BYTES_MAX: usize = 2 << 20;
/// The size that an attachment is charged in addition to its names.
const OVERHEAD_BYTES: usize = 256;

/// A container that a node requests to attach to a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerAttachment {
    /// The container's id in the engine.
    pub container: String,
    pub name: String,
    /// The network's id, name or id prefix.
    pub network: String,
    /// Static addresses. The planner chooses one for each address family that is missing here.
    pub addresses: Vec<IpAddr>,
    pub aliases: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttachError {
    #[error("network {0} not found")]
    NotFound(String),
    #[error("{found} matches found based on ID prefix: network {network} is ambiguous")]
    Ambiguous { network: String, found: usize },
    #[error("network {0} not manually attachable")]
    NotAttachable(String),
    #[error("node {0} not found")]
    NoNode(NodeId),
    #[error(
        "the names of the container take {0} bytes, and at most {NAMES_BYTES_MAX} can be stored"
    )]
    LongNames(usize),
    #[error(
        "this node has too many containers on cluster networks, or their names are too long: \
             remove some"
    )]
    NodeLimit,
    /// The network is exhausted, or the requested address is unavailable.
    #[error("{0}")]
    Address(String),
}

/// An attachment and the changes that store it.
#[derive(Debug, Clone, PartialEq)]
pub struct AttachPlan {
    /// The task that represents the container in the state.
    pub task: TaskId,
    pub network: Arc<Network>,
    pub attachment: Attachment,
    pub guards: Vec<Guard>,
    /// Propose as `Actor::Planner`. Empty if the container is already attached.
    pub changes: Vec<Change>,
}

/// Plans the attachment of a container on `node`. A repeated request returns the existing
/// attachment.
pub fn attach_container(
    state: &State,
    node: NodeId,
    request: &ContainerAttachment,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<AttachPlan, AttachError> {
    if state.node(node).is_none() {
        return Err(AttachError::NoNode(node));
    }

    let network = attachable_network(state, &request.network).cloned()?;
    if let Some(task) =
        attachments_of(state, node).find(|t| is_for(t, &request.container, network.id))
    {
        let attachment = task.attachments[0].clone();
        return Ok(AttachPlan {
            task: task.id,
            network,
            attachment,
            guards: Vec::new(),
            changes: Vec::new(),
        });
    }

    let names_bytes =
        request.aliases.iter().chain([&request.container, &request.name]).map(String::len).sum();
    if names_bytes > NAMES_BYTES_MAX {
        return Err(AttachError::LongNames(names_bytes));
    }

    let node_bytes: usize = attachments_of(state, node).map(|task| stored_bytes(state, task)).sum();
    if node_bytes + names_bytes > NODE_BYTES_MAX {
        return Err(AttachError::NodeLimit);
    }

    let (addresses, mut changes) =
        plan_addresses(state, &network, &request.addresses, now).map_err(AttachError::Address)?;
    let spec = spec_of(request, network.id, ids);
    let attachment = Attachment { network: network.id, addresses };
    let task = task_of(request, spec.id, node, attachment.clone(), now, ids);

    let guards = vec![Guard::At(Key::Network(network.id), network.version)];
    let id = task.id;
    changes.extend([
        Change::create(Object::Spec(Arc::new(spec))),
        Change::create(Object::Task(Arc::new(task))),
    ]);
    Ok(AttachPlan { task: id, network, attachment, guards, changes })
}

/// Chooses the addresses of a container, and returns the changes that release them. The addresses
/// that a node which is down must give up are the last resort.
fn plan_addresses(
    state: &State,
    network: &Network,
    requested: &[IpAddr],
    now: Timestamp,
) -> Result<(Vec<IpNet>, Vec<Change>), String> {
    let is_free = |address: IpAddr| state.address_holder(network.id, address).is_none();
    if let Ok(addresses) = choose_for_container(state, network, requested, is_free, now) {
        return Ok((addresses, Vec::new()));
    }

    let lost_holder =
        |address: IpAddr| find_reclaimable(state, state.address_holder(network.id, address)?, now);
    let is_available = |address: IpAddr| is_free(address) || lost_holder(address).is_some();
    let addresses = choose_for_container(state, network, requested, is_available, now)?;
    let mut holders = Vec::from_iter(addresses.iter().filter_map(|net| lost_holder(net.addr())));
    holders.dedup_by_key(|task| task.id);

    let mut allocations = Allocations::default();
    for task in &holders {
        quarantine_addresses(&mut allocations.quarantined, state, task, now);
    }
    let mut changes = network_changes(state, &allocations);
    changes.extend(holders.iter().map(|task| plan_orphaning(task, ADDRESS_TAKEN, now)));
    Ok((addresses, changes))
}

/// Finds a network by id, name or id prefix, and checks that it is attachable.
pub fn attachable_network<'a>(
    state: &'a State,
    text: &str,
) -> Result<&'a Arc<Network>, AttachError> {
    let not_found = || AttachError::NotFound(text.to_owned());
    let exact = NetworkId::parse(text)
        .ok()
        .and_then(|id| state.live_network(id))
        .or_else(|| state.network_named(text));
    let network = match exact {
        Some(network) => network,
        None if text.is_empty() => return Err(not_found()),
        None => {
            let mut matches =
                state.live_networks().filter(|network| network.id.as_str().starts_with(text));
            let first = matches.next().ok_or_else(not_found)?;
            match matches.count() {
                0 => first,
                more => {
                    return Err(AttachError::Ambiguous {
                        network: text.to_owned(),
                        found: more + 1,
                    });
                }
            }
        }
    };

    match network.spec.attachable {
        true => Ok(network),
        false => Err(AttachError::NotAttachable(network.spec.name.clone())),
    }
}

/// Deletes the node's attachments that `should_detach` selects. Propose as `Actor::Planner`.
#[must_use]
pub fn detach_containers(
    state: &State,
    node: NodeId,
    should_detach: impl Fn(TaskId) -> bool,
) -> Vec<Change> {
    attachments_of(state, node)
        .filter(|t| should_detach(t.id))
        .map(|t| Change::delete(&Object::Task(Arc::clone(t))))
        .collect()
}

fn attachments_of(state: &State, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
    let is_attachment = |t: &Task| {
        state.spec(t.spec).is_some_and(|spec| spec.template.network_attachment_spec.is_some())
    };
    state.tasks_of_node(node).filter(move |t| {
        is_attachment(t) && !t.attachments.is_empty() && !t.status.state.is_terminal()
    })
}

fn stored_bytes(state: &State, task: &Task) -> usize {
    let aliases = state
        .spec(task.spec)
        .into_iter()
        .flat_map(|spec| &spec.template.networks)
        .flat_map(|network| &network.aliases);
    let container = task.status.container_status.iter().map(|container| &container.container_id);
    OVERHEAD_BYTES + aliases.chain(container).map(String::len).sum::<usize>()
}

fn is_for(task: &Task, container: &str, network: NetworkId) -> bool {
    let id = task.status.container_status.as_ref().map(|c| c.container_id.as_str());
    id == Some(container) && task.attachments.iter().any(|a| a.network == network)
}

fn spec_of(
    request: &ContainerAttachment,
    network: NetworkId,
    ids: &mut dyn IdSource,
) -> SharedSpec {
    let aliases: BTreeSet<String> =
        request.aliases.iter().chain([&request.name]).filter(|a| !a.is_empty()).cloned().collect();
    let config = NetworkAttachmentConfig {
        target: network.to_string(),
        aliases: aliases.into_iter().collect(),
        ..Default::default()
    };

    let template = TaskSpec {
        network_attachment_spec: Some(serde_json::json!({ "ContainerID": request.container })),
        runtime: RUNTIME.to_owned(),
        networks: vec![config],
        ..TaskSpec::default()
    };

    SharedSpec {
        id: SpecId::from_random(ids.random()),
        service_id: None,
        service_name: request.name.clone(),
        payload_versions: Default::default(),
        service_labels: Default::default(),
        template,
        endpoint: None,
    }
}

fn task_of(
    request: &ContainerAttachment,
    spec: SpecId,
    node: NodeId,
    attachment: Attachment,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Task {
    let container =
        ContainerStatus { container_id: request.container.clone(), ..ContainerStatus::default() };

    Task::new(TaskId::from_random(ids.random()), spec, now).with(|task| {
        task.node_id = Some(node);
        task.status = TaskStatus {
            timestamp: now,
            state: TaskState::Running,
            message: "attached".to_owned(),
            container_status: Some(container),
            ..TaskStatus::default()
        };
        task.running_since = Some(now);
        task.attachments = [attachment].into();
    })
}

/// Orphans the attachments of lost nodes and the `reclaimed` ones, and deletes orphaned
/// attachments. Returns the time of the next check.
pub(crate) fn reap_attachments(
    state: &State,
    tasks: &BTreeMap<TaskId, Arc<Task>>,
    reclaimed: &BTreeSet<TaskId>,
    leader_since: Timestamp,
    now: Timestamp,
    changes: &mut Vec<Change>,
) -> Option<Timestamp> {
    let mut next_check = None;
    for task in tasks.values() {
        if task.status.state == TaskState::Orphaned {
            changes.push(Change::delete(&Object::Task(Arc::clone(task))));
        } else if reclaimed.contains(&task.id) {
            changes.push(plan_orphaning(task, ADDRESS_TAKEN, now));
        } else if is_on_node(task) {
            let node = task.node_id.and_then(|id| state.node(id)).map(|n| &**n);
            match orphan_decision(node, leader_since, now) {
                OrphanDecision::Orphan(message) => changes.push(plan_orphaning(task, message, now)),
                OrphanDecision::RecheckAt(at) => {
                    next_check = Some(next_check.map_or(at, |other: Timestamp| other.min(at)))
                }
                OrphanDecision::Keep => {}
            }
        }
    }

    next_check
}
