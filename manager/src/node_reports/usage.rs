//! Collects the usage reports of all nodes once per step, while the API port is on.

use crate::{blocking, proxy::runs_on, store::Store};
use futures_util::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use swarm_protocol::usage::{NodeReport, UsageRequest};
use swarm_summary::{ClusterUsage, USAGE_STEP};
use swarm_types::Timestamp;
use tokio::{sync::watch, time::sleep};

/// The time between the request to the nodes and the collection. A later report counts for the next step.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// Reaches the sessions of the nodes.
pub(crate) trait UsageLink: Send + Sync {
    /// Requests a report through each session of this manager.
    fn request_reports(&self);
    /// Returns the newest reports from the sessions of all managers that respond in time.
    fn collect_reports<'a>(&'a self, request: &'a UsageRequest) -> BoxFuture<'a, Vec<NodeReport>>;
    /// Drops the reports in the sessions of this manager.
    fn clear_reports(&self);
}

/// A clone is the same cache.
#[derive(Clone, Default)]
pub(crate) struct UsageCache(watch::Sender<Arc<ClusterUsage>>);

impl UsageCache {
    /// Returns the same allocation until the next step.
    pub(crate) fn current(&self) -> Arc<ClusterUsage> {
        Arc::clone(&self.0.borrow())
    }

    /// Runs until Raft stops.
    pub(crate) async fn run(self, store: Store, link: Arc<dyn UsageLink>) {
        let mut states = store.watch_state();
        while states.wait_for(|state| state.api_port().is_some()).await.is_ok() {
            while store.state().api_port().is_some() {
                self.record_step(&store, &*link).await;
                // All managers begin a step at the same time, so they record the same reports.
                let since_epoch = crate::now().since(Timestamp::default());
                sleep(USAGE_STEP - Duration::new(since_epoch.as_secs() % USAGE_STEP.as_secs(), since_epoch.subsec_nanos())).await;
            }
            link.clear_reports();
            self.0.send_replace(Arc::default());
        }
    }

    async fn record_step(&self, store: &Store, link: &dyn UsageLink) {
        link.request_reports();
        sleep(REPORT_DELAY).await;
        let previous = self.current();
        let now = crate::now();
        let reports = link.collect_reports(&previous.volumes.next_request()).await;
        let state = store.state();
        let recorded = blocking::run(move || {
            let mut usage = ClusterUsage::clone(&previous);
            usage.record(&state, now, reports, |node| state.proxy().is_some_and(|proxy| runs_on(proxy, node)));
            usage
        });
        match recorded.await {
            Ok(usage) => drop(self.0.send_replace(Arc::new(usage))),
            Err(error) => tracing::error!(%error, "could not record the usage of the nodes"),
        }
    }
}
