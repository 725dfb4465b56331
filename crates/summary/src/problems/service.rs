//! Explains what is wrong with a service. A service has at most one problem.

use super::Problem;
use crate::{
    Inputs, NaturalOrder, Reference,
    health::{Fault, FaultKind, Health},
    page::node_name,
    reasons::{Reason, to_sentence},
    tally::ServiceTally,
    tasks::has_container,
};
use std::time::Duration;
use swarm_planner::{ended_by_itself, is_unschedulable};
use swarm_state::{Service, Task};
use swarm_types::{Severity, TaskState, UpdateState};

/// An automatic rollback stays a problem for this long, so that the author of the update notices it.
const ROLLBACK_NOTICE: Duration = Duration::from_secs(15 * 60);
/// A fault may come from an update that completed this recently.
const RECENT_UPDATE: Duration = Duration::from_secs(3600);
/// The planner needs less time to create the tasks of a new spec.
const PLAN_GRACE: Duration = Duration::from_secs(5);

pub(super) fn list(inputs: &Inputs<'_>, is_match: impl Fn(&Service) -> bool) -> Vec<Problem> {
    let mut problems = Vec::new();
    for service in inputs.view.services() {
        let tally = &inputs.tally.services[&service.id];
        let mode = &service.current.spec.mode;
        let lacks_node = (mode.global.is_some() || mode.global_job.is_some())
            && service.schedule.is_none()
            && tally.desired == 0
            && inputs.now.since(service.updated_at) > PLAN_GRACE;
        if (tally.health >= Health::Complete && !lacks_node) || !is_match(service) {
            continue;
        }
        let of_tasks = tally.fault.as_ref().map(|fault| describe_fault(inputs, service, tally, fault));
        let problem = match (of_tasks, describe_update(inputs, service)) {
            (Some(tasks), Some(update)) if tasks.severity >= update.severity => {
                Problem { cause: format!("{} {}.", tasks.cause, update.title), ..tasks }
            }
            (Some(problem), None) | (_, Some(problem)) => problem,
            (None, None) if lacks_node => describe_missing_node(service),
            (None, None) => continue,
        };
        problems.push((NaturalOrder(&service.current.spec.name), Problem { object: Some(Reference::service(service)), ..problem }));
    }
    problems.sort_by_key(|(name, _)| *name);
    problems.into_iter().map(|(_, problem)| problem).collect()
}

fn describe_fault(inputs: &Inputs<'_>, service: &Service, tally: &ServiceTally, Fault { kind, task }: &Fault) -> Problem {
    let name = &service.current.spec.name;
    let ServiceTally { steady, desired, completed, .. } = *tally;
    let lacks_tasks = steady + completed < desired;
    let title = match (kind, service.job) {
        (FaultKind::NotRestarted, Some(_)) => format!("The job {name} has failed"),
        (FaultKind::Restarting, Some(_)) => format!("The job {name} fails and tries again"),
        (_, None) if lacks_tasks => format!("{name} runs {steady} of {desired} {}", if desired == 1 { "task" } else { "tasks" }),
        (FaultKind::Restarting, None) if task.running_since.is_some() => format!("{name} keeps restarting"),
        _ => format!("{name} waits for a new task"),
    };
    let reason = match kind {
        FaultKind::Restarting if !ended_by_itself(task) => {
            Reason { text: "A task failed, and the history no longer has it.".into(), advice: "Run `swarm update --task-history-limit 5`." }
        }
        _ => explain_end(inputs, task),
    };
    let mut advice = reason.advice.to_owned();
    let context = match (kind, tally.lost_node.and_then(|id| inputs.view.state.node(id))) {
        (FaultKind::NotRestarted, _) if service.schedule.is_none() => {
            advice = format!("{advice} `swarm service update --force {name}` starts it again.").trim_start().to_owned();
            "The restart policy allows no further attempt.".to_owned()
        }
        (FaultKind::Restarting, _) if !task.failures.is_empty() => "The task keeps failing.".to_owned(),
        (_, Some(node)) if is_unschedulable(task) => format!("A task ran on {}, which is down.", node_name(node)),
        _ => String::new(),
    };
    Problem {
        severity: if lacks_tasks && *kind != FaultKind::Slow { Severity::Error } else { Severity::Warning },
        title,
        cause: format!("{} {context}", reason.text).trim().to_owned(),
        advice,
        task_id: has_container(task).then_some(task.id),
        suggests_rollback: task.spec == service.current.template && tally.lost_node.is_none() && has_recent_update(inputs, service),
        object: None,
    }
}

/// A global service has no waiting task that could explain this.
fn describe_missing_node(service: &Service) -> Problem {
    Problem {
        severity: Severity::Warning,
        title: format!("{} runs on no node", service.current.spec.name),
        cause: "No ready and active node is suitable for this global service.".to_owned(),
        advice: "Change the constraints of the service, or provide a node that satisfies them.".to_owned(),
        ..Problem::default()
    }
}

fn explain_end(inputs: &Inputs<'_>, task: &Task) -> Reason {
    if task.status.state != TaskState::Complete {
        return Reason::of(inputs.view, task, inputs.now);
    }
    Reason {
        text: "The container exited with code 0, but a service must keep running.".into(),
        advice: "Run the program in the foreground, or make the service a job.",
    }
}

fn has_recent_update(inputs: &Inputs<'_>, service: &Service) -> bool {
    let is_recent = service.update.as_ref().is_some_and(|update| {
        matches!(update.state, UpdateState::Updating | UpdateState::Paused | UpdateState::Completed)
            && update.completed_at.is_none_or(|at| inputs.now.since(at) < RECENT_UPDATE)
    });
    is_recent && service.previous.as_ref().is_some_and(|previous| previous.template != service.current.template)
}

fn describe_update(inputs: &Inputs<'_>, service: &Service) -> Option<Problem> {
    let name = &service.current.spec.name;
    let update = service.update.as_ref()?;
    // Only an automatic rollback drops the previous spec.
    let is_noticeable = service.previous.is_none() && update.completed_at.is_none_or(|at| inputs.now.since(at) < ROLLBACK_NOTICE);
    let (severity, title) = match update.state {
        UpdateState::Paused => (Severity::Error, format!("The update of {name} is paused")),
        UpdateState::RollbackPaused => (Severity::Error, format!("The rollback of {name} is paused")),
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted if is_noticeable => {
            (Severity::Warning, format!("The update of {name} was rolled back"))
        }
        _ => return None,
    };
    let tasks =
        inputs.view.state.tasks_of_service(service.id).filter(|task| ended_by_itself(task) && Some(task.created_at) >= update.started_at);
    let is_paused = severity == Severity::Error;
    let failed = tasks.filter(|task| (task.spec == service.current.template) == is_paused).max_by_key(|task| (task.created_at, task.id));
    let cause = match failed {
        Some(task) => explain_end(inputs, task).text,
        None if update.state == UpdateState::RollbackCompleted => "A new task failed, or did not start in time.".to_owned(),
        None => {
            let mut message = update.message.clone();
            inputs.view.redact_error(&mut message);
            to_sentence(&message)
        }
    };
    Some(Problem {
        severity,
        title,
        cause,
        advice: "Remove the cause, and update the service again.".to_owned(),
        task_id: failed.filter(|task| has_container(task)).map(|task| task.id),
        suggests_rollback: has_recent_update(inputs, service),
        object: None,
    })
}
