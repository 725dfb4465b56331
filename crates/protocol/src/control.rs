//! The interface between an agent and the manager process on its host: the init file, the private
//! socket and the exit code.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};
use swarm_types::{ClusterId, Finding, InitRequest, NodeId, RemoteManager, Swarm};

/// The exit code of a manager that was removed from the Raft membership, or may not join it.
pub const EXIT_NOT_MEMBER: u8 = 3;

/// The agent creates this file in the manager's state directory. The manager then forces a new
/// cluster at its next start.
pub const FORCE_NEW_CLUSTER_MARKER: &str = "force-new-cluster";

/// The manager keeps the epoch of its state in this file of its state directory, as a JSON number.
/// The agent can read it while the manager is locked or stopped.
pub const EPOCH_FILE: &str = "epoch";

/// The JSON file that the agent passes to the first manager with `--init`.
#[derive(Debug, Serialize, Deserialize)]
pub struct InitFile {
    pub node_id: NodeId,
    /// The operator's request, with resolved addresses.
    pub request: InitRequest,
    #[serde(default)]
    pub hostname: String,
    /// The subnets that the host routes. The ingress network avoids them.
    #[serde(default)]
    pub host_subnets: Vec<ipnet::IpNet>,
    /// A Unix socket that delivers a backup stream. The manager restores it instead of creating an
    /// empty cluster.
    #[serde(default)]
    pub restore_from: Option<PathBuf>,
}

/// The addresses of a running manager. The agent decides them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagerAddresses {
    /// `IP:PORT`. A change takes effect when the manager restarts.
    pub listen: String,
    /// `HOST:PORT`, where `HOST` is an IP address or a name.
    pub advertise: String,
    /// The IP address behind `advertise`; `None` until the agent has reported it.
    pub ip: Option<IpAddr>,
    /// Addresses of managers that the agent knows. They may be newer than those in the Raft
    /// membership.
    pub contacts: Vec<String>,
    /// Maps the advertised address of a manager to the address to dial if that one is unreachable.
    pub alternates: BTreeMap<String, String>,
}

/// Also the body of Docker's `POST /swarm/unlock`. Not `Debug`, because the key is secret.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UnlockRequest {
    pub unlock_key: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ManagerPhase {
    /// The manager waits for the unlock key.
    Locked,
    /// The manager reads its state from disk.
    #[default]
    Starting,
    /// The manager joins the Raft membership.
    Joining,
    Ready,
    /// The manager cannot continue.
    Error,
}

/// The status of the local manager and its cluster. A locked manager sets only `state`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ManagerStatus {
    pub state: ManagerPhase,
    /// The reason for [`ManagerPhase::Error`] or [`ManagerPhase::Joining`].
    #[serde(default)]
    pub error: String,
    pub node_id: Option<NodeId>,
    pub cluster_id: Option<ClusterId>,
    #[serde(default)]
    pub leader: bool,
    #[serde(default)]
    pub has_leader: bool,
    #[serde(default)]
    pub nodes: u64,
    #[serde(default)]
    pub managers: u64,
    /// The voters that respond to the leader. A follower counts all voters.
    #[serde(default)]
    pub reachable_managers: u64,
    /// The cluster without its join tokens.
    pub cluster: Option<Swarm>,
    #[serde(default)]
    pub remote_managers: Vec<RemoteManager>,
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Problems with managers of other epochs, with the API port and with autolock.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// Set if the clocks of the other managers contradict this host's clock.
    pub clock_fault: Option<String>,
    /// Names the key that must wrap the node's private key on disk; `None` without autolock.
    pub certificate_seal: Option<String>,
    pub addresses: Option<ManagerAddresses>,
}
