//! Announces this manager's address to the other managers until the cluster has recorded it.
//!
//! A member's identity is its Raft id and its certificate. Its address is only a field. A receiver
//! verifies the announced address by calling it, and sends Raft messages there at once, so a moved
//! member can restore a quorum. The leader then commits the address to the membership and to the
//! node. A manager without a leader announces itself too, because its log may lack an earlier move.

use super::Membership;
use crate::RaftNode;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{collections::BTreeSet, net::SocketAddr, time::Duration};
use swarm_protocol::{ManagerAddresses, RaftJoinRequest, calls};
use swarm_store::{Leadership, Store};
use swarm_types::NodeId;
use tokio::{sync::watch, time::timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Covers a dial in each direction. The next round repeats the announcement.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until the sender of `addresses_rx` is dropped.
pub async fn run(
    node: RaftNode,
    membership: Membership,
    node_id: NodeId,
    mut addresses_rx: watch::Receiver<ManagerAddresses>,
) {
    loop {
        let ManagerAddresses { advertise, contacts, .. } = addresses_rx.borrow_and_update().clone();
        let request = RaftJoinRequest { node_id, raft_id: node.raft_id, addr: advertise };

        // A leader records its own address only if another member has reached it there.
        if should_announce(&node.store, &request)
            && announce(&node, &request, contacts).await
            && let Err(error) = membership.commit_address(&request).await
        {
            tracing::warn!(
                addr = request.addr,
                error = crate::chain(&error),
                "could not record the address of this manager; retrying"
            );
        }

        if let Ok(Err(_)) = timeout(CHECK_INTERVAL, addresses_rx.changed()).await {
            return;
        }
    }
}

fn should_announce(store: &Store, request: &RaftJoinRequest) -> bool {
    // The leader replaced an unspecified address when this manager joined.
    if request.addr.parse::<SocketAddr>().is_ok_and(|addr| addr.ip().is_unspecified()) {
        return false;
    }

    let in_node = store.state().node(request.node_id).and_then(|node| node.manager_addr.clone());
    let in_membership = store
        .peers()
        .into_iter()
        .find(|peer| peer.raft_id == request.raft_id)
        .map(|peer| peer.addr);
    let has_moved = in_node.iter().chain(&in_membership).any(|addr| *addr != request.addr);

    has_moved || *store.leadership().borrow() == Leadership::None
}

/// Returns whether another member accepted the address, or no other voter exists.
async fn announce(node: &RaftNode, request: &RaftJoinRequest, mut contacts: Vec<String>) -> bool {
    let others: Vec<_> =
        node.store.peers().into_iter().filter(|peer| peer.raft_id != request.raft_id).collect();
    contacts.extend(others.iter().map(|peer| node.peers.current_addr(peer.raft_id, &peer.addr)));

    let send = |addr: String| async move {
        let response =
            timeout(REQUEST_TIMEOUT, node.peers.call::<calls::AnnounceAddress>(&addr, request))
                .await
                .ok()?;
        response
            .inspect_err(|error| {
                tracing::debug!(addr, %error, "a manager did not accept this manager's address")
            })
            .ok()
    };

    let mut contacted = BTreeSet::from([request.addr.clone()]);
    let mut responses = FuturesUnordered::new();
    let mut is_accepted = others.iter().all(|peer| !peer.voter);
    loop {
        responses
            .extend(contacts.drain(..).filter(|addr| contacted.insert(addr.clone())).map(send));
        match responses.next().await {
            // The log informs the other members, so a leader need not wait for the dead ones.
            Some(Some(_)) if node.store.leadership().borrow().is_own() => return true,
            Some(Some(response)) => {
                is_accepted = true;
                contacts = response.contacts;
            }
            Some(None) => {}
            None => return is_accepted,
        }
    }
}
