//! Judges a change of the routes, which replaces no task.
//!
//! For example, `web` listens on 80, and a client changes its route to 81. The agent then reports
//! that the running task lacks a port. That report starts an update, which completes if the port
//! opens, and else rolls back at its timeout. So does the report of another service to which a
//! changed router leads.

use crate::{
    changed_routers::{REPORT_WINDOW, has_recent_revision, list_broken_backends},
    failure_policy::{failure_action, has_changed_routes},
    orchestrator::{replacement::settings::UpdateSettings, service_pass::ServicePass},
};
use swarm_specs::predicates::{is_created_by_update, is_live};
use swarm_state::Task;
use swarm_types::{FailureAction, Timestamp};

/// Names neither that service nor its ports, because not every reader of the status may see them.
const CLOSED_BACKEND: &str = "a route leads to a closed port of another service";

/// What the routes mean for the running update.
pub(super) enum RouteVerdict {
    /// No task lacks the port of a changed route.
    Served,
    Pending,
    /// The text continues "update rolled back".
    Failed(String),
}

/// Whether the last write has led a route away from a task that was ready, or a router to a closed
/// port of another service.
pub(super) fn has_broken_route(pass: &ServicePass<'_, '_>) -> bool {
    let service = pass.service();
    if service.update.is_some() || pass.planning.now.since(service.updated_at) > REPORT_WINDOW {
        return false;
    }
    if !has_changed_routes(&service) {
        return false;
    }

    let has_lost_task = list_unreached_tasks(pass).iter().any(|task| {
        task.first_available_at().is_some() && task.awaits_port_since() >= Some(service.updated_at)
    });
    if has_lost_task {
        return true;
    }

    has_recent_revision(&service, pass.planning.now)
        && !list_broken_backends(pass.planning.state, &service).is_empty()
}

/// Schedules a pass for the end of the wait.
pub(super) fn judge_routes(
    pass: &mut ServicePass<'_, '_>,
    settings: UpdateSettings,
) -> RouteVerdict {
    let service = pass.service();
    let Some(rollout) = &service.rollout else { return RouteVerdict::Served };
    if service.is_rolled_back() || !has_changed_routes(&service) {
        return RouteVerdict::Served;
    }

    let not_before = rollout.started.max(pass.planning.leader_since);
    let mut waits = Vec::new();
    for task in list_unreached_tasks(pass) {
        let Some(listening) = task.status.awaited_ports() else { continue };
        let since = not_before.max(task.running_since.unwrap_or_default());
        waits.push((settings.start_deadline(task, since), format!("a task {listening}")));
    }
    if let Some(deadline) = find_backend_deadline(pass, settings, not_before) {
        waits.push((deadline, CLOSED_BACKEND.to_owned()));
    }
    let Some((deadline, cause)) = waits.into_iter().min() else { return RouteVerdict::Served };

    if rollout.has_timed_out || pass.planning.now >= deadline {
        return RouteVerdict::Failed(format!("because {cause}"));
    }

    pass.planning.dirty_set.mark_at(deadline, pass.id, None);
    RouteVerdict::Pending
}

/// Returns the end of the wait for the other services to which changed routers lead, or `None` if
/// none lacks its port.
fn find_backend_deadline(
    pass: &ServicePass<'_, '_>,
    settings: UpdateSettings,
    not_before: Timestamp,
) -> Option<Timestamp> {
    let mut deadlines = Vec::new();
    for (backend, task) in list_broken_backends(pass.planning.state, &pass.service()) {
        let since = not_before.max(task.running_since.unwrap_or_default());
        deadlines.push(settings.start_deadline(task, since));

        // The rollback of the backend may remove the load balancer. The router would then lead
        // nowhere, and no task would report that.
        if let Some(rollout) = &backend.rollout {
            let since = rollout.started.max(pass.planning.leader_since);
            deadlines.push(UpdateSettings::of(backend).start_deadline(task, since));
        }
    }
    deadlines.into_iter().min()
}

/// Returns the tasks that the update keeps, and that lack a routed port. It returns none unless a
/// failure would bring other routes back, because a pause has no further task to protect.
fn list_unreached_tasks<'p>(pass: &'p ServicePass<'_, '_>) -> Vec<&'p Task> {
    let state = pass.planning.state;
    let service = pass.service();

    let mut unreached = Vec::new();
    for task in state.tasks_of_service(service.id) {
        let lacks_routed_port = task.awaits_port()
            && task.status.awaited_ports().is_some_and(|ports| !ports.missing.routed.is_empty());
        if !lacks_routed_port || !is_live(task) {
            continue;
        }

        if !pass.is_outdated(task) && !is_created_by_update(task, &service) {
            unreached.push(&**task);
        }
    }

    if unreached.is_empty() || failure_action(state, &service) != FailureAction::Rollback {
        return Vec::new();
    }
    unreached
}
