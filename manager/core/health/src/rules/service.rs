//! Explains what is wrong with a service. A service has at most one problem.

use super::{
    rollbacks::{RollbackOffer, offer_rollback},
    task_remedies::{change_constraints, choose_task_remedy, explain_task},
};
use crate::{
    Health, Observations, Problem, Reason, ServiceTally, has_container, health_output,
    last_step::find_last_step,
    node_name,
    reasons::{CHANGE_CONSTRAINTS, to_redacted_sentence, to_sentence},
    repair::Remedy,
    slots::{Fault, FaultKind},
};
use std::time::Duration;
use swarm_data::volumes::volume_uses;
use swarm_planner::data_pause::explain_data_pause;
use swarm_specs::predicates::{ended_by_itself, is_unschedulable, last_end};
use swarm_state::{Service, State, Task};
use swarm_types::{
    CauseKind, NodeId, Severity, UpdateState, UpdateStatus,
    causes::Filter,
    deploy::{Outcome, ProgressCause, ServicePhase, ServiceProgress},
};

/// An automatic rollback stays a problem for this long, so that the author of the update notices
/// it.
const ROLLBACK_NOTICE: Duration = Duration::from_secs(15 * 60);
/// The planner needs less time to create the tasks of a new spec.
const PLAN_GRACE: Duration = Duration::from_secs(5);

pub(super) fn check_tasks(inputs: &Observations<'_>, service: &Service) -> Option<Problem> {
    let tally = &inputs.tally.services[&service.id];
    let lacks_node = tally.lacks_node(service) && inputs.now.since(service.updated_at) > PLAN_GRACE;
    if tally.health >= Health::Complete && !lacks_node {
        return None;
    }

    let of_tasks = match (&tally.fault, &tally.failure) {
        (Some(fault), _) => Some(describe_fault(inputs, service, tally, fault)),
        (None, Some(verdict)) => describe_failure(service, verdict),
        (None, None) => None,
    };
    let of_update = describe_update(inputs, service);
    match (of_tasks, of_update) {
        (Some(tasks), Some(update)) if tasks.severity >= update.severity => {
            let cause = format!("{} {}.", tasks.cause, update.title);
            Some(Problem { cause: explain_pause(&inputs.view.state, service, cause), ..tasks })
        }
        (None, Some(update)) if !lacks_node => Some(Problem { is_update_only: true, ..update }),
        (_, Some(update)) => Some(update),
        (Some(tasks), None) => Some(tasks),
        (None, None) if lacks_node => Some(describe_missing_node(inputs, service, tally)),
        (None, None) => None,
    }
}

/// The action may be a rollback, so the operator must learn why the cluster has not dared it. The
/// message of the update says that too.
fn explain_pause(state: &State, service: &Service, cause: String) -> String {
    if service.is_paused()
        && let Some(reason) = explain_data_pause(state, service)
    {
        format!("{cause} {}", to_sentence(reason))
    } else {
        cause
    }
}

