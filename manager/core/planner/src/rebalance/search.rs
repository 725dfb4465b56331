//! Searches for the moves of a rebalance, on a copy of the loads.
//!
//! A step takes a replica off its node and ranks the nodes as the scheduler does. The replica moves
//! only to a node that passes the filters and ranks strictly better than its own. Each step thus
//! lowers a sum of squared counts and raises none of a higher priority, so the search ends, and a
//! search on its result finds nothing.

use super::{RebalancePlan, exclusions::exclusion_reason};
use crate::{
    accounting::{affinities::Affinities, loads::Loads},
    plan::CHANGES_PER_PASS_MAX,
    scheduler::filters::{FilterFailures, PlacementRequest},
};
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_specs::{
    predicates::{is_live, is_on_node, is_ready},
    template::Templates,
};
use swarm_state::{RebalanceMove, Service, State, Task};
use swarm_types::{NodeId, TaskId, causes::Filter, placement::SkippedService, sidecar::is_sidecar};

/// The moves fit into one batch.
const STEPS_MAX: usize = CHANGES_PER_PASS_MAX;
/// Bounds the search to a few seconds.
const RANKED_NODES_MAX: usize = 50_000_000;

/// Takes time in proportion to the services times the nodes.
#[must_use]
pub fn plan_rebalance(state: &State) -> RebalancePlan {
    let templates = Templates::of(state);
    let mut search = Search::new(state, &templates);
    let mut plan = RebalancePlan::default();

    let mut services = Vec::new();
    for service in state.services().filter(|service| !is_sidecar(&service.current.spec.labels)) {
        match exclusion_reason(state, service, &search.loads.affinities) {
            Some(reason) => plan
                .skipped
                .push(SkippedService { service: service.current.spec.name.clone(), reason }),
            None => services.extend(MovableService::of(state, service, &templates)),
        }
    }

    // A step may free the resources that an earlier one lacked.
    let mut steps_before = None;
    while steps_before.replace(search.steps) != Some(search.steps) {
        services.iter_mut().for_each(|service| search.spread_service(service));
        search.level_nodes(&mut services);
    }

    for service in services {
        let moves = service.net_moves(state.applied());
        if moves.is_empty()
            && let Some(reason) = service.obstacle
        {
            let service = service.request.template.spec.service_name.clone();
            plan.skipped.push(SkippedService { service, reason });
        }
        plan.moves.extend(moves);
    }

    plan.skipped.sort();
    RebalancePlan { is_truncated: search.is_exhausted(), ..plan }
}

/// A node's values of the labels in the spread preferences.
type Branch<'a> = SmallVec<&'a str, 2>;
/// The tasks of a service in each enclosing branch and then on the node, and all tasks on the node.
/// Lower is better.
type NodeRank = (SmallVec<u32, 3>, u32);

struct Replica {
    origin: NodeId,
    /// The task and then its sidecars, as the loads count them.
    tasks: Vec<Arc<Task>>,
}

struct MovableService<'a> {
    state: &'a State,
    request: PlacementRequest<'a>,
    /// Has no empty list.
    replicas: BTreeMap<NodeId, Vec<Replica>>,
    /// Why the nodes with a better rank take no replica.
    obstacle: Option<String>,
}

impl<'a> MovableService<'a> {
    fn of(state: &'a State, service: &'a Service, templates: &'a Templates) -> Option<Self> {
        let placed =
            |id| state.tasks_of_service(id).filter(|task| is_live(task) && is_on_node(task));

        let mut sidecars: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for task in state.sidecars_of(&service.current.spec).flat_map(|sidecar| placed(sidecar.id))
        {
            sidecars.entry(task.primary()).or_default().push(as_counted(task));
        }

        let mut replicas: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for task in placed(service.id) {
            // A paused node keeps its tasks.
            let Some(origin) =
                task.node_id.filter(|id| state.node(*id).is_some_and(|node| is_ready(node)))
            else {
                continue;
            };
            let tasks = std::iter::once(Arc::clone(task))
                .chain(sidecars.remove(&Some(task.id)).unwrap_or_default())
                .collect();
            replicas.entry(origin).or_default().push(Replica { origin, tasks });
        }
        replicas
            .values_mut()
            .for_each(|replicas| replicas.sort_by_key(|replica| replica.tasks[0].slot));

        let request =
            PlacementRequest::of(state, service.id, templates.get(service.current.template)?);
        Some(Self { state, request, replicas, obstacle: None })
    }

    fn branch(&self, node: NodeId) -> Branch<'a> {
        self.request
            .template
            .spread
            .iter()
            .map(|key| self.state.node(node).map_or("", |node| key.value(node)))
            .collect()
    }

    fn ranking(&self, loads: &Loads) -> impl Fn(NodeId) -> NodeRank {
        let service = self.request.service;
        let mut counts: BTreeMap<Vec<&str>, u32> = BTreeMap::new();
        for (node, tasks) in loads.of_service(service) {
            let branch = self.branch(node);
            (1..=branch.len()).for_each(|depth| {
                *counts.entry(branch[..depth].to_vec()).or_default() += tasks.staying
            });
        }

        move |node| {
            let branch = self.branch(node);
            let in_branches = (1..=branch.len())
                .map(|depth| counts.get(&branch[..depth]).copied().unwrap_or_default());
            (
                in_branches.chain([loads.of_service_on(service, node).staying]).collect(),
                task_count(loads, node),
            )
        }
    }

    /// Replicas are interchangeable, so no node both loses and gains one, and no replica moves
    /// twice.
    fn net_moves(&self, planned_at: u64) -> Vec<(TaskId, RebalanceMove)> {
        let replicas = self
            .replicas
            .iter()
            .flat_map(|(node, replicas)| replicas.iter().map(move |replica| (replica, *node)));
        let (mut leaving, mut targets): (Vec<_>, Vec<NodeId>) =
            replicas.filter(|(replica, node)| replica.origin != *node).unzip();

        leaving.retain(|replica| {
            let Some(index) = targets.iter().position(|node| *node == replica.origin) else {
                return true;
            };
            // Another replica would take its place, so it stays.
            targets.remove(index);
            false
        });

        leaving
            .iter()
            .zip(targets)
            .map(|(replica, to)| {
                (replica.tasks[0].id, RebalanceMove { planned_at, from: replica.origin, to })
            })
            .collect()
    }
}

