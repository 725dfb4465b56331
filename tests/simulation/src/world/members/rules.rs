//! Checks the members at each change of the state. It asks none of the planner's rosters.
//!
//! 1. A planned stop of a healthy member leaves a healthy majority.
//! 2. The primary stops after the other members, and when they are healthy again.
//! 3. The managers stop no member for its failed check. `World::check_stop_was_desired` says the
//!    same of the agents.
//! 4. A slot keeps its address, unless its former task may still run. The engines check that no two
//!    containers run with one address.

use super::{MEMBER_VOLUME, MEMBERS, QUORUM};
use crate::world::{stops::is_stop_requested, whole_stack::tasks_of};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use swarm_specs::{is_up_to_date, predicates::is_on_node};
use swarm_state::{Attachment, State, Task};
use swarm_types::{Availability, NodeState, TaskState, members::MemberRole};

/// Other entries may commit between the snapshot of a pass and its batch. So a decision is wrong
/// only if it is wrong in each state of this many entries.
const ENTRIES_IN_FLIGHT_MAX: u64 = 8;

#[derive(Default)]
pub(in crate::world) struct MemberTrace {
    /// The oldest is first.
    recent: VecDeque<State>,
    /// Those of the last task that each slot has started.
    addresses: BTreeMap<u64, Vec<Attachment>>,
}

impl MemberTrace {
    pub(in crate::world) fn check(&mut self, before: &State, now: &State) -> Result<(), String> {
        if now.service_named(MEMBERS).is_none() {
            return Ok(());
        }

        let is_too_old = |state: &State| state.applied() + ENTRIES_IN_FLIGHT_MAX < before.applied();
        while self.recent.get(1).is_some_and(is_too_old) {
            self.recent.pop_front();
        }
        self.recent.push_back(now.clone());

        for task in tasks_of(now, MEMBERS) {
            let earlier = before.task(task.id);
            if task.status.state == TaskState::Orphaned {
                self.addresses.retain(|_, own| task.attachments != *own);
            } else if may_run(task) && earlier.is_none_or(|earlier| !may_run(earlier)) {
                self.check_start(task)?;
            } else if is_stopped(task) && earlier.is_some_and(|earlier| may_run(earlier)) {
                self.check_stop(now, task)?;
            }
        }
        Ok(())
    }

    fn check_start(&mut self, task: &Task) -> Result<(), String> {
        let Some(former) = self.addresses.insert(task.slot, task.attachments.to_vec()) else {
            return Ok(());
        };

        let is_held_on_lost_node = self.recent.iter().any(|state| {
            tasks_of(state, MEMBERS).any(|other| {
                let is_down = node_state(state, other) == Some(NodeState::Down);
                other.attachments == former && is_on_node(other) && is_down
            })
        });
        if task.attachments == former || is_held_on_lost_node {
            return Ok(());
        }

        let oldest = self.recent.front().into_iter().flat_map(|state| tasks_of(state, MEMBERS));
        let earlier = Vec::from_iter(oldest.filter(|other| other.slot == task.slot));
        Err(format!(
            "slot {} has lost its address {former:?}: {task:?}, after {earlier:?}",
            task.slot
        ))
    }

    fn check_stop(&self, now: &State, task: &Task) -> Result<(), String> {
        let objections = self.recent.iter().map(|view| find_objection(view, now, task));

        match objections.collect::<Option<BTreeSet<_>>>() {
            Some(objections) => Err(format!("member {} stops, but {objections:?}", task.id)),
            None => Ok(()),
        }
    }
}

fn may_run(task: &Task) -> bool {
    is_on_node(task) && task.desired_state == TaskState::Running
}

fn is_stopped(task: &Task) -> bool {
    task.desired_state > TaskState::Running
}

/// Returns why a planner that has read `view` must not have stopped the task. `now` has all stops of
/// its batch.
fn find_objection(view: &State, now: &State, stopped: &Task) -> Option<String> {
    let task = view.task(stopped.id)?;
    let mut moves = view.volumes().active_moves();
    let is_restored =
        moves.any(|moving| moving.restore.is_some() && moving.volumes.contains(MEMBER_VOLUME));
    if is_restored || !task.status.is_up() || node_state(view, task)? == NodeState::Down {
        return None;
    }

    if task.is_unready() {
        let is_requested = is_stop_requested(view, task);
        return if is_requested { None } else { Some("it has only failed its check".to_owned()) };
    }

    let others = Vec::from_iter(tasks_of(view, MEMBERS).filter(|other| {
        let stays = now.task(other.id).is_none_or(|later| !is_stopped(later));
        may_run(other) && stays && node_state(view, other) == Some(NodeState::Ready)
    }));
    let healthy = others.iter().filter(|other| other.is_available()).count();
    if healthy < QUORUM {
        return Some(format!("that leaves {healthy} healthy members"));
    }

    let mut claimants = tasks_of(view, MEMBERS).filter(|other| other.claims_primary());
    let is_primary = task.status.claimed_role == Some(MemberRole::Primary)
        && claimants.all(|other| other.id == task.id);
    let due = others.iter().find(|other| is_due(view, other))?;
    if is_primary { Some(format!("it is the primary, and {} is due", due.id)) } else { None }
}

/// Whether an update or a drain has yet to stop the task.
fn is_due(state: &State, task: &Task) -> bool {
    let Some(node) = task.node_id.and_then(|id| state.node(id)) else { return false };
    let is_drained =
        node.api.spec.availability == Availability::Drain && !node.api.spec.is_rebooting();
    let is_updating = state.service_named(MEMBERS).is_some_and(|service| service.is_rolling());

    is_drained || is_updating && !is_up_to_date(state, task)
}

fn node_state(state: &State, task: &Task) -> Option<NodeState> {
    Some(state.node(task.node_id?)?.api.status.state)
}
