//! The parts of the agent that exist whether or not the host is in a swarm.

use super::paths::Paths;
use crate::{config::Config, executor::Executor, network::Networks};
use std::sync::Arc;
use swarm_types::NodeDescription;
use tokio::sync::watch;

/// What the node loop has of its host.
#[derive(Clone)]
pub(crate) struct HostContext {
    pub(crate) config: Config,
    pub(crate) paths: Paths,
    pub(crate) executor: Arc<dyn Executor>,
    /// What the host carries of cluster networks.
    pub(crate) networks: Networks,
    /// What the host is, without what depends on the swarm.
    pub(crate) description: watch::Receiver<Option<NodeDescription>>,
}