fn describe_fault(
    inputs: &Observations<'_>,
    service: &Service,
    tally: &ServiceTally,
    Fault { kind, task }: &Fault,
) -> Problem {
    let name = &service.current.spec.name;
    let ServiceTally { steady, desired, completed, .. } = *tally;
    let lacks_tasks = steady + completed < desired;
    let title = match (kind, service.job) {
        (FaultKind::NotRestarted, Some(_)) => format!("The job {name} has failed"),
        (FaultKind::Restarting, Some(_)) => format!("The job {name} fails and tries again"),
        (FaultKind::Unhealthy, _) => match tally.unhealthy {
            1 => format!("{name} has an unhealthy task"),
            count => format!("{name} has {count} unhealthy tasks"),
        },
        (_, None) if lacks_tasks => format!(
            "{name} runs {steady} of {desired} {}",
            if desired == 1 { "task" } else { "tasks" }
        ),
        (FaultKind::Restarting, None) if task.running_since.is_some() => {
            format!("{name} keeps restarting")
        }
        _ => format!("{name} waits for a new task"),
    };

    let reason = match kind {
        FaultKind::Restarting if !ended_by_itself(task) => Reason {
            text: "A task failed, and the history no longer has it.".into(),
            advice: "Run `swarm update --task-history-limit 5`.",
        },
        _ => Reason::of_fault(&inputs.view.state, task, inputs.now),
    };

    let state = &inputs.view.state;
    let awaited_node = find_awaited_node(state, service, task);
    let needed_node = if is_unschedulable(task) { awaited_node.or(tally.lost_node) } else { None };
    let needed_node = needed_node.and_then(|id| state.node(id)).map(|node| &**node);

    let mut advice = reason.advice.to_owned();
    let mut remedy = choose_task_remedy(state, service, task, needed_node);
    let context = match (kind, tally.lost_node.and_then(|id| state.node(id))) {
        (FaultKind::NotRestarted, _) if task.is_absent() => {
            advice = format!("Start the node, or run `swarm service update --force {name}`.");
            remedy = Remedy::restart_service(name);
            "The task's node is down, and the restart policy allows no replacement.".to_owned()
        }
        (FaultKind::NotRestarted, _) if service.schedule.is_none() => {
            advice = format!("{advice} `swarm service update --force {name}` starts it again.")
                .trim_start()
                .to_owned();
            remedy = Remedy::restart_service(name);
            "The restart policy allows no further attempt.".to_owned()
        }
        (FaultKind::Restarting, _) if !task.failures.is_empty() => {
            "The task keeps failing.".to_owned()
        }
        (_, Some(node)) if is_unschedulable(task) => {
            format!("A task ran on {}, which is down.", node_name(node))
        }
        _ => String::new(),
    };

    let began_at = if *kind == FaultKind::Blocked { task.created_at } else { task.updated_at };
    let since = match task.failures.first() {
        Some(failure) if *kind != FaultKind::Unhealthy => failure.at,
        _ => began_at,
    };
    let is_only_slow = !tally.has_error();
    let problem = Problem {
        severity: if lacks_tasks && !is_only_slow { Severity::Error } else { Severity::Warning },
        task_id: has_container(task).then_some(task.id),
        health_output: health_output(inputs.view, task),
        awaited_node,
        extent: measure_outage(tally, *kind),
        is_slow_start: is_only_slow,
        ..Problem::of_service(
            service,
            since,
            title,
            format!("{} {context}", reason.to_sentence(inputs.view)).trim(),
            &advice,
            remedy,
        )
    };

    // A rollback brings no node back, and a task of an older spec says nothing about this one.
    if task.spec != service.current.template || tally.lost_node.is_some() {
        return problem;
    }
    offer_rollback(problem, RollbackOffer::of_service(inputs, service))
}

/// Shows a failed verdict for which no slot has a fault. The tasks run, so it is a warning.
fn describe_failure(service: &Service, verdict: &ServiceProgress) -> Option<Problem> {
    let name = &service.current.spec.name;
    let (title, remedy) = match verdict.cause? {
        // The finding of the node names the other program.
        ProgressCause::PortTaken => {
            (format!("{name} does not get all its connections"), Remedy::run_doctor())
        }
        ProgressCause::ReloadFailed => {
            (format!("{name} has not reloaded its files"), Remedy::restart_service(name))
        }
        _ => return None,
    };

    Some(Problem {
        task_id: verdict.failed_task,
        ..Problem::of_service(
            service,
            service.updated_at,
            title,
            &verdict.message,
            &verdict.repair,
            remedy,
        )
    })
}

/// Returns the node of the task's data, if the task waits because that node is not available.
fn find_awaited_node(state: &State, service: &Service, task: &Task) -> Option<NodeId> {
    let cause = CauseKind::Volume { filter: Some(Filter::Ready) };
    if !is_unschedulable(task) || task.status.cause_kind() != Some(&cause) {
        return None;
    }

    // The data of a job has the slot 0.
    let uses = volume_uses(state, std::iter::once(service), None);
    let used = uses.iter().find(|used| used.slot == task.slot || used.slot == 0)?;

    let mut homes = state.volumes().named(&used.volume)?.homes();
    homes.find(|(_, copy)| copy.hostname == used.node).map(|(node, _)| node)
}

