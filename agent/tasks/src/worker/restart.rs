//! Decides whether the exit of a container ends its task, or the container starts again. Performs
//! no I/O.
//!
//! For example, `web` has no label and crashes. The agent reports the exit without ending the task.
//! If a manager confirms that report, the task fails and the leader replaces it. Otherwise the
//! agent starts the container again.
//!
//! | Exit | `swarm.restart=in-place` | No label |
//! |---|---|---|
//! | a crash | restarts | ends if a manager confirms, and otherwise restarts |
//! | a crash of a task that needs a manager | restarts once a manager confirms | ends |
//! | a stop of the engine or the host, or by hand | restarts once a manager confirms | ends |
//!
//! A manager *confirms* by returning the report's timestamp in the task's permit. An open session
//! proves nothing, because its manager may lag, lack a quorum, or be cut off.
//!
//! Invariant: the agent decides before it reports an end, so it revives no task that has ended.

use super::{
    record::{TaskRecord, Transition},
    step::{Action, StepInput, TaskGoal},
};
use crate::executor::{ExitStatus, StopOrigin};
use std::time::Duration;
use swarm_types::{
    Timestamp,
    restart::{RestartMode, RestartPermit, RestartRules, RunEnd},
};

/// A node without a manager waits this long for a confirmation, because its session may be about to
/// open, for example after a restart of the engine.
const CONFIRMATION_WAIT_MIN: Duration = Duration::from_secs(3);
/// A manager without a quorum closes its sessions. An open one therefore means a slow or electing
/// cluster, unless it stays silent for this long.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(20);
/// The leader may have given up the node since an older request.
const CONFIRMATION_AGE_MAX: Duration = Duration::from_secs(3);
/// The managers may drop a report, for example after the host's clock was set back.
const REQUEST_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub(crate) struct RestartInput<'a> {
    pub permit: &'a RestartPermit,
    pub rules: RestartRules,
    /// The node has a session, or had one a few seconds ago.
    pub(crate) has_manager: bool,
    pub now: Timestamp,
    pub(crate) since_exit: Duration,
    /// The delay that the engine would give a container with `--restart always`.
    pub backoff: Duration,
    /// `None` until this process has requested a confirmation of this exit.
    pub(crate) since_request: Option<Duration>,
    /// The task is a sidecar, and its primary has a new network namespace.
    pub(crate) must_rejoin: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RestartStep {
    /// Reports the exit with a new timestamp.
    RequestConfirmation,
    /// Counts the restart. It has the end that the task is spared, unless a sidecar only follows
    /// its primary.
    Begin(Option<Transition>),
    /// Waits for a change, but no longer than this.
    Wait(Duration),
    Start,
}

/// Each duration is the age of the request.
enum Confirmation {
    NotRequested,
    Pending(Duration),
    Received(Duration),
}

/// `end` is what the exit does to a task that is not restarted.
pub(super) fn plan_restart(
    record: &TaskRecord,
    exit: &ExitStatus,
    end: Transition,
    input: &StepInput<'_>,
) -> Action {
    let (TaskGoal::Running, Some(restart)) = (input.goal, &input.restart) else {
        return Action::Transition(end);
    };
    let RestartInput { permit, rules, .. } = restart;
    let has_begun = record.counted_exit == Some(exit.finished_at);

    // The primary has passed the checks below for its whole group.
    if restart.must_rejoin {
        return if has_begun { start(input) } else { Action::Restart(RestartStep::Begin(None)) };
    }

    let cause = record.cause_of(end.state, Some(exit));
    let run_end = match RunEnd::of(end.state, Some(&cause)) {
        // Many programs exit with 0 on their stop signal. If that ended the task, the
        // `docker start` of a backup tool would bring a new container, without the files.
        RunEnd::Completed if cause.client_stopped && permit.mode == RestartMode::InPlace => {
            RunEnd::Failed
        }
        run_end => run_end,
    };
    let own_restarts = record.status.restarts.as_deref();
    let used = rules.count_attempts(&permit.inherited_attempts, own_restarts, restart.now);
    if !has_begun && !rules.allows(run_end, used) {
        return Action::Transition(end);
    }

    let stopped_by = match exit.stopped_by {
        None if has_begun && record.was_stopped_by_client => Some(StopOrigin::Client),
        observed => observed,
    };
    let (delay, needs_manager) = match stopped_by {
        Some(StopOrigin::Engine) => (Duration::ZERO, true),
        // The client may be about to start or to remove the container. The agent itself is the
        // client that stops an unhealthy one.
        Some(StopOrigin::Client) if !record.unhealthy => (rules.delay, true),
        _ => (rules.named_delay().unwrap_or(restart.backoff), permit.needs_manager),
    };
    let remaining_delay = delay.saturating_sub(restart.since_exit);
    let confirmation = find_confirmation(record, restart);

    if permit.mode == RestartMode::Replace {
        match confirmation {
            _ if needs_manager => return Action::Transition(end),
            Confirmation::Received(_) => return Action::Transition(end),
            Confirmation::NotRequested => return Action::Restart(RestartStep::RequestConfirmation),
            Confirmation::Pending(age) => {
                let wait =
                    if restart.has_manager { CONFIRMATION_WAIT_MAX } else { CONFIRMATION_WAIT_MIN };
                let remaining = wait.saturating_sub(age).max(remaining_delay);
                if !remaining.is_zero() {
                    return Action::Restart(RestartStep::Wait(remaining));
                }
            }
        }
    }

    if !has_begun {
        return Action::Restart(RestartStep::Begin(Some(end)));
    }
    if !remaining_delay.is_zero() {
        return Action::Restart(RestartStep::Wait(remaining_delay));
    }

    // The request follows all other waits, so that the confirmation is recent at the start.
    match confirmation {
        _ if !needs_manager => start(input),
        _ if input.start_blocked => Action::Wait,
        Confirmation::Received(age) if age <= CONFIRMATION_AGE_MAX => start(input),
        Confirmation::Pending(age) if age < REQUEST_INTERVAL => {
            Action::Restart(RestartStep::Wait(REQUEST_INTERVAL - age))
        }
        _ => Action::Restart(RestartStep::RequestConfirmation),
    }
}

fn start(input: &StepInput<'_>) -> Action {
    if input.start_blocked { Action::Wait } else { Action::Restart(RestartStep::Start) }
}

fn find_confirmation(record: &TaskRecord, restart: &RestartInput<'_>) -> Confirmation {
    let is_confirmed = restart.permit.confirmed_exit == Some(record.status.timestamp);
    match restart.since_request {
        None => Confirmation::NotRequested,
        // The state of the managers has replaced the status that carried the request.
        Some(_) if !record.status.has_exited() => Confirmation::NotRequested,
        Some(age) if is_confirmed => Confirmation::Received(age),
        Some(age) => Confirmation::Pending(age),
    }
}
