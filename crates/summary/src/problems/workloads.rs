//! Finds the problems of schedules, sidecars, placement, volumes and devices. Each comes with the name of its check in `swarm doctor`.

use super::Problem;
use crate::{
    Kind, Reference,
    page::node_name,
    reasons::Reason,
    tally::{failed_run, is_suspended},
    tasks::has_container,
};
use std::time::Duration;
use swarm_access::View;
use swarm_planner::{device_statuses, ended_by_itself, move_status, unresolved_affinities};
use swarm_state::{Node, Service, State, VolumeMove};
use swarm_types::{TaskState, Timestamp, schedule::RunState, sidecar::primary_name, volumes::MovePhase};

/// `docker stack deploy` creates services in any order, and needs less time for all of them.
const REFERENCE_GRACE: Duration = Duration::from_secs(30);
/// A failed move harms nothing, so it is a problem only until its author has had time to notice.
const FAILED_MOVE_NOTICE: Duration = Duration::from_secs(15 * 60);

pub(super) fn check_service(view: &View, service: &Service, now: Timestamp) -> impl Iterator<Item = (&'static str, Problem)> + use<> {
    let is_settled = now.since(service.created_at) > REFERENCE_GRACE;
    let checks = [
        ("schedule", describe_failed_run(view, service, now).or_else(|| describe_skipped_run(service))),
        ("sidecar", describe_missing_primary(&view.state, service).filter(|_| is_settled)),
        ("placement", describe_unresolved_affinity(&view.state, service).filter(|_| is_settled)),
    ];
    checks.into_iter().filter_map(|(check, problem)| Some((check, problem?)))
}

/// Needs a view of the whole cluster.
pub(super) fn check_node(view: &View, node: &Node, now: Timestamp) -> Vec<(&'static str, Problem)> {
    let state = &view.state;
    let devices = device_statuses(state, node).into_iter().filter(|device| device.missing).map(|device| {
        let title = format!("The device {} is gone from {}", device.names.join(", "), node_name(node));
        let advice = "Restore the device and its CDI spec, and restart the service.".to_owned();
        ("device", Problem::warning(Reference::node(node), title, &format!("the task {} still holds it", device.task), advice))
    });
    let moves = state.volumes().moves().filter(|ended| ended.source == node.id() && now.since(ended.phase_since) < FAILED_MOVE_NOTICE);
    devices.chain(moves.filter_map(|ended| Some(("volume", describe_failed_move(view, ended)?)))).collect()
}

fn describe_failed_run(view: &View, service: &Service, now: Timestamp) -> Option<Problem> {
    let run = failed_run(service)?;
    let name = &service.current.spec.name;
    let tasks = view.state.tasks_of_service(service.id).filter(|task| task.job_iteration.map(|it| it.index + 1) == run.number);
    let task = tasks.filter(|task| task.status.state != TaskState::Complete).max_by_key(|task| (ended_by_itself(task), task.created_at));
    let cause = task.filter(|task| ended_by_itself(task)).map_or_else(|| run.message.clone(), |task| Reason::of(view, task, now).text);
    let verdict = if run.state == RunState::TimedOut { "timed out" } else { "failed" };
    let advice = format!("See `swarm service runs {name}`. `swarm service run {name}` starts another run.");
    let problem = Problem::warning(Reference::service(service), format!("The last run of {name} {verdict}"), &cause, advice);
    Some(Problem { task_id: task.filter(|task| has_container(task)).map(|task| task.id), ..problem })
}

fn describe_skipped_run(service: &Service) -> Option<Problem> {
    let run = service.schedule.as_ref()?.runs.last().filter(|run| run.state == RunState::Skipped && !is_suspended(service))?;
    let name = &service.current.spec.name;
    let advice = format!("See `swarm service runs {name}`.");
    Some(Problem::warning(Reference::service(service), format!("The last run of {name} was skipped"), &run.message, advice))
}

fn describe_missing_primary(state: &State, service: &Service) -> Option<Problem> {
    let spec = &service.current.spec;
    let primary = primary_name(&spec.labels).filter(|_| state.primary_of(spec).is_none())?;
    let cause = format!("its stack has no service {primary} that can have a sidecar");
    let advice = format!("Create that service, or run `swarm service rm {}`.", spec.name);
    Some(Problem::warning(Reference::service(service), format!("The sidecar {} runs no task", spec.name), &cause, advice))
}

fn describe_unresolved_affinity(state: &State, service: &Service) -> Option<Problem> {
    let spec = &service.current.spec;
    let cause = format!("its stack has no service {}", unresolved_affinities(state, spec).first()?);
    let title = format!("The placement of {} names an unknown service", spec.name);
    Some(Problem::warning(Reference::service(service), title, &cause, "Correct the name in its label `swarm.placement.*`.".to_owned()))
}

fn describe_failed_move(view: &View, ended: &VolumeMove) -> Option<Problem> {
    let is_repeated =
        || view.state.volumes().moves().any(|later| later.attempt > ended.attempt && !later.volumes.is_disjoint(&ended.volumes));
    let name = ended.volumes.first().filter(|_| ended.phase == MovePhase::Failed && !is_repeated())?;
    let mut status = move_status(&view.state, ended, 0);
    view.redact_error(&mut status.error);
    let title = format!("The volume {name} did not move to {}", status.target);
    let advice = format!("Its data is still on {}. `swarm volume move` tries again.", status.source);
    Some(Problem::warning(Reference::new(Kind::Volume, name, name), title, &status.error, advice))
}
