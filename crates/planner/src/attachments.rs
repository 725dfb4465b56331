//! Containers that are no tasks on cluster networks. Each is a task without a service, running from the start on the node that
//! asked; it is deleted when the container goes, or with its node (see [`crate::loose`]).

use crate::addresses;
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};
use swarm_state::{Attachment, Change, Guard, Key, Network, Object, State, Task};
use swarm_types::{
    ContainerStatus, IdSource, NetworkAttachmentConfig, NetworkId, NodeId, SharedSpec, SpecId, TaskId, TaskSpec, TaskState, TaskStatus,
    Timestamp,
};

/// Runtime of such tasks, as Docker has it.
const RUNTIME: &str = "attachment";

/// Bytes of all that names a container. Every manager stores it, and a name that DNS can carry has 253 at most.
const NAMES_BYTES_MAX: usize = 16 << 10;
/// Bytes of all attachments of one node: some thousand containers. All nodes of a network get its names in one message, so without a
/// limit one node could end their sessions.
const NODE_BYTES_MAX: usize = 2 << 20;
/// What an attachment counts for without its names.
const OVERHEAD_BYTES: usize = 256;

/// A container that a node wants on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerAttachment {
    /// Its id in the engine.
    pub container: String,
    /// Its name.
    pub name: String,
    /// The network's id or name.
    pub network: String,
    /// Addresses it is to have.
    pub addresses: Vec<IpAddr>,
    /// Further names.
    pub aliases: Vec<String>,
}

/// The container cannot be on the network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttachError {
    /// No such network.
    #[error("network {0} not found")]
    NotFound(String),
    /// Several ids begin so.
    #[error("{found} matches found based on ID prefix: network {network} is ambiguous")]
    Ambiguous {
        /// What was asked for.
        network: String,
        /// How many.
        found: usize,
    },
    /// It is for tasks only.
    #[error("network {0} not manually attachable")]
    NotAttachable(String),
    /// The node was removed.
    #[error("node {0} not found")]
    NoNode(NodeId),
    /// Its names are too long to be stored.
    #[error("the names of the container take {0} bytes, and at most {NAMES_BYTES_MAX} can be stored")]
    LongNames(usize),
    /// The node has used up its share of the state.
    #[error("this node has too many containers on cluster networks, or their names are too long: remove some")]
    NodeLimit,
    /// No address is free, or the one asked for is not.
    #[error("{0}")]
    Address(String),
}

/// A container as it is attached.
#[derive(Debug, Clone, PartialEq)]
pub struct AttachPlan {
    /// What stands for it in the cluster.
    pub task: TaskId,
    /// The network.
    pub network: Arc<Network>,
    /// Its addresses.
    pub attachment: Attachment,
    /// What this relies on.
    pub guards: Vec<Guard>,
    /// To be proposed as `Actor::Planner`; empty if it is attached already.
    pub changes: Vec<Change>,
}

