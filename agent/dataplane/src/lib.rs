//! Programs the kernel for the cluster networks of one node.
//!
//! For example, a task on this node connects to the VIP 10.0.1.2 of the service `db`. Its veth link
//! leads into the namespace of the network. There an nftables rule replaces the VIP with the task
//! 10.0.1.7, and a route sends the packet through the VXLAN device to the node of that task.
//!
//! [`Dataplane`] turns a [`DesiredState`] into namespaces, VXLAN devices, routes and nftables
//! rules. The caller chooses all addresses, nodes and backends. Each network has one namespace per
//! node, which routes between the tasks' veth links and a VXLAN device and load-balances the VIPs.
//! IPv6 is disabled in the namespace of an IPv4-only network.
//!
//! `mesh` describes the routing mesh, `isolation` the rules for the host's containers, `tunnel` the
//! encrypted networks, `transit` the paths of the reverse proxy, `reachability` the avoidance of
//! failed nodes and [`dns`] the service discovery.
//!
//! Invariants:
//! - Applying the same state twice changes nothing. External changes are repaired and reported.
//! - Only devices, tables and namespaces with the agent's [`Prefix`] are changed. The routing mesh
//!   is the exception: it adds rules to iptables (`firewall`), adds a routing table with two policy
//!   rules, and needs the host's forwarding.
//! - The agent turns the host's forwarding on only behind a chain that drops what the host does not
//!   need (`forwarding`).
//! - The host and each network track TCP liberally (`netfilter/tracking.rs`), so a segment beyond
//!   the window ends no translated connection.
//! - No route of the host is replaced or shadowed (`mesh_routes`).
//! - The VNIs of this node are open only to other nodes (`netfilter/data_path_filter.rs`), so it
//!   needs no firewall of the operator.
//! - Beside firewalld, a flushed iptables closes the published ports, because the operator's rules
//!   are gone until the reload ends.
//! - During an adoption a port has no reservation, and a rule only while it has a task, so either
//!   swarm can take it without a gap.
//! - The other node's kernel answers a probe, and the detector counts ticks, so a slow agent on
//!   either side causes no avoidance.
//! - An avoidance never enters the state and keeps the best tasks of each service, so a wrong one
//!   moves no task and closes no port.
//! - The switch for encryption and a change of the path MTU replace no namespace and no link of a
//!   task, so connections survive.
//! - The proxies reach a task on its own network, so a route needs no shared network and turning
//!   the proxy on restarts no task.
//! - The chain that drops forwarded packets outlasts the agent, so no crash, leave or removal turns
//!   the host into a router.
//! - An encrypted network has no route outside the WireGuard tunnel, so a failure drops packets
//!   instead of exposing them.
//!
//! # Where to look
//!
//! - `devices/` holds links and routes, and `netfilter/` balances VIPs and published ports.
//! - `netfilter/isolation.rs` keeps containers from the VXLAN port, and `netfilter/task_filter.rs`
//!   keeps restricted tasks from the hosts. The tests read the table of allowed connections from
//!   `docs/concepts/networking.md`.
//! - `netfilter/firewall.rs` lets the mesh pass iptables and firewalld.
//!   `netfilter/lost_masquerade.rs` replaces dockerd's rules after a flush.
//! - `port_reservation.rs` keeps a published port for its first holder on this host, also while the
//!   agent restarts. The node's status reports a conflict, and `port_holders.rs` names the program.
//! - `reachability/` probes the nodes in use, and removes the backends on those that fail.
//!   `agent/network/src/avoidance.rs` does so for DNS and the proxy.
//! - `connections/` resets the connections of lost tasks. `agent/network/src/resets.rs` decides
//!   when.
//! - `forwarding/` alone turns the host's IP forwarding on. Its `decision.rs` is the table of which
//!   program drops what the host does not need.

mod compare;
mod connections;
mod dataplane;
mod desired;
mod devices;
pub mod dns;
mod error;
mod features;
mod forwarding;
mod links;
mod mesh;
mod names;
mod netfilter;
mod netlink;
mod port_holders;
mod port_reservation;
mod private_key;
mod probe;
mod program;
mod reachability;
mod report;
mod socket_table;
mod transit;
mod tunnel;
mod watch;

pub use compare::{Comparison, EntryDiff};
pub use connections::{ConnectionFilter, ConnectionResetter, PrimaryClients};
pub use dataplane::Dataplane;
pub use desired::{
    DesiredState, Mesh, Network, Peer, Protocol, PublishedPort, Subnet, TransitRole, TransitTarget,
    TunnelConfig, TunnelPeer,
};
pub use devices::link_kinds::observe_link_kinds;
pub use devices::netns::Netns;
pub use devices::reply_routes::ensure_reply_routes;
pub use devices::underlay::{Underlay, observe_host_routes};
pub use devices::veth::{ContainerInterface, TaskAddresses, rename_container_link};
pub use devices::vxlan::MESH_VNI;
pub use error::Error;
pub use features::KernelFeatures;
pub use forwarding::{HostForwarding, UnexplainedForwarding};
pub use names::{Prefix, task_mac};
pub use netfilter::docker_rules::{VniRule, observe_vni_rules};
pub use netfilter::firewall::observe_blocked_bridges;
pub use netfilter::ipv6_egress::{EgressBridge, HostEgress};
pub use netfilter::lost_masquerade::observe_lost_engine_rules;
pub use netfilter::port_counters::PortCounters;
pub use netfilter::port_hold::PortHold;
pub use netfilter::task_filter::{
    BridgePort, FilteredTask, PendingStart, TaskFilter, TaskFilterConfig,
};
pub use netfilter::tracking::TrackedConnections;
pub use port_holders::observe_taken_ports;
pub use private_key::PrivateKey;
pub use probe::{Probe, ProbeReceiver};
pub use reachability::{
    AvoidedPaths, DataPath, PeerMonitor, PeerStatus, ProbeTarget, Reachability, most_reachable,
    probe_node,
};
pub use report::Report;
pub use socket_table::{Listener, count_tcp_sockets, list_listeners};
pub use transit::{TRANSIT_VNI, Transit, count_transit_connections, transit_id};
pub use tunnel::{
    TUNNEL_BYTES, TunnelPinger, UserspaceTunnel, check_tunnel_support, observe_tunnel_peer,
    run_userspace_tunnel,
};
pub use watch::KernelWatch;
