//! Holds the plan of one service while the steps complete it.

use crate::inventory::{DockerTask, Inventory};
use crate::plan::{Remarks, ServicePlan};
use std::{collections::BTreeSet, fmt::Display};
use swarm_types::{ContainerSpec, NodeId};

pub(super) struct ServiceDraft<'a> {
    pub(super) inventory: &'a Inventory,
    pub(super) plan: ServicePlan,
    /// The running task of each slot, or else its newest one. A global service has a slot on each
    /// node.
    pub(super) tasks: Vec<&'a DockerTask>,
    /// The nodes that the constraints allow.
    pub(super) eligible_nodes: BTreeSet<NodeId>,
    pub(super) remarks: &'a mut Remarks,
}

impl<'a> ServiceDraft<'a> {
    pub(super) fn block(&mut self, text: impl Display) {
        self.remarks.block(&format!("service {}", self.plan.spec.name), text);
    }

    pub(super) fn note(&mut self, text: impl Display) {
        self.remarks.note(&format!("service {}", self.plan.spec.name), text);
    }

    pub(super) fn container(&mut self) -> &mut ContainerSpec {
        self.plan.spec.task_template.container_spec.get_or_insert_default()
    }

    pub(super) fn running_tasks(&self) -> Vec<&'a DockerTask> {
        self.tasks.iter().copied().filter(|task| task.is_running()).collect()
    }

    pub(super) fn running_nodes(&self) -> BTreeSet<NodeId> {
        self.running_tasks().iter().filter_map(|task| task.node_id).collect()
    }

    pub(super) fn is_global(&self) -> bool {
        self.plan.spec.mode.global.is_some() || self.plan.spec.mode.global_job.is_some()
    }

    pub(super) fn replicas(&self) -> Option<u64> {
        self.plan.spec.mode.replicated.as_ref().map(|mode| mode.replicas.unwrap_or(1))
    }

    pub(super) fn add_constraint(&mut self, constraint: String) {
        self.plan.spec.task_template.placement.get_or_insert_default().constraints.push(constraint);
    }

    /// Adds a constraint, unless the service can run only on these nodes anyway.
    pub(super) fn restrict_to(&mut self, nodes: &BTreeSet<NodeId>, cause: &str) {
        let is_restricted_already = self.eligible_nodes.is_subset(nodes);
        let would_leave_no_node = self.eligible_nodes.is_disjoint(nodes);
        if self.is_global() || is_restricted_already || would_leave_no_node {
            return;
        }

        self.eligible_nodes.retain(|node| nodes.contains(node));
        let hosts = self.inventory.hostnames(&self.eligible_nodes);
        let constraint = if self.eligible_nodes.len() == 1 {
            format!("node.hostname=={hosts}")
        } else {
            format!("node.hostname in ({hosts})")
        };

        self.note(format!(
            "gets the constraint `{constraint}`, because other nodes may lack {cause}.{}",
            self.file_advice()
        ));
        self.add_constraint(constraint);
    }

    /// Ends the note on a change that the next `stack deploy` would revert.
    pub(super) fn file_advice(&self) -> &'static str {
        if self.plan.spec.labels.contains_key(swarm_types::STACK_LABEL) {
            crate::plan::FILE_ADVICE
        } else {
            ""
        }
    }
}
