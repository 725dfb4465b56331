//! Advances a *relocation*: a replacement that keeps the old task if the new one fails or has no
//! node.
//!
//! The old task holds the record of the relocation, and passes it to the new one after a success.

use super::{
    phase::SlotPhase,
    restart::should_restart,
    settings::{UpdateSettings, stops_first_in_rebalance},
    step,
    stop_cause::StopCause,
};
use crate::{
    orchestrator::{affinity::conflicting_services, service_pass::ServicePass},
    scheduler::filters::{FilterFailures, PlacementRequest},
    sidecars::outgrown_slots,
    slots::SlotKey,
};
use std::sync::Arc;
use swarm_specs::{
    defaults::{PROGRESS_DEADLINE, UPDATE_MONITOR, duration},
    predicates::{is_desired, is_live, is_on_node, is_unplaced, is_unschedulable, may_run_tasks},
};
use swarm_state::{RebalanceMove, Task};
use swarm_types::{
    NodeId, NodeState, Timestamp,
    placement::TaskMoveState::{self, Cancelled, Failed, Waiting},
};

const SERVICE_CHANGED: &str = "the service has changed";
const TASK_REPLACED: &str = "the task has ended or is being replaced";

enum RelocationStep {
    /// Holds the time of the next check, unless only a change of the state ends the wait.
    Wait(Option<Timestamp>),
    /// The old task stops.
    Complete,
    /// The old task leaves for another reason, and the successor takes the slot as it is.
    HandOver,
    /// The old task stays.
    End(TaskMoveState, String),
}

/// Completes or ends the slot's relocation.
pub(super) fn advance_slot(pass: &mut ServicePass<'_, '_>, key: SlotKey) {
    let tasks = pass.tasks(key);
    let Some(old) = tasks.iter().find(|task| task.has_open_relocation()) else { return };

    if old.relocation_state() == Some(Waiting) {
        let has_service_changed = old
            .rebalance_move()
            .is_some_and(|planned| pass.service().spec_version.index > planned.planned_at);
        if has_service_changed {
            end(pass, key, old, Cancelled, SERVICE_CHANGED.to_owned());
        } else if movable_task(pass, key).is_none_or(|task| task.id != old.id) {
            end(pass, key, old, Cancelled, TASK_REPLACED.to_owned());
        }
        return;
    }

    let successor = tasks.iter().rfind(|task| task.id != old.id && is_desired(task));
    let step = match successor {
        Some(new) => next_step(pass, old, new),
        None => RelocationStep::End(Cancelled, TASK_REPLACED.to_owned()),
    };

    match step {
        RelocationStep::Wait(None) => {}
        RelocationStep::Wait(Some(until)) => pass.recheck_at(until, key),
        RelocationStep::Complete if pass.hold_stop(old, StopCause::Superseded) => {}
        RelocationStep::Complete | RelocationStep::HandOver => {
            if matches!(step, RelocationStep::Complete) {
                pass.stop(key, old.id, StopCause::Superseded);
            }

            pass.edit(key, old.id, Task::forget_relocation);
            if let Some(new) = successor {
                pass.edit(key, new.id, |task| task.complete_relocation(old));
            }
        }
        RelocationStep::End(state, error) => {
            match successor {
                Some(new) if is_unplaced(new) => pass.remove(key, new, StopCause::NoContainer),
                Some(new) if is_desired(old) => pass.stop(key, new.id, StopCause::Superseded),
                _ => {}
            }
            if is_desired(old) {
                step::keep(pass, key, old);
            }
            end(pass, key, old, state, error);
        }
    }
}

