//! Keeps the addresses and the published ports of all hosts current. The nodes need them to isolate
//! the tasks of restricted stacks.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};
use swarm_protocol::{
    proxy::patch_map,
    restriction::{ClusterHost, HostTable},
};
use swarm_routes::{changes_restriction, runs_on};
use swarm_state::{Event, Key, Node, Object, State};
use swarm_types::{NodeId, PortProtocol, PublishMode, TaskState};

pub(super) fn build_hosts(state: &State) -> HostTable {
    if !state.access().policies().any(|policy| policy.restricted) {
        return HostTable::new();
    }

    state.nodes().map(|node| (node.id(), Arc::new(describe_host(state, node)))).collect()
}

/// Returns the table after the entry with these events, or `None` if it is unchanged.
pub(super) fn update_hosts(
    hosts: &HostTable,
    state: &State,
    events: &[Event],
) -> Option<HostTable> {
    if events.iter().any(|event| event.key == Key::Cluster || changes_restriction(event)) {
        let rebuilt = build_hosts(state);
        return if rebuilt == *hosts { None } else { Some(rebuilt) };
    }

    // The table is empty while no stack is restricted.
    if hosts.is_empty() {
        return None;
    }

    let node_of = |object: &Object| match object {
        Object::Node(node) => Some(node.id()),
        Object::Task(task) if !task.open_ports().is_empty() => task.node_id,
        _ => None,
    };
    let nodes: BTreeSet<NodeId> = events
        .iter()
        .flat_map(|event| event.old.iter().chain(&event.new))
        .filter_map(node_of)
        .collect();

    let described = nodes
        .into_iter()
        .map(|id| (id, state.node(id).map(|node| Arc::new(describe_host(state, node)))));
    let delta: Vec<_> = described.filter(|(id, host)| hosts.get(id) != host.as_ref()).collect();
    if delta.is_empty() {
        return None;
    }

    let mut hosts = hosts.clone();
    patch_map(&mut hosts, delta);
    Some(hosts)
}

fn describe_host(state: &State, node: &Node) -> ClusterHost {
    let manager = node
        .manager_addr
        .as_ref()
        .and_then(|address| address.parse::<SocketAddr>().ok())
        .map(|address| address.ip());
    let addresses = node
        .api
        .status
        .addr
        .parse()
        .into_iter()
        .chain(node.data_path_addr)
        .chain(manager)
        .chain(node.host_addresses.iter().copied());

    let proxy = state.proxy().filter(|proxy| runs_on(proxy, node));
    let of_proxy = proxy
        .into_iter()
        .flat_map(|proxy| [proxy.http_port, proxy.https_port])
        .map(|port| (PortProtocol::Tcp, port));

    let running =
        state.tasks_of_node(node.id()).filter(|task| task.status.state == TaskState::Running);
    let of_tasks = running
        .flat_map(|task| task.open_ports())
        .filter(|port| port.publish_mode == PublishMode::Host);
    let of_tasks =
        of_tasks.filter_map(|port| Some((port.protocol, u16::try_from(port.published_port).ok()?)));

    ClusterHost { addresses: addresses.collect(), ports: of_proxy.chain(of_tasks).collect() }
}
