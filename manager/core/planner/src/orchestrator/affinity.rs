//! Finds the tasks whose node breaks a rule about another service. A replica then moves, and a
//! global service stops its task.
//!
//! Invariant: the scheduler gives no successor a node that it must leave again, and only one of two
//! rivals leaves. Moves therefore end.

use super::{replacement::stop_cause::StopCause, service_pass::ServicePass};
use crate::{
    accounting::affinities::{Affinities, AffinityRules, Rival},
    scheduler::affinity::has_staying_task,
    slots::SlotKey,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_specs::predicates::{is_desired, is_live, is_on_node};
use swarm_state::{Node, Service, State, Task};
use swarm_types::{NodeId, ServiceId, TaskState, Timestamp};

/// After a failure, a partner must run this long before its followers move. They would otherwise
/// follow each restart of a crash loop.
const RECOVERY_PERIOD: Duration = Duration::from_secs(60);

/// The nodes of a service, of its partners and of its rivals. A task that awaits its restart keeps
/// its node.
pub(crate) struct OccupiedNodes(BTreeMap<ServiceId, BTreeSet<NodeId>>);

impl OccupiedNodes {
    fn of(state: &State, service: ServiceId, rules: &AffinityRules) -> Self {
        let awaits_restart = |task: &Task| {
            is_desired(task) && task.status.state.is_terminal() && task.job_iteration.is_none()
        };
        let nodes = |id| {
            state
                .tasks_of_service(id)
                .filter(|task| is_on_node(task) || awaits_restart(task))
                .filter_map(|task| task.node_id)
        };

        let services = rules.with.keys().chain(rules.never_with.keys()).chain([&service]);
        Self(services.map(|id| (*id, nodes(*id).collect())).collect())
    }

    fn contains(&self, service: ServiceId, node: NodeId) -> bool {
        self.0[&service].contains(&node)
    }

    /// Whether a global service or job has a task on the node.
    fn admits(&self, service: &Service, rules: &AffinityRules, node: &Node) -> bool {
        let is_present = |id: &ServiceId| self.contains(*id, node.id());

        // A job's task finishes on the node that it has.
        if service.job.is_some() && is_present(&service.id) {
            return true;
        }

        let has_partners = rules.with.iter().all(|(id, partner)| {
            if partner.is_mutual && partner.is_global {
                partner.template.fits(node)
            } else {
                is_present(id)
            }
        });

        let excludes = |(id, rival): (&ServiceId, &Rival)| match rival {
            Rival { is_displaced: true, .. } => false,
            Rival { stays: true, .. } => {
                is_present(id) || rival.is_global && rival.template.fits(node)
            }
            Rival { stays: false, .. } => is_present(id) && !is_present(&service.id),
        };

        has_partners && rules.missing.is_empty() && !rules.never_with.iter().any(excludes)
    }
}

/// Returns the nodes on which a global service or job has no task because of other services.
#[must_use]
pub fn nodes_excluded_by_affinity(state: &State, service: &Service) -> BTreeSet<NodeId> {
    let affinities = Affinities::of(state);
    let Some(rules) = affinities.rules(service.id) else { return BTreeSet::new() };

    let occupied = OccupiedNodes::of(state, service.id, rules);
    state
        .nodes()
        .filter(|node| !occupied.admits(service, rules, node))
        .map(|node| node.id())
        .collect()
}

fn rules_and_nodes<'p>(
    pass: &'p ServicePass<'_, '_>,
) -> Option<(&'p AffinityRules, &'p OccupiedNodes)> {
    let rules = pass.planning.loads.affinities.rules(pass.id)?;
    let occupied =
        pass.occupied_nodes.get_or_init(|| OccupiedNodes::of(pass.planning.state, pass.id, rules));
    Some((rules, occupied))
}

pub(super) fn admits_global_task(pass: &ServicePass<'_, '_>, node: &Node) -> bool {
    rules_and_nodes(pass)
        .is_none_or(|(rules, occupied)| occupied.admits(&pass.service(), rules, node))
}

