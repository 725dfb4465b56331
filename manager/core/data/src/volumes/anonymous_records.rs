//! Writes the records of the anonymous volumes that belong to slots.
//!
//! For example, `db.1` reports a volume at `/data`, and the planner derives its name. A container
//! that is older than the label has a name from the engine instead, which a deployment asks for.
//!
//! Invariants:
//! - A slot has at most one volume for each target.
//! - A node cannot give a slot a volume that another stack has recorded.

use super::{
    anonymous::{has_lasting_slot, slot_records},
    mounts::owner_of,
    records::VolumeRecords,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_specs::predicates::is_live;
use swarm_state::{AnonymousMount, Change, CopyState, Service, State, Task, Volume, VolumeCopy};
use swarm_types::{
    Mount, MountType, TaskState, Timestamp,
    access::stack_of,
    anonymous_volumes::{
        VOLUMES_PER_SLOT_MAX, VolumesByTarget, is_keepable_target, slot_volume_name,
    },
    deploy::COMPOSE_LABEL,
    volumes::is_generated_name,
};

/// Returns for each slot the task whose container has its present files.
#[must_use]
pub fn slot_holders<'a>(state: &'a State, service: &Service) -> Vec<&'a Task> {
    let placed = state.tasks_of_service(service.id).map(|task| &**task).filter(|task| {
        task.node_id.is_some()
            && task.desired_state < TaskState::Remove
            && has_lasting_slot(state, task)
    });
    let mut tasks = Vec::from_iter(placed);

    // The last task of a slot wins. A successor that has yet to start has no files.
    tasks.sort_by_key(|task| {
        let is_running = is_live(task) && task.status.state == TaskState::Running;
        (is_running, task.created_at, task.id)
    });
    let mut holders = BTreeMap::new();
    for task in tasks {
        let global_node = if task.slot == 0 { task.node_id } else { None };
        holders.insert((task.slot, global_node), task);
    }

    holders.into_values().collect()
}

/// Gives the slots the volumes that the engine has created for these tasks, as before the label.
/// The volumes keep their names, so no container changes. Also returns the names that it has taken.
#[must_use]
pub fn take_over_volumes(
    state: &State,
    reports: &[(&Task, VolumesByTarget)],
) -> (Vec<Change>, BTreeSet<String>) {
    let mut records = VolumeRecords::new(state);
    let mut taken = BTreeSet::new();

    for (task, volumes) in reports {
        let Some(service) = task.service_id.and_then(|id| state.service(id)) else { continue };
        let recorded = slot_records(state, service, task.slot, task.node_id);
        let new = volumes
            .iter()
            .filter(|(target, name)| is_generated_name(name) && is_keepable_target(target));

        for (target, name) in new.take(VOLUMES_PER_SLOT_MAX) {
            if records.get(name).is_some() {
                continue;
            }

            // The target was disposable for a while. Only a task that still runs has newer files
            // than the slot.
            if let Some(former) = recorded.get(target.as_str()) {
                if !is_live(task) {
                    continue;
                }
                let is_of_all_nodes = task.slot == 0 && !is_generated_name(&former.source);
                if !is_of_all_nodes {
                    records.edit(&former.source).anonymous = None;
                }
            }

            // As after a search, the record knows no move.
            records.give_to_slot(service, task, target, name, Timestamp::default());
            taken.insert(name.clone());
        }
    }

    (records.changes(), taken)
}

