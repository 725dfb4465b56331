//! The parts of the agent that exist whether or not the host is in a swarm.

use super::paths::Paths;
use crate::{config::Config, executor::Executor, network::Networks};
use std::sync::Arc;
use swarm_types::NodeDescription;
use tokio::sync::watch;

#[derive(Clone)]
pub(crate) struct HostContext {
    pub(crate) config: Config,
    pub(crate) paths: Paths,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) networks: Networks,
    /// The node description without its TLS information.
    pub(crate) description: watch::Receiver<Option<NodeDescription>>,
}
