//! Checks what a pass does to the members of `database.rs`. It asks none of the planner's rosters.
//!
//! 1. A planned stop of a healthy member, or of its sidecar, leaves a healthy majority.
//! 2. The primary stops after the other members, and when they are healthy again.
//! 3. A failed health check stops no member.
//! 4. A slot keeps its address, and shares it with no task that may run.

use super::{
    database::{MEMBER_SIDECAR, MEMBER_VOLUME, MEMBERS},
    stops::{has_placement_rules, is_node_down, is_requested, may_run},
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::{
    is_up_to_date,
    predicates::{is_on_node, is_stop_final},
    service_status::replicas,
};
use swarm_state::{Service, State, Task, find_primary, find_unconfirmed_primary, is_primary};
use swarm_types::{Availability, NodeState, TaskState, UpdateState};

pub(super) fn check_pass(before: &State, after: &State) -> Result<(), String> {
    let Some(service) = before.service_named(MEMBERS) else { return Ok(()) };
    let pass = MemberPass { before, after, service };

    for task in before.tasks_of_service(service.id) {
        if task.is_unready() && pass.stops(task) {
            pass.check_unhealthy_stop(task)?;
        }
        if pass.takes_healthy_member(task) {
            pass.check_quorum(task)?;
            pass.check_order(task)?;
        }
    }

    let mut started = after.tasks_of_service(service.id).filter(|task| pass.starts(task));
    started.try_for_each(|task| pass.check_address(task))
}

/// Returns the tasks to which the dispatcher lets the name of the service lead.
pub(super) fn list_named_members<'a>(state: &'a State, service: &Service) -> Vec<&'a Arc<Task>> {
    let confirmed = state.tasks_of_service(service.id).filter(|task| is_primary(state, task));
    confirmed.chain(find_unconfirmed_primary(state, service)).collect()
}

struct MemberPass<'a> {
    before: &'a State,
    after: &'a State,
    service: &'a Service,
}

impl MemberPass<'_> {
    fn stops(&self, task: &Task) -> bool {
        may_run(task) && self.after.task(task.id).is_none_or(|stored| !may_run(stored))
    }

    fn starts(&self, task: &Task) -> bool {
        let may_start = |task: &Task| is_on_node(task) && task.desired_state == TaskState::Running;
        may_start(task) && self.before.task(task.id).is_none_or(|earlier| !may_start(earlier))
    }

    /// Leaves out the stops that nothing may delay.
    fn takes_healthy_member(&self, task: &Task) -> bool {
        let mut moves = self.before.volumes().active_moves();
        let is_restored =
            moves.any(|moving| moving.restore.is_some() && moving.volumes.contains(MEMBER_VOLUME));
        if is_restored || replicas(self.service) == 0 || task.ignores_quorum() {
            return false;
        }

        let loses_sidecar = has_sidecar(self.before, task) && !has_sidecar(self.after, task);
        task.is_available()
            && !is_node_down(self.before, task)
            && (self.stops(task) || loses_sidecar)
    }

    fn check_quorum(&self, task: &Task) -> Result<(), String> {
        let mut healthy = BTreeSet::new();
        for other in self.after.tasks_of_service(self.service.id) {
            if other.id != task.id && other.is_available() && is_node_ready(self.after, other) {
                healthy.insert(other.slot);
            }
        }

        let has_healthy_successor = healthy.contains(&task.slot);
        if has_healthy_successor || healthy.len() as u64 > replicas(self.service) / 2 {
            return Ok(());
        }
        Err(format!("the stop in slot {} leaves only the slots {healthy:?} healthy", task.slot))
    }

    fn check_order(&self, task: &Task) -> Result<(), String> {
        if find_primary(self.before, self.service).is_none_or(|primary| primary.id != task.id) {
            return Ok(());
        }

        let is_updating = self.after.service(self.service.id).is_some_and(|service| {
            let state = service.update.as_ref().map(|update| update.state);
            matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted))
        });
        let awaited = self.after.tasks_of_service(self.service.id).find(|other| {
            if other.slot == task.slot || !may_run(other) || !is_node_active(self.after, other) {
                return false;
            }

            let is_due = is_updating && self.stops(task) && !is_up_to_date(self.after, other);
            other.is_unready() || other.is_available() && is_due
        });

        match awaited {
            Some(other) => Err(format!("the primary stops, and does not wait for {other:?}")),
            None => Ok(()),
        }
    }

    fn check_unhealthy_stop(&self, task: &Task) -> Result<(), String> {
        let mut tasks = self.before.tasks_of_service(self.service.id);
        let is_in_replacement = tasks
            .any(|other| other.id != task.id && other.slot == task.slot && !is_stop_final(other));

        let has_other_cause = is_in_replacement
            || is_node_down(self.before, task)
            || has_placement_rules(self.before)
            || is_requested(self.before, task)
            || is_requested(self.after, task);
        if has_other_cause { Ok(()) } else { Err(format!("a failed check stops {task:?}")) }
    }

    fn check_address(&self, task: &Task) -> Result<(), String> {
        let has_address = |other: &Task| other.attachments == task.attachments;
        let may_have_container = |other: &Task| match self.after.task(other.id) {
            Some(stored) => is_on_node(stored) || stored.status.state == TaskState::Orphaned,
            None => other.status.state == TaskState::Orphaned,
        };

        let mut others = Vec::from_iter(self.before.tasks_of_service(self.service.id));
        others.retain(|other| other.id != task.id);
        if let Some(other) = others.iter().find(|it| has_address(it) && may_have_container(it)) {
            return Err(format!("{task:?} starts with the address of {other:?}"));
        }

        // The history has the earlier addresses. A task that was only prepared may have another.
        others.retain(|other| other.slot == task.slot);
        let has_run = others.iter().any(|other| other.running_since.is_some());
        let is_free = !others.iter().any(|other| may_have_container(other));
        if has_run && is_free && !others.iter().any(|other| has_address(other)) {
            return Err(format!("slot {} starts with a new address: {others:?}", task.slot));
        }
        Ok(())
    }
}

fn has_sidecar(state: &State, member: &Task) -> bool {
    let service = state.service_named(MEMBER_SIDECAR).expect("no command removes a service");
    state
        .tasks_of_service(service.id)
        .any(|task| task.primary() == Some(member.id) && task.is_available())
}

fn is_node_ready(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| state.node(id));
    node.is_some_and(|node| node.api.status.state == NodeState::Ready)
}

fn is_node_active(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| state.node(id));
    is_node_ready(state, task)
        && node.is_some_and(|node| node.api.spec.availability == Availability::Active)
}
