//! Sends one call to all other managers, and collects their responses until one deadline.

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, join_all, select_all},
};
use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};
use swarm_protocol::Call;
use swarm_rpc::RpcError;
use swarm_store::{Peer, Store, peer::Peers};
use swarm_types::{NodeId, RemoteManager};
use tokio::time::{Instant, sleep, timeout};

/// For a call that the receiver limits itself. The pings of the connection detect its death.
pub const NO_TIME_LIMIT: Duration = Duration::MAX;
/// The time for a nearby manager to respond from its memory.
const PROMPT_RESPONSE_TIME: Duration = Duration::from_secs(2);

/// Yields `None` if the manager has failed.
type PendingResponse<'a, R> = BoxFuture<'a, Option<R>>;

/// The other members of the Raft group, including learners. Each may hold sessions.
#[derive(Clone)]
pub struct OtherManagers {
    store: Store,
    peers: Arc<Peers>,
    node_id: NodeId,
}

impl OtherManagers {
    /// `node_id` is that of this manager.
    #[must_use]
    pub fn new(store: Store, peers: Arc<Peers>, node_id: NodeId) -> Self {
        Self { store, peers, node_id }
    }

    /// Returns the responses that arrive in time.
    pub fn call_all<'a, C: Call>(
        &'a self,
        request: &'a C::Request,
        time_limit: Duration,
    ) -> BoxFuture<'a, Vec<C::Response>> {
        Box::pin(collect_responses(self.call_each::<C>(request), time_limit, |_| None))
    }

    /// Returns the response of each manager, or why it has given none. Does not wait for a manager
    /// that the leader knows to be unreachable.
    pub(crate) async fn poll_each<C: Call>(
        &self,
        request: &C::Request,
        time_limit: Duration,
    ) -> Vec<(NodeId, Result<C::Response, RpcError>)> {
        let polls =
            self.list().into_iter().map(|Peer { node_id, addr, reachable, .. }| async move {
                if reachable == Some(false) {
                    return (node_id, Err(RpcError::Timeout { addr }));
                }

                let response = timeout(time_limit, self.peers.call::<C>(&addr, request)).await;
                (node_id, response.unwrap_or(Err(RpcError::Timeout { addr })))
            });
        join_all(polls).await
    }

    pub(crate) fn list(&self) -> Vec<Peer> {
        self.store.peers().into_iter().filter(|peer| peer.node_id != self.node_id).collect()
    }

    /// Returns this manager as the nodes must dial it, or `None` while it is no member.
    pub(super) fn own_address(&self) -> Option<RemoteManager> {
        let own = self.store.peers().into_iter().find(|peer| peer.node_id == self.node_id)?;
        Some(RemoteManager { node_id: own.node_id, addr: own.addr })
    }

    /// Returns the time limit of a call that waits for no node. It grows with the distance between
    /// the managers.
    pub(crate) fn prompt_response_time(&self) -> Duration {
        PROMPT_RESPONSE_TIME + self.peers.latency().margin()
    }

    pub(super) fn call_each<'a, C: Call>(
        &'a self,
        request: &'a C::Request,
    ) -> Vec<PendingResponse<'a, C::Response>> {
        self.list().into_iter().map(|other| self.call_one::<C>(other, request).boxed()).collect()
    }

    async fn call_one<C: Call>(&self, manager: Peer, request: &C::Request) -> Option<C::Response> {
        match self.peers.call::<C>(&manager.addr, request).await {
            Ok(response) => Some(response),
            Err(error) => {
                tracing::debug!(
                    manager = %manager.node_id,
                    path = C::PATH,
                    error = crate::chain(&error),
                    "could not relay a message"
                );
                None
            }
        }
    }
}

/// Returns the responses that arrive in time, in the order of `pending`. `remaining_wait` may bring
/// the deadline forward after each one.
pub(super) async fn collect_responses<R>(
    mut pending: Vec<PendingResponse<'_, R>>,
    time_limit: Duration,
    remaining_wait: impl Fn(&R) -> Option<Duration>,
) -> Vec<R> {
    let mut timer = pin!(sleep(time_limit));
    let mut positions = Vec::from_iter(0..pending.len());
    let mut responses = BTreeMap::new();

    while !pending.is_empty() {
        // Both are cancel-safe, because they only borrow their futures.
        let (response, index) = tokio::select! {
            biased;
            (response, index, _) = select_all(&mut pending) => (response, index),
            () = &mut timer => {
                tracing::debug!(count = positions.len(), "managers did not respond in time");
                break;
            }
        };
        drop(pending.remove(index));
        let position = positions.remove(index);

        let Some(response) = response else { continue };
        if let Some(wait) = remaining_wait(&response) {
            let deadline = timer.deadline().min(Instant::now() + wait);
            timer.as_mut().reset(deadline);
        }
        responses.insert(position, response);
    }

    responses.into_values().collect()
}