/// Sidecars and jobs hold resources but count in no rank: a sidecar is a part of its replica, and a
/// job ends.
fn as_counted(task: &Arc<Task>) -> Arc<Task> {
    let is_ranked = task.primary().is_none() && task.job_iteration.is_none();
    if is_ranked { Arc::clone(task) } else { Arc::new(Task::clone(task).with(Task::give_up_slot)) }
}

fn task_count(loads: &Loads, node: NodeId) -> u32 {
    loads.node(node).map_or(0, |load| load.staying)
}

struct Search<'a> {
    state: &'a State,
    templates: &'a Templates,
    loads: Loads,
    steps: usize,
    ranked_nodes: usize,
}

impl<'a> Search<'a> {
    fn new(state: &'a State, templates: &'a Templates) -> Self {
        let mut loads = Loads::default();
        loads.affinities = Affinities::of(state);
        state.nodes().for_each(|node| loads.set_node(node.id(), Some(Arc::clone(node))));
        state
            .tasks()
            .filter(|task| is_live(task))
            .for_each(|task| loads.replace(None, Some(&as_counted(task)), templates));

        Self { state, templates, loads, steps: 0, ranked_nodes: 0 }
    }

    fn is_exhausted(&self) -> bool {
        self.steps >= STEPS_MAX || self.ranked_nodes >= RANKED_NODES_MAX
    }

    /// Evens out the replicas of one service. If the worst node of a branch has no better one, no
    /// node of that branch has.
    fn spread_service(&mut self, service: &mut MovableService<'_>) {
        service.obstacle = None;
        let mut even_branches = BTreeSet::new();
        while !self.is_exhausted() {
            let worst = {
                let rank = service.ranking(&self.loads);
                service
                    .replicas
                    .keys()
                    .copied()
                    .filter(|node| !even_branches.contains(&service.branch(*node)))
                    .max_by_key(|node| rank(*node))
            };
            let Some(source) = worst else { return };

            if !self.try_step(service, source, |target, source| target.0 < source.0) {
                even_branches.insert(service.branch(source));
            }
        }
    }

    /// Evens out the tasks of all services, from the fullest node down.
    fn level_nodes(&mut self, services: &mut [MovableService<'_>]) {
        let mut candidates: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (index, service) in services.iter().enumerate() {
            service
                .replicas
                .keys()
                .for_each(|node| candidates.entry(*node).or_default().push(index));
        }

        // A step that failed for a fuller node with the same counts of the service fails again.
        let mut failed = BTreeSet::new();
        while let Some((&source, indexes)) =
            candidates.iter_mut().max_by_key(|(node, _)| task_count(&self.loads, **node))
        {
            let has_moved = std::iter::from_fn(|| indexes.pop()).any(|index| {
                let service = &mut services[index];
                let attempt = (
                    index,
                    service.branch(source),
                    self.loads.of_service_on(service.request.service, source).staying,
                );
                let has_moved = !failed.contains(&attempt)
                    && !self.is_exhausted()
                    && self.try_step(service, source, NodeRank::lt);
                if !has_moved {
                    failed.insert(attempt);
                }
                has_moved
            });
            if !has_moved {
                candidates.remove(&source);
            }
        }
    }

    /// Moves a replica from `source` to the best node that fits, if `is_better` holds for their
    /// ranks without that replica.
    fn try_step(
        &mut self,
        service: &mut MovableService<'_>,
        source: NodeId,
        is_better: fn(&NodeRank, &NodeRank) -> bool,
    ) -> bool {
        let Some(mut replica) = service.replicas.get_mut(&source).and_then(Vec::pop) else {
            return false;
        };
        replica.tasks.iter().for_each(|task| self.loads.replace(Some(task), None, self.templates));

        self.ranked_nodes += self.state.node_count() * (1 + service.request.template.spread.len());
        let mut better: Vec<_> = {
            let rank = service.ranking(&self.loads);
            let own = rank(source);
            self.loads
                .nodes()
                .map(|(node, _)| (rank(node), node))
                .filter(|(rank, _)| is_better(rank, &own))
                .collect()
        };
        better.sort_unstable();

        let mut failures = FilterFailures::default();
        let target = better.into_iter().find_map(|(_, node)| {
            match service.request.check(node, &self.loads) {
                Ok(generic) => Some((node, generic)),
                Err(Filter::Ready) => None,
                Err(filter) => {
                    failures.record(filter);
                    None
                }
            }
        });

        let node = target.as_ref().map_or(source, |(node, _)| *node);
        if let Some((_, generic)) = target {
            self.steps += 1;
            replica.tasks.iter_mut().for_each(|task| Arc::make_mut(task).node_id = Some(node));
            Arc::make_mut(&mut replica.tasks[0]).generic_resources = generic.into();
        } else if failures != FilterFailures::default() {
            service.obstacle = Some(failures.explain_for(service.request.service, &self.loads));
        }

        replica.tasks.iter().for_each(|task| self.loads.replace(None, Some(task), self.templates));
        service.replicas.entry(node).or_default().push(replica);
        service.replicas.retain(|_, replicas| !replicas.is_empty());
        node != source
    }
}
