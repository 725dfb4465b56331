//! The parts of the agent that exist whether or not the host is in a swarm.

use super::paths::Paths;
use crate::config::Config;
use std::sync::Arc;
use swarm_engine::Engine;
use swarm_gateway::{doctor::Doctor, metrics::Metrics};
use swarm_host::streams::calls::StreamSender;
use swarm_network::Networks;
use swarm_tasks::{
    executor::Executor, images::Images, log_files::LogArchive, task_sockets::TaskSockets,
};
use swarm_types::NodeDescription;
use tokio::sync::watch;

#[derive(Clone)]
pub(crate) struct HostContext {
    pub(crate) config: Config,
    pub(crate) paths: Paths,
    pub(crate) engine: Engine,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) images: Images,
    pub(crate) log_archive: LogArchive,
    pub(crate) networks: Networks,
    pub(crate) doctor: Arc<Doctor>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) streams_tx: StreamSender,
    pub(crate) task_sockets: Arc<TaskSockets>,
    /// The node description without its TLS information.
    pub(crate) description: watch::Receiver<Option<NodeDescription>>,
    /// Explains that the engine cannot reach the network driver. Empty otherwise.
    pub(crate) driver_fault: watch::Receiver<String>,
}
