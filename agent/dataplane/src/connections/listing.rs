//! Lists the connections of the calling thread's namespace, and finds the task and the nodes on
//! which each depends.
//!
//! | Namespace | Near end | Far end |
//! |---|---|---|
//! | a network | a container of this node | a task, a proxy, or a client of the routing mesh |
//! | a transit network | the proxy | a task |
//! | the host | a client of a published port | a task, or the node that publishes the port |
//! | the host | a task behind a published port | a client with the address of a node |

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::desired::{DesiredState, Mesh, Network, Protocol, TransitRole};
use crate::devices::fwmark_rules::NODE_MARKS;
use crate::devices::kernel::Kernel;
use crate::devices::routes::task_links;
use crate::error::Error;
use crate::names::{FOREIGN_CLIENT_MARK, FOREIGN_SERVER_MARK, TO_TASK_MARK, transit_address};
use crate::netfilter::conntrack::{self, Flow};

/// One end of a connection, with the addresses that it sees. A NAT shows other ones to its peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TcpEnd {
    pub(super) local: SocketAddr,
    pub(super) peer: SocketAddr,
    /// The packet mark that selects the route to this end.
    pub(super) mark: u32,
}

#[derive(Debug, Clone)]
pub(super) struct Connection {
    pub(super) near: TcpEnd,
    pub(super) far: TcpEnd,
    /// The address of the near end, if that is a container with a peer on another node.
    pub(super) near_task: Option<IpAddr>,
    /// The address of the far end, if that is a container of another node.
    pub(super) far_task: Option<IpAddr>,
    /// The other nodes that hold the far end or translate its packets.
    pub(super) far_nodes: Vec<u16>,
    /// One of the two containers has lost its address, so the packets have no route.
    pub(super) is_unrouted: bool,
    /// The far end is a container of this node, and the near end is its client.
    pub(super) has_local_server: bool,
    /// `None` if this namespace does not track the connection.
    pub(super) flow: Option<Flow>,
}

impl Connection {
    fn new(near: TcpEnd, far: TcpEnd, flow: Option<Flow>) -> Self {
        Self {
            near,
            far,
            near_task: None,
            far_task: None,
            far_nodes: Vec::new(),
            is_unrouted: false,
            has_local_server: false,
            flow,
        }
    }

    /// Names neither a task nor a node, because two ends on one host fail together.
    fn with_local_server(client: TcpEnd, server: TcpEnd, flow: Flow) -> Self {
        Self { has_local_server: true, ..Self::new(client, server, Some(flow)) }
    }

    /// Records that the far end has an address of `network`.
    fn with_far_task(self, network: &Network) -> Self {
        let task = self.far.local.ip();
        let far_nodes = Vec::from_iter(network.remote.get(&task).copied());
        Self { far_task: Some(task), far_nodes, ..self }
    }

    /// Returns the connection as its far end sees it.
    pub(super) fn reversed(&self) -> Self {
        Self::new(self.far, self.near, None)
    }

    /// Returns the far task if a load balancer of this node has chosen it.
    pub(super) fn backend(&self) -> Option<IpAddr> {
        let flow = self.flow.as_ref()?;
        if flow.is_translated() && flow.reply.0 == self.far.local { self.far_task } else { None }
    }

    /// Without a flow, the near end is the proxy.
    pub(super) fn client(&self) -> IpAddr {
        self.flow.as_ref().map_or(self.near.local, |flow| flow.original.0).ip()
    }

    pub(super) fn server(&self) -> IpAddr {
        self.flow.as_ref().map_or(self.far.local, |flow| flow.reply.0).ip()
    }

    /// Whether a load balancer of this namespace has chosen the server.
    pub(super) fn is_balanced(&self) -> bool {
        self.flow.as_ref().is_some_and(Flow::is_translated)
    }

    /// Any other connection, such as a balanced UDP flow, has no socket to reset.
    pub(super) fn is_established_tcp(&self) -> bool {
        self.flow.as_ref().is_none_or(|flow| flow.is_established_tcp)
    }
}

