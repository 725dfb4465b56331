//! Decides whether the step of a service has succeeded or failed, and whether the deployment has
//! stalled.

use super::{
    LeaderTime,
    observation::{Observation, may_execute},
    waiting::{DeploymentView, has_failed, is_open},
};
use std::{borrow::Cow, sync::Arc, time::Duration};
use swarm_planner::orchestrator::plan_job_cancellation;
use swarm_specs::predicates::last_end;
use swarm_state::{Change, DeploymentStep, Object, Service, StackDeployment, State, Task};
use swarm_types::{FailureAction, RELOAD_LABEL, TaskState, Timestamp, deploy::ServicePhase};

/// Many programs exit until their database accepts connections. A crash loop counts only this long
/// after the last other service has started.
const WARM_UP: Duration = Duration::from_secs(30);
/// In this time an agent clears the error of an earlier reload, or repeats a reload that the engine
/// has delayed.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Judge<'a> {
    pub(super) state: &'a State,
    pub(super) view: &'a DeploymentView<'a>,
    pub(super) deployment: &'a StackDeployment,
    pub(super) time: LeaderTime,
}

impl Judge<'_> {
    /// Updates the phase of a step. Returns the changes that resume its update or stop its failed
    /// job.
    pub(super) fn judge(&self, step: &mut DeploymentStep) -> Vec<Change> {
        if has_failed(step.phase) {
            return Vec::new();
        }
        let Some(observed) = self.view.observations.get(&*step.name) else { return Vec::new() };

        // A client that changes a service after its step does not change the result of the step.
        let service = observed.service;
        let is_replaced =
            step.baseline.is_some_and(|baseline| service.revision.index > baseline.revision_index);
        if is_replaced && !service.revision.created_by.is_empty() && !is_open(step.phase) {
            return Vec::new();
        }

        if is_replaced && service.is_rolled_back() {
            self.record_failed_update(step, service, ServicePhase::RolledBack);
        } else if service.is_paused() && step.owns_update {
            self.record_failed_update(step, service, ServicePhase::Failed);
        } else if self.have_tasks_failed(step, observed) {
            step.phase = ServicePhase::Failed;
            step.message = observed
                .describe_trouble(self.state)
                .unwrap_or_else(|| "its tasks keep failing".to_owned());
            let exhausted = observed.exhausted.first().copied();
            let failed =
                exhausted.or(observed.unhealthy_task()).or(observed.last_failure.as_deref());
            step.failed_task = failed.map(|task| task.id);
            return stop_job_retries(observed);
        } else if is_open(step.phase)
            || (!observed.is_ready() || self.is_on_probation(observed) || observed.lacks_primary)
                && !self.deployment.steps.iter().any(|other| is_open(other.phase))
        {
            // A service may have lost a task since its step, so the verdict checks each one again.
            return self.advance_phase(step, observed);
        }

        Vec::new()
    }

    fn advance_phase(&self, step: &mut DeploymentStep, observed: &Observation<'_>) -> Vec<Change> {
        let service = observed.service;
        let is_stable = self.is_stable(step, observed);

        if service.is_paused() {
            // An update that resumed while its tasks still fail would take another replica at each
            // attempt.
            step.owns_update = observed.unready.is_empty() && is_stable;
            if !step.owns_update {
                return Vec::new();
            }

            let resumed = Service { update: None, ..service.clone() };
            return vec![Change::update(Object::Service(Arc::new(resumed)))];
        }

        step.owns_update |= service.is_updating() && !observed.is_ready();
        // The updater may monitor a health check for longer, and its failure must still take the
        // stack or the service back.
        let policy = service.current.spec.update_config.as_ref();
        let may_roll_back = self.deployment.fallback.is_some()
            || policy.and_then(|policy| policy.failure_action) == Some(FailureAction::Rollback);
        let awaits_updater = may_roll_back && step.owns_update && service.is_updating();

        // A later step may be what elects the primary, such as a job that initiates a replica set.
        let have_all_begun =
            self.deployment.steps.iter().all(|other| other.phase != ServicePhase::Waiting);
        let awaits_primary = observed.lacks_primary && have_all_begun;

        step.phase = if service.canary.is_some() {
            ServicePhase::Canary
        } else if !observed.is_ready() || !is_stable || awaits_updater || awaits_primary {
            ServicePhase::Updating
        } else if step.owns_update {
            ServicePhase::Done
        } else {
            ServicePhase::Unchanged
        };
        Vec::new()
    }

    fn is_stable(&self, step: &DeploymentStep, observed: &Observation<'_>) -> bool {
        // A reload changes tasks that have run for long.
        let reloads = step.owns_update
            && observed.service.current.spec.labels.contains_key(RELOAD_LABEL)
            && observed.desired > 0;

        let mut since = observed.running_since;
        if reloads {
            since = since.max(step.started_at);
        }
        if reloads || since > step.started_at {
            since = since.max(self.time.leader_since);
        }

        self.time.now >= since.after(observed.monitor()) && !self.is_on_probation(observed)
    }

    /// Whether a slot has failed during the deployment, and has not run for long enough since.
    fn is_on_probation(&self, observed: &Observation<'_>) -> bool {
        self.time.now < observed.probation_end
    }

    /// During an update, its policy decides how many failures are too many.
    fn have_tasks_failed(&self, step: &DeploymentStep, observed: &Observation<'_>) -> bool {
        if observed.service.is_updating() || observed.is_ready() {
            return false;
        }
        if observed.unready.iter().any(|task| task.status.has_failed_reload()) {
            return self.time.now
                >= step.started_at.max(self.time.leader_since).after(RELOAD_TIMEOUT);
        }

        // The attempt of a job that is under way may still succeed.
        if observed.service.job.is_some() && observed.unready.iter().any(|task| is_under_way(task))
        {
            return false;
        }
        if !observed.exhausted.is_empty() {
            return true;
        }

        let now = self.time.now;
        let not_before = step.started_at.max(self.time.leader_since);
        let failed_at = match (observed.unhealthy_task(), observed.crashed_at) {
            (Some(task), _) if task.stays_unhealthy(not_before, now) => now,
            (_, Some(crashed_at)) => crashed_at,
            _ => return false,
        };

        let mut others = self.deployment.steps.iter().filter(|other| other.name != step.name);
        !others.any(|other| self.may_end_crash_loop(other, failed_at))
    }

    /// Whether the service of this step still starts, or was still warming up at the crash.
    fn may_end_crash_loop(&self, step: &DeploymentStep, crashed_at: Timestamp) -> bool {
        let Some(observed) = self.view.observations.get(&*step.name) else { return false };
        if step.phase == ServicePhase::Updating && observed.is_starting() {
            return true;
        }

        let is_new = observed.progressed_at > step.started_at && observed.service.job.is_none();
        is_new && crashed_at < observed.progressed_at.after(WARM_UP)
    }

    fn record_failed_update(
        &self,
        step: &mut DeploymentStep,
        service: &Service,
        phase: ServicePhase,
    ) {
        let failed = self
            .state
            .tasks_of_service(service.id)
            .filter(|task| task.created_at >= step.started_at)
            .filter_map(|task| {
                if task.is_failing_check() { Some(Cow::Borrowed(&**task)) } else { last_end(task) }
            });

        step.phase = phase;
        step.message = service.update.iter().map(|update| &*update.message).collect();
        step.failed_task = failed
            .max_by_key(|task| {
                let is_cause =
                    service.update.iter().any(|update| update.failed_task == Some(task.id));
                (is_cause, task.updated_at)
            })
            .map(|task| task.id);
    }

    /// The timeout rests while a canary waits or a migration runs, and during the delays that an
    /// update policy asks for. A probation prolongs it once.
    pub(super) fn has_timed_out(&self) -> bool {
        let mut probation = Duration::ZERO;
        let mut since = self.deployment.progressed_at.max(self.time.leader_since);
        for step in self.deployment.steps.iter().filter(|step| is_open(step.phase)) {
            let Some(observed) = self.view.observations.get(&*step.name) else { continue };
            let service = observed.service;
            if service.canary.is_some() || observed.is_ready() && service.is_updating() {
                return false;
            }

            // A long migration may fail and be restarted. Its restart policy or a crash loop ends
            // the attempts.
            let failed_attempt =
                if service.job.is_some() { observed.last_failure.as_ref() } else { None };
            since = since.max(failed_attempt.map(|task| task.updated_at).unwrap_or_default());

            let spec = &service.current.spec;
            let delay = [&spec.update_config, &spec.rollback_config]
                .into_iter()
                .flatten()
                .map(|config| config.delay.unsigned_abs())
                .max();
            let monitored_until = observed.progressed_at.after(observed.monitor());
            since = since.max(monitored_until.after(Duration::from_nanos(delay.unwrap_or(0))));
            probation = probation.max(observed.probation);
        }

        self.view.running_migrations.is_empty()
            && self.time.now.since(since.after(probation)).as_secs()
                >= self.deployment.timeout_seconds
    }
}

/// A migration must not succeed unattended after its deployment has failed. A stopped task keeps
/// its slot, so no other task follows.
pub(super) fn stop_job_retries(observed: &Observation<'_>) -> Vec<Change> {
    if observed.service.job.is_none() {
        return Vec::new();
    }

    let retries = observed.unready.iter().filter(|task| !is_under_way(task));
    retries.map(|&task| plan_job_cancellation(task)).collect()
}

/// Without a restart delay, a task is desired to run from its creation. It can then be stopped
/// until its agent reports the start.
fn is_under_way(task: &Task) -> bool {
    may_execute(task)
        && (task.failures.is_empty()
            || task.has_restart_delay()
            || task.status.state >= TaskState::Starting)
}
