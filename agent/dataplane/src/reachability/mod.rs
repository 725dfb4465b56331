//! Detects the nodes that this node cannot reach, without a manager and without the agents of those
//! nodes.
//!
//! The kernel lists the nodes that have recently been sent traffic (`netfilter/peer_usage.rs`). A
//! thread (`monitor`) probes only these and the watched ones, with ARP inside a shared network
//! (`arp`). `detector` judges the replies, and `avoidance` removes the backends.
//!
//! Invariants:
//! - Only the reply to a probe proves a path. Other packets from a node also arrive when the way
//!   there is broken.
//! - A node that cannot send its probes avoids no node.
//! - A service keeps all backends of the best [`Reachability`] that it has, so it never loses the
//!   last one.

mod arp;
mod avoidance;
mod detector;
mod monitor;

pub use arp::probe_node;
pub use avoidance::{AvoidedPaths, DataPath, Reachability, most_reachable};
pub use monitor::{PeerMonitor, PeerStatus, ProbeTarget};