/// Returns the services because of which a replica must leave the node. A partner without any task
/// is no reason to move.
pub(super) fn conflicting_services(pass: &ServicePass<'_, '_>, node: NodeId) -> Vec<ServiceId> {
    let Some((rules, occupied)) = rules_and_nodes(pass) else { return Vec::new() };

    let absent = rules
        .with
        .iter()
        .filter(|(id, _)| !occupied.contains(**id, node) && !occupied.0[*id].is_empty());
    // A global partner in a cycle comes to this node by itself.
    let partners =
        absent.filter(|(_, partner)| !(partner.is_mutual && partner.is_global)).map(|(id, _)| *id);

    let affinities = &pass.planning.loads.affinities;
    let rivals = rules.never_with.iter().filter(|(id, rival)| {
        rival.stays && occupied.contains(**id, node) || affinities.has_claimed(**id, node)
    });

    partners.chain(rivals.map(|(id, _)| *id)).collect()
}

/// Returns the slots whose replica must leave its node, each with the earliest time for that.
pub(super) fn misplaced_slots(pass: &ServicePass<'_, '_>) -> BTreeMap<SlotKey, Timestamp> {
    let loads = &*pass.planning.loads;
    let state = pass.planning.state;
    let Some(rules) = loads.affinities.rules(pass.id) else { return BTreeMap::new() };

    // Of two mutual partners, the second sees that the first has begun to move, and stays.
    let partners = rules.with.keys().filter(|id| has_staying_task(**id, loads));
    let stable: BTreeMap<_, _> =
        partners.filter_map(|id| Some((*id, stable_since(state, *id)?))).collect();

    let due = |node| {
        let holds_node = |id| {
            loads.of_service_on(id, node).staying > 0 || loads.affinities.has_claimed(id, node)
        };
        let due_for = |id: ServiceId| match stable.get(&id) {
            Some(since) => Some(*since),
            None if holds_node(id) => Some(Timestamp::default()),
            None => None,
        };
        conflicting_services(pass, node).into_iter().filter_map(due_for).min()
    };

    let tasks =
        state.tasks_of_service(pass.id).filter(|task| is_live(task) && !task.is_being_replaced());
    tasks.filter_map(|task| Some((SlotKey::of(task), due(task.node_id?)?))).collect()
}

/// Returns `None` while no task of the service runs.
fn stable_since(state: &State, service: ServiceId) -> Option<Timestamp> {
    let running =
        state.tasks_of_service(service).filter(|task| is_live(task) && !task.is_being_replaced());
    running
        .filter_map(|task| {
            task.up_since()
                .map(|at| if task.failures.is_empty() { at } else { at.after(RECOVERY_PERIOD) })
        })
        .min()
}

/// Whether the task must not start yet, because a global service may still have to leave its node.
pub(super) fn awaits_displaced_task(pass: &ServicePass<'_, '_>, task: &Task) -> bool {
    let loads = &*pass.planning.loads;
    let mut rivals =
        loads.affinities.rules(pass.id).into_iter().flat_map(|rules| &rules.never_with);
    let node = if is_on_node(task) { task.node_id } else { None };

    rivals.any(|(id, rival)| {
        rival.is_displaced && node.is_none_or(|node| loads.of_service_on(*id, node).all > 0)
    })
}

/// Replaces the pending tasks that are older than such a rule and would start at once. A desired
/// state cannot go back to `ready`.
pub(super) fn hold_pending_tasks(pass: &mut ServicePass<'_, '_>) {
    if pass.planning.loads.affinities.rules(pass.id).is_none() {
        return;
    }

    for (key, task) in pass.planning.unplaced(pass.id) {
        if task.desired_state > TaskState::Ready
            && awaits_displaced_task(pass, &task)
            && !pass.is_full()
        {
            pass.remove(key, &task, StopCause::NoContainer);
            pass.create(key, |new| {
                *new = (*task).clone().with(|task| {
                    task.id = new.id;
                    task.version = new.version;
                    task.attachments = Default::default();
                })
            });
        }
    }
}
