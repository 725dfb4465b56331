//! How a member finds out that it is one no more.
//!
//! The log does not tell: nobody sends a member the entry that takes it out. So it is told beside, and one that was not there asks.

use super::{
    Member, RaftNode,
    node::{OpenError, QUORUM_TIMEOUT, is_settled},
};
use crate::store::{Leadership, ReadError};
use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::{RaftMetrics, ServerState, StoredMembership};
use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};
use swarm_protocol::paths;
use swarm_rpc::RpcError;

/// A member that has known no leader for this time asks whether it still is one. Longer than an election takes.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3);

/// So long a member that starts waits for the others to say whether it still is one. Hosts that are off do not answer, and after
/// this time the member stands for election.
const FIRST_ANSWER: Duration = Duration::from_millis(500);

/// What another manager says to the question whether this one is a member.
enum Said {
    /// It leads, and knows.
    Member(bool),
    /// That one leads.
    Led(String),
    /// It does not answer, or knows of no leader.
    Nothing,
}

impl RaftNode {
    /// Answers neither candidates nor leaders until [`Self::return_to_group`].
    ///
    /// Of members that were all away, a majority may be back at once, and their cluster may have been made anew of another one
    /// meanwhile. Did they take part first and ask then, there would be two clusters, depending on who is faster.
    pub fn hold_back(&self) {
        self.holds_back.store(true, Ordering::Relaxed);
    }

    pub(super) fn holds_back(&self) -> bool {
        self.holds_back.load(Ordering::Relaxed)
    }

    /// Takes part again, unless the others say within half a second that this is no member any more. Whether it is one is returned.
    pub async fn return_to_group(&self) -> bool {
        // Who the others are is known once consensus answers. That it has ended others notice.
        let _ = self.raft.is_initialized().await;
        let is_forgotten = self.is_forgotten(FIRST_ANSWER).await;
        self.holds_back.store(is_forgotten, Ordering::Relaxed);
        !is_forgotten
    }

    /// Somebody says that this member was taken out of the group. It does not believe that, but asks the leader at once.
    pub fn told_out(&self) {
        self.told_out.notify_one();
    }

    /// Ends when the group, as its leader says, has no member of this id any more. It is asked at the beginning, when somebody
    /// says so, and whenever no leader has been known for a while.
    pub async fn forgotten(&self) {
        while !self.is_forgotten(QUORUM_TIMEOUT).await {
            // Both are cancel-safe.
            tokio::select! {
                () = self.leaderless() => {}
                () = self.told_out.notified() => {}
            }
        }
    }

    /// Ends when no leader was known for [`FORGOTTEN_AFTER`]; never when consensus stops, because there is nothing to ask for.
    async fn leaderless(&self) {
        let mut leadership = self.store.leadership();
        loop {
            if leadership.wait_for(|l| *l == Leadership::None).await.is_err() {
                return std::future::pending().await;
            }
            let led = tokio::time::timeout(FORGOTTEN_AFTER, leadership.wait_for(|l| *l != Leadership::None)).await;
            match led.map(|led| led.map(|_| ())) {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return std::future::pending().await,
                Err(_) => return,
            }
        }
    }

    /// Asks all others at a time, since only the one that leads can tell. This member may have been away when that one joined, so
    /// whoever the others name as their leader is asked too. Two that lead are two clusters: it stays in the one that knows it.
    async fn is_forgotten(&self, limit: Duration) -> bool {
        // One that was cut off and replaced goes on leading as far as it knows.
        if self.is_sure_of(self.raft_id, FORGOTTEN_AFTER) {
            return false;
        }
        let until = tokio::time::Instant::now() + limit;
        let peers = self.store.peers();
        let mut asked: BTreeSet<String> = peers.iter().map(|p| p.addr.clone()).collect();
        let others = peers.into_iter().filter(|p| p.raft_id != self.raft_id);
        let mut answers: FuturesUnordered<_> = others.map(|p| self.ask_membership(p.addr)).collect();
        let mut is_out = false;
        while let Ok(Some(answer)) = tokio::time::timeout_at(until, answers.next()).await {
            match answer {
                Said::Member(true) => return false,
                Said::Member(false) => is_out = true,
                Said::Led(leader) if asked.insert(leader.clone()) => answers.push(self.ask_membership(leader)),
                Said::Led(_) | Said::Nothing => {}
            }
        }
        is_out
    }

    async fn ask_membership(&self, addr: String) -> Said {
        let asked = self.peers.call::<_, bool>(&addr, paths::RAFT_IS_MEMBER, &self.raft_id);
        match tokio::time::timeout(QUORUM_TIMEOUT, asked).await {
            Ok(Ok(is_member)) => Said::Member(is_member),
            Ok(Err(RpcError::Status { leader: Some(leader), .. })) => Said::Led(leader),
            Ok(Err(error)) => {
                tracing::debug!(%error, "a manager does not say whether this one is a member");
                Said::Nothing
            }
            Err(_) => {
                tracing::debug!(addr, "a manager did not say in time whether this one is a member");
                Said::Nothing
            }
        }
    }

