//! The kernel side of cluster networks on one node.
//!
//! It turns a [`Desired`] description into namespaces, VXLAN devices, routes and nftables rules, and
//! decides nothing itself: which addresses, nodes and backends there are comes from outside. Every
//! network has one namespace of its own on each node that carries it, which routes between the
//! tasks' links and a VXLAN device; nothing lives in the namespaces of the containers.
//!
//! The VXLAN devices of encrypted networks have their sockets in a namespace of its own, out of which nothing leads but the
//! tunnel: whatever fails, their packets do not leave in clear, and clear ones do not get in.
//!
//! **Invariant:** ensuring what is already there changes nothing. **Invariant:** only devices, tables
//! and namespaces whose name carries the agent's own prefix are touched. The routing mesh alone needs more of its host: it turns
//! `ip_forward` on, has rules in `FORWARD` behind `DOCKER-USER`, and routes to the ingress network's tasks in the main table.

mod compare;
mod conntrack;
mod dataplane;
mod desired;
mod desired_entries;
pub mod dns;
mod error;
mod fwmark_rules;
mod kernel;
mod mesh;
mod names;
mod netlink;
mod netns;
mod nf_tables;
mod nft;
mod port_reservation;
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
pub use names::{Prefix, task_mac};
pub use netns::Netns;
pub use report::Report;
pub use tunnel::{PrivateKey, UserspaceTunnel, run_userspace_tunnel};
pub use veth::TaskAddresses;
pub use vxlan::MESH_VNI;
pub use watch::KernelWatch;
