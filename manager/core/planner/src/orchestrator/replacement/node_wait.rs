//! Keeps a successor pending while the only replica of a service that restarts in place waits for
//! its node.
//!
//! For example, Grafana has its dashboards in its container on n1, which reboots. Its successor
//! gets no node for five minutes, and says so. The services that Grafana must run with, or with
//! which it shares a volume, wait too. They would otherwise pull it away after its return.

use crate::{
    accounting::affinities::Affinities,
    planning_pass::PlanningPass,
    predicates::{is_on_node, is_stop_final, is_unplaced},
    service_status::replicas,
    specs::spec_diff::has_current_spec,
    volumes::{binding::Binding, mounts::slot_data},
};
use std::{collections::BTreeMap, time::Duration};
use swarm_state::{Node, Service, State, Task};
use swarm_types::{
    Extensions, NodeId, TaskId, TaskState,
    access::stack_of,
    restart::{RESTART_LABEL, RestartMode},
    schedule::format_duration,
    status_text::NO_NODE,
};

/// Within this time after a restore, the leader has declared the nodes of the former site down.
const RESTORE_PERIOD: Duration = Duration::from_secs(5 * 60);

/// Runs before the scheduler, and tells it which successors get no node yet.
pub(crate) fn hold_successors(planning: &mut PlanningPass<'_>) {
    let state = planning.state;
    let mut waits_by_node = BTreeMap::new();

    for (service, key) in planning.absent_replicas.clone() {
        let tasks = planning.tasks(service, key);
        let Some(absent) = tasks.iter().find(|task| task.is_absent()) else { continue };
        let Some(node) = planning.node(absent.node_id) else { continue };

        let waits = waits_by_node
            .entry(node.id())
            .or_insert_with(|| find_node_waits(state, &planning.loads.affinities, node.id()));
        let Some(wait) = waits.get(&absent.id).copied() else { continue };
        let until = node.state_since.after(wait);
        if until <= planning.now || is_of_former_site(state, absent, node) {
            continue;
        }

        planning.dirty_set.mark_at(until, service, Some(key));
        for successor in tasks.iter().filter(|task| is_unplaced(task)) {
            // Sticky data holds the successor without a limit, and has advice of its own.
            let binding = planning.volumes.binding(successor, planning.templates);
            if !matches!(binding, Binding::Node { node: home, .. } if home == node.id()) {
                planning.held_successors.insert(successor.id, explain_wait(node, wait));
            }
        }
    }
}

/// Returns how long each task of the node waits for it. A primary stands for its sidecars.
fn find_node_waits(
    state: &State,
    affinities: &Affinities,
    node: NodeId,
) -> BTreeMap<TaskId, Duration> {
    let tasks = Vec::from_iter(state.tasks_of_node(node).filter(|task| {
        let is_replica = task.slot > 0 && task.job_iteration.is_none() && task.primary().is_none();
        is_replica && is_on_node(task) && !is_stop_final(task)
    }));
    let mut unvisited =
        Vec::from_iter(tasks.iter().filter_map(|task| Some((*task, own_wait(state, task)?))));

    let mut waits: BTreeMap<TaskId, Duration> = BTreeMap::new();
    while let Some((task, wait)) = unvisited.pop() {
        if waits.get(&task.id).is_some_and(|known| *known >= wait) {
            continue;
        }

        waits.insert(task.id, wait);
        let bound = tasks.iter().filter(|other| is_bound_to(state, affinities, other, task));
        unvisited.extend(bound.map(|other| (*other, wait)));
    }

    waits
}

pub(crate) fn restarts_in_place(service: &Service) -> bool {
    let labels = &service.current.spec.labels;
    labels.contains_key(RESTART_LABEL)
        && Extensions::parse(labels).0.restart.mode == RestartMode::InPlace
}

/// Returns the longest wait that the labels of the task's service and of its sidecars ask for.
fn own_wait(state: &State, task: &Task) -> Option<Duration> {
    let service = state.service(task.service_id?)?;
    // A container that has not started has no files.
    if replicas(service) != 1 || task.is_canary() || task.status.state < TaskState::Starting {
        return None;
    }

    let group = state.sidecars_of(&service.current.spec).chain([service]);
    let wait = group
        .filter(|member| restarts_in_place(member))
        .map(|member| Extensions::parse(&member.current.spec.labels).0.restart.node_wait)
        .max()?;

    if awaits_update(state, service, task) || wait.is_zero() { None } else { Some(wait) }
}

/// Whether an update replaces the container in any case.
pub(super) fn awaits_update(state: &State, service: &Service, task: &Task) -> bool {
    !service.is_paused() && service.canary.is_none() && !has_current_spec(state, task)
}

/// Whether `task` belongs on the node of `waiting`. No stack delays the failover of another one.
pub(super) fn is_bound_to(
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
pub(super) fn is_of_former_site(state: &State, task: &Task, node: &Node) -> bool {
    let restored_at = state.cluster().and_then(|cluster| cluster.restored_at);
    restored_at
        .is_some_and(|at| task.created_at <= at && node.state_since <= at.after(RESTORE_PERIOD))
}

fn explain_wait(node: &Node, wait: Duration) -> String {
    format!(
        "{NO_NODE} (waiting up to {} for node {}, which is down and keeps a container that \
         restarts in place; drain the node to end the wait)",
        format_duration(wait),
        node.api.description.hostname
    )
}
