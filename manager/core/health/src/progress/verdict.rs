//! Judges one service with its sidecars, for every command that waits: a creation, an update, a
//! scaling, a rollback, a rotation, a move or a drain.

use super::{
    Failure, Observation, Selection, Trouble, may_execute, observation::CRASH_LOOP_FAILURES,
};
use crate::{Reason, reasons::CHANGE_CONSTRAINTS};
use std::{collections::BTreeSet, time::Duration};
use swarm_access::View;
use swarm_planner::{failure_policy::is_update_revocable, orchestrator::UpdateSettings};
use swarm_specs::{
    defaults::UPDATE_MONITOR,
    predicates::{is_desired, is_node_gone, is_on_node, is_replica, is_unschedulable},
    service_status::replicas,
};
use swarm_state::{Service, State, Task};
use swarm_types::{
    TaskState, Timestamp,
    deploy::{ProgressCause, ServicePhase, ServiceProgress},
    restart::RestartRules,
};

/// The doctor allows an election the same time.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// In this time the planner moves a task beside which no sidecar fits.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub struct ProgressQuery<'s> {
    pub selection: Selection<'s>,
    /// Earlier failures do not count, and no timeout begins before it.
    pub since: Timestamp,
    pub now: Timestamp,
}

/// The phase is `updating` while the verdict is open. It is `canary` or `rolled back` in place of
/// `done` if the tasks work, but the replicas do not have the spec of the last update.
#[must_use]
pub fn judge_service(view: &View, service: &Service, query: ProgressQuery<'_>) -> ServiceProgress {
    let observed = Observation::of_selection(&view.state, service, query.selection, query.since);
    let judge = ServiceJudge { view, observed: &observed, query };

    let (phase, trouble) = match judge.judge() {
        Verdict::Pending(trouble) => (ServicePhase::Updating, Some(trouble)),
        Verdict::Failed(trouble) => (ServicePhase::Failed, Some(trouble)),
        Verdict::Done => (judge.name_success(), None),
    };

    let mut progress = ServiceProgress {
        name: service.current.spec.name.clone(),
        id: Some(service.id),
        phase,
        ready: observed.ready.min(observed.desired),
        desired: observed.desired,
        failed_task: match &service.update {
            Some(update) if judge.judges_update() => update.failed_task,
            _ => None,
        },
        since: Some(query.since),
        ..ServiceProgress::default()
    };

    if let Some(Trouble { cause, reason, task }) = trouble {
        progress.cause = Some(cause);
        progress.message = reason.text;
        progress.failed_task = task.or(progress.failed_task);
        if phase == ServicePhase::Failed {
            progress.repair = judge.advise(cause, reason.advice);
        }
    } else if observed.has_exited() {
        "Tasks have exited with 0, as intended".clone_into(&mut progress.message);
    }

    view.redact_error(&mut progress.message);
    progress
}

enum Verdict {
    Pending(Trouble),
    Failed(Trouble),
    Done,
}

struct ServiceJudge<'a> {
    view: &'a View,
    observed: &'a Observation<'a>,
    query: ProgressQuery<'a>,
}

