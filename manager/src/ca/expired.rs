//! Renews certificates that expired while their hosts were switched off.
//!
//! TLS never accepts an expired certificate. The node therefore connects without one, and sends a
//! signing request for its old key. The request's signature proves that key, and the new
//! certificate is useless without it.
//!
//! Invariants:
//! - The operator opens the [`RenewalWindow`](swarm_admission::ca::renewal_window::RenewalWindow),
//!   because only the operator knows that the clocks are right and the hosts are still trusted.
//! - The state must list the node with that key. A removed node and a replaced key get nothing.
//! - Without a leader, only the members of the Raft group get certificates. They need them for an
//!   election.

use super::{
    Authority, issue_with_root_key_first,
    routes::renew_response,
    signing::{requested_key, require_node},
};
use axum::{Json, extract::State as AxumState};
use http::StatusCode;
use std::time::SystemTime;
use swarm_pki::NodeIdentity;
use swarm_protocol::{RenewExpiredRequest, RenewResponse};
use swarm_state::{Node, State};
use swarm_store::{Leadership, call::CallError};
use swarm_types::NodeId;

const WINDOW_CLOSED: &str = "an expired certificate is renewed only within an hour after \
    `swarm ca --renew-expired` on a manager";
const NOT_LISTED: &str =
    "the swarm does not list this node with this key; leave the swarm and join again";

/// Renews the expired certificate of another node.
///
/// # Errors
/// 403 while the window is closed, and for a node or a key that the state does not list; 503 for a
/// worker while there is no leader.
pub async fn renew_expired(
    AxumState(authority): AxumState<Authority>,
    Json(RenewExpiredRequest { node_id, csr }): Json<RenewExpiredRequest>,
) -> Result<Json<RenewResponse>, CallError> {
    if !authority.renewal_window.is_open() {
        return Err(CallError::new(StatusCode::FORBIDDEN, WINDOW_CLOSED));
    }

    let key = requested_key(&csr)?;
    let renewed = if authority.needs_certificate_for_election(node_id) {
        // A linearizable read needs a leader, so the local state decides.
        let state = authority.store.state();
        let node = require_key(&state, node_id, &key)?;
        authority.issue_without_leader(&state, node, &csr).await?
    } else {
        let state = authority.linearizable_state().await?;
        let node = require_key(&state, node_id, &key)?;
        authority.reissue(&state, node, &csr, SystemTime::now()).await?
    };

    tracing::info!(%node_id, "renewed an expired certificate");
    Ok(Json(renewed))
}

fn require_key<'a>(
    state: &'a State,
    node_id: NodeId,
    key_digest: &str,
) -> Result<&'a Node, CallError> {
    match state.node(node_id) {
        Some(node) if node.key_digest.as_deref() == Some(key_digest) => Ok(&**node),
        // The node was removed, or it has replaced this key.
        _ => Err(CallError::new(StatusCode::FORBIDDEN, NOT_LISTED)),
    }
}

impl Authority {
    /// Renews the `current` certificate of this manager's own node, even if it has expired. With a
    /// leader that needs no window.
    pub(crate) async fn renew_own(
        &self,
        current: &NodeIdentity,
        csr: &str,
    ) -> Result<RenewResponse, CallError> {
        let state = self.store.state();
        let node = require_node(&state, &current.node_id)?;

        if self.renewal_window.is_open() && self.needs_certificate_for_election(node.id()) {
            return self.issue_without_leader(&state, node, csr).await;
        }

        self.renew(current, csr).await
    }

    fn needs_certificate_for_election(&self, node_id: NodeId) -> bool {
        *self.store.leadership().borrow() == Leadership::None
            && self.store.peers().iter().any(|peer| peer.node_id == node_id)
    }

