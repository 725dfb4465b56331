//! Reaches each node through the manager that holds its session.
//!
//! For example, `swarm doctor` calls `nodes.ask::<Diagnose>(Selection::All, &request)` on `m1`.
//! `m1` asks its own sessions, and sends one call each to `m2` and `m3`, which ask theirs. If `m3`
//! is down, the result names the nodes of `m3` as silent.
//!
//! [`swarm_protocol::questions`] says how to add a question. It needs no code in this module.
//!
//! Invariants:
//! - Sessions are not in the state, so a request goes to all managers and needs no leader.
//! - The receiving manager asks only its own sessions, so a request takes one hop at most.
//! - A manager that fails costs only the responses of its own nodes.

mod managers;
mod questions;
pub mod testing;

#[cfg(test)]
mod tests;

pub use managers::{NO_TIME_LIMIT, OtherManagers};
pub(crate) use questions::SearchImage;
pub use questions::{CollectUsage, Diagnose, NodeResponses, RelayedQuestion};
pub use swarm_protocol::questions::Selection;

use futures_util::{FutureExt as _, future::BoxFuture};
use managers::collect_responses;
use std::sync::Arc;
use swarm_protocol::{
    LogSubscription, LogSubscriptionRelay, calls,
    images::ImageRequest,
    node_stream::{AccessRecord, CallDelivery, StreamCall, StreamCallRelay},
};
use swarm_store::{Store, peer::Peers, sessions::OwnSessions};
use swarm_types::{NodeId, StreamId, SubscriptionId};

/// The nodes of the cluster, as one manager reaches them. Cheap to clone.
#[derive(Clone)]
pub struct Nodes {
    store: Store,
    sessions: Arc<dyn OwnSessions>,
    pub(crate) others: OtherManagers,
}

impl Nodes {
    /// `node_id` is that of this manager.
    #[must_use]
    pub fn new(
        store: Store,
        peers: Arc<Peers>,
        node_id: NodeId,
        sessions: Arc<dyn OwnSessions>,
    ) -> Self {
        let others = OtherManagers::new(store.clone(), peers, node_id);
        Self { store, sessions, others }
    }

    /// Asks the selected nodes at the same time. Returns when all managers have responded, or at
    /// the deadline of the question.
    pub fn ask<'a, Q: RelayedQuestion>(
        &'a self,
        selection: Selection,
        request: &'a Q::Request,
    ) -> BoxFuture<'a, Q::Outcome> {
        Box::pin(async move {
            let relayed = Q::to_relayed(&self.store.state(), &selection, request);
            let time_limit = Q::time_limit(request, self.others.prompt_response_time());

            let mut pending = vec![Q::ask_own(&*self.sessions, &relayed).map(Some).boxed()];
            pending.extend(self.others.call_each::<Q::Call>(&relayed));
            let responses = collect_responses(pending, time_limit, |response| {
                Q::remaining_wait(request, response)
            })
            .await;

            Q::merge(&self.store.state(), &selection, responses)
        })
    }

    /// Asks the nodes to connect to this manager and send logs. Waits for no node.
    pub(crate) async fn request_logs(&self, nodes: &[NodeId], id: SubscriptionId) {
        let Some(manager) = self.others.own_address() else { return };
        let subscription = LogSubscription { id, manager };

        let elsewhere = self.sessions.request_logs(nodes, &subscription);
        if elsewhere.is_empty() {
            return;
        }

        let relayed = LogSubscriptionRelay { nodes: elsewhere, subscription };
        let time_limit = self.others.prompt_response_time();
        self.others.call_all::<calls::RelayLogSubscription>(&relayed, time_limit).await;
    }

    /// Asks the node to connect to this manager and serve a stream. Does not wait for the node.
    pub(crate) async fn request_stream(
        &self,
        node: NodeId,
        id: StreamId,
        image: Option<ImageRequest>,
    ) -> CallDelivery {
        let Some(manager) = self.others.own_address() else { return CallDelivery::NoSession };
        let call = StreamCall { id, manager, image };

        let delivery = self.sessions.request_stream(node, call.clone());
        if delivery != CallDelivery::NoSession {
            return delivery;
        }

        let relayed = StreamCallRelay { node, call };
        let time_limit = self.others.prompt_response_time();
        let deliveries = self.others.call_all::<calls::RelayStreamCall>(&relayed, time_limit).await;
        deliveries.into_iter().fold(CallDelivery::NoSession, CallDelivery::max)
    }

    /// Requests the reports for the next [`CollectUsage`]. Every manager does so for its own
    /// sessions, so a node reports once for all of them.
    pub(crate) fn request_usage(&self) {
        self.sessions.request_usage();
    }

    /// Drops the reports in the sessions of this manager.
    pub(crate) fn clear_usage(&self) {
        self.sessions.clear_usage();
    }

    /// Tells the other managers of an access to a node. One that does not respond misses it.
    pub(crate) async fn share_record(&self, record: &AccessRecord) {
        let time_limit = self.others.prompt_response_time();
        self.others.call_all::<calls::ShareAccessRecord>(record, time_limit).await;
    }
}
