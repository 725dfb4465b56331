//! Decides when a task may go to a node whose disk is full.
//!
//! For example, the disk of n1 is full. A new replica of `web` goes to n2. The global service that
//! prunes images still gets its task on n1, and so does a crashed `db` whose volume is there.
//!
//! **A full disk is the last resort, and keeps no slot empty.** Only a task that would replace a
//! running one waits for space, because its start may fail after the other has stopped.

use super::filters::PlacementRequest;
use crate::{planning_pass::PlanningPass, slots::SlotKey};
use swarm_specs::predicates::is_live;
use swarm_state::{State, Task};

impl PlacementRequest<'_> {
    /// Returns the request for a task that has found no node with space, or `None` if no disk is
    /// full.
    pub(super) fn last_resort(&self, state: &State) -> Option<Self> {
        if !state.nodes().any(|node| node.api.description.engine.disk_full) {
            return None;
        }
        Some(self.accepting_full_disk())
    }

    /// Calls `choose` with this request, and after a failure with the last resort.
    pub(super) fn try_with_fallback<T, E>(
        &self,
        last_resort: Option<&Self>,
        mut choose: impl FnMut(&Self) -> Result<T, E>,
    ) -> Result<T, E> {
        match (choose(self), last_resort) {
            (Err(_), Some(last_resort)) => choose(last_resort),
            (result, _) => result,
        }
    }

    pub(super) fn accepting_full_disk(&self) -> Self {
        let mut request = self.clone();
        request.accepts_full_disk = true;
        request
    }
}

/// Whether a pending task may take the last resort.
pub(super) fn is_slot_down(pass: &PlanningPass<'_>, task: &Task) -> bool {
    let Some(service) = task.service_id else { return true };
    !pass.tasks(service, SlotKey::of(task)).iter().any(|other| keeps_slot_up(other))
}

fn keeps_slot_up(task: &Task) -> bool {
    is_live(task) && task.status.is_up()
}

/// Returns the request with which a preview places the tasks of a service, except for the `kept`
/// ones. It takes the last resort unless a running task would be replaced.
pub(super) fn adapt_to_preview<'a>(
    request: PlacementRequest<'a>,
    state: &State,
    kept: &[&Task],
) -> PlacementRequest<'a> {
    let Some(last_resort) = request.last_resort(state) else { return request };

    let running = state.tasks_of_service(request.service).filter(|task| keeps_slot_up(task));
    let staying = kept.iter().filter(|task| keeps_slot_up(task));
    if running.count() > staying.count() { request } else { last_resort }
}
