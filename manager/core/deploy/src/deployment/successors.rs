//! Keeps a pruned service until its successor runs, and decides which global service needs a node.
//!
//! For example, a file renames the global service `proxy` to `edge`, which must run with `web`. The
//! same file moves `web` to a node that the constraints of `edge` exclude. The plan cannot know
//! where `web` will run, so the deployment judges `edge` after that move, and keeps `proxy`.

use super::{
    takeover::{gives_way, needs_host_port, takes_work},
    waiting::is_open,
};
use crate::{
    history::{repository_of, revision_of},
    order::DependencyGraph,
    paused_globals::is_paused_on_purpose,
};
use std::collections::BTreeSet;
use swarm_health::Observation;
use swarm_planner::commands::{new_service, remove_service, update_service_with};
use swarm_specs::{
    predicates::{is_desired, is_node_gone, is_on_node},
    service_status::replicas,
};
use swarm_state::{Service, Stack, StackRevision, State};
use swarm_types::{
    ServiceSpec,
    deploy::{Outcome, PayloadVersions},
    placement::Affinity,
    sidecar::primary_name,
};

pub(super) struct Successors<'a> {
    state: &'a State,
    stack: &'a Stack,
    target: &'a StackRevision,
    last_success: Option<&'a StackRevision>,
    /// The pruned services that still run. Empty in a rollback, which must not wait for them.
    predecessors: Vec<&'a Service>,
}

impl<'a> Successors<'a> {
    pub(super) fn new(state: &'a State, stack: &'a Stack) -> Self {
        let deployment = &stack.deployment;
        let succeeded =
            stack.revisions.iter().rfind(|entry| entry.api.outcome == Outcome::Succeeded);

        let mut predecessors: Vec<&Service> = Vec::new();
        if !deployment.is_rollback {
            for old in deployment.prune.values().filter_map(|pruned| state.service(pruned.id)) {
                if state.tasks_of_service(old.id).any(|task| task.is_running()) {
                    predecessors.push(old);
                }
            }
        }

        Self {
            state,
            stack,
            target: revision_of(state, deployment.target),
            last_success: succeeded.map(|entry| &**revision_of(state, entry.id)),
            predecessors,
        }
    }

    /// Whether the step of a global service must not succeed without a task. One that has succeeded
    /// before may have lost its nodes on purpose, such as the exporter for the last GPU.
    pub(super) fn needs_node(&self, name: &str) -> bool {
        let Some(spec) = self.find_global(name) else { return false };
        if self.stack.deployment.is_rollback {
            return false;
        }

        self.is_new(name) && !is_paused_on_purpose(spec) || self.replaces_pruned(name)
    }

    /// Whether a pruned service makes way for this one, and still runs or may return.
    pub(super) fn replaces_pruned(&self, name: &str) -> bool {
        let Some(new) = self.find_spec(name) else { return false };
        let displaced = self.stack.deployment.displaced.iter();
        let mut removed =
            displaced.filter(|entry| self.find_spec(&entry.service.spec.name).is_none());
        if removed.any(|entry| needs_host_port(new, &entry.service.spec)) {
            return true;
        }

        let is_new = self.is_new(name);
        self.predecessors.iter().any(|old| {
            let old = &*old.current.spec;
            let has_job = old.mode.is_job() || new.mode.is_job();
            let is_rename = is_new && !has_job && repository_of(old) == repository_of(new);
            is_rename || gives_way(self.state, old, new, is_new)
        })
    }

    /// Whether a global successor may still lose its nodes, because a service in its affinity
    /// leaves them.
    pub(super) fn may_lose_nodes(&self) -> bool {
        self.stack.deployment.steps.iter().any(|step| {
            self.find_global(&step.name).is_some()
                && self.replaces_pruned(&step.name)
                && self.list_related(&step.name).into_iter().any(|other| self.is_leaving(other))
        })
    }

    /// Returns why a global service must not take the data, the port or the route of a pruned one
    /// yet. Its tasks may start only afterwards, so the deployment asks whether they get a node.
    pub(super) fn describe_wait(&self, name: &str, graph: &DependencyGraph<'a>) -> Option<String> {
        // A sidecar cannot be written before its primary.
        let primary = primary_name(&self.find_spec(name)?.labels);
        let name = primary.as_deref().unwrap_or(name);

        let spec = self.find_global(name)?;
        let holder =
            self.predecessors.iter().find(|old| takes_work(self.state, spec, &old.current.spec))?;
        let holder = &holder.current.spec.name;

        let mut moving = self.list_related(name);
        moving.retain(|other| self.has_open_step(other) || self.is_leaving(other));
        // Such a service gets its nodes only after this step.
        if moving.iter().any(|other| self.awaits(other, name, graph)) {
            return None;
        }

        if let Some(other) = moving.first() {
            Some(format!("waits for the nodes of {other} before it replaces {holder}"))
        } else if self.would_lack_node(spec) {
            Some(format!("has no suitable node, so it does not replace {holder}"))
        } else {
            None
        }
    }

