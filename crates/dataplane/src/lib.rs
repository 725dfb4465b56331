//! Programs the kernel for the cluster networks of one node.
//!
//! [`Dataplane`] turns a [`DesiredState`] into namespaces, VXLAN devices, routes and nftables rules. The caller chooses all addresses,
//! nodes and backends. Each network has one namespace per node, which routes between the tasks' veth links and a VXLAN device and
//! load-balances the VIPs. IPv6 is disabled in the namespace of an IPv4-only network.
//!
//! `mesh` describes the routing mesh, `isolation` the rules for the host's containers, `tunnel` the encrypted networks and [`dns`] the
//! service discovery.
//!
//! Invariants:
//! - Applying the same state twice changes nothing. External changes are repaired and reported.
//! - Only devices, tables and namespaces with the agent's [`Prefix`] are changed. The routing mesh is the exception: it enables
//!   `ip_forward`, adds rules to iptables (`firewall`), and adds routes to the ingress tasks to the main table.

mod compare;
mod conntrack;
mod dataplane;
mod desired;
mod desired_entries;
pub mod dns;
mod entry_text;
mod error;
mod features;
mod firewall;
mod fwmark_rules;
mod isolation;
mod kernel;
mod links;
mod mesh;
mod names;
mod netlink;
mod netns;
mod nf_tables;
mod nft;
mod port_counters;
mod port_reservation;
mod probe;
mod program;
mod reply_routes;
mod report;
mod routes;
mod rules;
mod table_loader;
mod tunnel;
mod veth;
mod vxlan;
mod watch;

pub use compare::{Comparison, EntryDiff};
pub use dataplane::Dataplane;
pub use desired::{DesiredState, Mesh, Network, Peer, Protocol, PublishedPort, Subnet, TunnelConfig, TunnelPeer};
pub use error::Error;
pub use features::{KernelFeatures, observe_mtu};
pub use firewall::observe_blocked_bridges;
pub use names::{Prefix, task_mac};
pub use netns::Netns;
pub use port_counters::PortCounters;
pub use probe::{Probe, ProbeReceiver};
pub use reply_routes::ensure_reply_routes;
pub use report::Report;
pub use tunnel::{PrivateKey, UserspaceTunnel, run_userspace_tunnel};
pub use veth::{ContainerInterface, TaskAddresses, rename_container_link};
pub use vxlan::MESH_VNI;
pub use watch::KernelWatch;
