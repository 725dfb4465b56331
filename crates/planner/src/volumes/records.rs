//! Records on which node each slot has its volumes.

use super::mounts::{is_sticky, own_volumes, owner_of, slot_volumes};
use crate::predicates::{is_desired, is_on_node};
use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_state::{Change, CopyState, Node, Object, Service, State, Task, Volume, VolumeCopy, VolumeMove};
use swarm_types::{
    NodeId, TaskState, Timestamp,
    access::stack_of,
    volumes::{MovePhase, sticky_label},
};

/// Keeps a record far below the size limit of a batch. A further slot of a sticky service waits.
pub(crate) const COPIES_MAX: usize = 1000;
/// The further copies of a volume that binds no service have no record. Each placement would otherwise rewrite a large one.
const UNBOUND_COPIES_MAX: usize = 32;
/// Beyond this many services, a copy forgets those that are removed.
const SERVICES_PER_COPY_MAX: usize = 16;

/// The records of a state, with the changes of one pass.
pub(crate) struct VolumeRecords<'a> {
    pub(super) state: &'a State,
    drafts: BTreeMap<String, Arc<Volume>>,
    move_drafts: Vec<VolumeMove>,
    /// The services that mount each name in their first slot.
    mounters: OnceCell<BTreeMap<String, Vec<&'a Service>>>,
}

