//! Names what a single creation or update does to local data. The plan of a stack does so for all
//! its services together.

use crate::{ApiError, status::ApiResult};
use std::collections::BTreeSet;
use swarm_access::View;
use swarm_data::volumes::{contested_sticky_data, group_claims, has_anonymous_data};
use swarm_deploy::count_tasks;
use swarm_planner::scheduler::{LastingObstacle, PlacementForecast, preview_placement};
use swarm_state::{Change, State};
use swarm_types::{ServiceId, ServiceSpec, access::stack_of, claims::DataClaim};

pub(super) fn describe_second_writer(view: &View, spec: &ServiceSpec) -> Option<String> {
    let writes_local_data =
        DataClaim::of_spec(spec).any(|claim| claim.has_home() && claim.writes());
    if !writes_local_data {
        return None;
    }

    view.services().into_iter().find_map(|other| {
        let data = contested_sticky_data(&view.state, spec, other)?;
        Some(format!("service {} writes {data} too", other.current.spec.name))
    })
}

/// Refuses a new scheduled job whose volumes lead to no single node, because `docker stack deploy`
/// prints no warning of a creation. A missing label or resource stays a warning.
pub(super) fn check_new_job(state: &State, id: ServiceId, changes: &[Change]) -> ApiResult<()> {
    let created = changes.iter().find_map(|change| {
        if let Change::Put { object, .. } = change { object.as_service() } else { None }
    });
    let Some(job) = created else { return Ok(()) };
    if job.schedule.is_none() || !group_claims(state, job).any(DataClaim::has_home) {
        return Ok(());
    }

    let forecast = preview_placement(&state.preview_changes(changes.to_vec()), &[id]);
    let blocked = forecast.lasting_failures().next();
    match blocked {
        Some((failure, LastingObstacle::DataOnSeveralNodes)) => {
            let line = describe_blocked_job(&job.current.spec.name, &failure.reason);
            Err(ApiError::failed_precondition(line))
        }
        Some((_, LastingObstacle::NoMatchingNode)) | None => Ok(()),
    }
}

fn describe_blocked_job(name: &str, reason: &str) -> String {
    format!("the scheduled job {name} could never run: {reason}")
}

/// Adds one line to `warning` for each consequence of the changes.
pub(super) fn add_data_warnings(
    warning: Option<String>,
    state: &State,
    id: ServiceId,
    changes: &[Change],
) -> Option<String> {
    let written = changes.iter().filter_map(|change| {
        if let Change::Put { object, .. } = change { object.as_service() } else { None }
    });
    // No command waits for the first run of a schedule, so only the forecast shows its obstacle.
    let is_scheduled = written.clone().any(|service| service.schedule.is_some());
    // A global service that loses all nodes has no pending task that a command could show.
    let stored = state.service(id).map(|service| &service.current.spec.task_template.placement);
    let moves_global_tasks = written.clone().any(|service| {
        let spec = &service.current.spec;
        spec.mode.global.is_some() && stored.is_some_and(|old| *old != spec.task_template.placement)
    });
    let has_home = written
        .chain(state.service(id))
        .any(|service| group_claims(state, service).any(DataClaim::has_home));
    let has_data =
        has_home || state.tasks_of_service(id).any(|task| has_anonymous_data(state, task));
    if !has_data && !is_scheduled && !moves_global_tasks {
        return warning;
    }

    let after = state.preview_changes(changes.to_vec());
    let forecast = describe_forecast(preview_placement(&after, &[id])).map(|(_, line)| line);
    let of_jobs = describe_blocked_jobs(&after, id);
    let lines = Vec::from_iter(warning.into_iter().chain(forecast).chain(of_jobs));
    if lines.is_empty() { None } else { Some(lines.join("\n")) }
}

/// Names the scheduled jobs of the same stack that lose their node to the copies of this service's
/// data. For example, `docker stack deploy` creates `backup` first, and then three replicas of `db`.
fn describe_blocked_jobs(after: &State, id: ServiceId) -> Vec<String> {
    let Some(service) = after.service(id) else { return Vec::new() };
    let stack = stack_of(&service.current.spec.labels);
    let local_data = group_claims(after, service).filter(|claim| claim.has_home());
    let sources = BTreeSet::from_iter(local_data.map(DataClaim::source));

    let mut previewed = vec![id];
    for job in after.services().filter(|other| other.id != id && other.schedule.is_some()) {
        let shares_data = group_claims(after, job).any(|claim| sources.contains(claim.source()));
        if shares_data && stack_of(&job.current.spec.labels) == stack {
            previewed.push(job.id);
        }
    }
    if previewed.len() == 1 {
        return Vec::new();
    }

    let forecast = preview_placement(after, &previewed);
    let mut lines = Vec::new();
    for (failure, obstacle) in forecast.lasting_failures() {
        if failure.service != id
            && obstacle == LastingObstacle::DataOnSeveralNodes
            && let Some(job) = after.service(failure.service)
        {
            lines.push(describe_blocked_job(&job.current.spec.name, &failure.reason));
        }
    }
    lines
}

pub fn describe_forecast(forecast: PlacementForecast) -> impl Iterator<Item = (ServiceId, String)> {
    let failures = forecast.failures.into_iter();
    failures
        .map(|failure| {
            let tasks = count_tasks(failure.tasks as u64);
            (failure.service, format!("{tasks} would not fit: {}", failure.reason))
        })
        .chain(forecast.data_warnings)
}