impl VolumeRecords<'_> {
    /// Records the volumes that the newest placed task of a slot reports. Returns whether a record
    /// changed.
    pub fn record_anonymous_volumes(
        &mut self,
        service: &Service,
        tasks: &[Arc<Task>],
        now: Timestamp,
    ) -> bool {
        let state = self.state;
        let Some(task) = tasks.iter().rfind(|task| task.node_id.is_some()) else { return false };
        let Some(container) = &task.status.container_status else { return false };
        if container.slot_volume_targets.is_empty() || !has_lasting_slot(state, task) {
            return false;
        }

        let spec = &service.current.spec;
        let stack = stack_of(&spec.labels).unwrap_or_default();
        let recorded = slot_records(state, service, task.slot, task.node_id);
        let mut count = recorded.len();
        let mut is_changed = false;
        for target in &container.slot_volume_targets {
            let name = slot_volume_name(&spec.name, task.slot, target);
            let record = self.get(&name);
            if record.is_some_and(|volume| has_other_owner(volume, stack)) {
                continue;
            }

            let owner = record.and_then(|volume| Some(volume.anonymous.as_ref()?.service_id));
            match owner {
                Some(id) if id == service.id => continue,
                // The service has returned after `stack rm`.
                Some(_) => {}
                None if recorded.contains_key(target.as_str()) => continue,
                None if count >= VOLUMES_PER_SLOT_MAX => continue,
                None => count += 1,
            }

            self.give_to_slot(service, task, target, &name, now);
            is_changed = true;
        }

        is_changed
    }

    /// Records the targets of the anonymous volumes that a takeover from Compose has written into
    /// the spec, because `stack rm` ends that spec. Returns whether a record changed.
    pub fn record_compose_volumes(
        &mut self,
        service: &Service,
        tasks: &[Arc<Task>],
        now: Timestamp,
    ) -> bool {
        let state = self.state;
        let spec = &service.current.spec;
        let Some(stack) = stack_of(&spec.labels) else { return false };
        let Some(container) = &spec.task_template.container_spec else { return false };
        let Some(task) = tasks.iter().rfind(|task| task.node_id.is_some()) else { return false };

        // A takeover covers only a service with one container.
        let is_first_slot = task.slot == 1 && has_lasting_slot(state, task);
        // The volume of a slot passes no admission, so it would outlast the revocation of a grant.
        let is_restricted = state.access().policy(stack).is_some_and(|policy| policy.restricted);
        if !spec.labels.contains_key(COMPOSE_LABEL) || !is_first_slot || is_restricted {
            return false;
        }

        let recorded = slot_records(state, service, task.slot, task.node_id);
        let mut is_changed = false;
        for mount in &container.mounts {
            let Mount { source, target, .. } = mount;
            if mount.read_only || !is_generated_name(source) || !is_keepable_target(target) {
                continue;
            }

            let lacks_target = self
                .get(source)
                .is_some_and(|volume| volume.stack == stack && volume.anonymous.is_none());
            if lacks_target && !recorded.contains_key(target.as_str()) {
                self.give_to_slot(service, task, target, source, now);
                is_changed = true;
            }
        }

        is_changed
    }

    fn give_to_slot(
        &mut self,
        service: &Service,
        task: &Task,
        target: &str,
        name: &str,
        now: Timestamp,
    ) {
        let state = self.state;
        let spec = &service.current.spec;
        let volume = self.edit(name);
        stack_of(&spec.labels).unwrap_or_default().clone_into(&mut volume.stack);
        volume.anonymous = Some(AnonymousMount {
            service: spec.name.clone(),
            service_id: service.id,
            slot: task.slot,
            mount: Mount {
                kind: MountType::Volume,
                source: name.to_owned(),
                target: target.to_owned(),
                ..Mount::default()
            },
        });

        // All nodes of a global service derive one name, and need no copies in its record.
        let owner = owner_of(state, service.id);
        let needs_copy = volume.copies.is_empty() && (owner.is_some() || is_generated_name(name));
        if needs_copy && let Some(node) = task.node_id.and_then(|id| state.node(id)) {
            let mut copy = VolumeCopy::new(node, CopyState::InUse, now);
            if let Some(owner) = owner {
                copy.slots.insert(owner.current.spec.name.clone(), [task.slot].into());
            }
            volume.copies.insert(node.id(), copy);
        }
    }
}

/// A volume that the operator has imported has no owner yet.
fn has_other_owner(volume: &Volume, stack: &str) -> bool {
    let has_owner = !volume.stack.is_empty() || volume.anonymous.is_some();
    has_owner && volume.stack != stack
}