impl<'a> VolumeRecords<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self { state, drafts: BTreeMap::new(), move_drafts: Vec::new(), mounters: OnceCell::new() }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Arc<Volume>> {
        self.drafts.get(name).or_else(|| self.state.volumes().named(name))
    }

    /// Creates a missing record.
    pub(crate) fn edit(&mut self, name: &str) -> &mut Volume {
        let stored = || self.state.volumes().named(name).cloned().unwrap_or_else(|| Arc::new(Volume::new(name)));
        Arc::make_mut(self.drafts.entry(name.to_owned()).or_insert_with(stored))
    }

    /// A move holds its volumes until it ends.
    pub(crate) fn put_move(&mut self, volume_move: VolumeMove) {
        let move_id = (!volume_move.phase.is_terminal()).then_some(volume_move.id);
        for name in &volume_move.volumes {
            let volume = self.edit(name);
            volume.move_id = move_id;
            // The final pass leaves its attempt on the source. The agent then starts no task there for an older record.
            if let Some(source) = volume.copies.get_mut(&volume_move.source).filter(|_| volume_move.phase == MovePhase::Finishing) {
                source.recorded_at = Timestamp::default().after(Duration::from_millis(volume_move.attempt));
            }
        }
        self.move_drafts.push(volume_move);
    }

    pub(crate) fn changes(&self) -> Vec<Change> {
        let changed = self.drafts.values().filter(|draft| self.state.volumes().named(&draft.name) != Some(draft));
        let moves = self.move_drafts.iter().cloned().map(Arc::new).map(Object::VolumeMove);
        changed.cloned().map(Object::Volume).chain(moves).map(Change::update).collect()
    }

    pub(super) fn move_of(&self, volume: &Volume) -> Option<&'a Arc<VolumeMove>> {
        self.state.volumes().volume_move(volume.move_id?)
    }

    /// Returns the other services that mount the name in their first slot.
    pub(super) fn sharers(&self, name: &str, owner: &Service) -> impl Iterator<Item = &'a Service> {
        let state = self.state;
        let mounters = self.mounters.get_or_init(|| {
            let mut mounters: BTreeMap<String, Vec<&Service>> = BTreeMap::new();
            for service in state.services() {
                for name in own_volumes(state, service.current.template, 1) {
                    mounters.entry(name).or_default().extend(owner_of(state, service.id).map(|owner| &**owner));
                }
            }
            mounters
        });
        mounters.get(name).into_iter().flatten().copied().filter(|service| service.id != owner.id)
    }

    /// Whether the slots of `owner` must stay with the volume.
    pub(super) fn binds(&self, volume: &Volume, owner: &Service) -> bool {
        let spec = &owner.current.spec;
        let others = volume.copies.values().flat_map(|copy| copy.slots.keys()).filter(|name| **name != spec.name);
        let mut others = others.filter_map(|name| self.state.service_named(name));
        let was_sticky = || volume.sticky_service.as_ref().is_some_and(|name| self.state.service_named(name).is_none());
        volume.is_pinned
            || is_sticky(self.state, spec)
            || sticky_label(&spec.labels).is_none() && (was_sticky() || others.any(|other| is_sticky(self.state, &other.current.spec)))
    }

    pub(crate) fn binds_service(&self, service: &Service) -> bool {
        slot_volumes(self.state, service.current.template, 1)
            .iter()
            .filter_map(|name| self.get(name))
            .any(|volume| self.binds(volume, service))
    }

    /// Records the volumes of a task that this pass assigns, and those of its future sidecars.
    pub(crate) fn record_placement(&mut self, task: &Task, node: NodeId, now: Timestamp) {
        for name in slot_volumes(self.state, task.spec, task.slot) {
            self.record(&name, task, node, now);
        }
    }

    /// Records the volumes of a slot's assigned tasks, which may be older than the records. Returns whether a record changed.
    pub(crate) fn record_slot(&mut self, tasks: &[Arc<Task>], now: Timestamp) -> bool {
        let newest = tasks.iter().rfind(|task| is_desired(task) && is_on_node(task)).map(|task| task.id);
        let mut is_changed = false;
        for task in tasks {
            let Some(node) = task.node_id else { continue };
            for name in own_volumes(self.state, task.spec, task.slot) {
                is_changed |= Some(task.id) == newest && self.record(&name, task, node, now);
                is_changed |= self.record_label(&name, task);
                let copy = self.get(&name).and_then(|volume| volume.copies.get(&node));
                if copy.is_some_and(|copy| copy.state == CopyState::Planned && has_used(task, copy)) {
                    self.edit(&name).copies.entry(node).and_modify(|copy| copy.state = CopyState::InUse);
                    is_changed = true;
                }
            }
        }
        is_changed
    }

    /// Returns whether the record changed.
    fn record_label(&mut self, name: &str, task: &Task) -> bool {
        let state = self.state;
        let service = task.service_id.filter(|id| owner_of(state, *id).is_some()).and_then(|id| state.service(id));
        let Some((service, volume)) = service.zip(self.get(name)) else { return false };
        let spec = &service.current.spec;
        let has_label = sticky_label(&spec.labels) == Some(true);
        let is_changed = match &volume.sticky_service {
            Some(recorded) if *recorded == spec.name => !has_label,
            Some(recorded) => has_label && state.service_named(recorded).is_none(),
            None => has_label,
        };
        if is_changed {
            self.edit(name).sticky_service = has_label.then(|| spec.name.clone());
        }
        is_changed
    }

    fn record(&mut self, name: &str, task: &Task, node: NodeId, now: Timestamp) -> bool {
        let state = self.state;
        let Some((owner, node)) = task.service_id.and_then(|id| owner_of(state, id)).zip(state.node(node)) else { return false };
        let spec = &owner.current.spec;
        let slot = lasting_slot(task);
        if self.get(name).is_some_and(|volume| !self.should_record(volume, owner, slot, node)) {
            return false;
        }
        let volume = self.edit(name);
        if volume.stack.is_empty() {
            stack_of(&spec.labels).unwrap_or_default().clone_into(&mut volume.stack);
        }
        if let Some(slot) = slot {
            release_slot(volume, &spec.name, slot);
        }
        let copy = volume.copies.entry(node.id()).or_insert_with(|| VolumeCopy::new(node, CopyState::Planned, now));
        copy.slots.entry(spec.name.clone()).or_default().extend(slot);
        if copy.slots.len() > SERVICES_PER_COPY_MAX {
            copy.slots.retain(|service, _| state.service_named(service).is_some());
        }
        true
    }

    fn should_record(&self, volume: &Volume, owner: &Service, slot: Option<u64>, node: &Node) -> bool {
        let is_listed = |slots: &BTreeSet<u64>| slot.is_none_or(|slot| slots.contains(&slot));
        match volume.copies.get(&node.id()) {
            Some(copy) => copy.state != CopyState::Kept && !copy.slots.get(&owner.current.spec.name).is_some_and(is_listed),
            None if self.move_of(volume).is_some_and(|volume_move| volume_move.target == node.id()) => false,
            None => volume.copies.len() < if self.binds(volume, owner) { COPIES_MAX } else { UNBOUND_COPIES_MAX },
        }
    }
}

/// The tasks of a job or a canary have no data of their own.
pub(super) fn lasting_slot(task: &Task) -> Option<u64> {
    (task.job_iteration.is_none() && !task.canary).then_some(task.slot)
}

/// A task that ended before the record may have used a volume that the operator has deleted since.
fn has_used(task: &Task, copy: &VolumeCopy) -> bool {
    let started_at = task.running_since.or((task.status.state == TaskState::Complete).then_some(task.updated_at));
    task.status.state == TaskState::Running || started_at.is_some_and(|at| at >= copy.recorded_at)
}

/// Also drops a copy on which no task has started.
pub(super) fn release_slot(volume: &mut Volume, service: &str, slot: u64) {
    volume.copies.retain(|_, copy| {
        if copy.slots.get_mut(service).is_some_and(|slots| slots.remove(&slot) && slots.is_empty()) {
            copy.slots.remove(service);
        }
        copy.state != CopyState::Planned || !copy.slots.is_empty()
    });
}
