//! Asks for the verdict on a service for which no command waits.
//!
//! For example, `web` has never opened its port. The doctor warns while `service create` would
//! still wait. When that command would fail, the doctor has an error, and the web UI calls the
//! service down.
//!
//! A command judges the time since its change. These questions choose such a time themselves, so
//! that the failures of last month do not fail a task that starts after a drain or a reboot.

use super::{ProgressQuery, Selection, judge_service};
use crate::last_step::find_last_step;
use std::sync::Arc;
use swarm_access::View;
use swarm_state::{Service, State, Task};
use swarm_types::{
    Timestamp,
    deploy::{ProgressCause, ServicePhase, ServiceProgress},
};

/// Returns the verdict if a command or the last deployment has given up on the `slow` tasks.
pub(crate) fn find_failed_start(
    view: &View,
    service: &Service,
    slow: &[Arc<Task>],
    now: Timestamp,
) -> Option<ServiceProgress> {
    // A restart in place is a new start of an old task.
    let since = slow.iter().map(|task| task.last_crash_at().unwrap_or(task.created_at)).min()?;
    let verdict = judge_since(view, service, since, now);

    let has_failed = verdict.phase == ServicePhase::Failed
        || slow.iter().any(|task| has_failed_deployment(&view.state, service, task));
    if has_failed { Some(ServiceProgress { phase: ServicePhase::Failed, ..verdict }) } else { None }
}

/// The timeout of a deployment may be shorter than that of the service.
fn has_failed_deployment(state: &State, service: &Service, task: &Task) -> bool {
    let Some(since) = task.awaits_port_since() else { return false };

    find_last_step(state, service).is_some_and(|(stack, step)| {
        step.phase == ServicePhase::Failed && since < stack.deployment.progressed_at
    })
}

/// Returns the verdict if the last change of the service has failed for one of these causes.
pub(crate) fn find_failed_change(
    view: &View,
    service: &Service,
    causes: &[ProgressCause],
    now: Timestamp,
) -> Option<ServiceProgress> {
    // Most services have no suspected cause, and a verdict reads all their tasks again.
    if causes.is_empty() {
        return None;
    }

    let verdict = judge_since(view, service, service.updated_at, now);
    let has_failed = verdict.phase == ServicePhase::Failed
        && verdict.cause.is_some_and(|cause| causes.contains(&cause));
    if has_failed { Some(verdict) } else { None }
}

fn judge_since(
    view: &View,
    service: &Service,
    since: Timestamp,
    now: Timestamp,
) -> ServiceProgress {
    judge_service(view, service, ProgressQuery { selection: Selection::CurrentSpec, since, now })
}
