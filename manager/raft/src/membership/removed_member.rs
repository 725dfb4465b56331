//! Detects that this manager was removed from the Raft membership.
//!
//! A follower never receives the log entry that removes it. So the leader sends a separate
//! notification, and a manager that missed it queries the other managers.

use crate::{
    Metrics, OpenError, QUORUM_TIMEOUT, RaftNode, StoredMembership, leadership::has_quorum,
    node::is_membership_committed,
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::{ServerState, async_runtime::WatchReceiver};
use std::{collections::BTreeSet, time::Duration};
use swarm_protocol::calls;
use swarm_rpc::RpcError;
use swarm_store::{Leadership, ReadError};

/// A member checks its membership after this time without a leader. An election takes less.
const CHECK_AFTER_LEADERLESS: Duration = Duration::from_secs(3);

/// Limits the membership check at startup, because hosts that are off never respond.
const STARTUP_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// The result of asking another manager whether this manager is a member.
enum MembershipResponse {
    /// The leader's authoritative response.
    Member(bool),
    /// The address of the leader.
    Redirect(String),
    /// The manager did not respond, or knows no leader.
    Unknown,
}

impl RaftNode {
    /// Rejects Raft messages, and asks for no votes, until [`Self::resume_if_member`] has run.
    ///
    /// A quorum of old members may return after `--force-new-cluster` on another manager. If they
    /// elected a leader before the check, there would be two clusters.
    pub fn suspend(&self) {
        self.is_suspended.send_replace(true);
    }

    pub(crate) fn is_suspended(&self) -> bool {
        *self.is_suspended.borrow()
    }

    /// Accepts Raft messages again, unless a leader reports this member as removed within half a
    /// second. Returns whether it is a member. Waits while this manager is the copy of a running
    /// one.
    pub async fn resume_if_member(&self) -> bool {
        // The membership is loaded once openraft responds. The daemon handles a stopped Raft.
        let _ = self.raft.is_initialized().await;

        let (is_removed, ()) = tokio::join!(
            self.is_removed(Vec::new(), STARTUP_CHECK_TIMEOUT),
            self.wait_while_copy()
        );
        self.is_suspended.send_replace(is_removed);
        !is_removed
    }

    /// Handles a removal notification. It is only a hint, and triggers a query to the leader.
    pub fn notify_removed(&self) {
        self.removal_hint.notify_one();
    }

    /// Waits until the leader confirms that this member was removed. Queries at the start, after a
    /// notification, and while no leader is known.
    ///
    /// `list_contacts` returns the addresses of the managers that the agent knows. All those of the
    /// stored membership may have been demoted while this host was off.
    pub async fn until_removal_confirmed(&self, list_contacts: impl Fn() -> Vec<String>) {
        while !self.is_removed(list_contacts(), QUORUM_TIMEOUT).await {
            // Both are cancel-safe.
            tokio::select! {
                () = self.until_leaderless() => {}
                () = self.removal_hint.notified() => {}
            }
        }
    }

    /// Waits until no leader has been known for [`CHECK_AFTER_LEADERLESS`]. Stays pending if Raft
    /// stops.
    async fn until_leaderless(&self) {
        let mut leadership = self.store.leadership();
        loop {
            if leadership.wait_for(|l| *l == Leadership::None).await.is_err() {
                return std::future::pending().await;
            }

            let led = tokio::time::timeout(
                CHECK_AFTER_LEADERLESS,
                leadership.wait_for(|l| *l != Leadership::None),
            )
            .await;
            match led.map(|led| led.map(|_| ())) {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return std::future::pending().await,
                Err(_) => return,
            }
        }
    }

    /// Queries all known managers concurrently, and follows redirects to a leader that joined while
    /// this member was down. If two leaders respond there are two clusters, and this member stays
    /// in the one that includes it.
    async fn is_removed(&self, contacts: Vec<String>, limit: Duration) -> bool {
        // A partitioned leader does not know that it was replaced, so its quorum must be recent.
        if self.leads_group_with(self.raft_id, CHECK_AFTER_LEADERLESS) {
            return false;
        }

        let until = tokio::time::Instant::now() + limit;
        let peers = self.store.peers();
        let mut queried: BTreeSet<String> = peers.iter().map(|p| p.addr.clone()).collect();
        let others = peers.into_iter().filter(|p| p.raft_id != self.raft_id);
        let mut responses: FuturesUnordered<_> =
            others.map(|p| self.query_membership(p.addr)).collect();
        for addr in contacts {
            if queried.insert(addr.clone()) {
                responses.push(self.query_membership(addr));
            }
        }

        let mut is_out = false;
        while let Ok(Some(response)) = tokio::time::timeout_at(until, responses.next()).await {
            match response {
                MembershipResponse::Member(true) => return false,
                MembershipResponse::Member(false) => is_out = true,
                MembershipResponse::Redirect(leader) if queried.insert(leader.clone()) => {
                    responses.push(self.query_membership(leader))
                }
                MembershipResponse::Redirect(_) | MembershipResponse::Unknown => {}
            }
        }
        is_out
    }

    async fn query_membership(&self, addr: String) -> MembershipResponse {
        let queried = self.peers.call::<calls::IsMember>(&addr, &self.raft_id);
        match tokio::time::timeout(QUORUM_TIMEOUT, queried).await {
            Ok(Ok(is_member)) => MembershipResponse::Member(is_member),
            Ok(Err(RpcError::Status { leader: Some(leader), .. })) => {
                MembershipResponse::Redirect(leader)
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, "a membership query failed");
                MembershipResponse::Unknown
            }
            Err(_) => {
                tracing::debug!(addr, "a membership query timed out");
                MembershipResponse::Unknown
            }
        }
    }

    /// Whether this member is a leader whose committed membership includes `raft_id`, with a quorum
    /// acknowledgement within `silence_max`.
    ///
    /// That suffices for a positive response. A fresh quorum may need the very member that is
    /// asking. Without a response, a forced new cluster could convince the members of a live
    /// cluster that they were removed. If this leader is stale, a later query corrects the result.
    fn leads_group_with(&self, raft_id: u64, silence_max: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let has_majority =
            metrics.state == ServerState::Leader && has_quorum(&metrics, silence_max);
        has_majority && is_membership_committed(&metrics) && is_member(&metrics, raft_id)
    }

    /// Whether the committed membership includes `raft_id`. An uncommitted membership does not
    /// count, because the next leader may lack it.
    ///
    /// # Errors
    /// [`ReadError::NoLeader`] on a follower, or without a quorum.
    pub async fn has_member(&self, raft_id: u64) -> Result<bool, ReadError> {
        if self.leads_group_with(raft_id, Duration::MAX) {
            return Ok(true);
        }

        let known = async {
            let index = self.reads.get().await?;
            let mut metrics = self.raft.metrics();
            let settled = metrics
                .wait_until(|m| {
                    m.last_applied.is_some_and(|l| l.index >= index) && is_membership_committed(m)
                })
                .await;
            let metrics = settled.map_err(|_| ReadError::Closed("consensus stopped".into()))?;
            Ok(is_member(&metrics, raft_id))
        };

        tokio::time::timeout(QUORUM_TIMEOUT, known).await.unwrap_or(Err(ReadError::NoLeader))
    }

    /// Waits until this member has applied its own removal, as a leader that removes itself does.
    /// It must not exit before the commit, because the other managers would still need its vote.
    /// Fails if Raft stops.
    pub async fn until_removal_applied(&self) -> Result<(), OpenError> {
        let stopped = || OpenError::Raft("consensus stopped".into());
        let is_out = |membership: &StoredMembership| {
            let membership = membership.membership();
            membership.nodes().next().is_some() && membership.get_node(&self.raft_id).is_none()
        };

        // The roles change rarely, while the metrics change with every entry.
        self.roles
            .clone()
            .wait_for(|m| is_out(&m.membership_config))
            .await
            .map_err(|_| stopped())?;
        self.raft
            .metrics()
            .wait_until(|m| is_out(&m.membership_config) && is_membership_committed(m))
            .await
            .map_err(|_| stopped())?;
        Ok(())
    }
}

