//! Compares a task's template with the current template of its service, to decide whether an update
//! must replace the task.

use super::{defaults::normalized, template::Template};
use crate::predicates::{is_desired, template_needs_ingress};
use std::sync::Arc;
use swarm_state::{State, Task};
use swarm_types::{
    EndpointMode, Extensions, PublishMode, SharedSpec, TaskSpec, access::ServiceAccount,
    bound_ports::BoundPort, fixed_addresses, host_access::HostSettings, sidecar::SidecarSharing,
};

/// Whether an update would keep the task. Canary tasks and the tasks of a deleted service are not
/// up to date.
#[must_use]
pub fn is_up_to_date(state: &State, task: &Task) -> bool {
    // The clients count these tasks against the replicas, so a sidecar counts only beside a
    // replica.
    let is_replica =
        |id| state.task(id).is_some_and(|primary| !primary.is_canary() && is_desired(primary));
    !task.is_canary() && task.primary().is_none_or(is_replica) && has_current_spec(state, task)
}

/// Whether the task has the current spec of its service, or one that an update would not replace it
/// for.
#[must_use]
pub fn has_current_spec(state: &State, task: &Task) -> bool {
    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return false };
    if let Some(job) = &service.job {
        return task.job_iteration == Some(job.job_iteration);
    }

    let current = service.current.template;
    if task.spec == current {
        return true;
    }

    let (Some(old), Some(new)) = (state.spec(task.spec), state.spec(current)) else { return false };
    match SpecDiff::of(old, new) {
        _ if has_missed_reload(task, old, new) => false,
        SpecDiff::Equivalent => true,
        SpecDiff::Different => false,
        SpecDiff::PlacementOnly => {
            let node = task.node_id.and_then(|id| state.node(id));
            node.is_some_and(|node| Template::new(state, Arc::clone(new)).fits(node))
        }
    }
}

/// Whether the tasks of this template stay although their service gains a fixed address. The file
/// may be unchanged, and its deployment must not cost the files of the containers.
#[must_use]
pub fn postpones_fixed_addresses(template: &SharedSpec) -> bool {
    swarm_state::upgrade::predates_fixed_addresses(template)
}

/// A task that has ended cannot reload, so only a successor brings other versions of secrets and
/// configs to its slot.
pub fn has_missed_reload(task: &Task, old: &SharedSpec, new: &SharedSpec) -> bool {
    !is_desired(task)
        && task.status.state.is_terminal()
        && old.payload_versions != new.payload_versions
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpecDiff {
    Equivalent,
    /// The task may stay if its node satisfies the new constraints.
    PlacementOnly,
    Different,
}

impl SpecDiff {
    pub fn of(old: &SharedSpec, new: &SharedSpec) -> Self {
        let ports = |spec: &SharedSpec| {
            let mut endpoint = spec.endpoint.clone().unwrap_or_default();
            // Each version of the docker CLI orders the ports of a stack in its own way.
            endpoint.ports.sort_by_key(|port| {
                (
                    port.published_port,
                    port.target_port,
                    port.protocol,
                    port.publish_mode == PublishMode::Host,
                )
            });
            endpoint.mode.get_or_insert(EndpointMode::Vip);
            (endpoint, BoundPort::of(&spec.service_labels))
        };
        if ports(old) != ports(new) || template_needs_ingress(old) != template_needs_ingress(new) {
            return Self::Different;
        }

        // A task gets its socket and its rights at its start.
        if ServiceAccount::rights(&old.service_labels)
            != ServiceAccount::rights(&new.service_labels)
        {
            return Self::Different;
        }

        if old.payload_versions != new.payload_versions
            && Extensions::parse(&new.service_labels).0.reload_signal.is_none()
        {
            return Self::Different;
        }
        if SidecarSharing::of(&old.service_labels) != SidecarSharing::of(&new.service_labels) {
            return Self::Different;
        }
        if HostSettings::of(&old.service_labels) != HostSettings::of(&new.service_labels) {
            return Self::Different;
        }

        let has_other_addresses =
            fixed_addresses(&old.service_labels) != fixed_addresses(&new.service_labels);
        if has_other_addresses && !postpones_fixed_addresses(old) {
            return Self::Different;
        }

        if old.template == new.template {
            return Self::Equivalent;
        }

        // Some clients write back the defaults that `insertDefaults` returned. That is not a
        // change.
        let old = normalized(&old.template);
        let new = normalized(&new.template);
        if old == new {
            return Self::Equivalent;
        }

        let moved = TaskSpec { placement: new.placement.clone(), ..old };
        if moved == new { Self::PlacementOnly } else { Self::Different }
    }
}
