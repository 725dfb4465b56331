//! Decides whether another program of a host answers in place of a service.
//!
//! Example: `web` publishes port 8080, and nginx listens on that port of `h2`. The clients of `h2`
//! reach nginx, although all tasks of `web` run.

use std::collections::BTreeMap;
use swarm_access::View;
use swarm_routing::has_routing_labels;
use swarm_specs::predicates::{is_ingress_port, is_on_node};
use swarm_state::{Service, State};
use swarm_types::{
    NodeId, NodeState, PortConfig, PortHandover, PortProtocol, ServiceSpec, access::stack_of,
    causes::TakenPort,
};

/// A port that a service needs, and that another program of a node has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakenServicePort {
    pub node: NodeId,
    pub taken: TakenPort,
    /// The proxy needs the port for the routes of the service.
    pub is_of_proxy: bool,
}

impl TakenServicePort {
    /// Only an admin of the cluster learns what runs on a host.
    #[must_use]
    pub fn describe(&self, view: &View) -> String {
        self.describe_in(&view.state, view.principal.is_cluster_admin())
    }

    pub(crate) fn describe_in(&self, state: &State, shows_program: bool) -> String {
        let mut taken = self.taken.clone();
        if !shows_program {
            taken.program = None;
        }

        let text = format!("{} of node {}", taken.describe(), state.hostname(self.node));
        if self.is_of_proxy {
            format!("{text}, so the proxy serves no route there; stop that program")
        } else {
            format!("{text}; stop that program, or publish another port")
        }
    }
}

/// Returns the first port of a stored service that a node reports as taken. During an update, a
/// former task of the service may be that program.
#[must_use]
pub fn find_taken_port(state: &State, service: &Service) -> Option<TakenServicePort> {
    if is_handed_over(state, &service.current.spec) {
        return None;
    }

    for node in state.nodes().filter(|node| node.api.status.state != NodeState::Down) {
        for taken in &node.causes.taken_ports {
            let runs_here = state
                .tasks_of_service(service.id)
                .any(|task| task.node_id == Some(node.id()) && is_on_node(task));
            let mut ports = service.endpoint.ports.iter().filter(|port| is_same_port(port, taken));

            if ports.any(|port| is_ingress_port(port) || runs_here) {
                let taken = taken.clone();
                return Some(TakenServicePort { node: node.id(), taken, is_of_proxy: false });
            }
        }
    }

    find_taken_proxy_port(state, &service.current.spec)
}

fn find_taken_proxy_port(state: &State, spec: &ServiceSpec) -> Option<TakenServicePort> {
    let proxy = state.proxy()?;
    if !has_routing_labels(&spec.labels) {
        return None;
    }

    let is_needed = |taken: &&TakenPort| {
        taken.protocol == PortProtocol::Tcp
            && [proxy.http_port, proxy.https_port].contains(&taken.port)
    };
    state.nodes().filter(|node| node.api.status.state != NodeState::Down).find_map(|node| {
        let taken = node.causes.taken_ports.iter().find(is_needed)?.clone();
        Some(TakenServicePort { node: node.id(), taken, is_of_proxy: true })
    })
}

/// Returns the fixed ports of the routing mesh that the spec adds to its service.
#[must_use]
pub fn list_new_ports(state: &State, spec: &ServiceSpec) -> Vec<(PortProtocol, u16)> {
    if is_handed_over(state, spec) {
        return Vec::new();
    }

    let mut ports = list_fixed_ports(spec);
    if let Some(service) = state.service_named(&spec.name) {
        let published = list_fixed_ports(&service.current.spec);
        ports.retain(|port| !published.contains(port));
    }
    ports
}

fn list_fixed_ports(spec: &ServiceSpec) -> Vec<(PortProtocol, u16)> {
    spec.claimed_ports()
        .filter(|port| is_ingress_port(port) && port.published_port != 0)
        .filter_map(|port| Some((port.protocol, u16::try_from(port.published_port).ok()?)))
        .collect()
}

/// Returns the first taken port that a spec would begin to need. `by_node` has the responses of the
/// nodes about [`list_new_ports`]. A port that the service has already refuses no other change.
#[must_use]
pub fn find_new_taken_port(
    state: &State,
    spec: &ServiceSpec,
    by_node: &BTreeMap<NodeId, Vec<TakenPort>>,
) -> Option<TakenServicePort> {
    let new_ports = list_new_ports(state, spec);
    for (&node, taken_ports) in by_node {
        for taken in taken_ports {
            let is_new = new_ports.contains(&(taken.protocol, taken.port));
            if is_new && !may_be_former_task(state, spec, node, taken) {
                return Some(TakenServicePort { node, taken: taken.clone(), is_of_proxy: false });
            }
        }
    }

    let stored = state.service_named(&spec.name);
    if stored.is_some_and(|service| has_routing_labels(&service.current.spec.labels)) {
        return None;
    }

    find_taken_proxy_port(state, spec)
}

/// Whether the program may be a task that gives the port up with this write.
fn may_be_former_task(state: &State, spec: &ServiceSpec, node: NodeId, taken: &TakenPort) -> bool {
    let stack = stack_of(&spec.labels);
    let tasks = state.tasks_of_node(node).filter(|task| is_on_node(task));

    tasks.filter_map(|task| state.spec(task.spec)).any(|former| {
        // Admission refuses the port if the service of that task still claims it.
        let has_host_port =
            former.claimed_host_ports().contains(&(taken.protocol, u32::from(taken.port)));

        let is_related = former.service_name == spec.name
            || (stack.is_some() && stack_of(&former.service_labels) == stack);
        let is_on_host = former.template.networks.iter().any(|network| network.target == "host");

        has_host_port || (is_related && is_on_host)
    })
}

fn is_same_port(port: &PortConfig, taken: &TakenPort) -> bool {
    port.protocol == taken.protocol && port.published_port == u32::from(taken.port)
}

/// During an adoption, dockerd holds the ports on purpose.
fn is_handed_over(state: &State, spec: &ServiceSpec) -> bool {
    let labels = state.cluster().map(|cluster| &cluster.api.spec.labels);
    labels.is_some_and(|labels| PortHandover::of(labels, &spec.name).is_some())
}
