//! Replaces the tasks of a moving volume. A successor waits on the target, with its image and its
//! resources, before the old task stops.
//!
//! Invariant: from the preparation to the end of a move, no other part of the orchestrator starts
//! or replaces a task of its slots. Invariant: only a pass declares that all tasks have ended,
//! because only a pass assigns tasks.

use crate::{
    orchestrator::{
        replacement::{step, stop_cause::StopCause},
        service_pass::ServicePass,
    },
    planning_pass::PlanningPass,
    sidecars::sidecar_tasks,
    slots::SlotKey,
    volume_moves::{moves::require_no_replaced_bind, restore_outcome::fail_restore},
};
use std::{sync::Arc, time::Duration};
use swarm_data::volumes::{
    global_copies::require_no_global_task,
    mounts::{group_users, mounting_tasks, replaces_used_copy, slot_data},
};
use swarm_specs::{
    defaults::PROGRESS_DEADLINE,
    predicates::{
        is_desired, is_live, is_node_gone, is_on_node, is_unplaced, is_unschedulable, may_run_tasks,
    },
};
use swarm_state::{RestoreKind, Task, Volume, VolumeMove};
use swarm_types::{
    NodeId, ServiceId, TaskState, Timestamp, claims::is_bind_path, limits::printable,
    volumes::MovePhase,
};

/// A successor may need another one on its node first, for an affinity.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs before the services are reconciled.
pub(crate) fn advance_moves(planning: &mut PlanningPass<'_>) {
    planning.dirty_set.volume_moves_due = None;
    for moving in planning.state.volumes().active_moves() {
        let mut pass = MovePass { planning, moving };
        if let Some(restore) = &moving.restore {
            match pass.advance_restore(restore.kind) {
                Ok(phase) if phase == moving.phase => {}
                Ok(phase) => planning.volumes.put_move(VolumeMove {
                    phase,
                    phase_since: planning.now,
                    ..(**moving).clone()
                }),
                Err(error) => fail_restore(
                    &mut planning.volumes,
                    planning.state,
                    moving,
                    &printable(&error),
                    planning.now,
                ),
            }
            continue;
        }

        let mut replicas = pass.replicas_on(moving.source);
        replicas.extend(pass.replicas_on(moving.target));
        for (service, task) in replicas {
            pass.planning.dirty_set.mark_slot(service, SlotKey::of(task));
        }

        let (phase, error) = match pass.advance() {
            Ok(phase) => (phase, String::new()),
            Err(error) => (pass.return_to_source(), printable(&error)),
        };
        if phase != moving.phase {
            planning.volumes.put_move(VolumeMove {
                phase,
                error,
                phase_since: planning.now,
                ..(**moving).clone()
            });
        }
    }
}

struct MovePass<'w, 'a> {
    planning: &'w mut PlanningPass<'a>,
    moving: &'a VolumeMove,
}