impl ServiceJudge<'_> {
    fn judge(&self) -> Verdict {
        let observed = self.observed;
        let service = observed.service;

        if self.judges_update() && service.is_paused() {
            let message = service.update.iter().map(|update| &*update.message).collect::<String>();
            return Verdict::Failed(plain_trouble(ProgressCause::UpdatePaused, message));
        }
        if let Some(trouble) = self.find_failure() {
            return Verdict::Failed(trouble);
        }
        if !observed.is_ready() || self.matches_no_node() {
            return self.judge_start();
        }

        // A sidecar that fails explains more than the verification of its primary.
        let of_sidecars = self.judge_sidecars();
        if matches!(of_sidecars, Verdict::Failed(_)) {
            return of_sidecars;
        }

        match self.judge_ready_tasks() {
            Verdict::Done => of_sidecars,
            verdict => verdict,
        }
    }

    fn judges_update(&self) -> bool {
        self.query.selection == Selection::CurrentSpec
    }

    fn is_updating(&self) -> bool {
        self.judges_update() && self.observed.service.is_updating()
    }

    fn name_success(&self) -> ServicePhase {
        match self.query.selection {
            Selection::Canary | Selection::Stable => ServicePhase::Canary,
            Selection::CurrentSpec if self.observed.service.is_rolled_back() => {
                ServicePhase::RolledBack
            }
            Selection::CurrentSpec | Selection::Slots(_) | Selection::Node(_) => ServicePhase::Done,
        }
    }

    /// A global service has no task that could wait for a node.
    fn matches_no_node(&self) -> bool {
        let service = self.observed.service;
        let is_global = service.current.spec.mode.is_global() && service.schedule.is_none();
        // A global job needs one completion in any case.
        let has_no_slot = self.observed.desired == 0
            || service.job.is_some() && self.state().tasks_of_service(service.id).next().is_none();

        self.judges_update()
            && is_global
            && has_no_slot
            && !self.state().tasks_of_service(service.id).any(|task| task.is_available())
    }

    fn find_failure(&self) -> Option<Trouble> {
        let (observed, state) = (self.observed, self.state());
        let ProgressQuery { since, now, .. } = self.query;

        // The change stays, so that the operator can move the data to a node that it allows.
        let trouble = observed.find_trouble(state, now);
        if trouble.as_ref().is_some_and(|trouble| trouble.cause == ProgressCause::ApartFromData) {
            return trouble;
        }
        if self.is_updating() {
            return None;
        }
        if let Some(task) = self.find_dead_server() {
            return Some(Trouble { task: Some(task.id), ..not_restarted() });
        }

        let task = trouble.as_ref().and_then(|trouble| trouble.task);
        Some(match observed.find_failure(since, now)? {
            Failure::ReloadFailed => trouble?,
            Failure::NotRestarted => {
                Trouble { task: observed.exhausted.first().map(|task| task.id), ..not_restarted() }
            }
            Failure::Unhealthy => {
                let text = "a task stays unhealthy, and keeps running";
                Trouble { task, ..plain_trouble(ProgressCause::Unhealthy, text) }
            }
            Failure::Crashing(_) => {
                let task = observed.last_failure.as_ref().map(|task| task.id);
                Trouble { task, ..plain_trouble(ProgressCause::Crashing, self.describe_loop()) }
            }
        })
    }

    /// Finds a server that has exited with 0 for good, or a slot of a sidecar's primary that has
    /// ended.
    fn find_dead_server(&self) -> Option<&Task> {
        if let Some(task) = self.observed.stopped.first() {
            return Some(task);
        }
        if self.observed.is_ready() || !self.judges_update() {
            return None;
        }

        let primary = self.state().primary_of(&self.observed.service.current.spec)?;
        if primary.is_updating() || !self.view.shows_service(primary) {
            return None;
        }
        Observation::of(self.state(), primary, self.query.since).exhausted.first().copied()
    }

    fn describe_loop(&self) -> String {
        let rules = RestartRules::of(&self.observed.service.current.spec.task_template);
        let outlook =
            if rules.max_attempts == 0 { "; the cluster keeps restarting it" } else { "" };
        format!("a task failed {CRASH_LOOP_FAILURES} times{outlook}")
    }

    fn judge_start(&self) -> Verdict {
        let trouble = match self.observed.find_trouble(self.state(), self.query.now) {
            Some(trouble) => trouble,
            None if self.matches_no_node() => Trouble {
                reason: Reason::new("no node satisfies its constraints", CHANGE_CONSTRAINTS),
                ..plain_trouble(ProgressCause::NoNode, "")
            },
            None => plain_trouble(ProgressCause::Starting, "its tasks are not ready"),
        };

        match self.find_start_deadline() {
            Some(deadline) if self.query.now >= deadline => Verdict::Failed(trouble),
            _ => Verdict::Pending(trouble),
        }
    }

    /// Returns `None` while a job runs, and while the planner bounds the wait.
    fn find_start_deadline(&self) -> Option<Timestamp> {
        let observed = self.observed;
        let unready = || observed.unready.iter().copied();
        if observed.service.job.is_some() && unready().any(may_execute) {
            return None;
        }

        // An update waits without a limit only for the tasks that took nothing down.
        let is_late = |task: &Task| is_unschedulable(task) && !task.is_part_of_update();
        let has_no_node = observed.lacks_node || self.matches_no_node() || unready().any(is_late);
        if self.is_updating() && !has_no_node {
            return None;
        }

        Some(observed.find_start_deadline(self.query.since).unwrap_or(self.find_last_deadline()))
    }

    /// Bounds a wait that no task has a deadline for.
    fn find_last_deadline(&self) -> Timestamp {
        let timeout = UpdateSettings::of(self.observed.service).progress_timeout;
        self.query.since.max(self.observed.progressed_at).after(timeout)
    }

    fn judge_ready_tasks(&self) -> Verdict {
        let (observed, now) = (self.observed, self.query.now);

        let stable_at = self.find_stable_time();
        if now < stable_at {
            let seconds = stable_at.since(now).as_nanos().div_ceil(1_000_000_000);
            let text = format!("Waiting {seconds} seconds to verify that tasks are stable...");
            return Verdict::Pending(plain_trouble(ProgressCause::Verifying, text));
        }

        if self.judges_update() && self.has_surplus() {
            return self.judge_surplus();
        }
        if self.awaits_updater() {
            if let Some(trouble) = observed.find_closed_backend(self.view, now) {
                return Verdict::Pending(trouble);
            }

            let text = "Waiting until the update can no longer roll back...";
            return Verdict::Pending(plain_trouble(ProgressCause::Verifying, text));
        }

        // The name of the service leads to no task.
        if self.judges_update()
            && observed.lacks_primary
            && let Some(trouble) = observed.find_trouble(self.state(), now)
        {
            let is_late = now >= stable_at.max(self.query.since).after(ELECTION_TIMEOUT);
            return if is_late { Verdict::Failed(trouble) } else { Verdict::Pending(trouble) };
        }

        if self.judges_update()
            && let Some(trouble) = observed.find_closed_backend(self.view, now)
        {
            let is_late = now >= self.find_last_deadline();
            return if is_late { Verdict::Failed(trouble) } else { Verdict::Pending(trouble) };
        }

        match observed.find_taken_port(self.state()) {
            Some(trouble) if self.judges_update() => Verdict::Failed(trouble),
            _ => Verdict::Done,
        }
    }

    fn judge_surplus(&self) -> Verdict {
        let now = self.query.now;
        let trouble = self.observed.find_trouble(self.state(), now);
        if let Some(trouble) = trouble.filter(|trouble| trouble.cause == ProgressCause::HeldStop) {
            return Verdict::Pending(trouble);
        }

        // An update may keep old replicas for its whole delay.
        if self.is_updating() || now < self.find_last_deadline() {
            let text = "Waiting for the old tasks to stop...";
            return Verdict::Pending(plain_trouble(ProgressCause::Stopping, text));
        }

        Verdict::Failed(Trouble {
            cause: ProgressCause::Stopping,
            reason: Reason::new(
                "the replicas above the count have not stopped",
                "Check the agent and the engine of their nodes.",
            ),
            task: None,
        })
    }

    /// Returns the time by which each task has passed its health check or has run for the monitor
    /// period.
    fn find_stable_time(&self) -> Timestamp {
        let observed = self.observed;
        let monitor = match self.query.selection {
            Selection::Slots(_) | Selection::Node(_) => observed.monitor().min(UPDATE_MONITOR),
            _ => observed.monitor(),
        };

        // An update may still fail a healthy task. A sidecar may crash on the first request.
        let trusts_check = |task: &Task| !self.is_updating() && task.primary().is_none();
        let is_healthy = |task: &Task| {
            task.status.container_status.as_ref().is_some_and(|container| container.healthy)
        };
        let monitored_since = |task: &Task| {
            // Such a task has passed its check with the old files.
            if self.judges_update() && observed.reloads() && task.created_at < self.query.since {
                task.available_since().max(Some(self.query.since))
            } else if is_healthy(task) && trusts_check(task) {
                None
            } else {
                task.available_since()
            }
        };

        let last_start = observed.running.iter().filter_map(|task| monitored_since(task)).max();
        let of_ports = observed.awaits_port_report_until(self.state(), self.query.now);
        let of_starts = last_start.map(|since| since.after(monitor));
        observed.probation_end.max(of_starts.max(of_ports).unwrap_or_default())
    }

    /// Whether replicas above the count are desired or still stop. A node that is down cannot report
    /// their end.
    fn has_surplus(&self) -> bool {
        let (service, state) = (self.observed.service, self.state());
        if service.current.spec.mode.replicated.is_none() {
            return false;
        }

        let tasks = || state.tasks_of_service(service.id).filter(|task| is_replica(task));
        let is_stopping = |task: &Task| {
            task.desired_state == TaskState::Remove
                && is_on_node(task)
                && task.node_id.is_some_and(|node| !is_node_gone(state, node))
        };
        let slots =
            BTreeSet::from_iter(tasks().filter(|task| is_desired(task)).map(|task| task.slot));

        slots.len() as u64 > replicas(service) || tasks().any(|task| is_stopping(task))
    }

    fn awaits_updater(&self) -> bool {
        self.judges_update() && is_update_revocable(self.state(), self.observed.service)
    }

    /// Judges the sidecars beside the running tasks. One that the client may not see does not count.
    fn judge_sidecars(&self) -> Verdict {
        let slots = BTreeSet::from_iter(self.observed.running.iter().map(|task| task.slot));
        let selection = match self.query.selection {
            // The tasks of a global service have the same slot number on all nodes.
            Selection::Node(id) if !slots.is_empty() => Selection::Node(id),
            _ => Selection::Slots(&slots),
        };
        let query = ProgressQuery { selection, ..self.query };
        let sidecars = self.state().sidecars_of(&self.observed.service.current.spec);

        let placed_by = query.since.max(self.observed.running_since).after(PLACEMENT_TIMEOUT);
        let is_late = query.now >= placed_by;

        let mut verdict = Verdict::Done;
        for sidecar in sidecars.filter(|sidecar| self.view.shows_service(sidecar)) {
            let observed =
                Observation::of_selection(self.state(), sidecar, query.selection, query.since);
            let of_sidecar = |trouble: Trouble| Trouble {
                cause: ProgressCause::Sidecar,
                reason: Reason::new(
                    format!("{}: {}", sidecar.current.spec.name, trouble.reason.text),
                    trouble.reason.advice,
                ),
                task: trouble.task,
            };

            match (ServiceJudge { view: self.view, observed: &observed, query }).judge() {
                Verdict::Failed(trouble) => return Verdict::Failed(of_sidecar(trouble)),
                Verdict::Pending(trouble) if trouble.cause == ProgressCause::NoNode && is_late => {
                    return Verdict::Failed(of_sidecar(trouble));
                }
                Verdict::Pending(trouble) if trouble.cause == ProgressCause::Verifying => {
                    verdict = Verdict::Pending(trouble);
                }
                Verdict::Pending(trouble) => verdict = Verdict::Pending(of_sidecar(trouble)),
                Verdict::Done => {}
            }
        }
        verdict
    }

    /// `advice` is that of the trouble's reason.
    fn advise(&self, cause: ProgressCause, advice: &str) -> String {
        if cause != ProgressCause::NotRestarted {
            return advice.to_owned();
        }

        // The dead slot of a sidecar may be that of its primary.
        let dead = self.find_dead_server().and_then(|task| self.state().service(task.service_id?));
        let name = &dead.map_or(self.observed.service, |service| service).current.spec.name;
        format!("`swarm service update --force {name}` starts it again.")
    }

    fn state(&self) -> &State {
        &self.view.state
    }
}

fn not_restarted() -> Trouble {
    let text = "a task ended, and the restart policy allows no further attempt";
    plain_trouble(ProgressCause::NotRestarted, text)
}

fn plain_trouble(cause: ProgressCause, text: impl Into<String>) -> Trouble {
    Trouble { cause, reason: Reason::new(text, ""), task: None }
}
