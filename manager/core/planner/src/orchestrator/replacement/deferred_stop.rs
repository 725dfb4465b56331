//! Lets a task whose node was down serve again until its successor runs.
//!
//! The planner replaces the tasks of a node that is down, although they may still run. If the node
//! returns while the successors start, these tasks may be the last that can serve. Their desired
//! state is `shutdown`, as in Docker, and the dispatcher withholds it.
//!
//! Invariant: the stop of a task that must not run twice is never deferred.

use super::{
    handover::{fits_anywhere, fits_in_place_of},
    restart::should_restart,
    settings::{UpdateSettings, is_stop_first_singleton},
};
use crate::{orchestrator::service_pass::ServicePass, slots::SlotKey};
use swarm_data::volumes::mounts::{group_claims, has_anonymous_data};
use swarm_specs::{
    defaults::PROGRESS_DEADLINE,
    predicates::{is_desired, is_ready, is_unschedulable},
    service_status::replicas,
};
use swarm_state::{DeferredStop, Task};
use swarm_types::{
    Availability, NodeState, ServiceSpec, TaskState, claims::Storage, host_access::HostOption,
};

/// Marks a desired task that this pass stops. [`advance_slot`] must follow, because it checks the
/// other conditions.
pub(crate) fn defer_if_node_is_down(pass: &mut ServicePass<'_, '_>, key: SlotKey, task: &Task) {
    if task.status.state == TaskState::Running
        && !pass.is_node_alive(task.node_id)
        && !pass.is_job
        && should_restart(pass, task)
    {
        pass.edit(key, task.id, |task| task.defer_stop(DeferredStop::NodeDown));
    }
}

pub(crate) fn advance_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    for task in pass.tasks(key).iter().filter(|task| task.deferred_stop().is_some()) {
        match plan_deferral(pass, key, task) {
            next if next == task.deferred_stop() => {}
            Some(next) => pass.edit(key, task.id, |task| task.defer_stop(next)),
            None => pass.edit(key, task.id, |task| _ = task.release_stop()),
        }
    }
}

/// Returns `None` if the task must stop now.
fn plan_deferral(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    task: &Task,
) -> Option<DeferredStop> {
    let node = pass.planning.node(task.node_id)?.clone();
    let awaits_update =
        task.serves_after_return() && UpdateSettings::of(&pass.service()).start_first;
    let may_stay = node.api.spec.availability != Availability::Drain
        && (awaits_update || !pass.is_outdated(task))
        && pass.template_for(task).fits(&node);
    if !may_stay || !may_run_twice(pass, task) {
        return None;
    }

    let tasks = pass.tasks(key);
    let successor_runs =
        tasks.iter().any(|other| is_desired(other) && other.can_take_over_from(task));
    if successor_runs {
        return None;
    }
    if node.api.status.state == NodeState::Down {
        return Some(DeferredStop::NodeDown);
    }

    let Some(successor) = tasks.iter().rfind(|other| is_desired(other)) else {
        // A paused node gets no new task of a global service.
        let gets_no_successor = pass.is_global && !is_ready(&node);
        return if gets_no_successor { Some(DeferredStop::Serving) } else { None };
    };
    if is_unschedulable(successor) {
        // The deadline ends a wait for anything else that such tasks hold, for example the last
        // addresses of a network.
        let deadline = node.state_since.after(PROGRESS_DEADLINE);
        if deadline <= pass.planning.now {
            return None;
        }
        // Only this task keeps its successor from a node.
        if fits_in_place_of(pass, successor, task) && !fits_anywhere(pass, successor) {
            return None;
        }
        pass.recheck_at(deadline, key);
    }

    Some(DeferredStop::Serving)
}

/// Whether the task may run beside its successor, also on one node.
fn may_run_twice(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let state = pass.planning.state;
    let service = pass.service();
    let spec = &service.current.spec;
    let uses_host = |spec: &ServiceSpec| {
        spec.labels.contains_key(HostOption::Device.label())
            || spec.task_template.networks.iter().any(|network| network.target == "host")
    };

    // The task has an identity, data or a part of its host that a second task must not share.
    if is_stop_first_singleton(&service) {
        return false;
    }
    let has_exclusive_claim = group_claims(state, &service).any(|claim| {
        claim.has_home()
            || claim.storage == Storage::Device
            || claim.has_single_writer(replicas(&service))
    });
    if has_exclusive_claim {
        return false;
    }
    let sidecars = state.sidecars_of(spec).map(|sidecar| &sidecar.current);
    if service.active_specs().chain(sidecars).any(|stored| uses_host(&stored.spec)) {
        return false;
    }

    // The writes that the task would acknowledge never reach its successor.
    if has_anonymous_data(state, task) {
        return false;
    }

    // A node-local network may have a single address.
    if task.attachments.iter().any(|attachment| attachment.addresses.is_empty()) {
        return false;
    }

    // The task of a rival service may wait for the end of this one.
    !task.is_canary() && pass.planning.loads.affinities.rules(pass.id).is_none()
}