    /// Whether this member leads, had a majority for that since it started and not longer ago than this, and has a member of this id
    /// in its group.
    ///
    /// That is enough for a yes. To confirm it may take the very member that wants to know: did nobody say so meanwhile, another
    /// cluster, made anew of a manager that was cut off, could talk a living one's members out of it. If this leader was replaced
    /// itself, it finds out, and the member hears of that when it asks again.
    fn is_sure_of(&self, raft_id: u64, silence_max: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let silence = metrics.millis_since_quorum_ack.map(Duration::from_millis);
        let has_majority = metrics.state == ServerState::Leader && silence.is_some_and(|silence| silence <= silence_max);
        has_majority && is_settled(&metrics) && is_in(&metrics, raft_id)
    }

    /// Whether the group has a member of this id, as its leader knows for good: a membership that is not committed yet does not
    /// count, since another leader may not have it.
    ///
    /// # Errors
    /// [`ReadError::NoLeader`] when this manager does not lead, or no majority confirms in time that it does.
    pub async fn has_member(&self, raft_id: u64) -> Result<bool, ReadError> {
        if self.is_sure_of(raft_id, Duration::MAX) {
            return Ok(true);
        }
        let known = async {
            let index = self.reads.ask().await?;
            let mut metrics = self.raft.metrics();
            let settled = metrics.wait_for(|m| m.last_applied.is_some_and(|l| l.index >= index) && is_settled(m)).await;
            let metrics = settled.map_err(|_| ReadError::Closed("consensus stopped".into()))?;
            Ok(is_in(&metrics, raft_id))
        };
        tokio::time::timeout(QUORUM_TIMEOUT, known).await.unwrap_or(Err(ReadError::NoLeader))
    }

    /// Ends when this member knows by its log, for good, that it is none. With whoever took itself out it is so: it led until
    /// then. Had it gone before the others have the entry too, they would wait for its vote.
    ///
    /// # Errors
    /// When consensus stops.
    pub async fn expelled(&self) -> Result<(), OpenError> {
        let stopped = |_| OpenError::Raft("consensus stopped".into());
        let is_out = |membership: &StoredMembership<u64, Member>| {
            let membership = membership.membership();
            membership.nodes().next().is_some() && membership.get_node(&self.raft_id).is_none()
        };
        // The metrics as a whole change with every entry; a member that is never expelled has no use for that.
        self.raft.server_metrics().wait_for(|m| is_out(&m.membership_config)).await.map_err(stopped)?;
        self.raft.metrics().wait_for(|m| is_out(&m.membership_config) && is_settled(m)).await.map_err(stopped)?;
        Ok(())
    }
}

fn is_in(metrics: &RaftMetrics<u64, Member>, raft_id: u64) -> bool {
    metrics.membership_config.membership().get_node(&raft_id).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        peer::{Peers, Transport},
        raft::Tuning,
        server::{CallError, Msgpack},
    };
    use axum::{body::Body, response::IntoResponse};
    use futures_util::future::BoxFuture;
    use http::{Request, Response, StatusCode};
    use std::{collections::BTreeMap, sync::Arc};
    use swarm_raftlog::Keys;
    use swarm_types::NodeId;

    /// Two managers. The second joined while this member was away and leads; the first follows it.
    struct Others;

    impl Transport for Others {
        fn send<'a>(&'a self, addr: &'a str, request: Request<Body>) -> BoxFuture<'a, Result<Response<Body>, RpcError>> {
            let asks = request.uri().path() == paths::RAFT_IS_MEMBER;
            Box::pin(async move {
                let leader = Some("two:2377".to_owned());
                Ok(match (addr, asks) {
                    ("two:2377", true) => Msgpack(false).into_response(),
                    _ => CallError { status: StatusCode::SERVICE_UNAVAILABLE, message: "no leader".into(), leader, code: None }
                        .into_response(),
                })
            })
        }

        fn accepts_connections<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, bool> {
            Box::pin(async { true })
        }
    }

    #[tokio::test]
    async fn a_member_that_was_away_asks_a_leader_that_it_does_not_know() {
        let dir = tempfile::tempdir().expect("a folder");
        let keys = Keys::open(dir.path(), None).expect("keys");
        let node = RaftNode::open(dir.path(), &keys, 1, Arc::new(Peers::with_transport(Arc::new(Others))), &Tuning::default())
            .await
            .expect("opens");
        let member = |n: u8, addr: &str| (u64::from(n), Member { node_id: NodeId::from_random([n; 16]), addr: addr.to_owned() });
        let known = BTreeMap::from([member(1, "own:2377"), member(2, "one:2377")]);
        node.raft.initialize(known).await.expect("a group");
        tokio::time::timeout(Duration::from_secs(20), node.forgotten()).await.expect("it is told that it is out");
        node.shutdown().await;
    }
}
