//! Decides which connections the tasks of a service with `swarm.primary` get.
//!
//! For example, `db.2` reports its promotion. The entry changes only `db.2`, and takes `db.1` out
//! of service too. Both rows reach a node together, so its tables never have two primaries.

use std::collections::{BTreeMap, BTreeSet};
use swarm_protocol::MemberStanding;
use swarm_state::{
    Event, Key, Object, Service, State, Task, find_claimants, find_unconfirmed_primary,
    has_primary, is_primary,
};
use swarm_types::{NodeState, ServiceId, TaskId};

/// Whether the name, the VIPs, the published ports and the routes of its service lead to the task.
pub(super) fn is_backend(state: &State, task: &Task) -> bool {
    match judge_standing(state, task) {
        Some(MemberStanding::Unconfirmed) => {
            let service = task.service_id.and_then(|id| state.service(id));
            let last = service.and_then(|service| find_unconfirmed_primary(state, service));
            last.is_some_and(|last| last.id == task.id)
        }
        Some(standing) => standing == MemberStanding::Primary,
        None => state.gets_connections(task),
    }
}

/// Returns `None` if the task's service has no probe.
pub(super) fn judge_standing(state: &State, task: &Task) -> Option<MemberStanding> {
    let service = state.service(task.service_id?).filter(|service| has_probe(service))?;
    if is_primary(state, task) {
        return Some(MemberStanding::Primary);
    }

    Some(match (task.claims_primary(), state.gets_connections(task)) {
        (true, _) if !has_primary(state, service) => MemberStanding::Unconfirmed,
        (true, true) => MemberStanding::Outranked,
        (false, true) => MemberStanding::Replica,
        (_, false) => MemberStanding::Unavailable,
    })
}

/// Returns the tasks whose standing a claim, a node or the label may have changed. `state` is the
/// state after the events.
pub(super) fn switched_members<'a>(state: &'a State, events: &[Event]) -> Vec<&'a Task> {
    let mut changed = BTreeMap::<ServiceId, BTreeSet<TaskId>>::new();
    for task in events.iter().flat_map(|event| affected_members(state, event)) {
        if let Some(service) = task.service_id {
            changed.entry(service).or_default().insert(task.id);
        }
    }

    let mut switched = Vec::new();
    for (id, mut tasks) in changed {
        let claimants = state.service(id).map(|service| find_claimants(state, service));
        let claimants = Vec::from_iter(claimants.into_iter().flatten().map(|task| task.id));

        // Of the unchanged claims only the best can have won or lost.
        let best_unchanged = claimants.iter().copied().find(|task| !tasks.contains(task));
        tasks.extend(best_unchanged);

        // Without such a claim the service may have gained or lost its primary, which concerns the
        // claims on nodes that are down.
        if best_unchanged.is_none() {
            let claiming = state.tasks_of_service(id).filter(|task| task.claims_primary());
            tasks.extend(claiming.map(|task| task.id));
        }
        switched.extend(tasks.into_iter().filter_map(|task| state.task(task)).map(|task| &**task));
    }
    switched
}

fn affected_members<'a>(state: &'a State, event: &'a Event) -> Vec<&'a Task> {
    let differs_in = |fact: fn(&Object) -> bool| {
        event.old.as_ref().is_some_and(fact) != event.new.as_ref().is_some_and(fact)
    };

    match event.key {
        Key::Task(_) => {
            let versions = event.old.iter().chain(&event.new).filter_map(Object::as_task);
            versions.map(|task| &**task).filter(|task| task.claims_primary()).collect()
        }
        Key::Node(id) if differs_in(is_present_node) => {
            let tasks = state.tasks_of_node(id).map(|task| &**task);
            tasks.filter(|task| task.claims_primary()).collect()
        }
        Key::Service(id) if differs_in(is_probed_service) => {
            state.tasks_of_service(id).map(|task| &**task).collect()
        }
        _ => Vec::new(),
    }
}

fn is_present_node(object: &Object) -> bool {
    object.as_node().is_some_and(|node| node.api.status.state != NodeState::Down)
}

fn is_probed_service(object: &Object) -> bool {
    object.as_service().is_some_and(|service| has_probe(service))
}

fn has_probe(service: &Service) -> bool {
    service.primary_probe().is_some()
}
