//! The network configuration that the worker receives from the managers and publishes to the
//! network loops.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};
use swarm_protocol::{AgentView, AssignedTask, Generation, NetworkView};
use swarm_types::{
    NetworkId, NodeId, TaskId, TaskState, claims::ClaimedCopy, deploy::COMPOSE_LABEL,
};

#[derive(Debug, Clone, Default, PartialEq)]
#[expect(
    clippy::large_enum_variant,
    reason = "the agent has only a few values, and they are nearly always the large variant"
)]
pub enum NetworkConfig {
    /// The agent has just started. The loops change nothing.
    #[default]
    Unknown,
    /// The loops remove all networks.
    NoCluster,
    Member(MemberConfig),
}

#[derive(Debug, Clone, PartialEq)]
pub struct MemberConfig {
    pub node: NodeId,
    /// The generation of the cluster state that `view` derives from.
    pub generation: Generation,
    pub view: NetworkView,
    pub tasks: Arc<BTreeMap<TaskId, AssignedTask>>,
    /// The networks of desired tasks, and of exited ones. A client may start their containers
    /// again, which name the networks by id.
    pub task_networks: BTreeSet<NetworkId>,
    /// The DNS servers of the tasks whose spec sets any.
    pub name_servers: BTreeMap<TaskId, Vec<IpAddr>>,
    /// The tasks that were deployed with `--compose`.
    pub compose_tasks: BTreeSet<TaskId>,
    /// The data that the cluster has recorded on this node. Only the doctor reads it.
    pub claims: Arc<[ClaimedCopy]>,
}

impl NetworkConfig {
    #[must_use]
    pub fn member(&self) -> Option<&MemberConfig> {
        match self {
            Self::Member(member) => Some(member),
            Self::Unknown | Self::NoCluster => None,
        }
    }
}

impl MemberConfig {
    #[must_use]
    pub fn from_view(node: NodeId, view: &AgentView) -> Self {
        let name_servers = view.tasks.values().filter_map(|task| {
            let container = view.specs.get(&task.spec)?.template.container_spec.as_ref()?;
            let dns = container.dns_config.as_ref()?;
            let servers: Vec<IpAddr> =
                dns.nameservers.iter().filter_map(|server| server.parse().ok()).collect();
            if servers.is_empty() { None } else { Some((task.id, servers)) }
        });

        let of_compose = view.tasks.values().filter(|task| {
            let spec = view.specs.get(&task.spec);
            spec.is_some_and(|spec| spec.service_labels.contains_key(COMPOSE_LABEL))
        });

        let startable = view.tasks.values().filter(|task| {
            task.desired_state.is_desired()
                || matches!(task.recorded_state, TaskState::Complete | TaskState::Failed)
        });
        let task_networks = startable
            .flat_map(|task| &task.attachments)
            .map(|attachment| attachment.network)
            .collect();

        Self {
            node,
            tasks: Arc::clone(&view.tasks),
            task_networks,
            generation: view.generation,
            view: view.networks.clone(),
            name_servers: name_servers.collect(),
            compose_tasks: of_compose.map(|task| task.id).collect(),
            claims: Arc::clone(&view.claims),
        }
    }

    /// Applies an update that changed no task.
    pub fn update_networks(&mut self, view: &AgentView) {
        self.generation = view.generation;
        self.view = view.networks.clone();
        self.claims = Arc::clone(&view.claims);
    }
}
