//! The reports of nodes about their resource usage and their volumes. They never enter the Raft
//! log.
//!
//! While the API port is on or a canary has a route, each manager requests a report through each of
//! its sessions. It then fetches the reports of the other managers. A list of volumes travels only
//! to a receiver that lacks its revision.
//!
//! For autoscaling, the leader also requests a selection of tasks and routes, about once a second.

mod volumes;

pub use volumes::{NamedVolume, VolumeList};

use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_types::{NodeId, ServiceId, TaskId, canary::CanaryCounts};

/// These limits keep a report below `NODE_MESSAGE_BYTES_MAX`. Further entries are dropped.
const TASKS_MAX: usize = 4000;
const SERVICES_MAX: usize = 1000;

/// Rates are averages since the previous report.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageReport {
    /// Whether the report has only the tasks and the requests of a [`UsageSelection`].
    pub is_selection: bool,
    /// Whether the proxy responded.
    pub has_requests: bool,
    /// Includes the processes outside of tasks.
    pub host: Option<ResourceUsage>,
    /// The file system of the engine.
    pub disk: Option<DiskUsage>,
    pub tasks: Vec<(TaskId, ResourceUsage)>,
    /// The services whose routes had requests at the node's proxy.
    pub requests: Vec<(ServiceId, RequestRates)>,
    /// Empty if the proxy did not respond.
    pub canaries: Vec<(ServiceId, CanaryCounts)>,
}

impl UsageReport {
    /// Drops duplicates and the entries beyond the limits. The busiest services stay.
    pub fn enforce_limits(&mut self) {
        self.tasks.truncate(TASKS_MAX);
        self.tasks.sort_unstable_by_key(|(task, _)| *task);
        self.tasks.dedup_by_key(|(task, _)| *task);
        self.tasks.shrink_to_fit();

        self.requests.sort_unstable_by_key(|(service, _)| *service);
        self.requests.dedup_by_key(|(service, _)| *service);
        self.requests.sort_by_key(|(_, rates)| Reverse(rates.requests_per_minute));
        self.requests.truncate(SERVICES_MAX);
        self.requests.shrink_to_fit();

        self.canaries.truncate(SERVICES_MAX);
        self.canaries.shrink_to_fit();
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceUsage {
    pub nano_cpus: u64,
    pub memory_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    pub total_bytes: u64,
    pub used_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRates {
    pub requests_per_minute: u32,
    /// Responses with a status from 500 to 599.
    pub errors_per_minute: u32,
}

/// Requests the newest reports of the nodes that have a session with the receiver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRequest {
    /// The lists that the caller has.
    pub volume_revisions: BTreeMap<NodeId, u64>,
    /// Asks for the reports on the previous selection. The receiver then requests this one from its
    /// nodes.
    #[serde(default)]
    pub selection: Option<ClusterSelection>,
}

/// The services that the autoscaler measures.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSelection {
    pub tasks_of: BTreeMap<NodeId, BTreeSet<ServiceId>>,
    pub routes_of: BTreeSet<ServiceId>,
    /// The nodes that count the requests of those routes.
    pub proxies: BTreeSet<NodeId>,
}

impl ClusterSelection {
    /// Returns `None` if the node has nothing to report.
    #[must_use]
    pub fn of_node(&self, node: NodeId) -> Option<UsageSelection> {
        let routes_of =
            if self.proxies.contains(&node) { self.routes_of.clone() } else { BTreeSet::new() };
        let tasks_of = self.tasks_of.get(&node).cloned().unwrap_or_default();
        if tasks_of.is_empty() && routes_of.is_empty() {
            return None;
        }

        Some(UsageSelection { tasks_of, routes_of })
    }
}

/// The services that one node measures for the autoscaler.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageSelection {
    pub tasks_of: BTreeSet<ServiceId>,
    pub routes_of: BTreeSet<ServiceId>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeReport {
    pub node: NodeId,
    /// The time since the report arrived, so that the clocks of the managers need not agree.
    pub age: Duration,
    pub usage: Arc<UsageReport>,
    /// `None` keeps the caller's list.
    pub volumes: Option<Arc<VolumeList>>,
}

#[cfg(test)]
mod tests {
    use super::{volumes::*, *};
    use crate::{FromAgent, encode};

    #[test]
    fn the_largest_report_fits_into_a_message() {
        let seeds = || (0..10_000_u128).map(|number| (number / 2).to_be_bytes());
        let usage = ResourceUsage { nano_cpus: u64::MAX, memory_bytes: u64::MAX };
        let rates = RequestRates { requests_per_minute: u32::MAX, errors_per_minute: u32::MAX };
        let responses = swarm_types::canary::ResponseCounts {
            requests: u32::MAX,
            failed: u32::MAX,
            answered_within: [u32::MAX; 9],
        };
        let counts = CanaryCounts {
            stable: responses,
            canary: responses,
            counted_for: Duration::MAX,
            ..CanaryCounts::default()
        };
        let mut report = UsageReport {
            canaries: seeds().map(|seed| (ServiceId::from_random(seed), counts)).collect(),
            tasks: seeds().step_by(2).map(|seed| (TaskId::from_random(seed), usage)).collect(),
            requests: seeds().map(|seed| (ServiceId::from_random(seed), rates)).collect(),
            ..UsageReport::default()
        };
        let volume = |number| NamedVolume {
            name: format!("{number:0VOLUME_BYTES_MAX$}"),
            ..NamedVolume::default()
        };
        let mut list =
            VolumeList { volumes: (0..3000).map(volume).collect(), ..VolumeList::default() };
        report.enforce_limits();
        list.enforce_limits();
        assert_eq!(
            (report.tasks.len(), report.requests.len(), list.volumes.len()),
            (TASKS_MAX, SERVICES_MAX, VOLUMES_MAX)
        );
        assert!(list.is_incomplete && report.requests[0].0 != report.requests[1].0);
        let frame =
            encode(&FromAgent::Usage { report: Box::new(report), volumes: Some(Arc::new(list)) })
                .unwrap();
        assert!(frame.len() < swarm_types::limits::NODE_MESSAGE_BYTES_MAX);
    }
}