pub(super) fn observe_network(
    desired: &DesiredState,
    network: &Network,
) -> Result<Vec<Connection>, Error> {
    if matches!(network.transit, TransitRole::Transit(_)) {
        return observe_proxy(network);
    }

    let flows = observe_flows(network)?;
    if flows.is_empty() {
        return Ok(Vec::new());
    }

    let links = Kernel::with_connection(async |kernel| kernel.links().await)?;
    let mut containers = BTreeSet::new();
    for (address, link) in task_links(&links) {
        containers.insert(IpAddr::from(address));
        containers.extend(link.ipv6.map(IpAddr::from));
    }
    // The container of an ended task may still have an address that has moved to another node.
    containers.retain(|address| !network.remote.contains_key(address));

    let mut nodes = nodes_by_address(desired);
    if matches!(network.transit, TransitRole::Target(_)) {
        nodes.extend(desired.nodes.keys().map(|node| (IpAddr::V4(transit_address(*node)), *node)));
    }

    let mut connections = Vec::new();
    for flow in flows {
        let (client, server) = ends_of(&flow);
        let is_near = |end: TcpEnd| containers.contains(&end.local.ip());
        let (near, far) = match (is_near(client), is_near(server)) {
            (true, false) => (client, server),
            (false, true) => (server, client),
            (true, true) => {
                connections.push(Connection::with_local_server(client, server, flow));
                continue;
            }
            (false, false) => continue,
        };

        let far_address = far.local.ip();
        let entry_node =
            flow.mark.checked_sub(NODE_MARKS).and_then(|node| u16::try_from(node).ok());
        let mut connection = Connection::new(near, far, Some(flow));
        if network.remote.contains_key(&far_address) || network.is_unassigned(far_address) {
            connection = connection.with_far_task(network);
            connection.is_unrouted =
                network.is_unassigned(far_address) || network.is_unassigned(near.local.ip());
        } else {
            connection.far_nodes.extend(entry_node);
            connection.far_nodes.extend(nodes.get(&far_address));
        }
        if !connection.far_nodes.is_empty() {
            connection.near_task = Some(near.local.ip());
        }
        connections.push(connection);
    }
    Ok(connections)
}

/// Lists only the connections to published ports. All others belong to the host.
pub(super) fn observe_host(
    desired: &DesiredState,
    mesh: &Mesh,
    ingress: &Network,
) -> Result<Vec<Connection>, Error> {
    let nodes = nodes_by_address(desired);

    let mut connections = Vec::new();
    for flow in observe_flows(ingress)? {
        let (mut client, mut server) = ends_of(&flow);
        let is_task = |end: TcpEnd, foreign_mark: u32| {
            ingress.subnet_of(end.local.ip()).is_some() && flow.mark & foreign_mark == 0
        };
        if is_task(client, FOREIGN_CLIENT_MARK) {
            client.mark = TO_TASK_MARK;
        }

        let is_balanced_here = flow.is_translated() && is_task(server, FOREIGN_SERVER_MARK);
        if is_balanced_here {
            server.mark = TO_TASK_MARK;
            // After a SNAT, only this node knows the address of the client.
            if let Some(node) = nodes.get(&client.local.ip()) {
                let of_task = Connection::new(server, client, Some(flow.clone()));
                connections.push(Connection { far_nodes: vec![*node], ..of_task });
            }
            if ingress.remote.contains_key(&server.local.ip()) {
                connections
                    .push(Connection::new(client, server, Some(flow)).with_far_task(ingress));
            } else if ingress.local.contains(&server.local.ip()) {
                connections.push(Connection::with_local_server(client, server, flow));
            }
        } else if mesh.ports.contains_key(&(Protocol::Tcp, server.local.port()))
            && let Some(node) = nodes.get(&server.local.ip())
        {
            let of_client = Connection::new(client, server, Some(flow));
            connections.push(Connection { far_nodes: vec![*node], ..of_client });
        }
    }
    Ok(connections)
}

/// A transit network tracks no connections, but the sockets of the proxy are in its namespace.
fn observe_proxy(transit: &Network) -> Result<Vec<Connection>, Error> {
    let table = std::fs::read_to_string("/proc/thread-self/net/tcp").map_err(Error::Reset)?;

    let connections = table.lines().filter_map(parse_established_socket).map(|near| {
        let far = TcpEnd { local: near.peer, peer: near.local, mark: 0 };
        Connection::new(near, far, None).with_far_task(transit)
    });
    Ok(connections.collect())
}

/// Parses a line such as `0: 0102000A:E26C 0202000A:0050 01 …`, where 01 is the state.
fn parse_established_socket(line: &str) -> Option<TcpEnd> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, local, peer, "01", ..] = fields[..] else { return None };

    Some(TcpEnd { local: parse_address(local)?, peer: parse_address(peer)?, mark: 0 })
}

fn parse_address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let octets = u32::from_str_radix(address, 16).ok()?.to_ne_bytes();
    Some(SocketAddr::from((octets, u16::from_str_radix(port, 16).ok()?)))
}

/// Returns the flows that hold a socket open, or bind a client to a backend.
fn observe_flows(network: &Network) -> Result<Vec<Flow>, Error> {
    let mut flows = Vec::new();
    for family in network.families() {
        flows.extend(conntrack::observe_flows(family)?);
    }

    flows.retain(|flow| flow.is_established_tcp || flow.is_translated());
    Ok(flows)
}

/// Returns the client and the server.
fn ends_of(flow: &Flow) -> (TcpEnd, TcpEnd) {
    let sender = |(local, peer)| TcpEnd { local, peer, mark: 0 };
    (sender(flow.original), sender(flow.reply))
}

/// Omits an address that two nodes have, because a host that joins again is a new node.
fn nodes_by_address(desired: &DesiredState) -> BTreeMap<IpAddr, u16> {
    let mut nodes = BTreeMap::new();
    let mut shared = BTreeSet::new();
    for (node, peer) in &desired.nodes {
        if nodes.insert(peer.vtep, *node).is_some() {
            shared.insert(peer.vtep);
        }
    }

    nodes.retain(|address, _| !shared.contains(address));
    nodes
}
