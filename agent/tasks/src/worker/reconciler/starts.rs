//! Tells each actor whether it may start its container, and what its primary or its sidecars do.

use super::{Reconciler, TaskEntry};
use crate::executor::ContainerId;
use crate::worker::{
    copies::{NodeClaims, mounted_data},
    mounted_volumes::list_mounted_volumes,
    sidecars::{GroupRole, PrimaryState, SidecarStates},
    start_gate::{StartGate, slot_name},
    step::TaskGoal,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::SystemTime,
};
use swarm_protocol::Generation;
use swarm_types::{TaskId, TaskState, Timestamp, restart::RestartRules};

impl Reconciler {
    /// Must follow each change of a goal, of a stopping task, and of the containers that run
    /// without a task, and each exit.
    pub(super) fn update_start_permissions(&self) {
        self.mark_tolerated_tasks();

        // Only a list stops a duplicate, and its task may have ended since the last one.
        if self.duplicates_to_stop().any(|(container, _)| !self.removing.contains(container)) {
            self.list_now.notify_one();
        }

        let is_due = |entry: &&TaskEntry| {
            let status = &entry.record.status;
            entry.goal() == TaskGoal::Running
                && (status.state <= TaskState::Starting || status.has_exited())
        };
        let mut due = Vec::from_iter(self.tasks.values().filter(is_due));
        if due.is_empty() {
            return;
        }

        // The actors reach the engine in about the order in which they wake.
        due.sort_by_key(|entry| entry.template.as_ref().map(|(task, _)| task.start_priority));
        let gate = self.start_gate();
        for entry in due {
            let assigned =
                entry.template.as_ref().and_then(|(task, _)| self.view.tasks.get(&task.id));
            let exclusive_data = assigned.into_iter().flat_map(|task| &task.exclusive_data);
            // The stored assignment may be that of an old snapshot, whose tasks have run since on
            // the original. `restart.rs` decides for a container that has run on this disk.
            let is_confirmed = self.has_full_assignment || entry.record.status.has_exited();
            let may_start = is_confirmed
                && gate.as_ref().is_some_and(|gate| gate.admits(&entry.record, exclusive_data));

            entry.directives.send_if_modified(|directive| {
                std::mem::replace(&mut directive.may_start, may_start) != may_start
            });
        }
    }

    /// Another client may run the container of an ended task while its successor waits on this node
    /// for the restart delay. The start gate then keeps the two apart, which it cannot do for a
    /// successor on another node.
    fn mark_tolerated_tasks(&self) {
        let waiting = self.tasks.values().filter(|entry| {
            entry.goal() == TaskGoal::Ready && !entry.record.status.state.is_terminal()
        });
        let waiting_slots = BTreeSet::from_iter(waiting.map(|entry| slot_name(&entry.record)));
        let now = Timestamp::from_system(SystemTime::now());

        for entry in self.tasks.values().filter(|entry| entry.record.status.state.is_terminal()) {
            let is_tolerated = entry.record.has_ended_by_exit()
                && waiting_slots.contains(slot_name(&entry.record))
                && is_in_restart_delay(entry, now);

            entry.directives.send_if_modified(|directive| {
                std::mem::replace(&mut directive.is_tolerated, is_tolerated) != is_tolerated
            });
        }
    }

    /// Returns `None` while a container may run whose slot this node does not know.
    fn start_gate(&self) -> Option<StartGate<'_>> {
        let running = self.listed_as_running.as_ref()?;
        if !*self.former_stopped_rx.borrow() {
            return None;
        }
        // The container of an unknown task still runs.
        if self.has_full_assignment && running.iter().any(|task| !self.tasks.contains_key(task)) {
            return None;
        }

