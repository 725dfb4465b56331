//! Holds what a move must remember of a service. The specs stay in the two swarms, because their
//! variables may hold passwords.

use super::{call_order::rank_services, parking};
use crate::plan::{Group, Handover, ServicePlan};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{Mount, NodeId, PublishMode};

/// Whether a service may run in both swarms at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Concurrency {
    Overlapping,
    #[default]
    Exclusive,
    /// The service runs in neither swarm. A move never updates it, because an update runs a job
    /// again.
    Idle,
}

/// The ids of the nodes are Docker's.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceRecord {
    /// Identifies the service in both swarms.
    pub name: String,
    pub concurrency: Concurrency,
    /// A service starts before those of a lower rank, and stops after them.
    pub rank: usize,
    /// Zero for a global service or a job.
    pub replicas: u64,
    /// The tasks that ran in Docker. The service is healthy in our cluster when this many run.
    pub running_tasks: u64,
    /// The tasks that must run after a return to Docker.
    pub returning_tasks: u64,
    pub has_ingress_ports: bool,
    pub data_nodes: BTreeSet<NodeId>,
    /// The node that has the data of each slot.
    pub slots: BTreeMap<u64, NodeId>,
    /// Whether our scheduler finds those nodes by itself, from a constraint or from the records of
    /// the volumes.
    pub is_pinned: bool,
    pub anonymous_mounts: Vec<Mount>,
    pub docker_digest: String,
    /// Empty until our service exists.
    pub swarm_digest: String,
}

impl ServiceRecord {
    /// Whether `spec` is the recorded one, parked or not.
    #[must_use]
    pub fn matches(&self, spec: &serde_json::Value, digest: &str) -> bool {
        parking::digest_spec(spec, &self.anonymous_mounts) == digest
            && parking::replicas(spec).is_none_or(|count| count == 0 || count == self.replicas)
    }

    /// Expects no task from a node that is lost. It stays among the data nodes, because a service
    /// without any starts anywhere.
    pub fn lose_node(&mut self, node: NodeId) {
        let slots = self.slots.values().filter(|used| **used == node).count() as u64;
        self.slots.retain(|_, used| *used != node);

        let tasks = if self.replicas > 0 {
            slots
        } else {
            u64::from(self.data_nodes.is_empty() || self.data_nodes.contains(&node))
        };
        self.running_tasks = self.running_tasks.saturating_sub(tasks);
        self.returning_tasks = self.returning_tasks.min(self.running_tasks);
    }
}

/// Returns the records in the order of the group's services.
#[must_use]
pub fn record_services(group: &Group) -> Vec<ServiceRecord> {
    let services = &group.services;
    let has_ports = |index: &usize| {
        services[*index].spec.endpoint_spec.iter().any(|endpoint| !endpoint.ports.is_empty())
    };
    let calls =
        |caller: usize, callee: usize| services[caller].calls.contains(&services[callee].spec.name);

    let entrances = Vec::from_iter((0..services.len()).filter(has_ports));
    let ranks = rank_services(services.len(), calls, &entrances);

    group.services.iter().zip(ranks).map(|(service, rank)| record_service(service, rank)).collect()
}

fn record_service(service: &ServicePlan, rank: usize) -> ServiceRecord {
    let volume_slots = service.volumes.iter().map(|volume| (volume.slot, volume.node));
    let mut ports = service.spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);

    ServiceRecord {
        name: service.spec.name.clone(),
        concurrency: match service.handover {
            Handover::Overlap => Concurrency::Overlapping,
            Handover::StopFirst { .. } => Concurrency::Exclusive,
            Handover::Idle => Concurrency::Idle,
        },
        rank,
        replicas: parking::replicas(&service.docker_spec).unwrap_or(0),
        running_tasks: service.running_tasks,
        returning_tasks: service.running_tasks,
        has_ingress_ports: ports.any(|port| port.publish_mode == PublishMode::Ingress),
        data_nodes: service.data_nodes.clone(),
        slots: volume_slots.chain(service.slots.clone()).collect(),
        is_pinned: service.data_nodes.len() == 1 || !service.volumes.is_empty(),
        anonymous_mounts: service.anonymous_mounts.clone(),
        docker_digest: parking::digest_spec(&service.docker_spec, &service.anonymous_mounts),
        swarm_digest: String::new(),
    }
}
