//! Runs this host's checks of `swarm doctor`, and monitors the paths to the other nodes and their
//! MTU.
//!
//! A *path* is the VXLAN or the WireGuard port of another node. It works if a probe and its reply
//! both arrive. While the swarm encrypts everything, the probes pass through the tunnel.
//!
//! Invariants:
//! - The checks change nothing on the host or in the cluster.
//! - A path counts as failed only if the leader confirms that the other node has a session.
//! - The packet rate of the monitor does not depend on the number of nodes.

mod binds;
mod disk_usage;
mod docker_swarm;
mod engine_settings;
mod helpers;
mod host;
mod left_volumes;
mod managers;
mod member;
mod monitor;
mod mounts;
mod path_mtu;
mod paths;
mod prober;
mod published_ports;
mod subnets;
mod writers;

pub use managers::ManagerChecks;
pub use member::MemberChecks;

use host::HostChecks;
use std::{
    path::PathBuf,
    sync::{Arc, Weak},
    time::SystemTime,
};
use swarm_dataplane::HostForwarding;
use swarm_engine::Engine;
use swarm_host::helpers::HelperTable;
use swarm_network::Networks;
use swarm_pki::ClockFault;
use swarm_tasks::executor::Executor;
use swarm_types::{Finding, NodeId};
use tokio::sync::watch;

pub struct Doctor {
    hostname: String,
    host: HostChecks,
    member: watch::Sender<Weak<MemberChecks>>,
}

impl Doctor {
    pub fn new(
        hostname: String,
        engine: Engine,
        executor: Arc<dyn Executor>,
        state_dir: PathBuf,
        manager_socket: PathBuf,
        forwarding: HostForwarding,
        helpers: HelperTable,
    ) -> Self {
        Self {
            hostname,
            host: HostChecks { engine, executor, state_dir, manager_socket, forwarding, helpers },
            member: watch::Sender::default(),
        }
    }

    pub fn hostname(&self) -> &str {
        &self.hostname
    }

    /// Includes the checks of a swarm member until the result is dropped.
    pub fn add_member_checks(
        &self,
        node_id: NodeId,
        managers: ManagerChecks,
        networks: Networks,
    ) -> Arc<MemberChecks> {
        let member = Arc::new(MemberChecks::new(node_id, self.host.clone(), managers, networks));
        self.member.send_replace(Arc::downgrade(&member));
        member
    }

    pub(crate) async fn check_node(&self) -> Vec<Finding> {
        if let Some(member) = self.member() {
            return member.check_node().await;
        }

        let (mut findings, former) =
            tokio::join!(self.host.check(), self.host.check_former_tasks(None));
        findings.extend(former);
        findings.extend([
            host::check_clock(ClockFault::before_first_swarm(SystemTime::now())),
            host::check_default_address(),
        ]);
        findings
    }

    /// Returns the problems that the operator must know after an init or a join.
    pub(crate) async fn check_setup(&self) -> Vec<Finding> {
        match self.member() {
            Some(member) => member.check_setup().await,
            None => self.host.errors().await,
        }
    }

    fn member(&self) -> Option<Arc<MemberChecks>> {
        self.member.borrow().upgrade()
    }
}
