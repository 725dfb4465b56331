//! Adds managers to the Raft group and removes them. Runs on the leader.
//!
//! A manager joins as a learner and becomes a voter when it has caught up, so a slow manager never
//! weakens the quorum. Every step is idempotent, and an interrupted manager repeats its request.
//! [`Membership::run_reconciler`] applies the roles that the operator sets, and finishes membership
//! changes that were left in joint consensus.

pub mod announce;
mod copied_member;
mod planned_restart;
mod removed_member;
mod roles;

use crate::{Member, RaftNode, TypeConfig, tuning::CATCH_UP_LAG_MAX};
use futures_util::future::BoxFuture;
use openraft::{
    ChangeMembers, ServerState,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, RaftError},
};
use roles::Step;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_pki::ClockFault;
use swarm_protocol::{MemberStatus, RaftJoinRequest, calls};
use swarm_state::{Batch, Change, Event, Key, Node, Object};
use swarm_store::{
    Committed, Leadership, Peer, ProposeError, Store, Update,
    version_gate::{ManagerTooOld, check_joining_manager, check_new_member},
};
use swarm_types::{Actor, NodeId, RemoteManager, Role, Timestamp, Version};
use tokio::sync::broadcast;

/// A learner that needs longer stays a learner and repeats its request.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// A membership change without a quorum fails after this time. It may still commit, and a retry
/// continues from there.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(8);
/// The longest time between two reconciliations. A role change triggers one at once.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// A manager could not be added or removed.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("this manager is not the leader")]
    NotLeader(Option<RemoteManager>),
    #[error("the new manager does not respond at {addr}: {reason}")]
    Unreachable { addr: String, reason: String },
    #[error("this manager is a copy of the one that runs at {original}")]
    Copied { original: String },
    #[error("node {0} not found")]
    UnknownNode(NodeId),
    /// The node's desired role is worker. The joining manager exits, because its agent may have no
    /// other source of assignments.
    #[error("node {0} was demoted")]
    Demoted(NodeId),
    /// The node's desired role is worker, but its manager is a voter and must run until it is
    /// removed.
    #[error("node {0} is being demoted and still votes")]
    DemotedVoter(NodeId),
    #[error(transparent)]
    TooOld(#[from] ManagerTooOld),
    #[error("attempting to demote the last manager of the swarm")]
    LastManager,
    #[error("can't remove member from the raft: this would result in a loss of quorum")]
    LosesQuorum,
    /// The change may still commit.
    #[error("no majority of the managers confirmed the change in time")]
    NoQuorum,
    /// The manager may repeat its request.
    #[error("the new manager did not catch up in time")]
    CatchUpTimeout,
    #[error("could not change the managers: {0}")]
    Raft(String),
    #[error("could not record the manager")]
    Record(#[from] ProposeError),
}

/// Membership changes on the leader, one at a time.
#[derive(Clone)]
pub struct Membership {
    node: RaftNode,
    store: Store,
}

impl Membership {
    #[must_use]
    pub fn new(node: RaftNode) -> Self {
        let store = node.store();
        Self { node, store }
    }

    /// Returns an error if the other managers contradict this manager's clock.
    #[must_use]
    pub fn clock_fault(&self) -> Option<ClockFault> {
        self.node.clock_fault()
    }

    /// Adds the node as a learner, promotes it when it has caught up, and records that in its node
    /// object. After an error a retry continues from the last completed step.
    pub async fn join(
        &self,
        request: &RaftJoinRequest,
        now: Timestamp,
    ) -> Result<(), MembershipError> {
        let member = Member { node_id: request.node_id, addr: request.addr.clone() };
        let version;
        let known = {
            let _guard = self.store.lock_membership().await;
            self.check_desired_role(request)?;
            version = self.check_reachable(request).await?.version;
            check_joining_manager(self.store.state().min_release(), &version)?;
            if self.store.peers().iter().all(|peer| peer.raft_id != request.raft_id) {
                check_new_member(&version)?;
            }

            self.remove_previous_ids(request).await?;
            let known = self.store.peers().into_iter().find(|p| p.raft_id == request.raft_id);
            match &known {
                // The manager restarted with another address. Its identity was checked above.
                Some(peer) if peer.addr != request.addr => {
                    let moved = BTreeMap::from([(request.raft_id, member)]);
                    self.change(ChangeMembers::SetNodes(moved), true).await?;
                }
                Some(_) => {}
                None => {
                    let learner = self.node.raft.add_learner(request.raft_id, member, false);
                    let added = tokio::time::timeout(CHANGE_TIMEOUT, learner)
                        .await
                        .map_err(|_| MembershipError::NoQuorum)?;
                    added.map_err(raft_error)?;
                }
            }
            known
        };

        // The lock is released here, so that a slow or dead learner does not block other changes.
        if !known.is_some_and(|p| p.voter) {
            self.until_caught_up(request.raft_id).await?;
        }

        let _guard = self.store.lock_membership().await;
        self.check_desired_role(request)?;
        // An unconfirmed proposal may have raised the minimum since the first check.
        check_joining_manager(self.store.state().min_release(), &version)?;

        if !self.store.peers().iter().any(|p| p.raft_id == request.raft_id && p.voter) {
            // An unfinished change must complete first. Otherwise its outgoing voter would become a
            // learner, and stay one if its demotion was cancelled.
            self.leave_joint_consensus().await?;
            self.change(ChangeMembers::AddVoterIds(BTreeSet::from([request.raft_id])), true)
                .await?;
        }

        self.record_voter(request.node_id, request.raft_id, &request.addr, now).await
    }

    async fn record_voter(
        &self,
        node_id: NodeId,
        raft_id: u64,
        addr: &str,
        now: Timestamp,
    ) -> Result<(), MembershipError> {
        self.update_node(node_id, now, |node| {
            node.raft_id = Some(raft_id);
            node.manager_addr = Some(addr.to_owned());
            node.role = Role::Manager;
        })
        .await
    }

    /// Verifies the address that another member announces, and uses it from now on. Returns the
    /// current addresses of all members.
    pub(crate) async fn accept_address(
        &self,
        request: &RaftJoinRequest,
    ) -> Result<Vec<String>, MembershipError> {
        // This manager receives its own announcement if its former address still works.
        if request.raft_id == self.node.raft_id || self.find_member(request).is_none() {
            return Err(MembershipError::UnknownNode(request.node_id));
        }

        self.check_reachable(request).await?;
        self.node.peers.record_announcement(request.raft_id, &request.addr);
        self.commit_address(request).await?;

        Ok(self
            .store
            .peers()
            .iter()
            .map(|peer| self.node.peers.current_addr(peer.raft_id, &peer.addr))
            .collect())
    }

    /// Records a member's address in the membership and in its node. Does nothing on a follower.
    pub(crate) async fn commit_address(
        &self,
        request: &RaftJoinRequest,
    ) -> Result<(), MembershipError> {
        let _guard = self.store.lock_membership().await;
        let (Ok(()), Some(peer)) = (self.require_leadership(), self.find_member(request)) else {
            return Ok(());
        };

        if peer.addr != request.addr {
            tracing::info!(
                node = %request.node_id,
                from = peer.addr,
                to = request.addr,
                "recording the new address of a manager"
            );
            self.leave_joint_consensus().await?;
            let member = Member { node_id: request.node_id, addr: request.addr.clone() };
            self.change(ChangeMembers::SetNodes(BTreeMap::from([(request.raft_id, member)])), true)
                .await?;
        }

        // A node that is joining or leaving has no address.
        self.update_node(request.node_id, crate::now(), |node| {
            if node.manager_addr.is_some() {
                node.manager_addr = Some(request.addr.clone());
            }
        })
        .await
    }

    fn find_member(&self, request: &RaftJoinRequest) -> Option<Peer> {
        self.store
            .peers()
            .into_iter()
            .find(|peer| peer.raft_id == request.raft_id && peer.node_id == request.node_id)
    }

    /// Checks that this member leads, and that the node exists with the desired role of manager.
    fn check_desired_role(
        &self,
        RaftJoinRequest { node_id, raft_id, .. }: &RaftJoinRequest,
    ) -> Result<(), MembershipError> {
        self.require_leadership()?;

        let state = self.store.state();
        let node = state.node(*node_id).ok_or(MembershipError::UnknownNode(*node_id))?;
        if node.api.spec.role != Role::Worker {
            return Ok(());
        }

        let votes = self.store.peers().iter().any(|peer| peer.raft_id == *raft_id && peer.voter);
        Err(if votes {
            MembershipError::DemotedVoter(*node_id)
        } else {
            MembershipError::Demoted(*node_id)
        })
    }

    /// Waits until the learner lags by at most [`CATCH_UP_LAG_MAX`] entries.
    async fn until_caught_up(&self, raft_id: u64) -> Result<(), MembershipError> {
        let mut metrics = self.node.raft.metrics();
        let known = metrics.wait_until(|m| {
            let matched = m
                .replication
                .as_ref()
                .and_then(|all| all.get(&raft_id))
                .copied()
                .flatten()
                .map_or(0, |log| log.index);
            let is_caught_up =
                matched > 0 && matched + CATCH_UP_LAG_MAX >= m.last_log_index.unwrap_or(0);
            m.state != ServerState::Leader || is_caught_up
        });

        match tokio::time::timeout(CATCH_UP_TIMEOUT, known).await {
            Err(_) => Err(MembershipError::CatchUpTimeout),
            Ok(Err(_)) => Err(MembershipError::Raft("consensus stopped".into())),
            Ok(Ok(metrics)) if metrics.state != ServerState::Leader => {
                Err(MembershipError::NotLeader(None))
            }
            Ok(Ok(_)) => Ok(()),
        }
    }

    /// Removes a manager from Raft and makes its node a worker. The last manager cannot leave.
    pub async fn leave(&self, node_id: NodeId, now: Timestamp) -> Result<(), MembershipError> {
        let _guard = self.store.lock_membership().await;
        self.require_leadership()?;

        let peers = self.store.peers();
        let ids: BTreeSet<u64> =
            peers.iter().filter(|p| p.node_id == node_id).map(|p| p.raft_id).collect();
        if ids.is_empty() {
            return Ok(());
        }
        check_remaining_quorum(&peers, &ids)?;

        // The role is recorded first, because a leader that removed itself cannot write. After an
        // interruption the next leader completes the removal.
        self.update_node(node_id, now, |node| {
            node.raft_id = None;
            node.manager_addr = None;
            node.role = Role::Worker;
            node.api.spec.role = Role::Worker;
        })
        .await?;
        self.remove(ids).await
    }

    /// Reconciles the Raft membership with the nodes and their desired roles while this member
    /// leads. Runs until Raft stops.
    pub fn run_reconciler(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut leadership = self.store.leadership();
            loop {
                if leadership.wait_for(Leadership::is_own).await.is_err() {
                    return;
                }

                // Subscribing first ensures that no change is missed.
                let mut events = self.store.subscribe_without_payloads();
                let pause = if self.reconcile().await { RECONCILE_INTERVAL } else { RETRY_DELAY };

                // Both are cancel-safe. A role change does not shorten the delay after a failure.
                tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    () = role_changed(&mut events), if pause == RECONCILE_INTERVAL => {}
                }
            }
        })
    }

    /// Executes [`roles::plan`], and returns whether all steps succeeded.
    async fn reconcile(&self) -> bool {
        let mut all_done = true;
        for step in roles::plan(&self.store.state(), &self.store.peers()) {
            let _guard = self.store.lock_membership().await;
            if self.require_leadership().is_err() {
                return false;
            }
            // Another change may have made this step obsolete before the lock was acquired.
            if !roles::plan(&self.store.state(), &self.store.peers()).contains(&step) {
                continue;
            }

            tracing::info!(?step, "reconciling the Raft membership with the node roles");
            if let Err(error) = self.execute_step(&step).await {
                tracing::warn!(
                    ?step,
                    error = crate::chain(&error),
                    "could not reconcile the Raft membership; retrying"
                );
                all_done = false;
            }
        }

        all_done && self.try_leave_joint_consensus().await
    }

    /// Returns whether the membership has left joint consensus.
    async fn try_leave_joint_consensus(&self) -> bool {
        let _guard = self.store.lock_membership().await;
        let finished = self.leave_joint_consensus().await;
        if let Err(error) = &finished {
            tracing::warn!(
                error = crate::chain(error),
                "could not leave joint consensus; retrying"
            );
        }
        finished.is_ok()
    }

    /// Leaves a joint consensus that remained after a leader change or a lost quorum. Keeps all old
    /// and new voters, because removals are separate steps. The caller holds the membership lock.
    async fn leave_joint_consensus(&self) -> Result<(), MembershipError> {
        let Some(voters) = self.node.joint_voters() else { return Ok(()) };
        tracing::info!(?voters, "finishing an interrupted membership change");
        self.change(ChangeMembers::ReplaceAllVoters(voters), false).await
    }

    async fn execute_step(&self, step: &Step) -> Result<(), MembershipError> {
        let now = crate::now();
        let demote = |node: &mut Node| {
            node.raft_id = None;
            node.manager_addr = None;
            node.role = Role::Worker;
        };

        match step {
            Step::Promote(node) => {
                self.update_node(*node, now, |node| node.role = Role::Manager).await
            }
            Step::RecordVoter { node, raft_id, addr } => {
                self.record_voter(*node, *raft_id, addr, now).await
            }
            Step::Demote(node) => self.update_node(*node, now, demote).await,
            Step::RemoveMembers { node, ids } => {
                let peers = self.store.peers();
                check_remaining_quorum(&peers, ids)?;
                self.remove(ids.clone()).await?;
                peers
                    .into_iter()
                    .filter(|p| ids.contains(&p.raft_id))
                    .for_each(|p| self.notify_removed(p));

                // A leader that removed itself cannot write. The next leader records the demotion.
                let is_manager =
                    self.store.state().node(*node).is_some_and(|n| n.role == Role::Manager);
                if is_manager && !ids.contains(&self.node.raft_id) {
                    self.update_node(*node, now, demote).await
                } else {
                    Ok(())
                }
            }
        }
    }

    /// Notifies a removed member in the background. A member that misses the notification queries
    /// the leader itself.
    fn notify_removed(&self, peer: Peer) {
        let peers = Arc::clone(&self.node.peers);
        tokio::spawn(async move {
            let request = peers.call::<calls::NotifyRemovedMember>(&peer.addr, &peer.raft_id);
            match tokio::time::timeout(NOTIFY_TIMEOUT, request).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!(%error, "could not notify a removed manager"),
                Err(_) => {
                    tracing::debug!(addr = peer.addr, "timed out notifying a removed manager")
                }
            }
        });
    }

    fn require_leadership(&self) -> Result<(), MembershipError> {
        match &*self.store.leadership().borrow() {
            // The leadership watch may lag behind a leader that has just removed itself.
            Leadership::Local { .. } if !self.node.is_leading_member() => {
                Err(MembershipError::NotLeader(None))
            }
            Leadership::Local { .. } => Ok(()),
            Leadership::Other(leader) => Err(MembershipError::NotLeader(Some(leader.clone()))),
            Leadership::None => Err(MembershipError::NotLeader(None)),
        }
    }

    /// A manager that the leader cannot reach must not become a voter, and neither must a copy.
    async fn check_reachable(
        &self,
        request: &RaftJoinRequest,
    ) -> Result<MemberStatus, MembershipError> {
        let unreachable =
            |reason: String| MembershipError::Unreachable { addr: request.addr.clone(), reason };
        let response = self
            .node
            .peers
            .call_member::<calls::GetMemberStatus>(&request.addr, request.raft_id, &())
            .await;
        let status = response.map_err(|e| unreachable(crate::chain(&e)))?;

        if status.node_id != request.node_id || status.raft_id != request.raft_id {
            return Err(unreachable(format!("node {} responds at that address", status.node_id)));
        }

        match self.node.find_original(request, status.instance).await {
            Some(original) => Err(MembershipError::Copied { original }),
            None => Ok(status),
        }
    }

    /// Removes the old ids of a node that lost its Raft state and rejoins under a new id.
    async fn remove_previous_ids(&self, request: &RaftJoinRequest) -> Result<(), MembershipError> {
        let former = |p: &Peer| p.node_id == request.node_id && p.raft_id != request.raft_id;
        let ids: BTreeSet<u64> =
            self.store.peers().iter().filter(|p| former(p)).map(|p| p.raft_id).collect();
        if ids.is_empty() { Ok(()) } else { self.remove(ids).await }
    }

    async fn remove(&self, ids: BTreeSet<u64>) -> Result<(), MembershipError> {
        let is_voter = |id: &u64| self.store.peers().iter().any(|p| p.raft_id == *id && p.voter);
        let (voters, learners): (BTreeSet<u64>, BTreeSet<u64>) =
            ids.into_iter().partition(is_voter);

        if !learners.is_empty() {
            self.change(ChangeMembers::RemoveNodes(learners), false).await?;
        }

        if !voters.is_empty() {
            let change = match self.node.joint_voters() {
                // In joint consensus `RemoveVoters` would start from the new voters only, which may
                // exclude the leader.
                Some(all) => {
                    ChangeMembers::ReplaceAllVoters(all.difference(&voters).copied().collect())
                }
                None => ChangeMembers::RemoveVoters(voters),
            };
            self.change(change, false).await?;
        }

        Ok(())
    }

    async fn change(
        &self,
        change: ChangeMembers<u64, Member>,
        retain: bool,
    ) -> Result<(), MembershipError> {
        let changed = self.node.raft.change_membership(change, retain);
        let changed = tokio::time::timeout(CHANGE_TIMEOUT, changed)
            .await
            .map_err(|_| MembershipError::NoQuorum)?;
        changed.map(|_| ()).map_err(raft_error)
    }

    /// Updates a node object, retrying on conflicts.
    async fn update_node(
        &self,
        node_id: NodeId,
        now: Timestamp,
        change: impl Fn(&mut Node),
    ) -> Result<(), MembershipError> {
        let update = self.store.update(|state| {
            let Some(stored) = state.node(node_id) else {
                return Err(MembershipError::UnknownNode(node_id));
            };

            let mut node = (**stored).clone();
            change(&mut node);
            if node == **stored {
                return Ok(Update::Done(()));
            }

            if node.api.spec != stored.api.spec {
                node.spec_version = Version::default();
            }
            node.api.updated_at = now;

            let change = Change::update(Object::Node(Arc::new(node)));
            let batch = Batch { by: Actor::Operator, guards: vec![], changes: vec![change] };
            Ok(Update::Commit(batch, ()))
        });
        update.await
    }
}