/// Counts a step for each quarter of the tasks that is missing, and one if no restart will follow.
fn measure_outage(tally: &ServiceTally, kind: FaultKind) -> u32 {
    let missing = tally.desired.saturating_sub(tally.steady + tally.completed);
    let quarters = (missing.saturating_mul(4) / tally.desired.max(1)) as u32;

    quarters + u32::from(kind == FaultKind::NotRestarted)
}

/// A global service has no waiting task that could explain this.
fn describe_missing_node(
    inputs: &Observations<'_>,
    service: &Service,
    tally: &ServiceTally,
) -> Problem {
    let title = format!("{} runs on no node", service.current.spec.name);
    let cause = "No ready and active node is suitable for this global service.";
    let remedy = change_constraints(&inputs.view.state, service);

    Problem {
        severity: if tally.has_error() { Severity::Error } else { Severity::Warning },
        ..Problem::of_service(service, inputs.now, title, cause, CHANGE_CONSTRAINTS, remedy)
    }
}

fn describe_update(inputs: &Observations<'_>, service: &Service) -> Option<Problem> {
    let name = &service.current.spec.name;
    let update = service.update.as_ref()?;

    let is_noticeable = is_unnoticed_rollback(inputs, service, update);
    let (severity, title) = match update.state {
        UpdateState::Paused => (Severity::Error, format!("The update of {name} is paused")),
        UpdateState::RollbackPaused => {
            (Severity::Error, format!("The rollback of {name} is paused"))
        }
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted if is_noticeable => {
            (Severity::Warning, format!("The update of {name} was rolled back"))
        }
        _ => return None,
    };

    // The status of a canary starts again with its rollback, so its task is older.
    let belongs_to_update = |task: &Task| {
        Some(task.created_at) >= update.started_at || Some(task.id) == update.failed_task
    };
    let tasks = inputs
        .view
        .state
        .tasks_of_service(service.id)
        .filter(|task| belongs_to_update(task))
        .filter_map(|task| last_end(task));
    let is_paused = severity == Severity::Error;
    let failed = tasks
        .filter(|task| (task.spec == service.current.template) == is_paused)
        .max_by_key(|task| (task.created_at, task.id));
    let failed = failed.as_deref();
    let cause = match failed {
        Some(task) => {
            let reason = Reason::of_fault(&inputs.view.state, task, inputs.now);
            explain_pause(&inputs.view.state, service, reason.to_sentence(inputs.view))
        }
        None if !update.rollback_reason.is_empty() => {
            let text = format!("the new spec was given up {}", update.rollback_reason);
            to_redacted_sentence(inputs.view, &text)
        }
        None if update.state == UpdateState::RollbackCompleted && !update.is_canary_rollback => {
            "A new task failed, or did not start in time.".to_owned()
        }
        None => to_redacted_sentence(inputs.view, &update.message),
    };

    let since = update.started_at.unwrap_or(service.updated_at);
    let problem = Problem {
        severity,
        task_id: failed.filter(|task| has_container(task)).map(|task| task.id),
        health_output: failed.map(|task| health_output(inputs.view, task)).unwrap_or_default(),
        ..Problem::of_service(
            service,
            since,
            title,
            &cause,
            "Remove the cause, and update the service again.",
            explain_task(service, failed),
        )
    };
    Some(offer_rollback(problem, RollbackOffer::of_service(inputs, service)))
}

/// Whether the leader has recently rolled the service back by itself, and no client has reacted.
fn is_unnoticed_rollback(
    inputs: &Observations<'_>,
    service: &Service,
    update: &UpdateStatus,
) -> bool {
    // A client that rejects a canary drops the previous spec too, but its revision has an author.
    let is_automatic = service.previous.is_none() && service.revision.created_by.is_empty();
    let is_recent = update.completed_at.is_none_or(|at| inputs.now.since(at) < ROLLBACK_NOTICE);

    // For example, the rollback of the stack has found the service on its target already.
    let is_confirmed = find_last_step(&inputs.view.state, service).is_some_and(|(stack, step)| {
        stack.deployment.outcome == Outcome::Succeeded
            && matches!(step.phase, ServicePhase::Done | ServicePhase::Unchanged)
            && Some(step.started_at) >= update.started_at
    });

    is_automatic && is_recent && !is_confirmed
}
