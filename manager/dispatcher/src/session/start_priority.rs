//! Chooses the tasks that a busy node starts first: one replica of each service, and all tasks with
//! data.

use swarm_data::volumes::group_claims;
use swarm_protocol::StartPriority;
use swarm_specs::{predicates::is_desired, service_status::replicas};
use swarm_state::{State, Task};
use swarm_types::{TaskState, claims::DataClaim};

/// A larger service starts one of this many slots first. That needs no search through its tasks.
const REPLICAS_PER_FIRST_MAX: u64 = 16;

pub(super) fn choose_start_priority(state: &State, task: &Task) -> StartPriority {
    if task.status.state >= TaskState::Running || !is_further_replica(state, task) {
        StartPriority::First
    } else {
        StartPriority::Later
    }
}

fn is_further_replica(state: &State, task: &Task) -> bool {
    // A primary waits for its sidecars.
    if task.primary.is_some() {
        return false;
    }

    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return false };
    if service.current.spec.mode.replicated.is_none() {
        return false;
    }
    if group_claims(state, service).any(DataClaim::has_home) {
        return false;
    }

    if replicas(service) > REPLICAS_PER_FIRST_MAX {
        return task.slot % REPLICAS_PER_FIRST_MAX != 1;
    }

    let mut slots = Vec::from_iter(
        state.tasks_of_service(service.id).filter(|task| is_desired(task)).map(|task| task.slot),
    );
    slots.sort_unstable();

    // The scheduler often puts the first slots of all services on one node, so the choice depends
    // on the service.
    let seed: usize = service.id.as_str().bytes().map(usize::from).sum();
    seed.checked_rem(slots.len()).is_some_and(|index| slots[index] != task.slot)
}
