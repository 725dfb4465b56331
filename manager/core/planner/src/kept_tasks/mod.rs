//! Says which tasks are worth a wait for their node. The wait for a node that is down
//! (`orchestrator/replacement/node_wait.rs`) and the drain of a reboot share these rules.

pub(crate) mod reboot;

use crate::accounting::affinities::Affinities;
use std::time::Duration;
use swarm_data::volumes::mounts::slot_data;
use swarm_specs::{service_status::replicas, spec_diff::has_current_spec};
use swarm_state::{Node, Service, State, Task};
use swarm_types::access::stack_of;

/// Within this time after a restore, the leader has declared the nodes of the former site down.
const RESTORE_PERIOD: Duration = Duration::from_secs(5 * 60);

/// Whether an update replaces the container in any case.
pub(crate) fn awaits_update(state: &State, service: &Service, task: &Task) -> bool {
    service.is_rolling() && !has_current_spec(state, task)
}

/// Whether `task` belongs on the node of `waiting`. No stack delays the failover of another one.
pub(crate) fn is_bound_to(
    state: &State,
    affinities: &Affinities,
    task: &Task,
    waiting: &Task,
) -> bool {
    let service_of = |task: &Task| state.service(task.service_id?);
    let (Some(service), Some(waiting_service)) = (service_of(task), service_of(waiting)) else {
        return false;
    };
    if stack_of(&service.current.spec.labels) != stack_of(&waiting_service.current.spec.labels) {
        return false;
    }

    if let Some(rules) = affinities.rules(waiting_service.id) {
        // The follower of a service with several replicas can join another one.
        let must_follow = rules.followers.contains(&service.id) && replicas(waiting_service) == 1;
        if must_follow || rules.with.contains_key(&service.id) {
            return true;
        }
    }

    let data = slot_data(state, waiting.spec, waiting.slot);
    !data.is_empty() && !data.is_disjoint(&slot_data(state, task.spec, task.slot))
}

/// Whether the node has been down since the cluster was restored from a backup with this task.
pub(crate) fn is_of_former_site(state: &State, task: &Task, node: &Node) -> bool {
    let restored_at = state.cluster().and_then(|cluster| cluster.restored_at);
    restored_at
        .is_some_and(|at| task.created_at <= at && node.state_since <= at.after(RESTORE_PERIOD))
}
