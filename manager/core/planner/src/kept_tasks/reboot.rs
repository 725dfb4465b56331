//! Exempts the tasks that restart in place from the drain of `swarm host reboot`.
//!
//! For example, Grafana has its dashboards in its only container, on n1. It serves until the host
//! shuts down, is absent for as long as n1 is down, and then starts again. A database that it must
//! run with stops as in any drain, but its successor waits for n1. It would otherwise pull Grafana
//! away after the reboot.

use super::{awaits_update, is_bound_to, is_of_former_site};
use crate::accounting::affinities::Affinities;
use std::collections::{BTreeMap, BTreeSet};
use swarm_data::volumes::records::VolumeRecords;
use swarm_specs::{
    predicates::{
        group_restarts_in_place, is_node_gone, is_on_node, is_replica, is_stop_final, is_unplaced,
    },
    service_status::replicas,
    template::Templates,
};
use swarm_state::{Node, Service, State, Task};
use swarm_types::{NodeId, RestartCondition, ServiceId, TaskId, TaskState, hooks::read_stop_hooks};

#[derive(Debug, Default)]
pub(crate) struct RebootExemptions {
    /// A primary stands for its sidecars.
    kept_tasks: BTreeSet<TaskId>,
    /// The replicas that get no successor before their node is back.
    pub(crate) waiting_slots: BTreeMap<(ServiceId, u64), NodeId>,
}

impl RebootExemptions {
    pub(crate) fn of(
        state: &State,
        templates: &Templates,
        affinities: &Affinities,
        rebooting: &BTreeSet<NodeId>,
    ) -> Self {
        let mut exemptions = Self::default();
        for node in rebooting.iter().filter_map(|id| state.node(*id)) {
            let tasks = state.tasks_of_node(node.id()).map(|task| &**task);
            let kept =
                Vec::from_iter(tasks.filter(|task| should_keep(state, templates, task, node)));

            exemptions.kept_tasks.extend(kept.iter().map(|task| task.id));
            for slot in find_waiting_slots(state, affinities, node, kept) {
                exemptions.waiting_slots.insert(slot, node.id());
            }
        }
        exemptions
    }

    pub(crate) fn keeps(&self, task: &Task) -> bool {
        self.kept_tasks.contains(&task.id)
    }

    pub(crate) fn delays_successor(&self, task: &Task) -> bool {
        replica_slot(task).is_some_and(|slot| self.waiting_slots.contains_key(&slot))
    }
}

fn should_keep(state: &State, templates: &Templates, task: &Task, node: &Node) -> bool {
    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return false };
    let Some(template) = templates.get(task.spec) else { return false };

    let can_restart = group_restarts_in_place(state, service)
        && service.job.is_none()
        && template.restart.condition != RestartCondition::None;
    let has_files = is_on_node(task) && task.status.state >= TaskState::Starting;
    if !can_restart || !has_files || task.primary().is_some() || task.is_canary() {
        return false;
    }
    if is_stop_final(task) || task.is_being_replaced() || awaits_update(state, service, task) {
        return false;
    }

    // A backup may date from the middle of a reboot, which then never ends.
    let is_lost = is_node_gone(state, node.id()) && is_of_former_site(state, task, node);
    if is_lost || node.causes.has_left {
        return false;
    }

    // The shutdown of a host runs no hook, so only the drain lets a primary hand over.
    if hands_over_before_stop(service) {
        return false;
    }

    let spec = &service.current.spec;
    if spec.mode.is_global() || replicas(service) == 1 {
        return true;
    }

    // One of several replicas moves, unless its successor could only wait for this node.
    let awaits_data = VolumeRecords::new(state).may_await_data(service, task);
    awaits_data || state.nodes().all(|other| other.id() == node.id() || !template.fits(other))
}

/// Does not ask for the role of a task, because that may change until its host shuts down.
fn hands_over_before_stop(service: &Service) -> bool {
    let spec = &service.current.spec;
    let has_siblings = spec.mode.is_global() || replicas(service) > 1;

    has_siblings && service.primary_probe().is_some() && read_stop_hooks(&spec.labels).is_some()
}

/// Returns the slots of the `kept` replicas, and those of the node that belong beside them.
fn find_waiting_slots<'a>(
    state: &'a State,
    affinities: &Affinities,
    node: &Node,
    kept: Vec<&'a Task>,
) -> BTreeSet<(ServiceId, u64)> {
    let mut waiting = BTreeSet::new();
    if kept.is_empty() {
        return waiting;
    }

    // The successor stands for a task that the drain has stopped.
    let successors = node.drained_slots.iter().filter_map(|(service, slot)| {
        state.tasks_of_service(*service).find(|task| task.slot == *slot && is_unplaced(task))
    });
    let remaining = state.tasks_of_node(node.id()).filter(|task| !is_stop_final(task));
    let neighbours = Vec::from_iter(remaining.chain(successors).map(|task| &**task));

    let mut unvisited = kept;
    while let Some(task) = unvisited.pop() {
        if let Some(slot) = replica_slot(task)
            && waiting.insert(slot)
        {
            let others = neighbours.iter().copied();
            unvisited.extend(others.filter(|other| is_bound_to(state, affinities, other, task)));
        }
    }
    waiting
}

fn replica_slot(task: &Task) -> Option<(ServiceId, u64)> {
    if is_replica(task) { Some((task.service_id?, task.slot)) } else { None }
}
