//! Delays the step of a service until the receiver of its ingress port or its route works.
//!
//! For example, a file moves port 8080 from `web` to `api`. The step of `web` would close the port,
//! so it follows that of `api`. If `api` depends on `web`, neither would begin. The running `web`
//! then satisfies the dependency, unless the file also changes its program. In that case `web` goes
//! first.

use super::{successors::Successors, takeover::takes_over, waiting::has_begun};
use crate::{
    history::{is_deployed, revision_of},
    order::{DependencyGraph, is_job},
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_health::Observation;
use swarm_planner::allocator::moved_entry_points::{
    EntryPointMove, list_port_moves, list_route_moves,
};
use swarm_state::{RevisionService, Service, Stack, StackRevision, State};
use swarm_types::{
    ServiceSpec, Timestamp,
    deploy::{DependencyCondition, ServicePhase},
    is_request_label,
    sidecar::primary_name,
};

/// The services that keep a port or a route for now.
pub(super) struct Givers<'a> {
    target: &'a StackRevision,
    /// The moves whose giver serves, and waits for its receiver.
    delayed: Vec<EntryPointMove<'a>>,
    /// Those of `delayed` whose receiver depends on the giver, and still goes first.
    reversed: Vec<EntryPointMove<'a>>,
}

impl<'a> Givers<'a> {
    pub(super) fn new(
        state: &'a State,
        stack: &'a Stack,
        graph: &DependencyGraph<'a>,
        successors: &Successors<'a>,
    ) -> Self {
        let target: &StackRevision = revision_of(state, stack.deployment.target);

        let mut moves = list_port_moves(state, stack);
        moves.extend(list_route_moves(state, stack));
        moves.retain(|moved| is_pending(state, stack, *moved));

        let needs = Needs { state, target, graph, successors, moves: &moves };
        let mut delayed = Vec::new();
        let mut reversed = Vec::new();
        for &moved in &moves {
            if !needs.may_need(vec![moved.receiver], moved.giver) {
                delayed.push(moved);
            } else if needs.can_reverse_dependency(moved) {
                delayed.push(moved);
                reversed.push(moved);
            }
        }
        Self { target, delayed, reversed }
    }

    /// Returns the prerequisites of a step. A receiver that goes before its giver waits for the
    /// prerequisites of that giver instead.
    pub(super) fn list_prerequisites(
        &self,
        name: &str,
        graph: &DependencyGraph<'a>,
    ) -> Vec<(&'a str, DependencyCondition)> {
        let mut prerequisites = Vec::new();
        for (other, condition) in graph.prerequisites(name) {
            let is_reversed = self
                .reversed
                .iter()
                .any(|moved| moved.receiver == name && moved.giver.current.spec.name == other);
            if is_reversed {
                prerequisites.extend(graph.prerequisites(other));
            } else {
                prerequisites.push((other, condition));
            }
        }
        prerequisites
    }

    /// Returns `None` if the service keeps nothing for another one. A sidecar waits with its primary.
    pub(super) fn describe_wait(&self, name: &str) -> Option<String> {
        let primary = primary_name(&self.target.service(name)?.spec.labels);
        let moved = self.delayed.iter().find(|moved| {
            let giver = moved.giver.current.spec.name.as_str();
            giver == name || primary.as_deref() == Some(giver)
        })?;

        Some(format!("waits for {} to be ready for its port or route", moved.receiver))
    }

    pub(super) fn awaits_receiver(&self, name: &str) -> bool {
        self.delayed.iter().any(|moved| moved.receiver == name)
    }
}

/// Whether the giver serves with its former spec, and the step of the receiver has yet to succeed.
fn is_pending(state: &State, stack: &Stack, moved: EntryPointMove<'_>) -> bool {
    let steps = &stack.deployment.steps;
    let giver = &moved.giver.current.spec.name;

    // The repair of a broken giver waits for no other service.
    let serves = if stack.deployment.is_rollback {
        is_settled(state, moved.giver)
    } else {
        state.tasks_of_service(moved.giver.id).any(|task| task.is_running())
    };
    let is_unwritten = steps.iter().any(|step| step.name == *giver && !has_begun(step));
    let is_receiver_unready = steps.iter().any(|step| {
        step.name == moved.receiver
            && !matches!(step.phase, ServicePhase::Done | ServicePhase::Unchanged)
    });

    serves && is_unwritten && is_receiver_unready
}

