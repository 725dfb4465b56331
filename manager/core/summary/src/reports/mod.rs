//! Combines the reports of the nodes into the usage and the volumes of the cluster.
//!
//! Invariants:
//! - Each step sums the newest report of every node, so the sums do not depend on when the reports
//!   arrive.
//! - A report counts only for the unfinished tasks of its own node, and no value exceeds the
//!   resources of that node.
//! - An object without a recent report has no sample.

mod history;
mod volumes;

#[cfg(test)]
mod tests;

pub use history::{UsageHistory, UsageSummary};
pub use volumes::{ClusterVolumes, VolumePage};

use crate::{Disk, LatestUsage, NodeUsage, Usage};
use history::{Sample, Series};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_protocol::usage::{NodeReport, ResourceUsage, UsageReport};
use swarm_state::{IdMap, Node, State};
use swarm_types::{NodeId, NodeState, ServiceId, Timestamp, access::stack_of};

/// The time between two samples.
pub const USAGE_STEP: Duration = Duration::from_secs(10);
/// A report stands in for the next two, which covers a move of its node to another manager.
const REPORT_AGE_MAX: Duration = Duration::from_secs(28);

/// A clone shares the samples, the reports and the lists of volumes.
#[derive(Debug, Clone, Default)]
pub struct ClusterUsage {
    pub latest: Arc<LatestUsage>,
    pub history: UsageHistory,
    pub volumes: ClusterVolumes,
    /// The newest report of each node, with the time of its arrival.
    reports: BTreeMap<NodeId, (Timestamp, Arc<UsageReport>)>,
}

impl ClusterUsage {
    /// Records the step that contains `now`. Only the nodes that pass `runs_proxy` may report
    /// requests.
    pub fn record(
        &mut self,
        state: &State,
        now: Timestamp,
        reports: Vec<NodeReport>,
        runs_proxy: impl Fn(&Node) -> bool,
    ) {
        self.merge_reports(state, now, reports);

        let mut latest = LatestUsage::default();
        let mut services = IdMap::<ServiceId, Sample>::default();
        let mut samples = BTreeMap::<Series, Sample>::new();
        for (node, report) in
            self.reports.iter().filter_map(|(id, (_, report))| Some((state.node(*id)?, report)))
        {
            add_report(&mut latest, state, node, report);

            let mut traffic = Sample::default();
            if !report.requests.is_empty() && runs_proxy(node) {
                for (service, rates) in
                    report.requests.iter().filter(|(service, _)| state.service(*service).is_some())
                {
                    traffic.add(*rates);
                    services.entry(*service).or_default().add(*rates);
                }
            }
            if let Some(usage) = latest.nodes.get(&node.id()) {
                samples.entry(Series::Node(node.id())).or_insert(traffic).add(usage.host);
            }
        }

        latest.services.iter().for_each(|(id, usage)| services.entry(*id).or_default().add(*usage));
        for (service, sample) in
            state.services().filter_map(|service| Some((service, services.get(&service.id)?)))
        {
            let stack =
                stack_of(&service.current.spec.labels).map(|stack| Series::Stack(stack.to_owned()));
            for series in [Series::Service(service.id), Series::Total].into_iter().chain(stack) {
                samples.entry(series).or_default().add(*sample);
            }
        }

        self.history.record(state, now, samples);
        self.latest = Arc::new(latest);
    }

    fn merge_reports(&mut self, state: &State, now: Timestamp, reports: Vec<NodeReport>) {
        // A report from the future precedes a backward step of the clock.
        self.reports
            .retain(|_, (arrival, _)| *arrival <= now && now.since(*arrival) <= REPORT_AGE_MAX);

        for NodeReport { node, age, usage, volumes } in
            reports.into_iter().filter(|report| report.age <= REPORT_AGE_MAX)
        {
            // Two managers have a report of a node that has just moved.
            if self.reports.get(&node).is_none_or(|(arrival, _)| age <= now.since(*arrival)) {
                let arrival =
                    Timestamp::default().after(now.since(Timestamp::default()).saturating_sub(age));
                self.reports.insert(node, (arrival, usage));
                self.volumes.lists.extend(volumes.map(|list| (node, list)));
            }
        }

        self.reports.retain(|id, _| {
            state.node(*id).is_some_and(|node| node.api.status.state != NodeState::Down)
        });
        self.volumes.lists.retain(|id, _| self.reports.contains_key(id));
    }
}

fn add_report(latest: &mut LatestUsage, state: &State, node: &Node, report: &UsageReport) {
    let resources = &node.api.description.resources;
    let clamp = |usage: ResourceUsage| Usage {
        nano_cpus: usage.nano_cpus.min(resources.nano_cpus.try_into().unwrap_or(0)),
        memory_bytes: usage.memory_bytes.min(resources.memory_bytes.try_into().unwrap_or(0)),
    };

    if let Some(host) = report.host.map(clamp) {
        let disk = report.disk.filter(|disk| disk.total_bytes > 0);
        let disk = disk.map(|disk| Disk {
            total: disk.total_bytes,
            used: disk.used_bytes.min(disk.total_bytes),
        });
        latest.nodes.insert(node.id(), NodeUsage { host, disk });
    }

    for (id, usage) in &report.tasks {
        let task = state
            .task(*id)
            .filter(|task| task.node_id == Some(node.id()) && !task.status.state.is_terminal());
        if let Some(service) = task.and_then(|task| task.service_id) {
            latest.tasks.insert(*id, clamp(*usage));
            let sum = latest.services.entry(service).or_default();
            *sum = *sum + clamp(*usage);
        }
    }
}
