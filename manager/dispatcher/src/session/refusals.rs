//! Refuses a node that has seen more than this cluster has, or whose release is too old, and
//! records that for the doctor. Also refuses all nodes under a leader whose release is too old.

use crate::{
    epoch_choice, history::HistoryError, leader::describe_outdated_agent, shared::DispatcherState,
};
use swarm_pki::NodeIdentity;
use swarm_protocol::{
    CloseReason, LeaderMessage,
    history::{HistoryMarks, HistoryVerdict},
};
use swarm_state::State;
use swarm_store::epochs;
use swarm_types::{EpochClaim, NodeId, Release};

/// Only an outdated leader accepts a registration without counting the node's moves. This manager
/// could then not tell when the session is replaced, so the agent must use that of the leader.
pub(super) fn refuse_under_outdated_leader() -> CloseReason {
    CloseReason::TryAnotherManager(format!(
        "a manager of release {} serves no agent while the leader is too old: upgrade each host \
         to release {} first",
        Release::CURRENT,
        Release::OLDEST_PEER
    ))
}

impl DispatcherState {
    /// Reports the node to the leader, which then starts no second copy of its tasks.
    ///
    /// An agent shows both kinds of refusal. After [`CloseReason::Refused`] it would pause for 30 s,
    /// and its node would go down although another manager may still accept it.
    pub(super) async fn refuse_outdated_agent(&self, node_id: NodeId) -> CloseReason {
        // The agent's next attempt repeats a lost report.
        drop(self.link.send(LeaderMessage::OutdatedAgent { node_id }).await);

        CloseReason::TryAnotherManager(describe_outdated_agent())
    }

    /// Fails if a node with these marks must not follow this manager. `caller` is `None` for a node
    /// whose certificate has expired.
    pub(crate) async fn check_history(
        &self,
        caller: Option<&NodeIdentity>,
        marks: &HistoryMarks,
    ) -> Result<(), HistoryError> {
        let caller_id = caller.map(|caller| caller.node_id.as_str());
        match self.history.judge(caller_id, marks).await {
            HistoryVerdict::Complete => return Ok(()),
            HistoryVerdict::Undecided => return Err(HistoryError::Undecided),
            HistoryVerdict::Incomplete => {}
        }

        let state = self.store.state();
        if let Some(caller) = caller
            && let Some(cluster) = state.cluster()
            && let Ok(node_id) = NodeId::parse(&caller.node_id)
        {
            let claim = EpochClaim { epoch: cluster.epoch, certified_epoch: caller.epoch() };
            self.report_refusal(&state, node_id, claim).await;
        }

        let manager = match self.history.own_addr() {
            Some(addr) => format!("the manager at {addr}"),
            None => "this manager".to_owned(),
        };
        Err(HistoryError::Incomplete(format!(
            "{manager} is a copy or an old snapshot, and lacks what this node has seen. {}",
            epoch_choice::copy_advice()
        )))
    }

    /// Reports a node that knows a newer state to the leader. Returns the error for its agent.
    pub(super) async fn report_refusal(
        &self,
        state: &State,
        node_id: NodeId,
        claim: EpochClaim,
    ) -> String {
        let reason = epochs::describe(&epoch_choice::explain_refusal(
            state,
            node_id,
            claim,
            epoch_choice::unix_time(),
        ));
        tracing::warn!(%node_id, ?claim, "{reason}");

        let message = LeaderMessage::Problems {
            node_id,
            problems: Vec::new(),
            causes: Default::default(),
            epoch_claim: Some(claim),
        };
        // The agent's next attempt repeats a lost report.
        drop(self.link.send(message).await);
        reason
    }
}
