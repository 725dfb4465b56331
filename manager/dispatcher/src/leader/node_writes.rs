//! Commits registrations, descriptions and liveness changes to node objects, in order.
//!
//! One commit is in flight at a time and includes the queued updates. So an older liveness change
//! never overwrites a newer registration, and a thousand reconnecting nodes cost only a few
//! commits.

use super::{
    host_choice::{Candidate, record_copy},
    liveness::{DownCause, Liveness},
    node_claims::restrict_claims,
    write_result::to_response,
};
use crate::now;
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_data::volumes::withdraw_blank_reports;
use swarm_protocol::{CloseReason, HostStanding, LeaderResponse};
use swarm_state::{Change, Node, Object};
use swarm_store::{Store, Update};
use swarm_types::{
    Actor, EpochClaim, NodeDescription, NodeId, NodeState, Timestamp, causes::NodeCauses,
    hosts::HostAddress,
};
use tokio::sync::oneshot;

const WRITES_PER_COMMIT_MAX: usize = 500;
/// Further requests are rejected, and their senders retry.
const WRITES_WAITING_MAX: usize = 16_384;
/// Pause after a commit that failed.
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) enum NodeUpdate {
    /// The node opened a session.
    Register {
        description: Box<NodeDescription>,
        /// The source address of the session.
        addr: String,
        /// The address for cluster network traffic; `None` means `addr`.
        data_path_addr: Option<std::net::IpAddr>,
        /// The node's WireGuard endpoint for encrypted networks.
        tunnel: Option<swarm_types::TunnelEndpoint>,
        standing: HostStanding,
    },
    /// A refused copy of the node's host runs at this address.
    CopyRuns(HostAddress),
    /// The copy with this IP address has fallen silent.
    CopyGone(Option<std::net::IpAddr>),
    Description(Box<NodeDescription>),
    /// The host's problems, for the status message; empty if there are none.
    Problems(String, NodeCauses),
    /// The node got no session, because it knows a newer state.
    Refused(EpochClaim),
    /// The node is down for the given reason.
    Down(DownCause),
    Ready,
}

impl NodeUpdate {
    fn apply(&self, node: &mut Node, at: Timestamp) {
        match self {
            Self::Register { description, addr, data_path_addr, tunnel, standing } => {
                let candidate = Candidate {
                    address: HostAddress { source: addr.clone(), data_path: *data_path_addr },
                    interface_addresses: description.addresses.clone(),
                    standing: *standing,
                };
                candidate.record_arrival(node, at);

                node.data_path_addr = *data_path_addr;
                node.tunnel = *tunnel;
                node.epoch_claim = None;
                node.accepts_address_changes = true;
                set_description(node, description);
                node.api.status.addr.clone_from(addr);
                set_state(node, NodeState::Ready, "", at);
            }
            Self::CopyRuns(address) => record_copy(node, address, at),
            Self::CopyGone(ip) => node.hosts.copies.retain(|copy| copy.address.ip() != *ip),
            Self::Description(description) => set_description(node, description),
            // A node that is down keeps the reason as its status message.
            Self::Problems(problems, causes) if node.api.status.state != NodeState::Down => {
                node.set_status_message(problems, causes.clone());
            }
            Self::Problems(..) => {}
            Self::Refused(claim) => node.epoch_claim = Some(*claim),
            Self::Down(cause) => {
                set_state(node, NodeState::Down, cause.message(), at);
                node.causes.has_left = *cause == DownCause::Left;
            }
            Self::Ready if node.api.status.state == NodeState::Ready => {}
            Self::Ready => set_state(node, NodeState::Ready, "", at),
        }
    }

    /// Whether the update still matches the node's liveness.
    fn is_current(&self, node: NodeId, liveness: &Liveness) -> bool {
        match self {
            Self::Register { .. }
            | Self::CopyRuns(_)
            | Self::CopyGone(_)
            | Self::Description(_)
            | Self::Problems(..)
            | Self::Refused(_) => true,
            Self::Down(_) => liveness.is_down(node) == Some(true),
            Self::Ready => liveness.is_down(node) == Some(false),
        }
    }
}

/// The agent does not repeat its TLS information in every description.
fn set_description(node: &mut Node, new: &NodeDescription) {
    let mut description = new.clone();
    if description.tls_info == swarm_types::TlsInfo::default() {
        description.tls_info = node.api.description.tls_info.clone();
    }

    node.host_addresses = std::mem::take(&mut description.addresses);
    node.host_subnets = std::mem::take(&mut description.subnets);
    node.devices = std::mem::take(&mut description.devices);
    node.api.description = description;
}

fn set_state(node: &mut Node, state: NodeState, message: &str, at: Timestamp) {
    if node.api.status.state != state {
        node.state_since = at;
    }
    node.api.status.state = state;
    node.set_status_message(message, NodeCauses::default());
}

#[derive(Debug)]
struct NodeWrite {
    id: NodeId,
    update: NodeUpdate,
    /// `None` for a liveness change.
    response_tx: Option<oneshot::Sender<LeaderResponse>>,
}

