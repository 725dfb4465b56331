//! Classifies tasks, specs and nodes in the terms that the orchestrator, the allocator and the
//! scheduler share.

use std::{borrow::Cow, sync::Arc};
use swarm_state::{Node, Service, State, Task};
use swarm_types::{
    Availability, EndpointSpec, Labels, NodeDescription, NodeId, NodeState, PortConfig,
    PublishMode, ROUTE_LABEL, ServiceSpec, SharedSpec, TaskSpec, TaskState, UpdateConfig,
    UpdateOrder, UpdateState, fixed_addresses, restart::RestartMode,
};

/// Asks [`TaskState::is_desired`] about a stored task. Its observed state does not matter. An
/// absent task is not desired, but may be so again.
pub fn is_desired(task: &Task) -> bool {
    task.effective_desired_state().is_desired()
}

/// Whether the task was stopped, and can never be its slot's task again.
pub fn is_stop_final(task: &Task) -> bool {
    !task.desired_state.is_desired()
}

/// Whether the task is desired and has not ended.
pub fn is_live(task: &Task) -> bool {
    is_desired(task) && !task.status.state.is_terminal()
}

/// Whether the task belongs to a replicated service that is neither a job nor a sidecar.
pub fn is_replica(task: &Task) -> bool {
    task.slot > 0 && task.job_iteration.is_none() && task.primary().is_none()
}

/// Whether the task waits for a node.
pub fn is_unplaced(task: &Task) -> bool {
    is_live(task) && task.status.state < TaskState::Assigned
}

/// Whether the task's predecessor keeps running until this task is ready.
pub fn awaits_handover(task: &Task) -> bool {
    is_live(task) && task.handover_source().is_some()
}

/// Returns the live predecessor that stops as soon as `task` is ready.
pub fn task_to_replace<'t>(tasks: &'t [Arc<Task>], task: &Task) -> Option<&'t Arc<Task>> {
    let source = task.handover_source()?;
    tasks.iter().find(|t| t.id == source && is_live(t))
}

/// Whether the task is assigned to a node and has not ended.
pub fn is_on_node(task: &Task) -> bool {
    task.node_id.is_some()
        && TaskState::Assigned <= task.status.state
        && !task.status.state.is_terminal()
}

/// Whether the agent may start the task's container, for the first time or after an exit.
pub fn awaits_container_start(task: &Task) -> bool {
    task.status.state < TaskState::Running || task.status.has_exited()
}

/// Whether the scheduler found no node or no address for the task.
pub fn is_unschedulable(task: &Task) -> bool {
    task.status.state < TaskState::Assigned && !task.status.err.is_empty()
}

/// Whether the task completed, failed or was rejected, as opposed to being shut down, orphaned or
/// misassigned.
pub fn ended_by_itself(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Complete | TaskState::Failed | TaskState::Rejected)
        && !is_misassigned(task)
}

/// Returns the task if it ended by itself, and otherwise its last crash in the form of such a task.
/// A verdict asks this, so that it does not depend on how a crash was healed.
pub fn last_end(task: &Task) -> Option<Cow<'_, Task>> {
    if ended_by_itself(task) {
        Some(Cow::Borrowed(task))
    } else {
        task.last_crash().map(Cow::Owned)
    }
}

/// Whether the task has neither run nor failed yet. An update waits for such a task: it has
/// judged a crash, and awaits a restart in place no more than the successor of a failed task.
pub fn awaits_first_run(task: &Task) -> bool {
    is_live(task) && is_before_first_run(task) && !task.has_crashed()
}

/// A task may have the state `running` before it listens, or before its first health check passes.
pub fn is_before_first_run(task: &Task) -> bool {
    task.status.state < TaskState::Running || task.awaits_first_pass()
}

/// Whether an update or a canary waits for its task until a deadline: the task still starts, or may
/// recover from a failing health check.
pub fn awaits_verdict(task: &Task) -> bool {
    awaits_first_run(task) || is_live(task) && task.is_failing_check()
}

/// Whether the timeout of a deployment may end the start of the task. A failing health check has a
/// deadline of its own, and a rollback would interrupt the first start on new data.
pub fn has_interruptible_start(task: &Task) -> bool {
    let container = task.status.container_status.as_ref();
    let fills_new_data = container.is_some_and(|container| container.first_start_seconds > 0);

    awaits_first_run(task) && !task.is_failing_check() && !fills_new_data
}