fn is_member(metrics: &Metrics, raft_id: u64) -> bool {
    metrics.membership_config.membership().get_node(&raft_id).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Member, Tuning};
    use axum::{body::Body, response::IntoResponse};
    use futures_util::future::BoxFuture;
    use http::{Request, Response, StatusCode};
    use std::{collections::BTreeMap, sync::Arc};
    use swarm_protocol::Call as _;
    use swarm_raftlog::Keys;
    use swarm_store::{
        call::{CallError, Msgpack},
        peer::{Peers, Transport},
    };
    use swarm_types::NodeId;

    /// Two managers. The second joined while this member was away and leads; the first follows it.
    /// Any other address knows no leader.
    struct RedirectingPeers;

    impl Transport for RedirectingPeers {
        fn send<'a>(
            &'a self,
            addr: &'a str,
            request: Request<Body>,
        ) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
            let is_query = request.uri().path() == calls::IsMember::PATH;
            Box::pin(async move {
                let leader = if addr == "one:2377" { Some("two:2377".to_owned()) } else { None };
                Ok(match (addr, is_query) {
                    ("two:2377", true) => Msgpack(false).into_response(),
                    _ => CallError {
                        status: StatusCode::SERVICE_UNAVAILABLE,
                        message: "no leader".into(),
                        leader,
                        code: None,
                    }
                    .into_response(),
                })
            })
        }

        fn accepts_connections<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, bool> {
            Box::pin(async { true })
        }
    }

    #[tokio::test]
    async fn a_membership_query_follows_a_redirect_to_an_unknown_leader() {
        expect_removal("one:2377", &[]).await;
    }

    #[tokio::test]
    async fn the_contacts_of_the_agent_confirm_a_removal_if_all_former_managers_are_gone() {
        expect_removal("demoted:2377", &["two:2377"]).await;
    }

    /// `peer` is the only other manager in the stored membership.
    async fn expect_removal(peer: &str, contacts: &[&str]) {
        let dir = tempfile::tempdir().expect("a directory");
        let keys = Keys::open(dir.path(), None).expect("keys");
        let node = RaftNode::open(
            dir.path(),
            &keys,
            1,
            Arc::new(Peers::with_transport(Arc::new(RedirectingPeers))),
            &Tuning::default(),
        )
        .await
        .expect("opens");
        let member = |n: u8, addr: &str| {
            (u64::from(n), Member { node_id: NodeId::from_random([n; 16]), addr: addr.to_owned() })
        };
        let known = BTreeMap::from([member(1, "own:2377"), member(2, peer)]);
        node.raft.initialize(known).await.expect("a group");

        let list_contacts = || contacts.iter().map(ToString::to_string).collect();
        tokio::time::timeout(Duration::from_secs(20), node.until_removal_confirmed(list_contacts))
            .await
            .expect("the removal is confirmed");
        node.shutdown().await;
    }
}
