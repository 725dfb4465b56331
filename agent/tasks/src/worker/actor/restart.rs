//! Performs the steps of a restart in place, and measures the times that `worker/restart.rs` needs.

use super::{Actor, LoopState, StepError, now};
use crate::{
    executor::{ExitStatus, Phase, StopOrigin},
    worker::{
        restart::{RestartInput, RestartStep},
        step::Observation,
    },
};
use std::time::Duration;
use swarm_types::{
    Timestamp,
    restart::{RestartPermit, RestartRules},
};
use tokio::time::Instant;

/// As in dockerd, the delay doubles from the minimum to the maximum, and a stable run resets it.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
const STABLE_RUN: Duration = Duration::from_secs(10);
/// After a boot, a disk, a network or the primary of a sidecar may be late. A start that is refused
/// for longer fails the task, so that the leader can try a new container.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(60);

/// Stays in memory, so no confirmation outlasts the agent's process.
#[derive(Default)]
pub(super) struct RestartTimers {
    backoff: Duration,
    restarted_at: Option<Instant>,
    /// `None` while the container runs.
    outage: Option<Outage>,
}

struct Outage {
    finished_at: Timestamp,
    noticed_at: Instant,
    /// The time between the exit and `noticed_at`. It counts towards the delay.
    noticed_after: Duration,
    requested_at: Option<Instant>,
    first_refused_at: Option<Instant>,
}

impl RestartTimers {
    pub(super) fn observe(&mut self, observed: &Observation) {
        match observed.container().map(|container| &container.phase) {
            Some(Phase::Exited(exit)) => self.observe_exit(exit.finished_at),
            Some(Phase::Created | Phase::Running(_)) => self.outage = None,
            None => {}
        }
    }

    fn observe_exit(&mut self, finished_at: Timestamp) {
        if self.outage.as_ref().is_some_and(|outage| outage.finished_at == finished_at) {
            return;
        }

        let was_stable = self.restarted_at.is_none_or(|at| at.elapsed() >= STABLE_RUN);
        self.backoff = if was_stable { BACKOFF_MIN } else { (self.backoff * 2).min(BACKOFF_MAX) };

        let noticed_after =
            if finished_at.is_zero() { Duration::ZERO } else { now().since(finished_at) };
        self.outage = Some(Outage {
            finished_at,
            noticed_at: Instant::now(),
            noticed_after,
            requested_at: None,
            first_refused_at: None,
        });
    }

    pub(super) fn input<'a>(
        &self,
        permit: &'a RestartPermit,
        rules: RestartRules,
        has_manager: bool,
    ) -> RestartInput<'a> {
        let outage = self.outage.as_ref();
        let since_exit = outage.map(|outage| outage.noticed_after + outage.noticed_at.elapsed());

        RestartInput {
            permit,
            rules,
            has_manager,
            now: now(),
            since_exit: since_exit.unwrap_or_default(),
            backoff: self.backoff,
            since_request: outage.and_then(|outage| outage.requested_at).map(|at| at.elapsed()),
            must_rejoin: false,
        }
    }
}

impl Actor {
    /// Completes an inspection. The engine's evidence of a reboot consists of times, so a host that
    /// boots with an earlier clock would take it for a crash.
    pub(super) async fn compare_boots(&mut self) {
        let boot_id = self.context.executor.boot_id();
        // The journal of the standby knows whether a job completed before the reboot.
        let is_job = self.template.as_ref().is_some_and(|(task, _)| task.is_job);
        if is_job || boot_id == self.record.boot_id {
            return;
        }

        let Observation::Present(container) = &mut self.observed else { return };
        match &mut container.phase {
            Phase::Exited(exit) if self.record.boot_id.is_some() => {
                exit.stopped_by = Some(StopOrigin::Engine);
            }
            // Another client has started the container, or the record has no boot yet.
            Phase::Running(_) => {
                self.record.boot_id = boot_id;
                self.report_record().await;
            }
            Phase::Exited(_) | Phase::Created => {}
        }
    }

    pub(super) async fn advance_restart(&mut self, step: RestartStep, progress: &mut LoopState) {
        let exit = self.observed.exit().expect("only an exited container restarts").clone();
        let outage = progress.restart.outage.as_mut().expect("the timers have seen the exit");

        match step {
            RestartStep::RequestConfirmation => {
                outage.requested_at = Some(Instant::now());
                self.record.mark_exited(now());
                self.report_record().await;
            }
            RestartStep::Begin(end) => {
                tracing::info!(
                    task = %self.id,
                    name = %self.record.name,
                    exit_code = exit.exit_code,
                    "the container of a task restarts in place"
                );
                self.record.begin_restart(&exit, end, now());
                self.report_record().await;
            }
            RestartStep::Wait(time) => self.wait_to_retry(time).await,
            RestartStep::Start => {
                let was_refused = outage.first_refused_at.is_some();
                let started = self.start_again(&exit, was_refused).await;
                let started = started.map_err(|error| tolerate_refusal(error, outage));

                if started.is_ok() {
                    self.record.mark_restarted();
                    progress.restart.outage = None;
                    progress.restart.restarted_at = Some(Instant::now());
                    progress.first_stop_at = None;
                }
                self.handle_result(started, progress).await;
            }
        }
    }

    async fn start_again(&mut self, exit: &ExitStatus, was_refused: bool) -> Result<(), StepError> {
        let id = self.record.container.clone().expect("the inspection has recorded the container");
        let config = self.container_config()?;

        // A crash leaves the host as it was, unless a restricted task has redirected a bind.
        if exit.stopped_by.is_some() || was_refused || config.restriction.is_some() {
            // The check of the host would create a lost bind source empty.
            self.require_volumes().await?;
            self.context.executor.check_host(&config).await.map_err(StepError::classify)?;
        }

        self.context.executor.ensure_task_socket(&config).map_err(StepError::classify)?;
        self.start(id).await
    }
}

fn tolerate_refusal(error: StepError, outage: &mut Outage) -> StepError {
    let StepError::Final { error: refusal, .. } = &error else { return error };

    let first_refused_at = outage.first_refused_at.get_or_insert_with(Instant::now);
    if first_refused_at.elapsed() >= REFUSAL_TIME_MAX {
        return error;
    }

    StepError::Delayed(refusal.clone())
}