/// Waits until a node is added or removed, its desired or current role changes, or events were
/// missed.
async fn role_changed(events: &mut broadcast::Receiver<Arc<Committed>>) {
    let roles = |object: &Option<Object>| {
        object.as_ref()?.as_node().map(|node| (node.api.spec.role, node.role))
    };
    // A new worker needs no step, and each plan reads all nodes.
    let adds_worker = |event: &Event| {
        event.old.is_none() && roles(&event.new) == Some((Role::Worker, Role::Worker))
    };
    let changes_role = |event: &Event| {
        matches!(event.key, Key::Node(_))
            && roles(&event.old) != roles(&event.new)
            && !adds_worker(event)
    };

    loop {
        match events.recv().await {
            Ok(committed) if !committed.replaced && !committed.events.iter().any(changes_role) => {}
            Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => return,
            // Raft is stopping. The caller notices that through the leadership watch.
            Err(broadcast::error::RecvError::Closed) => return std::future::pending().await,
        }
    }
}

/// Checks that a majority of the remaining voters is reachable.
fn check_remaining_quorum(peers: &[Peer], leaving: &BTreeSet<u64>) -> Result<(), MembershipError> {
    let rest = || peers.iter().filter(|p| p.voter && !leaving.contains(&p.raft_id));
    let others = rest().count();
    let reachable = rest().filter(|p| p.reachable == Some(true)).count();

    match others {
        0 => Err(MembershipError::LastManager),
        _ if reachable < others / 2 + 1 => Err(MembershipError::LosesQuorum),
        _ => Ok(()),
    }
}

