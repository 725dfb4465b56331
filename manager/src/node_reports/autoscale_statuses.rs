//! Holds the results of the autoscaler's last pass on the leader.

use std::collections::BTreeMap;
use swarm_metrics::{Exposition, LabelSet};
use swarm_planner::autoscale_status;
use swarm_state::{Service, State};
use swarm_types::{ServiceId, Version, access::stack_of, autoscale::AutoscaleStatus};
use tokio::sync::watch;

/// Each status has the spec version for which it was computed.
type Statuses = BTreeMap<ServiceId, (Version, AutoscaleStatus)>;

/// A clone is the same table.
#[derive(Clone, Default)]
pub(crate) struct AutoscaleStatuses(watch::Sender<Statuses>);

impl AutoscaleStatuses {
    pub(crate) fn replace(&self, statuses: Statuses) {
        self.0.send_replace(statuses);
    }

    /// Returns `None` if the service is not autoscaled.
    pub(crate) fn status(&self, service: &Service) -> Option<AutoscaleStatus> {
        let stored = autoscale_status(service)?;
        Some(
            match self
                .0
                .borrow()
                .get(&service.id)
                .filter(|(version, _)| *version == service.spec_version)
            {
                Some((_, live)) => AutoscaleStatus {
                    replicas: stored.replicas,
                    decisions: stored.decisions,
                    ..live.clone()
                },
                None => stored,
            },
        )
    }

    pub(crate) fn add_metrics(&self, out: &mut Exposition, state: &State) {
        let mut bounds = Vec::new();
        let mut ratios = Vec::new();
        let mut blocked = Vec::new();
        for (spec, status) in state
            .services()
            .filter_map(|service| Some((&service.current.spec, self.status(service)?)))
        {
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
            let reason = status
                .obstacle
                .map(|obstacle| obstacle.as_str())
                .or(status.paused.then_some("paused"));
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
