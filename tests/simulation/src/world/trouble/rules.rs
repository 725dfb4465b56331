//! Checks alerts, logins, rotations and verdicts at each change of the state.

use crate::host::{engine::Engine, webhook::Webhook};
use swarm_planner::rotations::rotated_version;
use swarm_specs::{is_up_to_date, service_status::replicas};
use swarm_state::{Service, State};
use swarm_types::{
    PayloadVersionId, Severity, access::stack_of, deploy::Outcome, sidecar::is_sidecar,
};

/// Only the world of all features has a channel.
pub(in crate::world) fn check_change<'a>(
    old: &State,
    new: &State,
    webhook: &Webhook,
    engines: impl Iterator<Item = &'a Engine>,
) -> Result<(), String> {
    if new.alerts().settings().is_none() {
        return Ok(());
    }
    check_alerts(old, new, webhook)?;
    check_logins(old, engines)?;
    check_rotations(old, new)?;
    check_verdicts(old, new)
}

/// A confirmed message has arrived, and its alert closes only after the all-clear has arrived.
fn check_alerts(old: &State, new: &State, webhook: &Webhook) -> Result<(), String> {
    for (key, earlier) in old.alerts().log().into_iter().flat_map(|log| &log.open) {
        let is_confirmed = earlier.notices.values().any(|notice| notice.severity > Severity::Ok);
        if !is_confirmed {
            continue;
        }

        let later = new.alerts().log().and_then(|log| log.open.get(key));
        let has_notice = later.is_some_and(|alert| !alert.notices.is_empty());
        let expected = if has_notice { "firing" } else { "resolved" };
        if webhook.count(key, expected) == 0 {
            return Err(format!(
                "the webhook has not received that {key} is {expected}: {earlier:?} has become \
                 {later:?}"
            ));
        }
    }
    Ok(())
}

/// Only the tasks of a stack get its login.
fn check_logins<'a>(
    state: &State,
    engines: impl Iterator<Item = &'a Engine>,
) -> Result<(), String> {
    for engine in engines {
        for task in engine.running().into_iter().filter_map(|id| state.task(id)) {
            if let Some((user, spec)) = engine.registry_user(task.id).zip(state.spec(task.spec))
                && stack_of(&spec.service_labels).is_none_or(|stack| !user.starts_with(stack))
            {
                return Err(format!("{} was pulled with the login of {user}", spec.service_name));
            }
        }
    }
    Ok(())
}

/// A service keeps each rotation, because no client names a revision and no update of this world
/// pauses.
fn check_rotations(old: &State, new: &State) -> Result<(), String> {
    for (before, after) in new
        .services()
        .filter_map(|service| Some((&old.service(service.id)?.current, &service.current)))
    {
        for PayloadVersionId { payload, number } in
            after.spec.task_template.payloads(&after.payload_versions)
        {
            let former = PayloadVersionId::selected(payload, &before.payload_versions).number;
            if number < former
                && rotated_version(old, payload, number).is_some_and(|rotation| rotation <= former)
            {
                return Err(format!(
                    "{} has returned from version {former} of its secret to the revoked {number}",
                    after.spec.name
                ));
            }
        }
    }
    Ok(())
}

/// Each service of a successful deployment or rollback has run its spec. A task may fail while the
/// verdict is committed.
fn check_verdicts(old: &State, new: &State) -> Result<(), String> {
    let has_run = |service: &Service| {
        new.tasks_of_service(service.id)
            .any(|task| task.running_since.is_some() && is_up_to_date(new, task))
    };
    let has_own_replicas = |service: &Service| {
        service.job.is_none() && replicas(service) > 0 && !is_sidecar(&service.current.spec.labels)
    };
    for stack in new.stacks().iter().filter(|stack| {
        matches!(stack.deployment.outcome, Outcome::Succeeded | Outcome::RolledBack)
    }) {
        let is_new = old.stacks().named(&stack.name).is_none_or(|earlier| {
            earlier.deployment.progressed_at != stack.deployment.progressed_at
        });
        let baselines =
            stack.deployment.steps.iter().filter(|_| is_new).filter_map(|step| step.baseline);
        let mut deployed = baselines.filter_map(|it| {
            new.service(it.id).filter(|service| service.revision.index == it.revision_index)
        });
        if let Some(service) =
            deployed.find(|service| has_own_replicas(service) && !has_run(service))
        {
            return Err(format!(
                "the verdict is {}, and {} has not run",
                stack.deployment.outcome, service.current.spec.name
            ));
        }
    }
    Ok(())
}
