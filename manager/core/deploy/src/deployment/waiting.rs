//! Decides what a service waits for before its step.

use super::{givers::Givers, successors::Successors};
use crate::{
    history::{revision_of, stack_services},
    order::{DependencyGraph, awaits_completion},
};
use std::collections::{BTreeMap, BTreeSet};
use swarm_health::{Observation, Reason, Trouble};
use swarm_specs::predicates::is_on_node;
use swarm_state::{DeploymentStep, Stack, State, Task};
use swarm_types::{
    NodeState, Timestamp,
    access::stack_of,
    deploy::{DependencyCondition, ProgressCause, ServicePhase},
};

/// A deployment in one state.
pub(super) struct DeploymentView<'a> {
    pub(super) graph: DependencyGraph<'a>,
    /// The services whose step has begun.
    pub(super) observations: BTreeMap<&'a str, Observation<'a>>,
    pub(super) successors: Successors<'a>,
    pub(super) givers: Givers<'a>,
    /// The global services that need a node, and match none.
    unmatched: BTreeSet<&'a str>,
    phases: BTreeMap<&'a str, ServicePhase>,
    /// Includes those of earlier deployments.
    pub(super) running_migrations: Vec<&'a str>,
    /// The tasks of the stack's removed services. They may hold the volumes and the host ports of a
    /// new service.
    stopping_tasks: usize,
}

impl<'a> DeploymentView<'a> {
    pub(super) fn new(state: &'a State, stack: &'a Stack) -> Self {
        let deployment = &stack.deployment;
        let target = revision_of(state, deployment.target);

        let observe = |step: &'a DeploymentStep| {
            let service = state.service(step.baseline?.id)?;
            Some((&*step.name, Observation::of(state, service, step.started_at)))
        };
        let begun = deployment.steps.iter().filter(|step| has_begun(step));
        let mut observations: BTreeMap<_, _> = begun.filter_map(observe).collect();

        // Such a service waits as a replica without a node does.
        let successors = Successors::new(state, stack);
        let mut unmatched = BTreeSet::new();
        for (name, observed) in &mut observations {
            if observed.desired == 0 && successors.needs_node(name) {
                observed.desired = 1;
                observed.lacks_node = true;
                unmatched.insert(*name);
            }
        }

        let creates_services = deployment.steps.iter().any(|step| step.baseline.is_none());
        let services = deployment.steps.iter().filter_map(|step| target.service(&step.name));
        let declared =
            DependencyGraph::new(services.map(|service| (&*service.spec, &service.depends_on[..])));
        let givers = Givers::new(state, stack, &declared, &successors);

        // A rollback follows no `depends_on`, because a broken service must not delay the repair of
        // another one.
        let graph = if deployment.is_rollback {
            DependencyGraph::new(std::iter::empty())
        } else {
            declared
        };

        Self {
            graph,
            observations,
            successors,
            givers,
            unmatched,
            phases: deployment.steps.iter().map(|step| (&*step.name, step.phase)).collect(),
            running_migrations: if deployment.is_rollback {
                Vec::new()
            } else {
                find_running_migrations(state, stack)
            },
            stopping_tasks: if creates_services {
                count_stopping_tasks(state, &stack.name)
            } else {
                0
            },
        }
    }

    /// Returns `None` if the step is due.
    pub(super) fn describe_wait(&self, step: &DeploymentStep) -> Option<String> {
        if let Some(migration) =
            self.running_migrations.iter().find(|name| !self.observations.contains_key(*name))
        {
            return Some(format!("waits for {migration} of an earlier deployment to end"));
        }
        if step.baseline.is_none() && self.stopping_tasks > 0 {
            return Some(format!(
                "waits for the tasks of removed services to stop ({} left)",
                self.stopping_tasks
            ));
        }

        let mut prerequisites = self.givers.list_prerequisites(&step.name, &self.graph).into_iter();
        let unmet = prerequisites.find(|(name, condition)| !self.is_met(name, *condition));
        let Some((name, condition)) = unmet else {
            // The timeout also asks for the steps that have begun.
            if has_begun(step) {
                return None;
            }
            let as_successor = self.successors.describe_wait(&step.name, &self.graph);
            return as_successor.or_else(|| self.givers.describe_wait(&step.name));
        };

        let goal = match condition {
            DependencyCondition::Started => "start",
            DependencyCondition::Healthy => "be healthy",
            DependencyCondition::CompletedSuccessfully => "complete",
        };
        Some(format!("waits for {name} to {goal}"))
    }

    /// Returns `None` if nothing has gone wrong.
    pub(super) fn find_trouble(
        &self,
        state: &State,
        observed: &Observation<'_>,
        now: Timestamp,
    ) -> Option<Trouble> {
        if !self.unmatched.contains(observed.service.current.spec.name.as_str()) {
            let own = observed.find_trouble(state, now);
            return own.or_else(|| observed.find_closed_foreign_backend(state));
        }

        let reason = Reason {
            text: "no node satisfies its placement".to_owned(),
            advice: "Correct the placement. If the service shall run nowhere, give it the \
                     constraint node.id==none.",
        };
        Some(Trouble { cause: ProgressCause::NoNode, reason, task: None })
    }

    fn is_met(&self, name: &str, condition: DependencyCondition) -> bool {
        // Only an optional dependency can be missing, or can have failed while the deployment runs.
        if self.phases.get(name).is_none_or(|phase| has_failed(*phase)) {
            return true;
        }

        self.observations.get(name).is_some_and(|observed| match condition {
            DependencyCondition::Started => {
                observed.started >= observed.desired && observed.service.canary.is_none()
            }
            DependencyCondition::Healthy | DependencyCondition::CompletedSuccessfully => {
                observed.is_ready()
            }
        })
    }
}

pub(super) fn has_begun(step: &DeploymentStep) -> bool {
    !matches!(step.phase, ServicePhase::Waiting | ServicePhase::Skipped)
}

pub(super) fn has_failed(phase: ServicePhase) -> bool {
    matches!(phase, ServicePhase::Failed | ServicePhase::RolledBack)
}

pub(super) fn is_open(phase: ServicePhase) -> bool {
    matches!(phase, ServicePhase::Waiting | ServicePhase::Updating | ServicePhase::Canary)
}

fn find_running_migrations<'a>(state: &'a State, stack: &'a Stack) -> Vec<&'a str> {
    let services = stack.revisions.iter().flat_map(|entry| &revision_of(state, entry.id).services);
    let awaited = services
        .flat_map(|service| &service.depends_on)
        .filter(|dependency| awaits_completion(dependency));
    let names: BTreeSet<_> = awaited.map(|dependency| &dependency.service).collect();

    let migrations = stack_services(state, &stack.name)
        .filter(|service| names.contains(&service.current.spec.name));
    let running = migrations
        .filter(|service| Observation::of(state, service, Timestamp::default()).is_running_job());
    running.map(|service| &*service.current.spec.name).collect()
}

/// A node that is down cannot report the end of its tasks.
fn count_stopping_tasks(state: &State, stack: &str) -> usize {
    let is_reachable = |task: &Task| {
        task.node_id
            .and_then(|id| state.node(id))
            .is_some_and(|node| node.api.status.state != NodeState::Down)
    };

    let tasks = state
        .services_with_tasks()
        .filter(|id| state.service(*id).is_none())
        .flat_map(|id| state.tasks_of_service(id));
    tasks
        .filter(|task| {
            is_on_node(task)
                && is_reachable(task)
                && state.task_owner_labels(task).and_then(stack_of) == Some(stack)
        })
        .count()
}