impl<'a> MovePass<'_, 'a> {
    /// Returns the next phase, or the reason why the move fails.
    fn advance(&mut self) -> Result<MovePhase, String> {
        let VolumeMove { volumes, source, target, phase, error, .. } = self.moving;
        if *phase == MovePhase::Cancelling {
            return Err(error.clone());
        }

        self.check_nodes()?;
        if *phase == MovePhase::Copying {
            return Ok(*phase);
        }

        let state = self.planning.state;
        let is_replacing = replaces_used_copy(state, self.moving);
        let old_nodes = || [*source].into_iter().chain(is_replacing.then_some(*target));
        let old_tasks = Vec::from_iter(old_nodes().flat_map(|node| self.replicas_on(node)));
        let successors = self.successors();

        let live = old_tasks.iter().filter(|(_, task)| is_live(task));
        self.planning
            .moving_slots
            .extend(live.chain(&successors).map(|(service, task)| (*service, SlotKey::of(task))));
        if *phase == MovePhase::Finishing {
            return Ok(*phase);
        }

        // The services and the records may have changed since the start of the move.
        require_no_global_task(state, volumes, *source).map_err(|error| error.to_string())?;
        require_no_replaced_bind(state, successors.iter().map(|&(_, task)| &**task), *target)
            .map_err(|error| error.to_string())?;

        let mut running = old_nodes()
            .flat_map(|node| group_users(state, volumes, node))
            .filter(|task| is_on_node(task));
        if *phase == MovePhase::Stopping {
            return match running.next() {
                Some(task) => self.wait_for(task, "did not stop"),
                None => Ok(MovePhase::Finishing),
            };
        }

        // This pass ends the absence of a task whose node has returned, and the next one moves it.
        if old_nodes().flat_map(|node| state.tasks_of_node(node)).any(|task| task.is_absent()) {
            return Ok(*phase);
        }

        // A successor without a container does not wait for the images of its sidecars.
        let sidecars = successors
            .iter()
            .flat_map(|(_, task)| sidecar_tasks(self.planning, task))
            .filter(|task| is_desired(task));
        let arriving: Vec<_> =
            successors.iter().map(|(_, task)| Arc::clone(task)).chain(sidecars).collect();
        arriving.iter().try_for_each(|task| self.check_successor(task))?;
        if let Some(task) = arriving.iter().find(|task| task.status.state < TaskState::Ready) {
            return self.wait_for(task, "did not become ready on the target");
        }

        if let Some(job) = running.find(|task| task.job_iteration.is_some()) {
            return self.wait_for(job, "did not complete");
        }

        // No old task stops while a slot has only just got its successor.
        let mut has_new_successor = false;
        for (service, task) in &old_tasks {
            if !is_replacing && is_live(task) {
                has_new_successor |= self.ensure_successor(*service, task);
            }
        }
        if has_new_successor {
            return Ok(*phase);
        }

        if let Some((task, reason)) = self.hold_members(&old_tasks) {
            return self
                .wait_for(task, "could not stop")
                .map_err(|error| format!("{error}: {reason}"));
        }

        for (service, task) in old_tasks {
            if self.planning.moving_slots.contains(&(service, SlotKey::of(task))) {
                self.service_pass(service).stop(
                    SlotKey::of(task),
                    task.id,
                    StopCause::DataReplaced,
                );
            }
        }
        Ok(MovePhase::Stopping)
    }

    /// The tasks of a move stop together, so one held member holds them all.
    fn hold_members(
        &mut self,
        tasks: &[(ServiceId, &'a Arc<Task>)],
    ) -> Option<(&'a Arc<Task>, String)> {
        for &(service, task) in tasks {
            let siblings = tasks.iter().filter(|(other, _)| *other == service);
            let slots = Vec::from_iter(siblings.map(|(_, sibling)| SlotKey::of(sibling)));

            let mut pass = self.service_pass(service);
            if let Some(reason) = pass.find_hold(task, &slots) {
                pass.hold(task, reason.clone());
                return Some((task, reason));
            }
        }

        None
    }

    /// A restore has no successors. The next tasks of its slots stay pending until it has ended.
    fn advance_restore(&mut self, kind: RestoreKind) -> Result<MovePhase, String> {
        let state = self.planning.state;
        let phase = self.moving.phase;
        let parts = self.moving.parts();
        if phase == MovePhase::Cancelling {
            let has_all_targets = parts.iter().all(|part| state.node(part.target).is_some());
            return if has_all_targets { Ok(phase) } else { Err("it was removed".to_owned()) };
        }

        for &VolumeMove { source, target, .. } in &parts {
            if is_node_gone(state, target) {
                return Err(format!("node {} is down", state.hostname(target)));
            }
            if source != target && !may_run_tasks(state.node(target).map(|node| &**node)) {
                return Err(format!("node {} is drained", state.hostname(target)));
            }
            if kind == RestoreKind::Recovery && !is_node_gone(state, source) {
                return Err(format!("node {} has returned with its data", state.hostname(source)));
            }
        }

        if matches!(phase, MovePhase::Copying | MovePhase::Finishing) {
            return Ok(phase);
        }

        let mut users: Vec<&Arc<Task>> = Vec::new();
        for VolumeMove { volumes, source, target, .. } in &parts {
            users.extend(mounting_tasks(state, volumes, *source));
            users.extend(mounting_tasks(state, volumes, *target));
        }
        users.sort_by_key(|task| task.id);
        users.dedup_by_key(|task| task.id);

        // A task on a dead node can write only to the copy that becomes a kept one.
        let mut running = users.iter().filter(|task| {
            is_on_node(task) && task.node_id.is_some_and(|node| !is_node_gone(state, node))
        });

        if phase == MovePhase::Stopping {
            return match running.next() {
                Some(task) => self.wait_for(task, "did not stop"),
                None => Ok(MovePhase::Finishing),
            };
        }

        let running_job = users
            .iter()
            .find(|task| task.job_iteration.is_some() && is_on_node(task) && is_desired(task));
        if let Some(job) = running_job {
            return self.wait_for(job, "did not complete");
        }

        for task in &users {
            // The task must not return to the files that the restore replaces.
            if task.is_absent()
                && is_on_node(task)
                && let Some(service) = task.service_id
            {
                let mut pass = self.service_pass(service);
                pass.shut_down(SlotKey::of(task), task.id, StopCause::DataReplaced, false);
            }

            if task.job_iteration.is_none() && task.primary().is_none() && !is_unplaced(task) {
                self.restart_slot(task);
            }
        }
        Ok(MovePhase::Stopping)
    }

    /// Ignores the restart policy, also for a slot whose last task has ended with its node or its
    /// damaged files.
    fn restart_slot(&mut self, task: &Task) {
        let Some(service) = task.service_id.filter(|id| self.planning.state.service(*id).is_some())
        else {
            return;
        };

        let key = SlotKey::of(task);
        self.planning.dirty_set.mark_all_slots(service);
        let mut pass = ServicePass::new(self.planning, service, task.slot == 0);
        let tasks = pass.tasks(key);
        let holds_slot = is_desired(task)
            || pass.is_taken(key) && tasks.last().is_some_and(|last| last.id == task.id);
        if !holds_slot {
            return;
        }

        pass.stop(key, task.id, StopCause::DataReplaced);
        if task.slot > 0 && !pass.is_taken(key) {
            step::fill(&mut pass, key);
        }
    }

    /// A node that is down may still run its tasks.
    fn check_nodes(&self) -> Result<(), String> {
        let state = self.planning.state;
        let VolumeMove { source, target, .. } = *self.moving;

        if let Some(lost) = [source, target].into_iter().find(|id| is_node_gone(state, *id)) {
            return Err(format!("node {} is down", state.hostname(lost)));
        }
        if may_run_tasks(state.node(target).map(|node| &**node)) {
            Ok(())
        } else {
            Err(format!("node {} is drained", state.hostname(target)))
        }
    }

    /// Returns the desired tasks of replicated services that use the volumes. Their sidecars follow
    /// them.
    fn replicas_on(&self, node: NodeId) -> Vec<(ServiceId, &'a Arc<Task>)> {
        let state = self.planning.state;
        let users = group_users(state, &self.moving.volumes, node).into_iter();
        let replicas = users.filter(|task| {
            is_desired(task)
                && task.slot > 0
                && task.job_iteration.is_none()
                && task.primary().is_none()
        });
        replicas.filter_map(|task| Some((state.service(task.service_id?)?.id, task))).collect()
    }

    fn successors(&self) -> Vec<(ServiceId, &'a Arc<Task>)> {
        if replaces_used_copy(self.planning.state, self.moving) {
            Vec::new()
        } else {
            self.replicas_on(self.moving.target)
        }
    }

    fn service_pass(&mut self, service: ServiceId) -> ServicePass<'_, 'a> {
        ServicePass::new(self.planning, service, false)
    }

    /// Returns whether it created a task. A slot whose next task mounts none of the volumes needs
    /// no successor on the target.
    fn ensure_successor(&mut self, service: ServiceId, old: &Task) -> bool {
        let VolumeMove { volumes, target, .. } = self.moving;
        let key = SlotKey::of(old);
        let mut pass = self.service_pass(service);

        let tasks = pass.tasks(key);
        if tasks.iter().any(|task| is_desired(task) && task.node_id == Some(*target)) {
            return false;
        }
        let next_data = slot_data(pass.planning.state, pass.template_for(old).spec.id, old.slot);
        if next_data.is_disjoint(volumes) {
            return false;
        }

        tasks
            .iter()
            .filter(|task| is_unplaced(task))
            .for_each(|task| pass.remove(key, task, StopCause::NoContainer));
        pass.create(key, |task| {
            task.node_id = Some(*target);
            task.desired_state = TaskState::Ready;
        });
        true
    }

    fn check_successor(&mut self, task: &Task) -> Result<(), String> {
        let cannot_run = task.status.state.is_terminal()
            || is_unschedulable(task) && self.has_passed(task.created_at.after(PLACEMENT_TIMEOUT));
        if cannot_run {
            return Err(format!(
                "{} cannot run on the target: {}",
                self.slot_name(task),
                task.status.err
            ));
        }

        // An update may have added a volume since the start of the move.
        let state = self.planning.state;
        let is_elsewhere = |volume: &&Arc<Volume>| {
            !is_bind_path(&volume.name)
                && volume.homes().next().is_some()
                && volume.current_copies().all(|(node, _)| node != self.moving.target)
        };
        let names = slot_data(state, task.spec, task.slot);
        let absent = names
            .difference(&self.moving.volumes)
            .filter_map(|name| state.volumes().named(name))
            .find(is_elsewhere);
        match absent {
            None => Ok(()),
            Some(volume) => Err(format!(
                "{} also needs volume {}, which is not on the target",
                self.slot_name(task),
                volume.name
            )),
        }
    }

    fn wait_for(&mut self, task: &Task, failure: &str) -> Result<MovePhase, String> {
        let grace = self
            .planning
            .template(task.spec)
            .map_or(Duration::ZERO, |template| template.stop_grace);
        let timeout = PROGRESS_DEADLINE.max(grace.saturating_mul(3));

        let deadline = self.moving.phase_since.max(self.planning.leader_since).after(timeout);
        if self.has_passed(deadline) {
            return Err(format!(
                "{} {failure} within {} s",
                self.slot_name(task),
                timeout.as_secs()
            ));
        }

        Ok(self.moving.phase)
    }

    /// Schedules a pass for a deadline in the future.
    fn has_passed(&mut self, deadline: Timestamp) -> bool {
        let due = &mut self.planning.dirty_set.volume_moves_due;
        if self.planning.now < deadline {
            *due = Some(due.map_or(deadline, |earlier| earlier.min(deadline)));
        }
        deadline <= self.planning.now
    }

    fn slot_name(&self, task: &Task) -> String {
        format!(
            "{}.{}",
            self.planning.state.spec(task.spec).map_or("", |spec| &spec.service_name),
            task.slot
        )
    }

    /// Removes the successors, and gives each stopped slot a new task regardless of its restart
    /// policy.
    fn return_to_source(&mut self) -> MovePhase {
        let successors = self.successors();
        for (service, successor) in &successors {
            let key = SlotKey::of(successor);
            let mut pass = self.service_pass(*service);
            pass.remove(key, successor, StopCause::DataReplaced);
            if !pass.tasks(key).iter().any(|task| is_desired(task)) {
                step::fill(&mut pass, key);
            }
        }

        MovePhase::Failed
    }
}
