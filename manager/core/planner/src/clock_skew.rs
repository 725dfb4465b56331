//! Corrects stored timestamps that a leader with a fast clock wrote.
//!
//! The state holds delays as points in time. If a leader's clock was hours ahead, those points lie
//! in the future once the clock is corrected or another manager leads. A restart delay of five
//! seconds would then last hours. The planner therefore subtracts the skew from these timestamps
//! before it plans anything else.
//!
//! The timestamps of nodes and networks are not corrected. Their skew only postpones a cleanup.

use crate::{plan::CHANGES_PER_PASS_MAX, slots::ServiceView};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_specs::{defaults::SKEW_MAX, predicates::is_unplaced};
use swarm_state::{Change, Object, Rollout, Service, State, Task};
use swarm_types::{ServiceId, Timestamp};

/// Subtracts `skew` from future timestamps. Returns the changes for one pass, or none if no
/// timestamp needs correction.
///
/// The correction terminates: a corrected timestamp is no later than `now`, or than the start of an
/// uncorrected update.
pub(crate) fn correct_timestamps(
    state: &State,
    views: &BTreeMap<ServiceId, ServiceView>,
    now: Timestamp,
    skew: Duration,
) -> Vec<Change> {
    let is_ahead = |at: Timestamp| at.since(now) > SKEW_MAX;
    let correction = Correction { now, skew };

    // Updates go first. Their tasks must stay newer than their start, even if a new leader
    // continues with a smaller skew.
    let rollouts =
        state.services().filter_map(|service| Some((service, service.rollout.as_ref()?)));
    // The threshold is lower than for tasks, which may be a few nanoseconds newer than the start of
    // their update.
    let needs_correction =
        |rollout: &Rollout| is_ahead(rollout_written_at(rollout).after(Duration::from_secs(1)));
    let rollouts =
        rollouts.filter(|(_, rollout)| needs_correction(rollout)).take(CHANGES_PER_PASS_MAX);
    let mut changes: Vec<Change> =
        rollouts.map(|(service, rollout)| correction.correct_rollout(service, rollout)).collect();

    let slots =
        views.iter().flat_map(|(id, view)| view.slots().map(|(_, slot)| (*id, slot.tasks())));
    let slots_ahead =
        slots.filter(|(_, tasks)| tasks.iter().any(|task| is_ahead(task_written_at(task))));
    for (service, tasks) in slots_ahead {
        if changes.len() >= CHANGES_PER_PASS_MAX {
            break;
        }

        let rollout = state.service(service).and_then(|service| service.rollout.as_ref());
        let start = rollout.map(|r| UpdateStart {
            stored: r.started,
            corrected: if needs_correction(r) { correction.correct(r.started) } else { r.started },
        });
        correction.correct_slot(tasks, start, &mut changes);
    }

    changes
}

/// Returns the latest reading of a leader's clock in the task. Ignores deadlines and the agent's
/// clock.
///
/// `updated_at` does not suffice: the next leader may store a report before its planner has run.
pub(crate) fn task_written_at(task: &Task) -> Timestamp {
    let events = [task.running_since, task.latest_crash_time(), task.latest_health_time()];
    let failures = task.failures.iter().map(|failure| failure.at);
    let readings =
        events.into_iter().flatten().chain(failures).chain(task.restarts.iter().copied());

    readings.fold(task.created_at.max(task.updated_at), Timestamp::max)
}

pub(crate) fn rollout_written_at(rollout: &Rollout) -> Timestamp {
    rollout.started.max(rollout.last_slot_done)
}

/// The start of an update, before and after the correction.
#[derive(Debug, Clone, Copy)]
struct UpdateStart {
    stored: Timestamp,
    corrected: Timestamp,
}

#[derive(Debug, Clone, Copy)]
struct Correction {
    now: Timestamp,
    skew: Duration,
}

impl Correction {
    /// Returns the time that a correct clock would have written. Past times stay unchanged.
    fn correct(self, at: Timestamp) -> Timestamp {
        let skew = i64::try_from(self.skew.as_nanos()).unwrap_or(i64::MAX);
        if at > self.now { Timestamp::from_nanos(at.as_nanos().saturating_sub(skew)) } else { at }
    }

    fn correct_rollout(self, service: &Arc<Service>, rollout: &Rollout) -> Change {
        let rollout = Rollout {
            started: self.correct(rollout.started),
            last_slot_done: self.correct(rollout.last_slot_done),
            ..rollout.clone()
        };
        Change::update(Object::Service(Arc::new(Service {
            rollout: Some(rollout),
            ..(**service).clone()
        })))
    }

    /// Corrects a whole slot at once, so that its tasks keep their order and still belong to the
    /// running update.
    fn correct_slot(
        self,
        tasks: &[Arc<Task>],
        start: Option<UpdateStart>,
        changes: &mut Vec<Change>,
    ) {
        let mut older = Timestamp::default();
        for task in tasks {
            let earliest = match start {
                Some(start) if task.created_at >= start.stored => start.corrected,
                _ => Timestamp::default(),
            };
            let earliest = earliest.max(older.after(Duration::from_nanos(1)));
            let created_at = if task.created_at > self.now {
                self.correct(task.created_at).max(earliest)
            } else {
                task.created_at
            };
            older = created_at;

            if task_written_at(task) > self.now {
                changes.push(Change::update(Object::Task(Arc::new(
                    self.correct_task(task).with(|task| task.created_at = created_at),
                ))));
            }
        }
    }

    fn correct_task(self, task: &Task) -> Task {
        // The status of a placed task carries the agent's time.
        let timestamp = if is_unplaced(task) {
            self.correct(task.status.timestamp)
        } else {
            task.status.timestamp
        };

        let mut corrected = task.clone();
        corrected.status.timestamp = timestamp;
        corrected.updated_at = self.correct(task.updated_at);
        corrected.running_since = task.running_since.map(|at| self.correct(at));
        corrected.correct_deadlines(|at| self.correct(at));
        corrected.correct_crash_times(|at| self.correct(at));
        corrected.correct_health_times(|at| self.correct(at));
        for at in &mut corrected.restarts {
            *at = self.correct(*at);
        }
        for failure in &mut corrected.failures {
            failure.at = self.correct(failure.at);
        }
        corrected
    }
}