/// The queued updates and the commit in flight. Losing leadership drops them without a response.
#[derive(Default)]
pub(crate) struct NodeWrites {
    waiting: Vec<NodeWrite>,
    in_flight: Option<BoxFuture<'static, bool>>,
}

impl NodeWrites {
    /// Queues an update from an agent. The response is sent after the commit.
    pub(super) fn queue_request(
        &mut self,
        id: NodeId,
        update: NodeUpdate,
        response_tx: oneshot::Sender<LeaderResponse>,
    ) {
        if self.waiting.len() < WRITES_WAITING_MAX {
            self.waiting.push(NodeWrite { id, update, response_tx: Some(response_tx) });
        } else {
            // A sender that gave up retries anyway.
            drop(
                response_tx.send(LeaderResponse::Failed("too many node updates are queued".into())),
            );
        }
    }

    /// Queues a liveness change, which replaces any queued one for the same node.
    pub(super) fn queue_liveness(&mut self, id: NodeId, update: NodeUpdate) {
        self.waiting
            .retain(|w| w.id != id || !matches!(w.update, NodeUpdate::Down(_) | NodeUpdate::Ready));
        self.waiting.push(NodeWrite { id, update, response_tx: None });
    }

    pub(super) fn queue_copy_removal(&mut self, id: NodeId, ip: Option<std::net::IpAddr>) {
        self.waiting.push(NodeWrite { id, update: NodeUpdate::CopyGone(ip), response_tx: None });
    }

    /// Starts a commit unless one is in flight. Drops outdated liveness changes.
    pub(crate) fn start(&mut self, store: &Store, liveness: &Liveness) {
        if self.in_flight.is_some() || self.waiting.is_empty() {
            return;
        }

        let count = self.waiting.len().min(WRITES_PER_COMMIT_MAX);
        let writes: Vec<NodeWrite> =
            self.waiting.drain(..count).filter(|w| w.update.is_current(w.id, liveness)).collect();
        if !writes.is_empty() {
            self.in_flight = Some(Box::pin(commit(store.clone(), writes)));
        }
    }

    /// Waits for the commit in flight, and returns whether it succeeded. Stays pending without a
    /// commit. Cancel-safe.
    pub(super) async fn commit_finished(&mut self) -> bool {
        let Some(in_flight) = &mut self.in_flight else { return std::future::pending().await };
        let stored = in_flight.await;
        self.in_flight = None;
        stored
    }
}

/// Commits the updates, retrying on conflicts, and sends the responses.
async fn commit(store: Store, writes: Vec<NodeWrite>) -> bool {
    let (outcome, removed) = propose(&store, &writes).await;
    let stored = outcome == LeaderResponse::Done;

    for NodeWrite { id, response_tx, .. } in writes {
        let Some(response_tx) = response_tx else { continue };
        let response = if removed.contains(&id) {
            LeaderResponse::Refused(CloseReason::Removed)
        } else {
            outcome.clone()
        };
        drop(response_tx.send(response));
    }

    if !stored {
        tracing::warn!(?outcome, "could not commit node updates");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    stored
}

/// The outcome for nodes that exist, and the nodes that do not.
async fn propose(store: &Store, writes: &[NodeWrite]) -> (LeaderResponse, BTreeSet<NodeId>) {
    let mut removed = BTreeSet::new();

    // A partitioned leader does not notice the partition at once. Its entries could commit after
    // the partition heals, and mark nodes as down that had no leader to report to. So it confirms
    // its quorum first.
    if writes.iter().any(|write| matches!(write.update, NodeUpdate::Down(_)))
        && let Err(error) = store.linearizable().await
    {
        return (LeaderResponse::Failed(error.to_string()), removed);
    }

    let registered: BTreeSet<NodeId> = writes
        .iter()
        .filter(|write| matches!(write.update, NodeUpdate::Register { .. }))
        .map(|write| write.id)
        .collect();

    let update = store.update(|state| {
        let at = now();
        let mut nodes: BTreeMap<NodeId, Node> = BTreeMap::new();
        removed.clear();
        for write in writes {
            let Some(stored) = state.node(write.id) else {
                removed.insert(write.id);
                continue;
            };

            let before = nodes.get(&write.id).unwrap_or(stored);
            let mut node = before.clone();
            write.update.apply(&mut node, at);

            // The earlier writes of this commit count too.
            let others = || {
                state
                    .nodes()
                    .filter(|other| other.id() != write.id)
                    .map(|other| nodes.get(&other.id()).unwrap_or(other))
            };
            for reason in restrict_claims(before, &mut node, others) {
                tracing::warn!(node = %write.id, reason, "ignored a part of a node's registration");
            }
            nodes.insert(write.id, node);
        }

        nodes.retain(|id, node| state.node(*id).is_none_or(|stored| **stored != *node));

        let to_change = |mut node: Node| {
            node.api.updated_at = at;
            Change::update(Object::Node(Arc::new(node)))
        };
        let mut changes = withdraw_blank_reports(state, &registered);
        changes.extend(nodes.into_values().map(to_change));
        Ok(Update::in_parts(Actor::Operator, changes))
    });

    let response = to_response(update.await, "the nodes");
    (response, removed)
}
