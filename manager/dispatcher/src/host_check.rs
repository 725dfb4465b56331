//! Keeps a second host from registering or leaving in the name of a node. Runs on the leader, in
//! front of its loop, because it waits for agents. `leader/host_choice.rs` decides.

use crate::{
    leader::{
        describe_outdated_agent,
        host_choice::{Candidate, HostDecision, Suspicion},
    },
    now, questions,
    shared::DispatcherState,
};
use std::time::Duration;
use swarm_protocol::{
    CloseReason, HostStanding, LeaderMessage, LeaderResponse, RECONNECT_DELAY_MAX,
    questions::{
        DataPathPresence, EncodedQuestion, EncodedValue, Presence, QuestionRelay, Selection,
    },
};
use swarm_state::Node;
use swarm_types::{NodeId, NodeState, hosts::HostAddress};
use tokio::time::sleep_until;

/// A host that has moved waits this long for its own half-open session.
const WEAK_SUSPICION_WAIT: Duration = Duration::from_millis(300);
/// Long enough for a busy original, and short against the boot of a host that has moved.
const STRONG_SUSPICION_WAIT: Duration = Duration::from_millis(1700);
/// A dead manager delays `swarm leave` by this much.
const LEAVE_WAIT: Duration = Duration::from_secs(1);
/// After an outage of the managers, the original has this head start over a copy.
const NEW_LEADER_WAIT: Duration = Duration::from_secs(2);
/// The head start if only a session can show the original, whose agent may be in its longest delay.
const NEW_LEADER_WAIT_MAX: Duration = RECONNECT_DELAY_MAX.saturating_add(Duration::from_secs(1));

/// Passes the message to the leader's loop, unless it comes from a second host.
pub(crate) async fn check_and_handle(
    shared: &DispatcherState,
    message: LeaderMessage,
) -> LeaderResponse {
    match &message {
        LeaderMessage::Register {
            node_id,
            description,
            addr,
            data_path_addr,
            standing: Some(standing),
            ..
        } => {
            let node_id = *node_id;
            let candidate = Candidate {
                address: HostAddress { source: addr.clone(), data_path: *data_path_addr },
                interface_addresses: description.addresses.clone(),
                standing: *standing,
            };
            Box::pin(register(shared, node_id, candidate, message)).await
        }
        // An older manager has accepted an agent that is too old for this leader.
        LeaderMessage::Register { standing: None, .. } => {
            match shared.leader.handle(message).await {
                LeaderResponse::Done => LeaderResponse::Failed(describe_outdated_agent()),
                failure => failure,
            }
        }
        LeaderMessage::NodeLeft { node_id } => {
            if Box::pin(is_leave_of_copy(shared, *node_id)).await {
                return LeaderResponse::Done;
            }
            shared.leader.handle(message).await
        }
        _ => shared.leader.handle(message).await,
    }
}

/// An agent closes its session before it leaves, so a response comes from another host.
pub(crate) async fn is_leave_of_copy(shared: &DispatcherState, node_id: NodeId) -> bool {
    let is_copy = has_live_session(shared, node_id, LEAVE_WAIT).await;
    if is_copy {
        tracing::info!(%node_id, "a copy of a host leaves the swarm; the node stays");
    }
    is_copy
}

/// Returns the text that the copy shows to its operator.
pub(crate) fn describe_refusal(node: &Node, copy: &HostAddress) -> String {
    format!(
        "this host at {copy} is a copy of node {}, which belongs to the host at {}",
        node.id(),
        node.host_address()
    )
}