    fn find_spec(&self, name: &str) -> Option<&'a ServiceSpec> {
        Some(&*self.target.service(name)?.spec)
    }

    /// Leaves out a sidecar, which has the nodes of its primary.
    fn find_global(&self, name: &str) -> Option<&'a ServiceSpec> {
        self.find_spec(name)
            .filter(|spec| spec.mode.global.is_some() && primary_name(&spec.labels).is_none())
    }

    /// A service stays new after a failed deployment, so that the same file fails again.
    fn is_new(&self, name: &str) -> bool {
        self.last_success.is_none_or(|revision| revision.service(name).is_none())
    }

    fn has_open_step(&self, name: &str) -> bool {
        self.stack.deployment.steps.iter().any(|step| step.name == name && is_open(step.phase))
    }

    /// Returns the partners and the rivals of a service that the revision has.
    pub(super) fn list_related(&self, name: &str) -> Vec<&'a str> {
        let Some(spec) = self.find_spec(name) else { return Vec::new() };
        let Affinity { with, never_with } = Affinity::of(&spec.labels);

        let mut related = Vec::new();
        for other in with.iter().chain(&never_with) {
            let in_stack = self.find_spec(&format!("{}_{other}", self.stack.name));
            if let Some(found) = in_stack.or(self.find_spec(other)) {
                related.push(found.name.as_str());
            }
        }
        related
    }

    /// Whether the service has tasks on nodes that it gives up. A step does not wait for their end.
    fn is_leaving(&self, name: &str) -> bool {
        let state = self.state;
        let Some(service) = state.service_named(name) else { return false };

        let mut count: u64 = 0;
        for task in state.tasks_of_service(service.id) {
            if !is_on_node(task) || task.node_id.is_some_and(|node| is_node_gone(state, node)) {
                continue;
            }
            if !is_desired(task) {
                return true;
            }
            count += 1;
        }

        let is_replicated = service.current.spec.mode.replicated.is_some();
        let is_sidecar = primary_name(&service.current.spec.labels).is_some();
        is_replicated && !is_sidecar && count > replicas(service)
    }

    /// Follows `depends_on`, the affinities and the primaries, also through other services.
    fn awaits(&self, waiting: &'a str, awaited: &str, graph: &DependencyGraph<'a>) -> bool {
        let mut visited = BTreeSet::new();
        let mut unvisited = vec![waiting];
        while let Some(name) = unvisited.pop() {
            if name == awaited {
                return true;
            }
            if !visited.insert(name) {
                continue;
            }

            unvisited.extend(graph.prerequisites(name).map(|(other, _)| other));
            unvisited.extend(self.list_related(name));
            if let Some(spec) = self.find_spec(name)
                && let Some(primary) = primary_name(&spec.labels)
                && let Some(primary) = self.find_spec(&primary)
            {
                unvisited.push(primary.name.as_str());
            }
        }
        false
    }

    /// Writes the spec to a copy of the state that lacks the pruned services.
    fn would_lack_node(&self, spec: &ServiceSpec) -> bool {
        let now = self.stack.deployment.progressed_at;
        let mut byte = u8::MAX;
        let mut ids = || {
            byte = byte.wrapping_sub(1);
            [byte; 16]
        };

        // Another service may still hold a port, and no port decides the nodes of a global service.
        let portless = ServiceSpec { endpoint_spec: None, ..spec.clone() };
        let mut changes = match self.state.service_named(&spec.name) {
            Some(live) => {
                update_service_with(live, portless, PayloadVersions::new(), now, &mut ids)
            }
            None => new_service(portless, now, &mut ids).1,
        };
        for old in &self.predecessors {
            changes.extend(remove_service(old));
        }

        let after = self.state.preview_changes(changes);
        after.service_named(&spec.name).is_some_and(|service| {
            let observed = Observation::of(&after, service, now);
            observed.desired == 0 || observed.lacks_node
        })
    }
}