/// Attaches a container of a node.
///
/// # Errors
/// [`AttachError`]
pub fn attach_container(
    state: &State,
    node: NodeId,
    asked: &ContainerAttachment,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<AttachPlan, AttachError> {
    if state.node(node).is_none() {
        return Err(AttachError::NoNode(node));
    }
    let network = attachable_network(state, &asked.network).cloned()?;
    if let Some(task) = attachments_of(state, node).find(|t| is_for(t, &asked.container, network.id)) {
        let attachment = task.attachments[0].clone();
        return Ok(AttachPlan { task: task.id, network, attachment, guards: Vec::new(), changes: Vec::new() });
    }
    let names_bytes = asked.aliases.iter().chain([&asked.container, &asked.name]).map(String::len).sum();
    if names_bytes > NAMES_BYTES_MAX {
        return Err(AttachError::LongNames(names_bytes));
    }
    if attachments_of(state, node).map(|task| stored_bytes(state, task)).sum::<usize>() + names_bytes > NODE_BYTES_MAX {
        return Err(AttachError::NodeLimit);
    }
    let addresses = addresses::choose(state, &network, &asked.addresses, now).map_err(AttachError::Address)?;
    let spec = spec_of(asked, network.id, ids);
    let attachment = Attachment { network: network.id, addresses };
    let task = task_of(asked, spec.id, node, attachment.clone(), now, ids);
    let guards = vec![Guard::At(Key::Network(network.id), network.version)];
    let id = task.id;
    let changes = vec![Change::create(Object::Spec(Arc::new(spec))), Change::create(Object::Task(Arc::new(task)))];
    Ok(AttachPlan { task: id, network, attachment, guards, changes })
}

/// The network that somebody means by this id, name or beginning of an id, if containers may attach to it.
///
/// # Errors
/// [`AttachError`]
pub fn attachable_network<'a>(state: &'a State, text: &str) -> Result<&'a Arc<Network>, AttachError> {
    let not_found = || AttachError::NotFound(text.to_owned());
    let whole = NetworkId::parse(text).ok().and_then(|id| state.live_network(id)).or_else(|| state.network_named(text));
    let network = match whole {
        Some(network) => network,
        None if text.is_empty() => return Err(not_found()),
        None => {
            let mut begun = state.live_networks().filter(|network| network.id.as_str().starts_with(text));
            let first = begun.next().ok_or_else(not_found)?;
            match begun.count() {
                0 => first,
                more => return Err(AttachError::Ambiguous { network: text.to_owned(), found: more + 1 }),
            }
        }
    };
    match network.spec.attachable {
        true => Ok(network),
        false => Err(AttachError::NotAttachable(network.spec.name.clone())),
    }
}

/// Forgets attachments of a node: those for which `goes` is true. Propose as `Actor::Planner`.
#[must_use]
pub fn detach_containers(state: &State, node: NodeId, goes: impl Fn(TaskId) -> bool) -> Vec<Change> {
    attachments_of(state, node).filter(|t| goes(t.id)).map(|t| Change::delete(&Object::Task(Arc::clone(t)))).collect()
}

fn attachments_of(state: &State, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
    let is_attachment = |t: &Task| state.spec(t.spec).is_some_and(|spec| spec.template.network_attachment_spec.is_some());
    state.tasks_of_node(node).filter(move |t| is_attachment(t) && !t.attachments.is_empty() && !t.status.state.is_terminal())
}

fn stored_bytes(state: &State, task: &Task) -> usize {
    let aliases = state.spec(task.spec).into_iter().flat_map(|spec| &spec.template.networks).flat_map(|network| &network.aliases);
    let container = task.status.container_status.iter().map(|container| &container.container_id);
    OVERHEAD_BYTES + aliases.chain(container).map(String::len).sum::<usize>()
}

fn is_for(task: &Task, container: &str, network: NetworkId) -> bool {
    let id = task.status.container_status.as_ref().map(|c| c.container_id.as_str());
    id == Some(container) && task.attachments.iter().any(|a| a.network == network)
}

fn spec_of(asked: &ContainerAttachment, network: NetworkId, ids: &mut dyn IdSource) -> SharedSpec {
    let aliases: BTreeSet<String> = asked.aliases.iter().chain([&asked.name]).filter(|a| !a.is_empty()).cloned().collect();
    let on = NetworkAttachmentConfig { target: network.to_string(), aliases: aliases.into_iter().collect(), ..Default::default() };
    let template = TaskSpec {
        network_attachment_spec: Some(serde_json::json!({ "ContainerID": asked.container })),
        runtime: RUNTIME.to_owned(),
        networks: vec![on],
        ..TaskSpec::default()
    };
    SharedSpec {
        id: SpecId::from_random(ids.random()),
        service_id: None,
        service_name: asked.name.clone(),
        service_labels: Default::default(),
        template,
        endpoint: None,
    }
}

fn task_of(
    asked: &ContainerAttachment,
    spec: SpecId,
    node: NodeId,
    attachment: Attachment,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Task {
    let container = ContainerStatus { container_id: asked.container.clone(), ..ContainerStatus::default() };
    Task {
        node_id: Some(node),
        status: TaskStatus {
            timestamp: now,
            state: TaskState::Running,
            message: "attached".to_owned(),
            container_status: Some(container),
            ..TaskStatus::default()
        },
        running_since: Some(now),
        attachments: vec![attachment],
        ..Task::new(TaskId::from_random(ids.random()), spec, now)
    }
}
