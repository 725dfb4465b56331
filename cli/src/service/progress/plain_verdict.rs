//! Judges a service by what Docker's API shows, for a swarm that gives no verdict.
//!
//! It knows no port, sidecar or dependency, and has no timeout.

use super::{
    failures::has_failed,
    slots::{is_running, representatives},
};
use std::{collections::BTreeSet, time::Duration};
use swarm_types::{
    FailureAction, Service, Task, TaskId, TaskState, UpdateState, Version,
    deploy::{ProgressCause, ServicePhase, ServiceProgress},
};

/// Docker's default.
const MONITOR: Duration = Duration::from_secs(5);
/// Docker's own client waits for ever.
const FAILURES_MAX: usize = 3;

#[derive(Debug, Default)]
pub(super) struct PlainJudge {
    /// The service's version at the first poll. Versions are log indexes, so a task with a lower
    /// one failed before this command.
    baseline: Option<Version>,
    failed: BTreeSet<TaskId>,
    /// The ready tasks of the last poll, and the time since which they have been all.
    ready: Option<(BTreeSet<TaskId>, Duration)>,
}

impl PlainJudge {
    /// `active` holds the nodes that are not down. With `slots` no other slot counts.
    pub(super) fn judge(
        &mut self,
        service: &Service,
        tasks: &[Task],
        active: &BTreeSet<String>,
        slots: Option<&BTreeSet<u64>>,
        now: Duration,
    ) -> ServiceProgress {
        let mode = &service.spec.mode;
        let slot_of = |task: &Task| (task.slot, if mode.is_global() { task.node_id } else { None });
        let is_selected = |task: &Task| slots.is_none_or(|slots| slots.contains(&task.slot));

        let mut holders = Vec::from_iter(
            representatives(tasks, slot_of, Some(active)).into_iter().map(|(_, task)| task),
        );
        holders.retain(|task| is_selected(task) && task.status.state != TaskState::Shutdown);

        let baseline = *self.baseline.get_or_insert(service.version);
        let is_failure =
            |task: &Task| task.version > baseline && is_selected(task) && has_failed(task);
        let failures = Vec::from_iter(tasks.iter().filter(|task| is_failure(task)));
        self.failed.extend(failures.iter().map(|task| task.id));

        let has_succeeded = |task: &Task| {
            if mode.is_job() { task.status.state == TaskState::Complete } else { is_running(task) }
        };
        let ready = holders.iter().filter(|task| has_succeeded(task)).map(|task| task.id);
        let ready = BTreeSet::from_iter(ready);

        let progress = ServiceProgress {
            name: service.spec.name.clone(),
            phase: ServicePhase::Updating,
            ready: ready.len() as u64,
            desired: count_desired(service, holders.len(), slots.is_some()),
            failed_task: failures.iter().max_by_key(|task| task.created_at).map(|task| task.id),
            ..ServiceProgress::default()
        };

        let update = service.update_status.as_ref().map(|status| status.state);
        let is_paused = matches!(update, Some(UpdateState::Paused | UpdateState::RollbackPaused));
        if is_paused && slots.is_none() {
            return fail(progress, ProgressCause::UpdatePaused, "");
        }

        if progress.ready < progress.desired {
            self.ready = None;
            return self.judge_start(service, &holders, progress);
        }
        self.judge_ready_tasks(service, ready, now, progress)
    }

    fn judge_start(
        &self,
        service: &Service,
        holders: &[&Task],
        progress: ServiceProgress,
    ) -> ServiceProgress {
        // A running update has its own failure action.
        if !is_updating(service) {
            let is_dead = |task: &Task| has_failed(task) && !task.desired_state.is_desired();
            if let Some(task) = holders.iter().find(|task| is_dead(task)) {
                let progress = ServiceProgress { failed_task: Some(task.id), ..progress };
                let text = "a task ended, and the restart policy allows no further attempt";
                return fail(progress, ProgressCause::NotRestarted, text);
            }
            if self.failed.len() >= FAILURES_MAX {
                let text = format!("tasks failed {} times", self.failed.len());
                return fail(progress, ProgressCause::Crashing, &text);
            }
        }

        let lacks_node =
            |task: &Task| task.status.state < TaskState::Assigned && !task.status.err.is_empty();
        let (cause, message) = match holders.iter().find(|task| lacks_node(task)) {
            Some(task) => (ProgressCause::NoNode, task.status.err.clone()),
            None => (ProgressCause::Starting, "its tasks are not ready".to_owned()),
        };
        ServiceProgress { cause: Some(cause), message, ..progress }
    }

