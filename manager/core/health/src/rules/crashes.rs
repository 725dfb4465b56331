//! Reports a service that works most of the time, and fails again and again.

use crate::{
    Observations, Problem, Reason, has_container, health_output, reasons::describe_age,
    repair::Remedy, slot_key,
};
use swarm_specs::predicates::last_end;
use swarm_state::Service;
use swarm_types::TaskState;

/// Has the key of the service's present fault, so that both are one alert.
pub(super) fn check_repeated_failures(
    inputs: &Observations<'_>,
    service: &Service,
) -> Option<Problem> {
    let Observations { view, now, .. } = *inputs;
    let tally = &inputs.tally.services[&service.id];
    if tally.fault.is_some() {
        return None;
    }

    let task = tally.relapsing_task.as_ref()?;
    let first_at = *task.late_failures().first()?;
    let last_failure = view
        .state
        .tasks_of_service(service.id)
        .filter(|other| slot_key(other) == slot_key(task))
        .filter_map(|other| last_end(other))
        .filter(|ended| ended.status.state == TaskState::Failed)
        .max_by_key(|ended| ended.updated_at);
    // The task history may be off.
    let last_failure = last_failure.as_deref();
    let reason = last_failure.map(|ended| Reason::of(&view.state, ended, now)).unwrap_or_default();

    let title = format!("{} fails again and again", service.current.spec.name);
    let cause = format!(
        "One of its tasks has failed {} times in {}. {}",
        task.late_failures().len(),
        describe_age(first_at, now),
        reason.to_sentence(view)
    );
    let remedy = Remedy::read_logs(&service.current.spec.name);
    Some(Problem {
        task_id: last_failure.filter(|ended| has_container(ended)).map(|ended| ended.id),
        health_output: last_failure.map(|ended| health_output(view, ended)).unwrap_or_default(),
        ..Problem::of_service(service, first_at, title, cause.trim_end(), reason.advice, remedy)
    })
}
