//! Messages between the dispatchers of two managers. Any manager holds sessions, but only the
//! leader writes the state.

use crate::{
    AttachRequest, AttachResponse, CloseReason, DetachRequest, HostStanding, LogSubscription,
    StatusReport,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use swarm_types::{
    EpochClaim, NetworkId, NodeDescription, NodeId, SessionId, TunnelEndpoint, claims::CopyReport,
    hosts::HostAddress,
};

/// A manager's report to the leader about its agents.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum LeaderMessage {
    /// A node opened a session. Most fields come from its [`Hello`](crate::Hello).
    Register {
        node_id: NodeId,
        session_id: SessionId,
        description: Box<NodeDescription>,
        /// The source address of the connection.
        addr: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        data_path_addr: Option<IpAddr>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        tunnel: Option<TunnelEndpoint>,
        /// `None` if an older manager has accepted an [outdated](crate::Hello::is_outdated) agent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        standing: Option<HostStanding>,
    },
    /// A refused copy of the node's host runs at this address.
    CopyNotice { node_id: NodeId, address: HostAddress },
    /// The sender has refused the node's agent, because its release is too old. The node still runs
    /// its tasks.
    OutdatedAgent { node_id: NodeId },
    /// The description of a node changed.
    Description { node_id: NodeId, description: Box<NodeDescription> },
    /// The problems of a node changed. The list replaces the previous one.
    Problems {
        node_id: NodeId,
        problems: Vec<String>,
        #[serde(default)]
        causes: swarm_types::causes::NodeCauses,
        /// Set if the sender has refused the node's session. `problems` is then empty.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        epoch_claim: Option<EpochClaim>,
    },
    /// Task statuses. The leader ignores tasks of other nodes.
    Statuses { node_id: NodeId, reports: Vec<StatusReport> },
    /// The leader responds before it commits them. The agent repeats lost reports.
    Copies { node_id: NodeId, reports: Vec<CopyReport> },
    /// All open sessions of the sender, and the sessions that closed since its last digest.
    Digest { connected: Vec<(NodeId, SessionId)>, closed: Vec<ClosedSession> },
    /// Attaches a standalone container to a network.
    Attach { node_id: NodeId, request: AttachRequest },
    /// Detaches standalone containers.
    Detach { node_id: NodeId, request: DetachRequest },
    /// A node ran `swarm leave`.
    NodeLeft { node_id: NodeId },
    /// Queries which of these nodes have a session. It writes nothing.
    ConnectedNodes(BTreeSet<NodeId>),
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ClosedSession {
    pub node_id: NodeId,
    pub session_id: SessionId,
    /// Whether the agent closed the session on purpose, to restart or to move to another manager.
    pub announced: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LeaderResponse {
    /// All resulting writes are committed.
    Done,
    /// Replaces `Done` for a registration. The session ends once the node has made more moves.
    Registered {
        moves: u64,
    },
    Attached(Box<AttachResponse>),
    /// The host names of the nodes that have a session.
    ConnectedNodes(BTreeMap<NodeId, String>),
    /// The sender must close the session.
    Refused(CloseReason),
    NotLeader,
    /// The write failed. The sender may retry.
    Failed(String),
}

/// Requests a network diagnosis from every node that has a session with the receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagnoseRequest {
    /// `None` selects all networks.
    pub network: Option<NetworkId>,
    /// The nodes run the checks of `swarm doctor` instead of comparing their networks.
    #[serde(default)]
    pub run_checks: bool,
}

impl DiagnoseRequest {
    /// The checks of `swarm doctor`.
    pub const CHECKS: Self = Self { network: None, run_checks: true };
}

/// Endpoints on these networks were removed from DNS and load balancing, at or before this log
/// index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointsRemoved {
    pub networks: BTreeSet<NetworkId>,
    pub index: u64,
}

/// The receiver sends the subscription to each of these nodes that has a session with it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LogSubscriptionRelay {
    pub nodes: Vec<NodeId>,
    pub subscription: LogSubscription,
}