        let stopping = self.tasks.iter().filter(|(id, entry)| match entry.record.status.state {
            state if state.is_terminal() => {
                // A list may be older than the exit that the actor has seen.
                let has_seen_exit =
                    entry.record.is_reportable() && entry.running_tx.borrow().is_none();
                running.contains(*id)
                    && (entry.must_stay_stopped() && !has_seen_exit
                        || entry.goal() == TaskGoal::Removed)
            }
            _ => entry.goal() >= TaskGoal::Stopped,
        });
        let duplicated = self.duplicates_to_stop().map(|(_, entry)| &entry.record);
        Some(StartGate::new(stopping.map(|(_, entry)| &entry.record).chain(duplicated)))
    }

    fn duplicates_to_stop(&self) -> impl Iterator<Item = (&ContainerId, &TaskEntry)> {
        self.running_duplicates
            .iter()
            .filter_map(|(container, task)| Some((container, self.tasks.get(task)?)))
            .filter(|(_, entry)| entry.must_stay_stopped())
    }

    pub(super) fn on_duplicate_stopped(&mut self, container: &ContainerId) {
        if self.running_duplicates.remove(container).is_some() {
            self.update_start_permissions();
        }
    }

    /// Must follow each change of a goal, of a record, and of the set of tasks.
    pub(super) fn update_group_roles(&mut self) {
        if !self.has_sidecars {
            return;
        }

        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for entry in self.tasks.values() {
            if let Some(primary) = entry.record.primary {
                groups.entry(primary).or_default().push((&entry.record, entry.goal()));
            }
        }

        for (id, entry) in &self.tasks {
            let role = match (entry.record.primary, groups.get(id)) {
                (Some(primary), _) => GroupRole::Sidecar(Arc::new(self.primary_state(primary, id))),
                (None, Some(sidecars)) => {
                    GroupRole::Primary(Arc::new(SidecarStates::new(sidecars)))
                }
                (None, None) => GroupRole::Alone,
            };
            entry.directives.send_if_modified(|directive| {
                std::mem::replace(&mut directive.role, role) != directive.role
            });
        }

        self.has_sidecars = !groups.is_empty();
    }

    fn primary_state(&self, id: TaskId, sidecar: &TaskId) -> PrimaryState {
        let Some(primary) = self.tasks.get(&id) else { return PrimaryState::removed() };

        let assigned_goal = match self.view.tasks.get(&id) {
            Some(task) => TaskGoal::from_desired(task.desired_state),
            None => TaskGoal::Removed,
        };
        let goal = primary.goal().max(assigned_goal);
        let needs_health =
            self.view.tasks.get(sidecar).is_some_and(|task| task.awaits_healthy_primary);

        PrimaryState::new(&primary.record, goal, primary.template.as_ref(), needs_health)
    }

    /// Must precede the actors of a new assignment, and follow the end of a task and that of its
    /// container. Publishes nothing before the first assignment.
    pub(super) fn publish_claims(&self) {
        if self.view.generation == Generation::default() {
            return;
        }

        let mut claims =
            NodeClaims { copies: Arc::clone(&self.view.claims), ..NodeClaims::default() };
        if !claims.copies.is_empty() {
            for (id, task) in &*self.view.tasks {
                let may_run = match self.tasks.get(id) {
                    Some(entry) => self.may_run(id, entry),
                    None => !task.recorded_state.is_terminal(),
                };
                if may_run && let Some(spec) = self.view.specs.get(&task.spec) {
                    claims.mounted.extend(mounted_data(task, spec));
                }
            }

            // A task that has left the assignment may still write.
            for (id, entry) in &self.tasks {
                if self.may_run(id, entry) {
                    claims.mounted.extend(entry.record.written_data.iter().cloned());
                }
            }
        }

        claims.assigned_volumes =
            list_mounted_volumes(&self.view, self.context.node_id, &self.context.node.borrow());
        self.context.copies.publish(claims);
    }

    /// The agent ends a task after its container. The managers reject one without waiting for that,
    /// and its program may write until it has stopped.
    fn may_run(&self, id: &TaskId, entry: &TaskEntry) -> bool {
        let record = &entry.record;
        if !record.status.state.is_terminal() {
            return true;
        }
        if record.is_reportable() {
            return false;
        }

        match &self.listed_as_running {
            Some(running) => running.contains(id),
            None => record.container.is_some(),
        }
    }

    /// Records that the container of a task no longer runs.
    pub(super) fn on_container_ended(&mut self, task: TaskId) {
        let was_running =
            self.listed_as_running.as_mut().is_some_and(|running| running.remove(&task));
        if was_running {
            self.update_start_permissions();
            self.publish_claims();
        }
    }
}

/// Tells the last task of a slot from the earlier ones.
fn is_in_restart_delay(entry: &TaskEntry, now: Timestamp) -> bool {
    let Some((_, spec)) = &entry.template else { return false };
    now.since(entry.record.status.timestamp) < RestartRules::of(&spec.template).delay
}
