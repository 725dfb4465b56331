//! Holds the results of the autoscaler's last pass on the leader.

use std::collections::BTreeMap;
use swarm_metrics::{Exposition, LabelSet};
use swarm_planner::autoscale::autoscale_status;
use swarm_state::{Service, State};
use swarm_types::{ServiceId, Version, access::stack_of, autoscale::AutoscaleStatus};
use tokio::sync::watch;

/// Each status has the spec version for which it was computed.
type Statuses = BTreeMap<ServiceId, (Version, AutoscaleStatus)>;

/// A clone is the same table.
#[derive(Clone, Default)]
pub struct AutoscaleStatuses(watch::Sender<Statuses>);

impl AutoscaleStatuses {
    pub fn replace(&self, statuses: Statuses) {
        self.0.send_replace(statuses);
    }

    /// Returns `None` if the service is not autoscaled.
    pub fn status(&self, service: &Service) -> Option<AutoscaleStatus> {
        let stored = autoscale_status(service)?;

        let statuses = self.0.borrow();
        match statuses.get(&service.id) {
            Some((version, live)) if *version == service.spec_version => Some(AutoscaleStatus {
                replicas: stored.replicas,
                decisions: stored.decisions,
                ..live.clone()
            }),
            // No pass has seen the current spec.
            _ => Some(stored),
        }
    }

    pub fn add_metrics(&self, out: &mut Exposition, state: &State) {
        let mut bounds = Vec::new();
        let mut ratios = Vec::new();
        let mut blocked = Vec::new();
        for service in state.services() {
            let Some(status) = self.status(service) else { continue };
            let spec = &service.current.spec;
            let stack = stack_of(&spec.labels).unwrap_or_default();
            let labels = |name, value| {
                LabelSet::new(&[("stack", stack), ("service", &spec.name), (name, value)])
            };

            bounds.extend([
                (labels("bound", "min"), status.min),
                (labels("bound", "max"), status.max),
            ]);
            ratios.extend(status.metrics.iter().filter_map(|of| {
                Some((labels("metric", of.metric.as_str()), of.usage? / of.target))
            }));

            let reason = match status.obstacle {
                Some(obstacle) => Some(obstacle.as_str()),
                None if status.paused => Some("paused"),
                None => None,
            };
            blocked.extend(reason.map(|reason| (labels("reason", reason), 1_u64)));
        }

        out.add_gauges("autoscale_replicas", "The bounds of an autoscaled service", bounds);
        out.add_gauges(
            "autoscale_usage_ratio",
            "The usage of a replica divided by its target",
            ratios,
        );
        out.add_gauges(
            "autoscale_blocked",
            "The reason why the autoscaler cannot follow the load",
            blocked,
        );
    }
}
