//! Takes a task out of service while an update replaces one of its sidecars, because the sidecar
//! may serve the task's ports.
//!
//! Invariant: a task leaves only while another one serves with all its sidecars. The update of a
//! log shipper therefore causes no outage.

use super::sidecars_of;
use crate::{planning_pass::PlanningPass, slots::SlotKey};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::predicates::{is_live, template_needs_ingress};
use swarm_state::Task;
use swarm_types::{ServiceId, is_request_label};

/// Must follow the decisions about the `reconciled` services, so that the batch that stops a
/// sidecar also marks its primary.
pub(crate) fn mark_awaiting_primaries(
    pass: &mut PlanningPass<'_>,
    reconciled: &BTreeSet<ServiceId>,
) {
    let state = pass.state;
    let services = reconciled.iter().filter_map(|id| state.service(*id));
    let primaries =
        services.map(|service| state.primary_of(&service.current.spec).unwrap_or(service).id);

    for id in BTreeSet::from_iter(primaries) {
        mark_tasks(pass, id);
    }
}

fn mark_tasks(pass: &mut PlanningPass<'_>, service: ServiceId) {
    let sidecars = Vec::from_iter(sidecars_of(pass.state, service).map(|sidecar| sidecar.id));
    let Some(view) = pass.views.get(&service) else { return };
    if sidecars.is_empty() && view.awaiting_sidecars().is_empty() {
        return;
    }

    let mut has_complete_group = false;
    let mut decisions = Vec::new();
    for (key, _) in view.slots() {
        for task in
            pass.tasks(service, key).iter().filter(|task| task.can_serve() || task.awaits_sidecar())
        {
            let starting = Vec::from_iter(
                sidecars.iter().filter_map(|sidecar| starting_sidecar(pass, *sidecar, task)),
            );
            has_complete_group |= task.can_serve() && starting.is_empty();

            // The mark outlasts the restarts of a new sidecar that fails.
            let is_new =
                |sidecar: &Task| sidecar.is_part_of_update() && !sidecar.status.is_restarting();
            let awaits = starting.iter().any(|sidecar| is_new(sidecar) || task.awaits_sidecar())
                && is_balanced(pass, task);
            decisions.push((key, task.id, task.awaits_sidecar(), awaits));
        }
    }

    for (key, id, awaited, awaits) in decisions {
        match (awaited, awaits && has_complete_group) {
            (false, true) => pass.edit(service, key, id, Task::begin_sidecar_wait),
            (true, false) => pass.edit(service, key, id, Task::end_sidecar_wait),
            _ => {}
        }
    }
}

/// Returns the next task of the sidecar beside `primary`, unless one runs there.
fn starting_sidecar(
    pass: &PlanningPass<'_>,
    sidecar: ServiceId,
    primary: &Task,
) -> Option<Arc<Task>> {
    let tasks = pass.tasks(sidecar, SlotKey::Primary(primary.id));
    let runs = tasks.iter().any(|task| is_live(task) && task.is_running());
    if runs { None } else { tasks.iter().rfind(|task| is_live(task)).cloned() }
}

/// Whether the task serves a published port or a route that other tasks can take over. No other
/// task serves its host-mode ports.
fn is_balanced(pass: &PlanningPass<'_>, task: &Task) -> bool {
    let Some(spec) = pass.state.spec(task.spec) else { return false };
    task.can_serve()
        && task.open_ports().is_empty()
        && !spec.service_labels.contains_key(swarm_types::bound_ports::PUBLISH_LABEL)
        && (template_needs_ingress(spec)
            || spec.service_labels.keys().any(|name| is_request_label(name)))
}
