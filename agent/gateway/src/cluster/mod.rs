//! Serves the cluster socket, on which a manager answers for all nodes at once.
//!
//! Invariants:
//! - A node that fails or does not respond in time causes a warning. A request fails only if it
//!   fails on all nodes.
//! - A pull, a build and the like act on this host. Any other request without a meaning for all
//!   nodes is rejected.

mod container_needs;
mod container_order;
mod container_placement;
mod create;
mod disk_usage;
mod events;
mod host_ports;
mod image_names;
mod merge;
mod merged_requests;
mod networks;
mod nodes;
mod placement_survey;
mod volumes;

pub(super) use container_order::CreationTimes;
pub(super) use nodes::Nodes;
pub(super) use placement_survey::NodeApi;

use super::{networks::NetworkApi, remote::RemoteAccess};
use swarm_engine::Engine;
use swarm_tasks::images::Images;
use swarm_types::NodeId;
use tokio::{sync::Mutex, time::Instant};

/// The cluster socket for one request.
pub(crate) struct ClusterSocket<'a> {
    pub(crate) nodes: Nodes,
    pub remote: RemoteAccess<'a>,
    pub engine: &'a Engine,
    pub networks: &'a NetworkApi,
    pub images: Option<&'a Images>,
    /// The socket places one container at a time, so that each placement sees the ones before it.
    pub(crate) placement_lock: &'a Mutex<Option<LastSurvey>>,
}

/// The last survey for a placement.
pub(crate) struct LastSurvey {
    ended_at: Instant,
    silent: Vec<NodeId>,
}