async fn register(
    shared: &DispatcherState,
    node_id: NodeId,
    candidate: Candidate,
    registration: LeaderMessage,
) -> LeaderResponse {
    if !shared.store.leadership().borrow().is_own() {
        return LeaderResponse::NotLeader;
    }
    let Some(node) = shared.store.state().node(node_id).cloned() else {
        return LeaderResponse::Refused(CloseReason::Removed);
    };

    let is_occupied = match candidate.assess(&node) {
        Suspicion::None => false,
        Suspicion::Weak => has_live_session(shared, node_id, WEAK_SUSPICION_WAIT).await,
        Suspicion::Strong => has_other_host(shared, &node, &candidate).await,
    };
    let moves_now = shared.store.state().node(node_id).map(|node| node.hosts.moves);
    if moves_now != Some(node.hosts.moves) {
        return LeaderResponse::Failed("the node has just registered at another address".into());
    }

    match candidate.decide(&node, is_occupied, now()) {
        HostDecision::Accept => {}
        // The list cannot keep a host out that has the original's IP address.
        HostDecision::DisplaceCopy if candidate.address.ip() == node.host_address().ip() => {}
        HostDecision::DisplaceCopy => {
            let notice = LeaderMessage::CopyNotice { node_id, address: node.host_address() };
            let response = shared.leader.handle(notice).await;
            if response != LeaderResponse::Done {
                return response;
            }
        }
        HostDecision::Postpone => {
            return LeaderResponse::Failed(describe_refusal(&node, &candidate.address));
        }
        HostDecision::Refuse => return refuse(&node, &candidate.address),
    }

    match shared.leader.handle(registration).await {
        LeaderResponse::Done => LeaderResponse::Registered { moves: candidate.count_moves(&node) },
        response => response,
    }
}

/// Whether the agent or the kernel of the node's present host responds.
async fn has_other_host(shared: &DispatcherState, node: &Node, candidate: &Candidate) -> bool {
    wait_for_reconnects(shared, node, NEW_LEADER_WAIT).await;
    let (has_session, has_data_path) = tokio::join!(
        has_live_session(shared, node.id(), STRONG_SUSPICION_WAIT),
        probe_data_path(shared, node, candidate)
    );
    if has_session || has_data_path == Some(true) {
        return true;
    }

    if has_data_path.is_none() && candidate.standing == HostStanding::Started {
        // The node of a host that has moved must not go down meanwhile.
        let grace = shared.timing.grace(&shared.store.state());
        wait_for_reconnects(shared, node, NEW_LEADER_WAIT_MAX.min(grace)).await;
    }

    // The original may open a new session while its old one, or a dead manager, is silent.
    has_live_session(shared, node.id(), WEAK_SUSPICION_WAIT).await
}

/// Returns `None` if no node can tell. Only the hosts of managers probe, because a compromised
/// worker could otherwise lock out a host that has moved.
async fn probe_data_path(
    shared: &DispatcherState,
    node: &Node,
    candidate: &Candidate,
) -> Option<bool> {
    let address = candidate.find_address_to_probe(node)?;
    let state = shared.store.state();
    let probers =
        state.managers().map(|manager| manager.id()).filter(|id| *id != node.id()).collect();
    let relay = QuestionRelay {
        selection: Selection::Only(probers),
        question: EncodedQuestion::new::<DataPathPresence>(&(node.id(), address)),
        time_limit: STRONG_SUSPICION_WAIT,
    };

    // One reply outweighs the silence on other paths. An unreadable response tells nothing.
    let responses = ask_all_sessions(shared, &relay).await;
    responses.iter().filter_map(|response| response.decode::<Option<bool>>().ok().flatten()).max()
}

async fn wait_for_reconnects(shared: &DispatcherState, node: &Node, head_start: Duration) {
    // The leader's own host needs no head start, because its agent dials the leader first.
    let is_leader =
        shared.store.peers().iter().any(|peer| peer.leader && peer.node_id == node.id());
    if node.api.status.state == NodeState::Ready && !is_leader {
        sleep_until(shared.leader.term_started_at() + head_start).await;
    }
}

/// The agent's own notice lists the copy. An attempt that an agent has abandoned thus lists none.
fn refuse(node: &Node, address: &HostAddress) -> LeaderResponse {
    let node_id = node.id();
    tracing::warn!(%node_id, %address, "refused a second host with the identity of a node");

    LeaderResponse::Refused(CloseReason::SecondHost(describe_refusal(node, address)))
}

/// Asks the node's sessions on all managers. Only a silent session or manager takes `time_limit`.
async fn has_live_session(shared: &DispatcherState, node_id: NodeId, time_limit: Duration) -> bool {
    let relay = QuestionRelay {
        selection: Selection::Only([node_id].into()),
        question: EncodedQuestion::new::<Presence>(&()),
        time_limit,
    };

    !ask_all_sessions(shared, &relay).await.is_empty()
}

async fn ask_all_sessions(shared: &DispatcherState, relay: &QuestionRelay) -> Vec<EncodedValue> {
    let (own, remote) =
        tokio::join!(questions::ask(shared, relay), shared.link.ask_remote_nodes(relay));
    own.into_values().chain(remote).collect()
}
