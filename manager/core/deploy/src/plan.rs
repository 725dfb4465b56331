//! Says what a change of a service does to its tasks, and why.

use crate::{diff::list_new_fields, diff_services, needs_retry};
use std::collections::BTreeSet;
use swarm_access::View;
use swarm_planner::{
    canary::canary_policy,
    cron::{is_suspended, runs_on_update},
    orchestrator::UpdateSettings,
};
use swarm_specs::{
    is_up_to_date,
    predicates::is_desired,
    service_status::{replicas, service_status},
};
use swarm_state::{Service, State};
use swarm_types::{
    Extensions, ROUTE_LABEL, ServiceId,
    access::API_LABEL,
    deploy::{FieldChange, ObjectAction, ObjectChange, ObjectKind, StackPlan},
    host_access::HostOption,
    sidecar::{SIDECAR_NAMESPACES_LABEL, SIDECAR_VOLUMES_LABEL, is_sidecar, primary_name},
};

/// Describes a service of `after`, in which the planner has not run yet. Returns `None` if the
/// deployment leaves it alone.
#[must_use]
pub fn describe_service(before: &State, after: &View, new: &Service) -> Option<ObjectChange> {
    let change = ObjectChange {
        kind: ObjectKind::Service,
        name: new.current.spec.name.clone(),
        ..ObjectChange::default()
    };

    let Some(old) = before.service(new.id) else {
        let fields = list_new_fields(after, &new.current.spec);
        let labels = &new.current.spec.labels;
        let effect = match new.current.spec.mode.replicated {
            _ if new.schedule.is_some() => describe_schedule(None, new),
            _ if new.job.is_some() => "runs the job".to_owned(),
            _ if is_sidecar(labels) => format!(
                "starts a task beside each task of {}",
                primary_name(labels).unwrap_or_default()
            ),
            Some(_) => format!("starts {}", count_tasks(replicas(new))),
            None => "starts a task on each matching node".to_owned(),
        };
        return Some(ObjectChange { action: ObjectAction::Create, fields, effect, ..change });
    };

    let change = ObjectChange { id: old.id.to_string(), action: ObjectAction::Update, ..change };
    if old.spec_version == new.spec_version {
        if !needs_retry(before, old) {
            return None;
        }

        let effect = if old.job.is_some() {
            "runs the job again, because it has failed"
        } else {
            "tries again, because tasks have failed"
        };
        return Some(ObjectChange { effect: effect.to_owned(), ..change });
    }

    let fields = diff_services(
        after,
        (&old.current.spec, &old.current.payload_versions),
        (&new.current.spec, &new.current.payload_versions),
    );
    Some(ObjectChange {
        effect: describe_update(&after.state, old, new, &fields),
        fields,
        ..change
    })
}

/// Describes the update of a single service, with its pace.
#[must_use]
pub fn plan_update(before: &State, after: &View, id: ServiceId) -> StackPlan {
    let mut plan = StackPlan::default();
    let Some(new) = after.state.service(id) else { return plan };
    let Some(mut change) = describe_service(before, after, new) else { return plan };

    let outdated = count_outdated(&after.state, new);
    if outdated > 0 && new.job.is_none() && new.canary.is_none() {
        let UpdateSettings { parallelism, start_first, .. } = UpdateSettings::of(new);
        let at_once = outdated.min(parallelism as u64);
        let order = if start_first {
            "A new task starts before the old one stops"
        } else {
            "An old task stops before the new one starts"
        };
        change.effect += &if outdated == 1 {
            format!(". {order}")
        } else {
            format!(". {order}, {at_once} at a time")
        };

        let stops_all = !start_first
            && (1..=at_once).contains(&service_status(&after.state, new).running_tasks);
        if stops_all {
            plan.warnings.push("The service is unavailable until a new task runs.".to_owned());
        }
    }

    StackPlan { changes: vec![change], ..plan }
}

/// Describes a service of `state` that is pruned.
#[must_use]
pub fn describe_removal(state: &State, service: &Service) -> ObjectChange {
    let tasks = state
        .tasks_of_service(service.id)
        .filter(|task| is_desired(task) && !task.status.state.is_terminal())
        .count();

    ObjectChange {
        kind: ObjectKind::Service,
        name: service.current.spec.name.clone(),
        id: service.id.to_string(),
        action: ObjectAction::Remove,
        fields: Vec::new(),
        effect: format!("stops {}", count_tasks(tasks as u64)),
    }
}

