//! Decides whether a healed cluster has reached its desired state.

use super::{NODES, World, compose_project, members, steady_services};
use crate::{
    client::{KEY_PREFIX, KEYS},
    topology::node_id,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_store::Leadership;
use swarm_types::{NodeState, Role, TaskId, TaskState};

/// One period of the scheduled job.
const SAMPLING_TIME: Duration = Duration::from_secs(5);

impl World {
    /// Describes the first remaining difference.
    pub(super) fn difference(&self) -> Option<String> {
        self.managers_differ()
            .or_else(|| self.nodes_differ())
            .or_else(|| self.services_differ())
            .or_else(|| steady_services::describe_difference(self))
            .or_else(|| compose_project::describe_difference(self))
            .or_else(|| members::describe_difference(self))
            .or_else(|| self.networks_differ())
    }

    /// Describes the most frequent difference of the next seconds. That of one moment may be a
    /// passing one, such as the start of a job, and hide the one that lasts.
    pub(super) fn find_lasting_difference(&mut self) -> Result<String, String> {
        let end = self.now + SAMPLING_TIME;
        let mut counts = BTreeMap::<String, usize>::new();
        while self.now < end {
            if let Some(difference) = self.difference() {
                *counts.entry(difference).or_default() += 1;
            }
            self.step()?;
        }

        let most_frequent = counts.into_iter().max_by_key(|(_, count)| *count);
        Ok(most_frequent.map(|(difference, _)| difference).unwrap_or_default())
    }

    fn managers_differ(&self) -> Option<String> {
        let running = self.running();
        let desired: Vec<usize> = (0..NODES)
            .filter(|host_index| {
                self.newest
                    .node(node_id(*host_index))
                    .is_some_and(|node| node.api.spec.role == Role::Manager)
            })
            .collect();
        let observed: Vec<usize> =
            (0..NODES).filter(|host_index| self.hosts[*host_index].is_member).collect();
        if desired != observed {
            return Some(format!("managers should be on {desired:?} but are on {observed:?}"));
        }
        for member in &running {
            let raft_id = member.raft.raft_id;
            let store = &member.store;
            let state = store.state();
            let members = store.peers();
            if state.applied() != self.newest.applied() {
                return Some(format!(
                    "raft id {raft_id} has applied {} of {}",
                    state.applied(),
                    self.newest.applied()
                ));
            }
            if *store.leadership().borrow() == Leadership::None {
                return Some(format!("raft id {raft_id} knows no leader"));
            }
            if members.len() != desired.len()
                || members.iter().any(|m| !m.voter)
                || !members.iter().any(|m| m.raft_id == raft_id)
            {
                return Some(format!("raft id {raft_id} has the members {members:?}"));
            }
        }
        (running.len() != desired.len())
            .then(|| format!("{} of {} managers run", running.len(), desired.len()))
    }

    fn nodes_differ(&self) -> Option<String> {
        for host in &self.hosts {
            let number = host.manager_setup.host_index;
            let running =
                host.agent_setup.running.lock().expect("the lock is not poisoned").clone();
            if running.is_none_or(|running| running.session.borrow().manager.is_none()) {
                return Some(format!("node {number} has no session"));
            }
            let Some(node) = self.newest.node(node_id(number)) else {
                return Some(format!("node {number} is gone"));
            };
            if node.api.status.state != NodeState::Ready {
                return Some(format!("node {number} is {:?}", node.api.status.state));
            }
            let interrupted = self.newest.tasks_of_node(node.id()).find(|task| {
                let status = &task.status;
                status.state == TaskState::Running
                    && (task.is_absent() || status.is_restarting() || status.has_exited())
            });
            if let Some(task) = interrupted {
                return Some(format!("task {} does not serve again: {:?}", task.id, task.status));
            }
            let runs = |t: &&Arc<swarm_state::Task>| {
                t.desired_state == TaskState::Running && t.status.state == TaskState::Running
            };
            let desired: BTreeSet<TaskId> =
                self.newest.tasks_of_node(node.id()).filter(runs).map(|t| t.id).collect();
            let observed: BTreeSet<TaskId> =
                host.agent_setup.engine.running().into_iter().collect();
            if desired != observed {
                return Some(format!("node {number} should run {desired:?} but runs {observed:?}"));
            }
        }
        None
    }

    fn services_differ(&self) -> Option<String> {
        let canary = self
            .newest
            .service_named(crate::canary::SERVICE)
            .map(|service| service.current.spec.name.clone());
        for key in (0..KEYS).map(|number| format!("{KEY_PREFIX}{number}")).chain(canary) {
            let Some(service) = self.newest.service_named(&key) else {
                return Some(format!("{key} is not there"));
            };
            let desired =
                service.current.spec.mode.replicated.as_ref().and_then(|r| r.replicas).unwrap_or(1);
            let tasks = || {
                self.newest
                    .tasks_of_service(service.id)
                    .filter(|t| t.desired_state <= TaskState::Running)
            };
            let template = self.newest.spec(service.current.template);
            // A stored spec also contains fields that do not replace tasks, such as the service's
            // labels.
            let is_same = |task: &swarm_state::Task| {
                let known = self.newest.spec(task.spec).zip(template);
                known.is_some_and(|(of, desired)| {
                    of.template == desired.template && of.endpoint == desired.endpoint
                })
            };
            let running = tasks()
                .filter(|t| t.status.state == TaskState::Running && is_same(t))
                .count() as u64;
            if running != desired || tasks().count() as u64 != desired {
                let statuses: Vec<String> = tasks()
                    .map(|t| format!("{} {} {}", t.slot, t.status.state, t.status.message))
                    .collect();
                return Some(format!("{key}: {running} of {desired} run: {statuses:?}"));
            }
        }
        None
    }
}