/// Whether the service serves, and no update of it runs or has failed.
fn is_settled(state: &State, service: &Service) -> bool {
    let is_changing = service.is_updating() || service.is_paused() || service.canary.is_some();
    !is_changing && state.tasks_of_service(service.id).any(|task| task.is_available())
}

/// Whether the step that writes `kept` changes only the ports and the routes of the service.
fn keeps_program(state: &State, live: &ServiceSpec, kept: &RevisionService) -> bool {
    let is_routing = |name: &str| is_request_label(name) || name.starts_with("traefik.");

    let mut unmoved = kept.clone();
    let spec = Arc::make_mut(&mut unmoved.spec);
    spec.endpoint_spec.clone_from(&live.endpoint_spec);
    spec.labels.retain(|name, _| !is_routing(name));
    for (name, value) in &live.labels {
        if is_routing(name) {
            spec.labels.insert(name.clone(), value.clone());
        }
    }

    is_deployed(state, &unmoved)
}

/// The steps that a service may need before it is ready.
struct Needs<'a, 'b> {
    state: &'a State,
    target: &'a StackRevision,
    graph: &'b DependencyGraph<'a>,
    successors: &'b Successors<'a>,
    moves: &'b [EntryPointMove<'a>],
}

impl<'a> Needs<'a, '_> {
    /// Whether one of the `unvisited` services may need the step of the giver, also through others.
    fn may_need(&self, mut unvisited: Vec<&'a str>, giver: &Service) -> bool {
        let mut visited = BTreeSet::new();
        while let Some(name) = unvisited.pop() {
            if name == giver.current.spec.name {
                return true;
            }
            if visited.insert(name) {
                unvisited.extend(self.graph.prerequisites(name).map(|(other, _)| other));
                unvisited.extend(self.list_undeclared(name));
            }
        }
        false
    }

    /// Whether the receiver needs the giver only for its own `depends_on`, which the running tasks
    /// of the giver satisfy.
    fn can_reverse_dependency(&self, moved: EntryPointMove<'a>) -> bool {
        let EntryPointMove { giver, receiver } = moved;
        let live = &*giver.current.spec;
        let Some(kept) = self.target.service(&live.name) else { return false };

        let works = is_settled(self.state, giver)
            && Observation::of(self.state, giver, Timestamp::default()).is_ready();
        if !works || !keeps_program(self.state, live, kept) {
            return false;
        }

        let mut others = self.list_undeclared(receiver);
        for name in [receiver, live.name.as_str()] {
            let declared = self.graph.prerequisites(name).map(|(other, _)| other);
            others.extend(declared.filter(|other| *other != live.name));
        }

        // The late step of the giver replaces its tasks, which must not interrupt a migration.
        let jobs = self.target.services.iter().filter(|service| is_job(&service.spec));
        others.extend(jobs.map(|job| job.spec.name.as_str()));

        !self.may_need(others, giver)
    }

    /// Returns the steps that a service needs apart from its prerequisites.
    fn list_undeclared(&self, name: &str) -> Vec<&'a str> {
        let Some(service) = self.target.service(name) else { return Vec::new() };
        let spec = &*service.spec;

        let mut needed = Vec::new();
        for moved in self.moves {
            if moved.giver.current.spec.name == name {
                needed.push(moved.receiver);
            }
        }

        for other in &self.target.services {
            let other = &*other.spec;
            let live = self.state.service_named(&other.name);
            let must_make_way =
                live.is_some_and(|live| takes_over(self.state, spec, &live.current.spec));
            if must_make_way || self.is_placed_by(spec, other) || self.is_placed_by(other, spec) {
                needed.push(other.name.as_str());
            }
        }
        needed
    }

    /// Whether `other` is the primary, a partner or a rival of `spec`.
    fn is_placed_by(&self, spec: &ServiceSpec, other: &ServiceSpec) -> bool {
        primary_name(&spec.labels).as_ref() == Some(&other.name)
            || self.successors.list_related(&spec.name).contains(&other.name.as_str())
    }
}