/// Returns a text such as "3 tasks".
#[must_use]
pub fn count_tasks(count: u64) -> String {
    match count {
        0 => "no task".to_owned(),
        1 => "1 task".to_owned(),
        _ => format!("{count} tasks"),
    }
}

fn describe_update(state: &State, old: &Service, new: &Service, fields: &[FieldChange]) -> String {
    if new.schedule.is_some() {
        return describe_schedule(Some(old), new);
    }
    if new.job != old.job {
        return format!(
            "runs the job again, because {}",
            explain(fields).as_deref().unwrap_or("its spec changes")
        );
    }

    let mut outdated = count_outdated(state, new);
    let mut effects = Vec::new();
    if new.current.spec.mode.replicated.is_some() && !is_sidecar(&new.current.spec.labels) {
        let from = replicas(old);
        let to = replicas(new);
        outdated = outdated.min(to);
        if from != to {
            let verb = if from < to { "adds" } else { "stops" };
            effects.push(format!("{verb} {}", count_tasks(from.abs_diff(to))));
        }
    }

    let reason = explain(fields).unwrap_or_else(|| "an earlier update is unfinished".to_owned());
    let reloads = old.current.payload_versions != new.current.payload_versions
        && Extensions::parse(&new.current.spec.labels).0.reload_signal.is_some();
    let replacement = format!("replaces {}, because {reason}", count_tasks(outdated));
    effects.push(match (outdated, canary_policy(new)) {
        (0, _) if reloads => format!("reloads the files of its tasks in place, because {reason}"),
        (0, _) => "replaces no task".to_owned(),
        (_, Some(canary)) => format!(
            "runs a canary of {} and after its promotion {replacement}",
            count_tasks(canary.count)
        ),
        (_, None) => replacement,
    });

    effects.join(" and ")
}

fn count_outdated(state: &State, new: &Service) -> u64 {
    let tasks = state
        .tasks_of_service(new.id)
        .filter(|task| is_desired(task) && !task.is_canary() && !is_up_to_date(state, task));

    // The node identifies the slot of a global service.
    let slots: BTreeSet<_> =
        tasks.map(|task| (task.slot, if task.slot == 0 { task.node_id } else { None })).collect();
    slots.len() as u64
}

fn describe_schedule(old: Option<&Service>, new: &Service) -> String {
    let suspended = |service: &Service| {
        service
            .schedule
            .as_ref()
            .is_some_and(|schedule| is_suspended(schedule, &service.current.spec))
    };

    let effect = match (old.is_some_and(suspended), suspended(new)) {
        _ if runs_on_update(new) => "removes the schedule",
        (true, true) => "leaves the schedule suspended",
        (true, false) => "resumes the schedule",
        (false, true) => "suspends the schedule",
        (false, false) => "applies from the next run of the schedule",
    };

    format!("starts no run, and {effect}")
}

/// Names the changes that reach a task.
fn explain(fields: &[FieldChange]) -> Option<String> {
    let name = |field: &FieldChange| {
        Some(match field.path.split_once('.')? {
            ("SecretVersions", name) => format!("secret {name}"),
            ("ConfigVersions", name) => format!("config {name}"),
            ("EndpointSpec", _) => "the endpoint".to_owned(),
            ("Labels", label @ (API_LABEL | ROUTE_LABEL)) => format!("the label {label}"),
            ("TaskTemplate", "ContainerSpec.Image") => "the image".to_owned(),
            ("Labels", label @ (SIDECAR_VOLUMES_LABEL | SIDECAR_NAMESPACES_LABEL)) => {
                format!("the label {label}")
            }
            ("Labels", label) if HostOption::ALL.iter().any(|option| option.label() == label) => {
                format!("the label {label}")
            }
            ("TaskTemplate", "ContainerSpec.Env") => "the environment".to_owned(),
            ("TaskTemplate", path) => {
                format!("the field {}", path.split('.').find(|key| *key != "ContainerSpec")?)
            }
            _ => return None,
        })
    };

    let names = Vec::from_iter(fields.iter().filter_map(name).collect::<BTreeSet<_>>());
    Some(match names.split_last()? {
        (only, []) => format!("{only} changes"),
        (last, others) => format!("{} and {last} change", others.join(", ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_option_is_a_reason_and_a_plain_label_is_none() {
        let fields = ["Labels.swarm.pid", "Labels.team"]
            .map(|path| FieldChange { path: path.to_owned(), ..FieldChange::default() });
        assert_eq!(explain(&fields).as_deref(), Some("the label swarm.pid changes"));
    }
}
