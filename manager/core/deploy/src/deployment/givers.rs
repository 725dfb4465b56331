//! Delays the step of a service until the receiver of its ingress port or its route works.
//!
//! For example, a file moves port 8080 from `web` to `api`. The step of `web` would close the port,
//! so it follows that of `api`. If `api` depends on `web`, neither would begin, so `web` goes first.

use super::{successors::Successors, takeover::takes_over, waiting::has_begun};
use crate::{history::revision_of, order::DependencyGraph};
use std::collections::BTreeSet;
use swarm_planner::allocator::moved_entry_points::{
    EntryPointMove, list_port_moves, list_route_moves,
};
use swarm_state::{Stack, StackRevision, State};
use swarm_types::{ServiceSpec, deploy::ServicePhase, sidecar::primary_name};

/// The services that keep a port or a route for now.
pub(super) struct Givers<'a> {
    target: &'a StackRevision,
    /// The moves whose giver serves, and waits for its receiver.
    delayed: Vec<EntryPointMove<'a>>,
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
        let delayed = moves.iter().copied().filter(|moved| !needs.would_deadlock(*moved)).collect();
        Self { target, delayed }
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

    let serves = state.tasks_of_service(moved.giver.id).any(|task| task.is_running());
    let is_unwritten = steps.iter().any(|step| step.name == *giver && !has_begun(step));
    let is_receiver_unready = steps.iter().any(|step| {
        step.name == moved.receiver
            && !matches!(step.phase, ServicePhase::Done | ServicePhase::Unchanged)
    });

    serves && is_unwritten && is_receiver_unready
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
    /// Whether the receiver may need the step of the giver, also through other services.
    fn would_deadlock(&self, moved: EntryPointMove<'a>) -> bool {
        let mut visited = BTreeSet::new();
        let mut unvisited = vec![moved.receiver];
        while let Some(name) = unvisited.pop() {
            if name == moved.giver.current.spec.name {
                return true;
            }
            if visited.insert(name) {
                unvisited.extend(self.list_needed(name));
            }
        }
        false
    }

    fn list_needed(&self, name: &str) -> Vec<&'a str> {
        let Some(service) = self.target.service(name) else { return Vec::new() };
        let spec = &*service.spec;

        let mut needed = Vec::from_iter(self.graph.prerequisites(name).map(|(other, _)| other));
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