fn next_step(pass: &ServicePass<'_, '_>, old: &Task, new: &Task) -> RelocationStep {
    use RelocationStep::{Complete, End, HandOver, Wait};

    let planning = &pass.planning;
    let detail = if new.status.err.is_empty() { &new.status.message } else { &new.status.err };
    if !is_live(new) {
        return End(Failed, format!("the new task has ended: {detail}"));
    }
    if let Some(crash) = new.status.last_crash() {
        let detail = if crash.err.is_empty() { "exit 0" } else { crash.err.as_str() };
        return End(Failed, format!("the new task has crashed: {detail}"));
    }
    if new.node_id.is_some() && !has_usable_node(pass, new) {
        return End(Failed, "the new node is down or drained".to_owned());
    }
    if new.node_id.is_some() && is_unschedulable(new) {
        return End(Failed, detail.clone());
    }

    // The operator waits for the result of a rebalance, so a move that stops first still has to see
    // its new task run.
    let has_stopped_first = old.rebalance_move().is_some()
        && !is_desired(old)
        && stops_first_in_rebalance(pass.planning.state, &pass.service());
    if !has_stopped_first && (!is_live(old) || !has_usable_node(pass, old)) {
        return HandOver;
    }
    if pass.is_outdated(old) || pass.is_outdated(new) {
        return End(Cancelled, SERVICE_CHANGED.to_owned());
    }

    if new.node_id.is_none() {
        let is_needed =
            old.node_id.is_some_and(|node| !conflicting_services(pass, node).is_empty())
                || outgrown_slots(planning, &pass.service()).contains_key(&SlotKey::of(old));
        return if is_needed {
            Wait(None)
        } else {
            End(Cancelled, "the task may stay on its node".to_owned())
        };
    }

    if let Some(deadline) = new.unhealthy_deadline(planning.leader_since) {
        return if new.can_take_over_from(old) {
            Complete
        } else if planning.now < deadline {
            Wait(Some(deadline))
        } else {
            End(Failed, "the new task fails its health check".to_owned())
        };
    }

    let service = pass.service();
    let (since, period, step) = if let Some(running_since) = new.available_since() {
        let monitor =
            duration(service.current.spec.update_config.as_ref().and_then(|config| config.monitor));
        let monitor = monitor.filter(|monitor| !monitor.is_zero()).unwrap_or(UPDATE_MONITOR);
        (running_since, monitor, Complete)
    } else {
        let timeout = UpdateSettings::of(&service).progress_timeout;
        // Outside a rebalance, the task may have waited long for its node.
        let since = if old.rebalance_move().is_some() { new.created_at } else { new.updated_at };
        let error = format!("the new task did not run within {} s: {detail}", timeout.as_secs());
        (since, timeout, End(Failed, error))
    };

    // An agent cannot report while there is no leader.
    let until = since.max(planning.leader_since).after(period);
    if planning.now < until { Wait(Some(until)) } else { step }
}

/// Returns the slot's only desired task, if it runs and neither an update nor a drain replaces it.
pub(crate) fn movable_task(pass: &ServicePass<'_, '_>, key: SlotKey) -> Option<Arc<Task>> {
    let tasks = pass.tasks(key);
    let SlotPhase::Steady(task) = SlotPhase::of(&tasks) else { return None };

    let is_movable =
        has_usable_node(pass, task) && !pass.is_outdated(task) && should_restart(pass, task);
    if is_movable { Some(Arc::clone(task)) } else { None }
}

/// Whether the planned node takes the task now. Ends the move if waiting cannot help.
pub(crate) fn confirm_target(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    RebalanceMove { from, to, .. }: RebalanceMove,
) -> bool {
    let Some(task) = &movable_task(pass, key) else { return false };
    let loads = &*pass.planning.loads;
    let template = pass.template_for(task);
    if template.spread.is_empty()
        && loads.of_service_on(pass.id, to).staying >= loads.of_service_on(pass.id, from).staying
    {
        end(pass, key, task, Cancelled, "the move no longer improves the spread".to_owned());
        return false;
    }

    let Err(filter) = PlacementRequest::of(pass.planning.state, pass.id, template).check(to, loads)
    else {
        return true;
    };

    let until = task.updated_at.max(pass.planning.leader_since).after(PROGRESS_DEADLINE);
    if pass.planning.now < until && may_fit_later(pass, to) {
        pass.recheck_at(until, key);
    } else {
        let mut failures = FilterFailures::default();
        failures.record(filter);
        let reason = failures.explain_for(pass.id, loads);
        end(pass, key, task, Failed, reason);
    }
    false
}

/// Whether the node reconnects, as after an election, or a task is about to leave it.
fn may_fit_later(pass: &ServicePass<'_, '_>, id: NodeId) -> bool {
    let state = pass.planning.state;
    let is_leaving =
        |task: &Arc<Task>| is_on_node(task) && (!is_desired(task) || task.has_open_relocation());
    let node = state.node(id).filter(|node| may_run_tasks(Some(node)));
    node.is_some_and(|node| {
        node.api.status.state != NodeState::Ready || state.tasks_of_node(id).any(is_leaving)
    })
}

fn end(
    pass: &mut ServicePass<'_, '_>,
    key: SlotKey,
    task: &Task,
    state: TaskMoveState,
    error: String,
) {
    pass.edit(key, task.id, |task| task.abort_relocation(state, error));
}

fn has_usable_node(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    may_run_tasks(pass.planning.node(task.node_id).map(|node| &**node))
}
