//! Tells the election timer what became of the vote requests that the network has sent.

use crate::TypeConfig;
use openraft::raft::{VoteRequest, VoteResponse};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tokio::sync::watch;

/// Observes the vote requests of this manager. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct VoteRequests {
    /// Has one receiver for each request that waits for its response.
    pub(crate) pending: watch::Sender<()>,
    pub(crate) saw_longer_log: Arc<AtomicBool>,
}

impl VoteRequests {
    /// Records that a voter rejects this manager as removed. That voter has a longer log, but does
    /// not reveal it.
    pub(crate) fn record_removal(&self) {
        self.saw_longer_log.store(true, Ordering::Relaxed);
    }

    /// Waits for the response to `request` and passes it on.
    pub(crate) async fn observe<E>(
        &self,
        request: &VoteRequest<TypeConfig>,
        response: impl Future<Output = Result<VoteResponse<TypeConfig>, E>>,
    ) -> Result<VoteResponse<TypeConfig>, E> {
        let _pending = self.pending.subscribe();
        let response = response.await?;
        self.saw_longer_log.fetch_or(response.last_log_id > request.last_log_id, Ordering::Relaxed);
        Ok(response)
    }
}
