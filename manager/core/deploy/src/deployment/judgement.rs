//! Decides whether the step of a service has succeeded or failed, and whether the deployment has
//! stalled.

use super::{
    LeaderTime,
    waiting::{DeploymentView, has_failed, is_open},
};
use std::{borrow::Cow, sync::Arc, time::Duration};
use swarm_health::{Failure, Observation, is_under_way};
use swarm_planner::{
    changed_routers::awaits_backend, failure_policy::is_update_revocable,
    orchestrator::plan_job_cancellation,
};
use swarm_specs::predicates::{has_interruptible_start, is_created_by_update, last_end};
use swarm_state::{Change, DeploymentStep, Object, Rollout, Service, StackDeployment, State};
use swarm_types::{FailureAction, Timestamp, deploy::ServicePhase, readiness::read_ready_timeout};

/// Many programs exit until their database accepts connections. A crash loop counts only this long
/// after the last other service has started.
const WARM_UP: Duration = Duration::from_secs(30);

/// Whether a deployment acts on the service even if its spec is unchanged: its update is paused, or
/// its tasks have ended for good.
#[must_use]
pub fn needs_retry(state: &State, service: &Service) -> bool {
    let observed = Observation::of(state, service, Timestamp::default());
    service.is_paused() || !observed.exhausted.is_empty() || !observed.stopped.is_empty()
}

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
            self.record_failure(step, observed, "its tasks keep failing");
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

    /// `fallback` is the message for a service in which nothing has gone wrong.
    pub(super) fn record_failure(
        &self,
        step: &mut DeploymentStep,
        observed: &Observation<'_>,
        fallback: &str,
    ) {
        let trouble = self.view.find_trouble(self.state, observed, self.time.now);
        let task = trouble.as_ref().and_then(|trouble| trouble.task);

        step.phase = ServicePhase::Failed;
        step.message = trouble.map_or_else(|| fallback.to_owned(), |trouble| trouble.reason.text);
        step.failed_task = task.or(observed.last_failure.as_ref().map(|task| task.id));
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

            // A rollback stays one, so that its next failure does not return to the spec that it
            // has left.
            let mut resumed = Service { update: None, ..service.clone() };
            if service.is_rolled_back() {
                let message = "rollback of the stack";
                swarm_planner::commands::start_rollback(&mut resumed, message, self.time.now);
            }
            return vec![Change::update(Object::Service(Arc::new(resumed)))];
        }

        step.owns_update |= service.is_updating() && !observed.is_ready();
        // The updater may monitor a health check for longer, and its failure must still take the
        // stack or the service back.
        let policy = service.current.spec.update_config.as_ref();
        let may_roll_back = self.deployment.fallback.is_some()
            || policy.and_then(|policy| policy.failure_action) == Some(FailureAction::Rollback)
            || is_update_revocable(self.state, service);
        let awaits_updater = may_roll_back && step.owns_update && service.is_updating();

        // A later step may be what elects the primary, such as a job that initiates a replica set.
        let have_all_begun =
            self.deployment.steps.iter().all(|other| other.phase != ServicePhase::Waiting);
        let awaits_primary = observed.lacks_primary && have_all_begun;

        step.phase = if service.canary.is_some() {
            ServicePhase::Canary
        } else if !observed.is_ready() || !is_stable || awaits_updater || awaits_primary {
            ServicePhase::Updating
        } else if let Some(trouble) = observed.find_taken_port(self.state) {
            step.message = trouble.reason.text;
            ServicePhase::Failed
        } else if observed.find_closed_foreign_backend(self.state).is_some() {
            ServicePhase::Updating
        } else if step.owns_update {
            ServicePhase::Done
        } else {
            ServicePhase::Unchanged
        };
        Vec::new()
    }

    fn is_stable(&self, step: &DeploymentStep, observed: &Observation<'_>) -> bool {
        let reloads = step.owns_update && observed.reloads();

        let mut since = observed.running_since;
        if reloads {
            since = since.max(step.started_at);
        }
        if reloads || since > step.started_at {
            since = since.max(self.time.leader_since);
        }

        self.time.now >= since.after(observed.monitor())
            && !self.is_on_probation(observed)
            && observed.awaits_port_report_until(self.state, self.time.now).is_none()
    }

    /// Whether a slot has failed during the deployment, and has not run for long enough since.
    fn is_on_probation(&self, observed: &Observation<'_>) -> bool {
        self.time.now < observed.probation_end
    }

    /// During an update, its policy decides how many failures are too many.
    fn have_tasks_failed(&self, step: &DeploymentStep, observed: &Observation<'_>) -> bool {
        if observed.service.is_updating() {
            return false;
        }

        let now = self.time.now;
        let not_before = step.started_at.max(self.time.leader_since);
        let failed_at = match observed.find_failure(not_before, now) {
            None => return self.find_own_deadline(step, observed).is_some_and(|at| now >= at),
            Some(Failure::ReloadFailed | Failure::NotRestarted) => return true,
            Some(Failure::Unhealthy) => now,
            Some(Failure::Crashing(crashed_at)) => crashed_at,
        };

        let mut others = self.deployment.steps.iter().filter(|other| other.name != step.name);
        !others.any(|other| self.may_end_crash_loop(other, failed_at))
    }

    /// A service with the label of a timeout does not follow that of the deployment.
    fn find_own_deadline(
        &self,
        step: &DeploymentStep,
        observed: &Observation<'_>,
    ) -> Option<Timestamp> {
        let service = observed.service;
        if service.job.is_some() || read_ready_timeout(&service.current.spec.labels).is_none() {
            return None;
        }

        observed.find_start_deadline(step.started_at.max(self.time.leader_since))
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

    /// Returns the changes that end the updates whose new tasks are not ready at the timeout. The
    /// planner then rolls them back or pauses them, which fails their steps.
    pub(super) fn expire_updates(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        for observed in self.view.observations.values() {
            let Some(rollout) = &observed.service.rollout else { continue };
            if rollout.has_timed_out || !self.should_expire(observed) {
                continue;
            }

            let rollout = Some(Rollout { has_timed_out: true, ..rollout.clone() });
            let service = Service { rollout, ..observed.service.clone() };
            changes.push(Change::update(Object::Service(Arc::new(service))));
        }
        changes
    }

    /// A task that has yet to run ends its update only if that brings the former spec back. A pause
    /// would not, and the rollback of the stack needs no help.
    fn should_expire(&self, observed: &Observation<'_>) -> bool {
        let service = observed.service;
        let lacks_port = observed.unready.iter().any(|task| task.awaits_port());
        if lacks_port || awaits_backend(self.state, service) {
            return true;
        }

        if self.deployment.fallback.is_some() || !is_update_revocable(self.state, service) {
            return false;
        }

        observed
            .unready
            .iter()
            .any(|task| is_created_by_update(task, service) && has_interruptible_start(task))
    }

    /// The timeout rests while a canary waits or a migration runs, and during the delays that an
    /// update policy asks for. A probation prolongs it once.
    pub(super) fn has_timed_out(&self) -> bool {
        let mut probation = Duration::ZERO;
        let mut since = self.deployment.progressed_at.max(self.time.leader_since);
        for step in self.deployment.steps.iter().filter(|step| is_open(step.phase)) {
            let Some(observed) = self.view.observations.get(&*step.name) else { continue };
            let service = observed.service;
            let is_monitored = observed.is_ready()
                && service.is_updating()
                && !awaits_backend(self.state, service);
            if service.canary.is_some() || is_monitored {
                return false;
            }
            if self.find_own_deadline(step, observed).is_some_and(|at| self.time.now < at) {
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
