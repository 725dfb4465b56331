//! Corrects stored timestamps that a leader with a fast clock wrote.
//!
//! The state holds delays as points in time. If a leader's clock was hours ahead, those points lie in the future once the clock is
//! corrected or another manager leads. A restart delay of five seconds would then last hours. The planner therefore subtracts the skew from
//! these timestamps before it plans anything else.
//!
//! The timestamps of nodes and networks are not corrected. Their skew only postpones a cleanup.

use crate::{
    plan::CHANGES_PER_PASS_MAX,
    slots::{ServiceView, is_unplaced},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_state::{Change, NodeFailure, Object, Rollout, Service, StartBehind, State, Task};
use swarm_types::{ServiceId, TaskStatus, Timestamp};

/// A skew up to this value is not corrected. It extends each running delay by at most the same time.
pub(crate) const LEAD_TOLERATED: Duration = Duration::from_secs(60);

/// Subtracts `skew` from future timestamps. Returns the changes for one pass, or none if no timestamp needs correction.
///
/// The correction terminates: a corrected timestamp is no later than `now`, or than the start of an uncorrected update.
pub(crate) fn set_back(state: &State, views: &BTreeMap<ServiceId, ServiceView>, now: Timestamp, lead: Duration) -> Vec<Change> {
    let is_ahead = |at: Timestamp| at.since(now) > LEAD_TOLERATED;
    let clock = Clock { now, lead };
    // Updates go first. Their tasks must stay newer than their start, even if a new leader continues with a smaller skew.
    let rollouts = state.services().filter_map(|service| Some((service, service.rollout.as_ref()?)));
    // The threshold is lower than for tasks, which may be a few nanoseconds newer than the start of their update.
    let is_set = |rollout: &Rollout| is_ahead(noted_at(rollout).after(Duration::from_secs(1)));
    let rollouts = rollouts.filter(|(_, rollout)| is_set(rollout)).take(CHANGES_PER_PASS_MAX);
    let mut changes: Vec<Change> = rollouts.map(|(service, rollout)| clock.set_rollout(service, rollout)).collect();
    let slots = views.iter().flat_map(|(id, view)| view.slots().map(|(_, slot)| (*id, slot.tasks())));
    for (service, tasks) in slots.filter(|(_, tasks)| tasks.iter().any(|task| is_ahead(written_at(task)))) {
        if changes.len() >= CHANGES_PER_PASS_MAX {
            break;
        }
        let rollout = state.service(service).and_then(|service| service.rollout.as_ref());
        let began = rollout.map(|r| Began { was: r.started, is: if is_set(r) { clock.set(r.started) } else { r.started } });
        clock.set_slot(tasks, began, &mut changes);
    }
    changes
}

/// Returns the latest reading of a leader's clock in the task. Ignores deadlines and the agent's clock.
pub(crate) fn written_at(task: &Task) -> Timestamp {
    task.created_at.max(task.updated_at).max(task.running_since.unwrap_or_default())
}

pub(crate) fn noted_at(rollout: &Rollout) -> Timestamp {
    rollout.started.max(rollout.last_slot_done)
}

/// The start of an update, before and after the correction.
#[derive(Debug, Clone, Copy)]
struct Began {
    was: Timestamp,
    is: Timestamp,
}

#[derive(Debug, Clone, Copy)]
struct Clock {
    now: Timestamp,
    lead: Duration,
}

impl Clock {
    /// Returns the time that a correct clock would have written. Past times stay unchanged.
    fn set(self, at: Timestamp) -> Timestamp {
        let lead = i64::try_from(self.lead.as_nanos()).unwrap_or(i64::MAX);
        if at > self.now { Timestamp::from_nanos(at.as_nanos().saturating_sub(lead)) } else { at }
    }

    fn set_rollout(self, service: &Arc<Service>, rollout: &Rollout) -> Change {
        let rollout = Rollout { started: self.set(rollout.started), last_slot_done: self.set(rollout.last_slot_done), ..rollout.clone() };
        Change::update(Object::Service(Arc::new(Service { rollout: Some(rollout), ..(**service).clone() })))
    }

    /// Corrects a whole slot at once, so that its tasks keep their order and still belong to the running update.
    fn set_slot(self, tasks: &[Arc<Task>], began: Option<Began>, changes: &mut Vec<Change>) {
        let mut older = Timestamp::default();
        for task in tasks {
            let earliest = began.filter(|began| task.created_at >= began.was).map_or(Timestamp::default(), |began| began.is);
            let earliest = earliest.max(older.after(Duration::from_nanos(1)));
            let created_at = if task.created_at > self.now { self.set(task.created_at).max(earliest) } else { task.created_at };
            older = created_at;
            if written_at(task) > self.now {
                changes.push(Change::update(Object::Task(Arc::new(Task { created_at, ..self.set_task(task) }))));
            }
        }
    }

    fn set_task(self, task: &Task) -> Task {
        // The status of a placed task carries the agent's time.
        let timestamp = if is_unplaced(task) { self.set(task.status.timestamp) } else { task.status.timestamp };
        Task {
            updated_at: self.set(task.updated_at),
            running_since: task.running_since.map(|at| self.set(at)),
            start_after: task.start_after.map(|at| self.set(at)),
            start_behind: task.start_behind.map(|behind| StartBehind { until: self.set(behind.until), ..behind }),
            moving_until: task.moving_until.map(|at| self.set(at)),
            restarts: task.restarts.iter().map(|at| self.set(*at)).collect(),
            failures: task.failures.iter().map(|failure| NodeFailure { at: self.set(failure.at), ..*failure }).collect(),
            status: TaskStatus { timestamp, ..task.status.clone() },
            ..task.clone()
        }
    }
}
