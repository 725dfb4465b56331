//! Decides whether the step of a service has succeeded or failed, and whether the deployment has
//! stalled.

use super::{
    LeaderTime,
    observation::{Observation, may_execute},
    waiting::{DeploymentView, has_failed, is_open},
};
use std::{sync::Arc, time::Duration};
use swarm_planner::{ended_by_itself, has_failed_update};
use swarm_state::{Change, DeploymentStep, Object, Service, StackDeployment, State, Task};
use swarm_types::{RELOAD_LABEL, TaskState, Timestamp, deploy::ServicePhase};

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
        let Some(observed) =
            self.view.observations.get(&*step.name).filter(|_| !has_failed(step.phase))
        else {
            return Vec::new();
        };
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
            step.failed_task = observed.last_failure.map(|task| task.id);
            return stop_job_retries(observed);
        } else if is_open(step.phase)
            || !observed.is_ready()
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
            let resumed = step.owns_update.then(|| Service { update: None, ..service.clone() });
            return resumed
                .map(|service| Change::update(Object::Service(Arc::new(service))))
                .into_iter()
                .collect();
        }
        step.owns_update |= service.is_updating() && !observed.is_ready();
        // The updater may monitor a health check for longer, and its failure must still take the
        // stack back.
        let awaits_updater =
            self.deployment.fallback.is_some() && step.owns_update && service.is_updating();
        step.phase = match () {
            () if service.canary.is_some() => ServicePhase::Canary,
            () if !observed.is_ready() || !is_stable || awaits_updater => ServicePhase::Updating,
            () if step.owns_update => ServicePhase::Done,
            () => ServicePhase::Unchanged,
        };
        Vec::new()
    }

    fn is_stable(&self, step: &DeploymentStep, observed: &Observation<'_>) -> bool {
        // A reload changes tasks that have run for long.
        let reloads = step.owns_update
            && observed.service.current.spec.labels.contains_key(RELOAD_LABEL)
            && observed.desired > 0;
        let since = if reloads {
            observed.running_since.max(step.started_at)
        } else {
            observed.running_since
        };
        let since = if reloads || since > step.started_at {
            since.max(self.time.leader_since)
        } else {
            since
        };
        self.time.now >= since.after(observed.monitor())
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
        let may_cure = |other: &DeploymentStep, crashed_at: Timestamp| {
            self.view
                .observations
                .get(&*other.name)
                .filter(|_| other.name != step.name)
                .is_some_and(|tasks| {
                    let is_new =
                        tasks.progressed_at > other.started_at && tasks.service.job.is_none();
                    other.phase == ServicePhase::Updating && tasks.is_starting()
                        || is_new && crashed_at < tasks.progressed_at.after(WARM_UP)
                })
        };
        let is_hopeless =
            |crashed_at| !self.deployment.steps.iter().any(|other| may_cure(other, crashed_at));
        // The attempt of a job that is under way may still succeed.
        !(observed.service.job.is_some() && observed.unready.iter().any(|task| is_under_way(task)))
            && (!observed.exhausted.is_empty() || observed.crashed_at.is_some_and(is_hopeless))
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
            .filter(|task| ended_by_itself(task) && task.created_at >= step.started_at);
        step.phase = phase;
        step.message = service.update.iter().map(|update| &*update.message).collect();
        step.failed_task = failed
            .max_by_key(|task| {
                (service.update.iter().any(|it| has_failed_update(task, it)), task.updated_at)
            })
            .map(|task| task.id);
    }

    /// The timeout rests while a canary waits or a migration runs, and during the delays that an
    /// update policy asks for.
    pub(super) fn has_timed_out(&self) -> bool {
        let mut since = self.deployment.progressed_at.max(self.time.leader_since);
        for step in self.deployment.steps.iter().filter(|step| is_open(step.phase)) {
            let Some(observed) = self.view.observations.get(&*step.name) else { continue };
            let service = observed.service;
            if service.canary.is_some() || observed.is_ready() && service.is_updating() {
                return false;
            }
            // A long migration may fail and be restarted. Its restart policy or a crash loop ends
            // the attempts.
            let attempt_ended_at =
                observed.last_failure.filter(|_| service.job.is_some()).map(|task| task.updated_at);
            since = since.max(attempt_ended_at.unwrap_or_default());
            let spec = &service.current.spec;
            let delay = [&spec.update_config, &spec.rollback_config]
                .into_iter()
                .flatten()
                .map(|config| config.delay.unsigned_abs())
                .max();
            since = since.max(
                observed
                    .progressed_at
                    .after(observed.monitor())
                    .after(Duration::from_nanos(delay.unwrap_or(0))),
            );
        }
        self.view.running_migrations.is_empty()
            && self.time.now.since(since).as_secs() >= self.deployment.timeout_seconds
    }
}

/// A migration must not succeed unattended after its deployment has failed. A stopped task keeps
/// its slot, so no other task follows.
pub(super) fn stop_job_retries(observed: &Observation<'_>) -> Vec<Change> {
    let retries = observed
        .unready
        .iter()
        .filter(|task| observed.service.job.is_some() && !is_under_way(task));
    retries
        .map(|&task| {
            Change::update(Object::Task(Arc::new(Task {
                desired_state: TaskState::Shutdown,
                ..task.clone()
            })))
        })
        .collect()
}

/// Without a restart delay, a task is desired to run from its creation. It can then be stopped
/// until its agent reports the start.
fn is_under_way(task: &Task) -> bool {
    may_execute(task)
        && (task.failures.is_empty()
            || task.start_after.is_some()
            || task.status.state >= TaskState::Starting)
}