/// Whether the task ended only because the scheduler does not know the architecture of an unpinned
/// tag. Its successor inherits a failure, so a slot that fits no node fails with its second task.
pub fn is_misassigned(task: &Task) -> bool {
    task.status.has_wrong_architecture() && task.running_since.is_none() && task.failures.is_empty()
}

/// Whether the planner ended the task without confirmation from its agent. Its container may still
/// be running.
pub fn is_end_unconfirmed(task: &Task) -> bool {
    let status = &task.status;
    status.state == TaskState::Orphaned || status.is_rejected_by_enforcer()
}

/// Whether the task belongs to the running update, and not to an earlier one with the same
/// template.
pub fn is_created_by_update(task: &Task, service: &Service) -> bool {
    task.is_part_of_update()
        && service.is_target_template(task.spec)
        && service.rollout.as_ref().is_some_and(|rollout| task.created_at >= rollout.started)
}

/// Whether the node's availability is `drain` and the node is not down.
pub fn is_drained(node: &Node) -> bool {
    node.api.status.state != NodeState::Down && node.api.spec.availability == Availability::Drain
}

/// Whether the node's agent has never registered. A Raft member is exempt, because the quorum needs
/// it.
pub fn is_unregistered(node: &Node) -> bool {
    node.raft_id.is_none() && node.api.description == NodeDescription::default()
}

/// Whether the node is down or removed.
pub fn is_node_gone(state: &State, id: NodeId) -> bool {
    state.node(id).is_none_or(|node| node.api.status.state == NodeState::Down)
}

/// Whether the node exists and is neither down nor drained.
pub fn may_run_tasks(node: Option<&Node>) -> bool {
    node.is_some_and(|n| {
        n.api.status.state != NodeState::Down && n.api.spec.availability != Availability::Drain
    })
}

/// Whether the node accepts new tasks, or has only lost its session or its engine for now.
pub fn may_become_ready(node: &Node) -> bool {
    node.api.status.state != NodeState::Down && node.api.spec.availability == Availability::Active
}

/// Whether the node accepts new tasks.
pub fn is_ready(node: &Node) -> bool {
    node.api.status.state == NodeState::Ready
        && node.api.spec.availability == Availability::Active
        && !node.is_unresponsive()
}

pub fn is_rolling_back(service: &Service) -> bool {
    service.update.as_ref().is_some_and(|u| u.state == UpdateState::RollbackStarted)
}

/// Returns the configuration of the running rollback, or else that of an update.
pub fn active_update_config(service: &Service) -> Option<&UpdateConfig> {
    let spec = &service.current.spec;
    if is_rolling_back(service) {
        spec.rollback_config.as_ref()
    } else {
        spec.update_config.as_ref()
    }
}

/// Whether a successor starts before its predecessor stops.
pub fn starts_first(service: &Service) -> bool {
    let order = active_update_config(service).and_then(|config| config.order);
    order == Some(UpdateOrder::StartFirst) && !has_fixed_address(service)
}

pub fn has_fixed_address(service: &Service) -> bool {
    !fixed_addresses(&service.current.spec.labels).is_empty()
}

pub fn restarts_in_place(service: &Service) -> bool {
    RestartMode::from_label(&service.current.spec.labels) == Some(RestartMode::InPlace)
}

/// Includes the sidecars, because they lose their containers together with their primary.
pub fn group_restarts_in_place(state: &State, service: &Service) -> bool {
    restarts_in_place(service)
        || state.sidecars_of(&service.current.spec).any(|sidecar| restarts_in_place(sidecar))
}

/// Whether the service publishes a port in the routing mesh, or has a route and no network on which
/// the proxy could reach it.
#[must_use]
pub fn needs_ingress(spec: &ServiceSpec) -> bool {
    is_on_ingress(&spec.task_template, spec.endpoint_spec.as_ref(), &spec.labels)
}

pub fn template_needs_ingress(spec: &SharedSpec) -> bool {
    is_on_ingress(&spec.template, spec.endpoint.as_ref(), &spec.service_labels)
}

/// Ignores whether the proxy is on, so that this setting replaces no task.
fn is_on_ingress(template: &TaskSpec, endpoint: Option<&EndpointSpec>, labels: &Labels) -> bool {
    if endpoint.is_some_and(|e| e.ports.iter().any(is_ingress_port)) {
        return true;
    }

    labels.contains_key(ROUTE_LABEL)
        && template.networks.iter().all(|network| network.target == "bridge")
}

pub fn is_ingress_port(port: &PortConfig) -> bool {
    port.publish_mode == PublishMode::Ingress
}