    /// Records nothing. The agent renews the certificate again as soon as there is a leader.
    async fn issue_without_leader(
        &self,
        state: &State,
        node: &Node,
        csr: &str,
    ) -> Result<RenewResponse, CallError> {
        let certificate =
            issue_with_root_key_first(&self.peers, state, csr, node.id(), node.role).await?;
        renew_response(state, node, certificate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::{rotation::tests as fixtures, sign};
    use std::{sync::Arc, time::Duration};
    use swarm_admission::ca::renewal_window::WINDOW;
    use swarm_pki::NodeKey;
    use swarm_state::Batch;
    use swarm_store::{peer::Peers, testing::LocalLog};
    use swarm_types::{Actor, Role};
    use tokio::sync::watch;

    const DAY: Duration = Duration::from_secs(86_400);

    fn authority() -> (Authority, watch::Sender<Leadership>) {
        let ca = fixtures::root();
        let (store, _log, leadership) =
            LocalLog::store(fixtures::state(&fixtures::cluster(&ca), &["", ""]));
        (
            Authority::new(
                store,
                Arc::new(Peers::new(Arc::new(swarm_pki::client_config_ca(ca.roots())))),
                1,
            ),
            leadership,
        )
    }

    /// Renews a certificate that was signed at `signed_at`. Returns the new key and certificate.
    async fn renew(
        authority: &Authority,
        node_id: NodeId,
        signed_at: SystemTime,
    ) -> (NodeKey, NodeIdentity) {
        let key = NodeKey::generate().expect("a key");
        let csr = key.csr_pem().expect("a request");
        let current =
            sign(&authority.store.state(), &csr, node_id, Role::Worker, signed_at).expect("signs");
        let renewed = authority
            .renew(&NodeIdentity::from_pem(&current).expect("a certificate"), &csr)
            .await
            .expect("renews");
        (key, NodeIdentity::from_pem(&renewed.certificate).expect("a certificate"))
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_listed_key_of_a_listed_node_is_renewed_within_the_window() {
        let (authority, _leadership) = authority();
        let [node, other] = [0, 1].map(|n| NodeId::from_random([n; 16]));
        let (replaced, _) = renew(&authority, node, SystemTime::now()).await;
        let (key, _) = renew(&authority, node, SystemTime::now()).await;
        let request = async |node_id, key: &NodeKey| {
            let request = RenewExpiredRequest { node_id, csr: key.csr_pem().expect("a request") };
            renew_expired(AxumState(authority.clone()), Json(request))
                .await
                .err()
                .map(|error| error.message)
        };
        assert_eq!(request(node, &key).await.as_deref(), Some(WINDOW_CLOSED));
        authority.renewal_window.open();
        assert_eq!(request(node, &key).await, None);
        assert_eq!(request(node, &replaced).await.as_deref(), Some(NOT_LISTED));
        assert_eq!(request(other, &key).await.as_deref(), Some(NOT_LISTED));
        tokio::time::advance(WINDOW).await;
        assert_eq!(request(node, &key).await.as_deref(), Some(WINDOW_CLOSED));

        authority.renewal_window.open();
        let changes =
            swarm_planner::commands::remove_node(&authority.store.state(), node, crate::now());
        authority
            .store
            .propose(Batch { by: Actor::Planner, guards: vec![], changes })
            .await
            .expect("is stored");
        assert_eq!(request(node, &key).await.as_deref(), Some(NOT_LISTED));
    }

    #[tokio::test]
    async fn a_clock_that_is_behind_shortens_no_certificate() {
        let (authority, _leadership) = authority();
        let right_time = SystemTime::now() + 120 * DAY;
        let (_, renewed) = renew(&authority, NodeId::from_random([0; 16]), right_time).await;
        assert!(renewed.not_after > right_time + 89 * DAY);
        authority.renewal_window.open();
        let (_, renewed) = renew(&authority, NodeId::from_random([0; 16]), right_time).await;
        assert!(
            (renewed.not_before..=renewed.not_after).contains(&SystemTime::now()),
            "the operator says that the certificate is wrong, and not the clock"
        );
    }
}