fn raft_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> MembershipError {
    match error {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to),
        ) => MembershipError::NotLeader(
            to.leader_node.map(|m| RemoteManager { node_id: m.node_id, addr: m.addr }),
        ),
        other => MembershipError::Raft(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{OUTDATED_ADDR, create_node, leader, member_status};
    use swarm_state::Cluster;
    use swarm_store::testing::LocalLog;
    use swarm_types::{ClusterId, Release};

    #[tokio::test]
    async fn a_manager_below_the_oldest_peer_does_not_become_a_learner() {
        let (_dir, node) = leader().await;
        create_node(&node, 2).await.expect("recorded");
        let node_id = member_status().node_id;
        let request = RaftJoinRequest { node_id, raft_id: 2, addr: OUTDATED_ADDR.into() };

        let joined = Membership::new(node.clone()).join(&request, Timestamp::default()).await;

        assert!(matches!(joined, Err(MembershipError::TooOld(_))), "{joined:?}");
        assert_eq!(node.store().peers().len(), 1);
        node.shutdown().await;
    }

    #[tokio::test]
    async fn a_manager_below_the_minimum_release_does_not_become_a_learner() {
        let (_dir, node) = leader().await;
        create_node(&node, 2).await.expect("recorded");
        // A real member would stop at this minimum.
        let (store, _log, _leadership) = LocalLog::store(node.store().state());
        let api = swarm_fixtures::swarm(ClusterId::from_random([1; 16]), Timestamp::default());
        let cluster =
            Cluster { min_release: Some(Release::new(99, 0)), ..Cluster::new(api, String::new()) };
        store
            .propose_in_parts(
                Actor::Operator,
                vec![Change::create(Object::Cluster(Arc::new(cluster)))],
            )
            .await
            .expect("stored");
        let request = RaftJoinRequest {
            node_id: member_status().node_id,
            raft_id: 2,
            addr: "two:2377".into(),
        };
        let joined =
            Membership { node: node.clone(), store }.join(&request, Timestamp::default()).await;
        assert!(matches!(joined, Err(MembershipError::TooOld(_))), "{joined:?}");
        assert_eq!(node.store().peers().len(), 1);
        node.shutdown().await;
    }
}
