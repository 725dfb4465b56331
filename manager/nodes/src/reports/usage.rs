//! Collects the usage reports of all nodes once per step, while the API port is on or a canary has
//! a route.

use crate::relay::{CollectUsage, Nodes, Selection};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_planner::canary::ProxyReport;
use swarm_routes::{has_routed_canary, runs_on};
use swarm_state::{Service, State};
use swarm_store::{Store, blocking};
use swarm_summary::{ClusterUsage, USAGE_STEP};
use swarm_types::{NodeId, NodeState, ServiceId, Timestamp, canary::CanaryCounts};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// The time between the request to the nodes and the collection. A later report counts for the next
/// step.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// A burst of writes causes one search for canaries in this time.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// A clone is the same cache.
#[derive(Clone, Default)]
pub struct UsageCache {
    usage: watch::Sender<Arc<ClusterUsage>>,
    canaries: watch::Sender<CanaryReports>,
}

/// The counts of the last step.
#[derive(Default)]
struct CanaryReports {
    collected_at: Option<Instant>,
    /// With the age of each report at that time.
    counts: BTreeMap<(ServiceId, NodeId), (Duration, CanaryCounts)>,
}

impl UsageCache {
    /// Returns the same allocation until the next step.
    pub fn current(&self) -> Arc<ClusterUsage> {
        Arc::clone(&self.usage.borrow())
    }

    /// Returns a report for each node that should run a proxy and is not down, or `None` if the
    /// service has no canary behind the proxy.
    pub fn canary_traffic(&self, state: &State, service: &Service) -> Option<Vec<ProxyReport>> {
        let proxy = state.proxy()?;
        let canary = service.canary?;
        if !has_routed_canary(state, service) {
            return None;
        }

        let reports = self.canaries.borrow();
        let elapsed = reports.collected_at.map(|at| at.elapsed()).unwrap_or_default();
        let nodes = state
            .nodes()
            .filter(|node| node.api.status.state != NodeState::Down && runs_on(proxy, node));

        let traffic = nodes.map(|node| {
            let (age, counts) = reports
                .counts
                .get(&(service.id, node.id()))
                .copied()
                .filter(|(_, counts)| counts.started == canary.started)
                .unzip();
            ProxyReport {
                hostname: node.api.description.hostname.clone(),
                age: age.unwrap_or_default().saturating_add(elapsed),
                counts,
            }
        });
        Some(traffic.collect())
    }

    /// Runs until Raft stops.
    pub async fn run(self, store: Store, nodes: Nodes) {
        let mut states = store.watch_state();
        loop {
            while needs_reports(&store.state()) {
                self.record_step(&store, &nodes).await;

                // All managers begin a step at the same time, so they record the same reports.
                let since_epoch = crate::now().since(Timestamp::default());
                let into_step = Duration::new(
                    since_epoch.as_secs() % USAGE_STEP.as_secs(),
                    since_epoch.subsec_nanos(),
                );
                sleep(USAGE_STEP - into_step).await;
            }

            nodes.clear_usage();
            self.canaries.send_replace(CanaryReports::default());
            self.usage.send_replace(Arc::default());

            while !needs_reports(&store.state()) {
                sleep(SCAN_INTERVAL).await;
                if states.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    async fn record_step(&self, store: &Store, nodes: &Nodes) {
        nodes.request_usage();
        sleep(REPORT_DELAY).await;

        let previous = self.current();
        let now = crate::now();
        let collected_at = Instant::now();
        let reports =
            nodes.ask::<CollectUsage>(Selection::All, &previous.volumes.next_request()).await;

        let state = store.state();
        let mut counts = BTreeMap::new();
        for report in &reports {
            let known = report.usage.canaries.iter().filter(|(id, _)| {
                state.service(*id).is_some_and(|service| service.canary.is_some())
            });
            counts.extend(known.map(|(id, of_node)| ((*id, report.node), (report.age, *of_node))));
        }
        self.canaries.send_replace(CanaryReports { collected_at: Some(collected_at), counts });

        if state.api_port().is_none() {
            return;
        }

        let recorded = blocking::run(move || {
            let mut usage = ClusterUsage::clone(&previous);
            usage.record(&state, now, reports, |node| {
                state.proxy().is_some_and(|proxy| runs_on(proxy, node))
            });
            usage
        });
        match recorded.await {
            Ok(usage) => drop(self.usage.send_replace(Arc::new(usage))),
            Err(error) => tracing::error!(%error, "could not record the usage of the nodes"),
        }
    }
}

fn needs_reports(state: &State) -> bool {
    if state.api_port().is_some() {
        return true;
    }

    state.proxy().is_some() && state.services().any(|service| has_routed_canary(state, service))
}
