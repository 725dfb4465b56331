//! Compares the agents' network tables with tables derived independently from the state.

use super::World;
use crate::topology::node_id;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};
use swarm_protocol::NetworkView;
use swarm_state::{Service, State, Task};
use swarm_types::{
    NetworkId, NodeId, PublishMode, ServiceId, TaskId, TaskState,
    members::{MemberRole, PRIMARY_LABEL},
};

/// The compared parts of a network table. Names are omitted.
#[derive(Debug, Default, PartialEq)]
struct Table {
    /// Node, addresses, and whether the task is in service.
    endpoints: BTreeMap<TaskId, (NodeId, Vec<IpAddr>, bool)>,
    /// VIPs and mesh ports.
    services: BTreeMap<ServiceId, (Vec<IpAddr>, BTreeSet<u32>)>,
}

#[derive(Debug, Default, PartialEq)]
struct NetworkSummary {
    tables: BTreeMap<NetworkId, Table>,
    nodes: BTreeMap<NodeId, (u32, IpAddr)>,
}

fn summarize(view: &NetworkView) -> NetworkSummary {
    let table = |table: &swarm_protocol::NetworkTable| Table {
        endpoints: table
            .endpoints
            .values()
            .map(|e| (e.task, (e.node, e.addresses.clone(), e.in_service)))
            .collect(),
        services: table
            .services
            .values()
            .map(|s| {
                (s.service, (s.vips.clone(), s.ports.iter().map(|p| p.published_port).collect()))
            })
            .collect(),
    };
    NetworkSummary {
        tables: view.tables.iter().map(|(id, known)| (*id, table(known))).collect(),
        nodes: view.nodes.values().map(|n| (n.node, (n.index, n.vtep))).collect(),
    }
}

fn is_live(task: &Task) -> bool {
    task.node_id.is_some()
        && task.status.state >= TaskState::Assigned
        && !task.status.state.is_terminal()
}

fn is_on(task: &Task, network: NetworkId) -> bool {
    task.attachments.iter().any(|a| a.network == network)
}

fn has_probe(state: &State, task: &Task) -> bool {
    let service = task.service_id.and_then(|id| state.service(id));
    service.is_some_and(|service| service.current.spec.labels.contains_key(PRIMARY_LABEL))
}

fn expected_summary(state: &State, node: NodeId) -> NetworkSummary {
    let local_manager = state.tasks_of_node(node).filter(|task| is_live(task));
    let networks: BTreeSet<NetworkId> = local_manager
        .flat_map(|task| &task.attachments)
        .map(|a| a.network)
        .chain(state.ingress().map(|n| n.id))
        .collect();
    let data_path = |node: &swarm_state::Node| {
        Some((node.id(), (node.data_path_index, node.api.status.addr.parse().ok()?)))
    };
    NetworkSummary {
        tables: networks.into_iter().map(|id| (id, table(state, id))).collect(),
        nodes: state
            .nodes()
            .filter(|node| node.data_path_index != 0)
            .filter_map(|node| data_path(node))
            .collect(),
    }
}

fn table(state: &State, network: NetworkId) -> Table {
    let endpoint = |task: &Arc<Task>| {
        let attachment = task.attachments.iter().find(|a| a.network == network)?;
        let serves = if has_probe(state, task) {
            task.status.claimed_role == Some(MemberRole::Primary)
        } else {
            task.status.state == TaskState::Running && task.desired_state <= TaskState::Running
        };
        Some((
            task.id,
            (task.node_id?, attachment.addresses.iter().map(|net| net.addr()).collect(), serves),
        ))
    };
    let is_mesh = state.ingress().is_some_and(|ingress| ingress.id == network);
    let service = |service: &Arc<Service>| {
        let vips: Vec<IpAddr> = service
            .virtual_addresses()
            .filter(|(id, _)| *id == network)
            .map(|(_, address)| address)
            .collect();
        let is_named = service
            .current
            .spec
            .task_template
            .networks
            .iter()
            .any(|n| n.target == network.as_str());
        let has_task =
            state.tasks_of_service(service.id).any(|task| is_live(task) && is_on(task, network));
        let meshed =
            service.endpoint.ports.iter().filter(|p| {
                is_mesh && p.publish_mode == PublishMode::Ingress && p.published_port != 0
            });
        (!vips.is_empty() || is_named || has_task)
            .then(|| (service.id, (vips, meshed.map(|p| p.published_port).collect())))
    };
    Table {
        endpoints: state.tasks().filter(|task| is_live(task)).filter_map(endpoint).collect(),
        services: state.services().filter_map(service).collect(),
    }
}

impl World {
    /// Describes the first node whose network state has not converged.
    pub(crate) fn networks_differ(&self) -> Option<String> {
        // Tasks that are shutting down must finish and release their addresses.
        let ending = self.newest.tasks().find(|task| {
            !task.status.state.is_terminal() && task.desired_state > TaskState::Running
        });
        if let Some(task) = ending {
            return Some(format!(
                "task {} should be {} but is {}",
                task.id, task.desired_state, task.status.state
            ));
        }
        for host in &self.hosts {
            let number = host.manager_setup.host_index;
            let running =
                host.agent_setup.running.lock().expect("the lock is not poisoned").clone();
            let network_config = running.and_then(|running| {
                running.network_config.borrow().member().map(|member| member.view.clone())
            });
            let Some(network_config) = network_config else {
                return Some(format!("node {number} has no network config"));
            };
            let mut observed = summarize(&network_config);
            let mut expected = expected_summary(&self.newest, node_id(number));
            // Only a node with networks gets the addresses of the other nodes.
            if expected.tables.is_empty() {
                observed.nodes.clear();
                expected.nodes.clear();
            }
            if observed != expected {
                return Some(format!(
                    "node {number} has the networks {observed:?} but should have {expected:?}"
                ));
            }
            if host.agent_setup.kernel.view() != network_config {
                return Some(format!(
                    "the kernel of host {number} differs from its network config"
                ));
            }
        }
        None
    }

    /// Checks that no host still sends new connections to a task that is being stopped.
    pub(crate) fn check_drained(&self, task: TaskId) -> Result<(), String> {
        // A primary keeps the name until its probe has noticed the handover.
        if self.newest.task(task).is_some_and(|known| has_probe(&self.newest, known)) {
            return Ok(());
        }

        match self.hosts.iter().find(|host| host.agent_setup.kernel.routes_to(task)) {
            Some(host) => Err(format!(
                "task {task} is stopping while host {} still sends it connections",
                host.manager_setup.host_index
            )),
            None => Ok(()),
        }
    }
}