    fn judge_ready_tasks(
        &mut self,
        service: &Service,
        ready: BTreeSet<TaskId>,
        now: Duration,
        progress: ServiceProgress,
    ) -> ServiceProgress {
        let config = service.spec.update_config.as_ref();
        let monitor = match config.and_then(|config| config.monitor) {
            _ if ready.is_empty() || service.spec.mode.is_job() => Duration::ZERO,
            Some(nanos) if nanos > 0 => Duration::from_nanos(nanos.unsigned_abs()),
            _ => MONITOR,
        };

        let since = match &self.ready {
            Some((earlier, since)) if *earlier == ready => *since,
            _ => now,
        };
        self.ready = Some((ready, since));

        // The up-to-date tasks of a global service do not tell how many nodes the update has yet to
        // reach.
        let may_roll_back =
            config.and_then(|config| config.failure_action) == Some(FailureAction::Rollback);
        let awaits_update =
            is_updating(service) && (may_roll_back || service.spec.mode.is_global());

        let remaining = monitor.saturating_sub(now - since);
        if awaits_update || !remaining.is_zero() {
            let seconds = remaining.as_nanos().div_ceil(1_000_000_000).max(1);
            let message = format!("Waiting {seconds} seconds to verify that tasks are stable...");
            return ServiceProgress { cause: Some(ProgressCause::Verifying), message, ..progress };
        }

        let phase =
            if is_rolled_back(service) { ServicePhase::RolledBack } else { ServicePhase::Done };
        ServiceProgress { phase, ..progress }
    }
}

/// A global service gets the tasks for all its nodes at once.
fn count_desired(service: &Service, holders: usize, has_selection: bool) -> u64 {
    let mode = &service.spec.mode;
    match &mode.replicated_job {
        _ if has_selection => holders as u64,
        _ if mode.is_global() => holders.max(1) as u64,
        Some(job) => job.total_completions.or(job.max_concurrent).unwrap_or(1),
        None => mode.replicated.as_ref().and_then(|mode| mode.replicas).unwrap_or(1),
    }
}

fn fail(progress: ServiceProgress, cause: ProgressCause, message: &str) -> ServiceProgress {
    let message = message.to_owned();
    ServiceProgress { phase: ServicePhase::Failed, cause: Some(cause), message, ..progress }
}

pub(crate) fn is_updating(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| {
        matches!(status.state, UpdateState::Updating | UpdateState::RollbackStarted)
    })
}

pub(super) fn is_rolled_back(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| {
        matches!(status.state, UpdateState::RollbackStarted | UpdateState::RollbackCompleted)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::progress::bars::tests::{active_nodes, replicated, service, tasks};
    use serde_json::{Value, json};

    /// Polls once in 200 ms, and repeats the last response. Returns the last phase and its time.
    fn run(mode: &Value, update: &Value, responses: &[&str]) -> String {
        let service = service(mode, update);
        let mut judge = PlainJudge::default();

        for poll in 0..30 {
            let tasks = tasks(responses[poll.min(responses.len() - 1)]);
            let now = Duration::from_millis(200 * poll as u64);
            let progress = judge.judge(&service, &tasks, &active_nodes(), None, now);
            if progress.phase != ServicePhase::Updating {
                return format!("{} at {now:?}", progress.phase);
            }
        }
        "never".to_owned()
    }

    #[test]
    fn the_tasks_must_run_for_the_monitor_period() {
        let crashed = "1 x failed exit 1\n1 x starting";
        let looping = "1 x failed exit 1\n1 x failed exit 1\n1 x failed exit 1\n1 x starting";
        for (replicas, responses, expected) in [
            (0, &[""][..], "done at 0ns"),
            (2, &["1 x preparing\n2 y running", "1 x running\n2 y running"], "done at 800ms"),
            (1, &["1 x running", crashed, "1 x running"], "done at 1s"),
            (1, &["1 z running"], "never"),
            (1, &["1 x failed exit 1"], "failed at 0ns"),
            (1, &[looping], "failed at 0ns"),
        ] {
            assert_eq!(run(&replicated(replicas), &json!(null), responses), expected);
        }
    }

    #[test]
    fn the_state_of_an_update_counts() {
        let global = json!({"Global": {}});
        for (mode, state, response, expected) in [
            (replicated(1), "paused", "1 x running", "failed at 0ns"),
            (replicated(1), "completed", "1 x preparing", "never"),
            (replicated(1), "rollback_completed", "1 x running", "rolled back at 600ms"),
            (global.clone(), "updating", "0 x running", "never"),
            (global, "completed", "0 x running\n0 y shutdown", "done at 600ms"),
        ] {
            assert_eq!(run(&mode, &json!({"State": state}), &[response]), expected, "{state}");
        }
    }

    #[test]
    fn a_job_is_done_with_its_last_completion() {
        let job = json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 2}});
        let responses = ["0 x running", "0 x complete\n1 y running", "0 x complete\n1 y complete"];

        assert_eq!(run(&job, &json!(null), &responses), "done at 400ms");
    }
}
