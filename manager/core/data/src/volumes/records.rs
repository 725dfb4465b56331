//! Records on which node each slot has its volumes.
//!
//! For example, the pass that assigns `db.1` to n1 records a planned copy of `data` there. The copy
//! is in use once the task may have run. If the slot later starts on n2, the copy on n1 says that
//! `db.1` has left it.

use super::{
    global_users::find_sole_global_user,
    mount_plan::DataPlacement,
    mounts::{
        accepts_loss, awaits_volumes, is_sticky, lasting_slot, own_data, owner_of, slot_claims,
        slot_data, written,
    },
    users::UserIndex,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_specs::{
    predicates::{is_desired, is_end_unconfirmed, is_on_node},
    service_status::replicas,
};
use swarm_state::{
    Change, CopyState, Departure, Node, Object, Service, State, Task, Volume, VolumeCopy,
    VolumeMove,
};
use swarm_types::{
    NodeId, ServiceSpec, TaskState, Timestamp,
    access::stack_of,
    claims::{CopyCondition, Storage, concurrent_slots, is_bind_path},
    volumes::{MovePhase, sticky_label},
};

/// Keeps a record far below the size limit of a batch. A further slot of a sticky service waits.
pub(crate) const COPIES_MAX: usize = 1000;
/// The further copies of a volume that binds no service have no record. Each placement would
/// otherwise rewrite a large one.
const UNBOUND_COPIES_MAX: usize = 32;
/// Beyond this many services, a copy forgets those that are removed.
const SERVICES_PER_COPY_MAX: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HomeRank {
    /// The slot has it, and has started on it.
    Own,
    /// The slot has left it.
    Former,
    /// The slot has it, and has not started on it.
    Planned,
    /// Another service writes it. Only a job or a reader seeks it.
    OfWriter,
    /// The same slot of a removed service has used it.
    Inherited,
    /// A job, a reader or another slot of a removed service has used it.
    LastUsed,
    /// It lists no service, as after a search of the nodes.
    Unused,
}

/// The records of a state, with the changes of one pass.
pub struct VolumeRecords<'a> {
    pub(crate) state: &'a State,
    pub(super) drafts: BTreeMap<String, Arc<Volume>>,
    move_drafts: Vec<VolumeMove>,
    pub(crate) users: UserIndex<'a>,
}

impl<'a> VolumeRecords<'a> {
    pub fn new(state: &'a State) -> Self {
        Self {
            state,
            drafts: BTreeMap::new(),
            move_drafts: Vec::new(),
            users: UserIndex::new(state),
        }
    }

    pub fn get(&self, name: &str) -> Option<&Arc<Volume>> {
        self.drafts.get(name).or_else(|| self.state.volumes().named(name))
    }

    /// Creates a missing record.
    pub fn edit(&mut self, name: &str) -> &mut Volume {
        let stored = || {
            self.state.volumes().named(name).cloned().unwrap_or_else(|| Arc::new(Volume::new(name)))
        };
        Arc::make_mut(self.drafts.entry(name.to_owned()).or_insert_with(stored))
    }

    /// A move holds its volumes until it ends.
    pub fn put_move(&mut self, volume_move: VolumeMove) {
        let move_id = (!volume_move.phase.is_terminal()).then_some(volume_move.id);

        for name in &volume_move.all_volumes() {
            let volume = self.edit(name);
            volume.move_id = move_id;
            for copy in volume.copies.values_mut() {
                copy.is_blank = false;
            }

            // The final pass leaves its attempt on the source. The agent then starts no task there
            // for an older record.
            let is_final_pass =
                volume_move.phase == MovePhase::Finishing && volume_move.restore.is_none();
            if is_final_pass && let Some(source) = volume.copies.get_mut(&volume_move.source) {
                source.recorded_at =
                    Timestamp::default().after(Duration::from_millis(volume_move.attempt));
            }
        }

        self.move_drafts.push(volume_move);
    }

    pub fn changes(&self) -> Vec<Change> {
        let changed = self
            .drafts
            .values()
            .filter(|draft| self.state.volumes().named(&draft.name) != Some(draft));
        let moves = self.move_drafts.iter().cloned().map(Arc::new).map(Object::VolumeMove);
        changed.cloned().map(Object::Volume).chain(moves).map(Change::update).collect()
    }

    pub(super) fn move_of(&self, volume: &Volume) -> Option<&'a Arc<VolumeMove>> {
        self.state.volumes().volume_move(volume.move_id?)
    }

    /// Returns the nodes with data for which a slot of the service waits, and the targets of
    /// its moves and restores.
    pub fn awaited_nodes(&self, service: &Service) -> BTreeSet<NodeId> {
        let spec = &service.current.spec;

        let mut nodes = BTreeSet::new();
        for task in self.state.tasks_of_service(service.id).filter(|task| is_desired(task)) {
            for plan in self.plan_mounts(service, task.spec, task.slot) {
                let Some(volume) = self.get(&plan.name) else { continue };

                let is_settled = is_on_node(task) && volume.move_id.is_none();
                if is_settled || plan.placement == DataPlacement::AnyCopy {
                    continue;
                }

                let homes = volume.homes().filter(|(_, copy)| copy.has_slot(&spec.name, task.slot));
                for (home, _) in homes {
                    let parts = self.move_parts(volume).into_iter();
                    nodes.extend(parts.filter(|part| part.source == home).map(|part| part.target));
                    nodes.insert(home);
                }
            }
        }

        nodes
    }

    /// Returns the parts of the volume's move that have this volume.
    pub(super) fn move_parts(&self, volume: &Volume) -> Vec<VolumeMove> {
        let mut parts = self.move_of(volume).map(|moving| moving.parts()).unwrap_or_default();
        parts.retain(|part| part.volumes.contains(&volume.name));
        parts
    }

    /// Whether a service mounts the name as the volume of a plugin, which no command copies.
    pub fn is_plugin_volume(&self, name: &str) -> bool {
        self.users.of(name).iter().any(|user| user.storage == Storage::Plugin)
    }

    /// Whether the slots of `owner` wait for the node of this data, even if it has no files.
    pub fn is_sticky_data(&self, name: &str, owner: &ServiceSpec) -> bool {
        // The label `false` frees pinned data, and none that a move holds.
        let is_held = self.get(name).is_some_and(|volume| {
            volume.move_id.is_some() || (volume.is_pinned && !accepts_loss(owner))
        });
        is_held || self.is_declared_sticky(name, owner)
    }

    /// Whether a label or the setting of the cluster makes the data sticky.
    pub(super) fn is_declared_sticky(&self, name: &str, owner: &ServiceSpec) -> bool {
        if is_sticky(self.state, owner) {
            return true;
        }

        // The owner's label `false` overrules the labels of other services.
        if accepts_loss(owner) {
            return false;
        }

        // The record keeps the label of a service that may be removed by now.
        let was_labelled = self.get(name).is_some_and(|volume| {
            volume.sticky_service.is_some()
                && is_of_stack(volume, volume.sticky_service.iter(), owner)
        });
        if was_labelled {
            return true;
        }

        self.users.beside(name, owner).iter().any(|user| is_sticky(self.state, user.spec))
    }

    pub fn has_sticky_data(&self, service: &Service) -> bool {
        slot_data(self.state, service.current.template, 1)
            .iter()
            .any(|name| self.is_sticky_data(name, &service.current.spec))
    }

    /// Returns the copies that may hold the data of a task that is not sticky. A copy with a lower
    /// rank is more likely to.
    pub(super) fn likely_homes(
        &self,
        volume: &Volume,
        owner: &ServiceSpec,
        task: &Task,
    ) -> Vec<(HomeRank, NodeId)> {
        let slot = lasting_slot(task);
        let is_writer = slot.is_some()
            && written(slot_claims(self.state, task.spec, task.slot)).contains(&volume.name);

        let mut homes = Vec::new();
        for (node, copy) in volume.homes() {
            let is_own = slot.is_some_and(|slot| copy.has_slot(&owner.name, slot));
            let awaits_return = copy.slots.is_empty()
                && copy
                    .left_by
                    .as_ref()
                    .is_some_and(|left| self.state.service_named(&left.service).is_some());

            // A job or a canary has no slot, so the arms with `Some` skip it.
            let rank = match slot {
                Some(_) if is_own && copy.state == CopyState::InUse => HomeRank::Own,
                Some(_) if copy.is_left_by(&owner.name, slot) => HomeRank::Former,
                Some(_) if is_own => HomeRank::Planned,
                // The copy belongs to another replica of this service.
                Some(_) if copy.slots.contains_key(&owner.name) => continue,
                // Another stack binds the same path.
                _ if !is_of_stack(volume, copy.slots.keys(), owner) => continue,
                // `postgres.1` finds the copy of the removed `db.1`.
                Some(slot) if is_inherited(self.state, copy, slot) => HomeRank::Inherited,
                // Another slot has left its data here, and its service still exists.
                Some(_) if awaits_return => continue,
                // The task would be a second writer.
                _ if is_writer && self.has_writer(volume, copy) => continue,
                // `web` reads what `app` writes.
                _ if self.has_writer(volume, copy) => HomeRank::OfWriter,
                _ if copy.slots.is_empty() => HomeRank::Unused,
                _ => HomeRank::LastUsed,
            };
            homes.push((rank, node));
        }

        homes
    }

    fn has_writer(&self, volume: &Volume, copy: &VolumeCopy) -> bool {
        let mut users = self.users.of(&volume.name).iter();
        users.any(|user| {
            user.is_writer && user.is_stored && copy.slots.contains_key(&user.spec.name)
        })
    }

    /// Records the data of a task that this pass assigns, and that of its future sidecars.
    pub fn record_placement(&mut self, task: &Task, node: NodeId, now: Timestamp) {
        for name in slot_data(self.state, task.spec, task.slot) {
            self.record(&name, task, node, now);
            self.record_label(&name, task);
            self.record_writer_order(&name, task);
            self.drop_removed_slots(&name, task, node);

            // The node may fail before it reports the task's files.
            let copy = self.get(&name).and_then(|volume| volume.copies.get(&node));
            if copy.is_some_and(|copy| copy.condition == CopyCondition::Empty) {
                self.edit(&name).copies.entry(node).and_modify(|copy| {
                    copy.condition = CopyCondition::Unchecked;
                    copy.is_blank = false;
                });
            }
        }
    }

    /// Records the data of a slot's assigned tasks, which may be older than the records. Returns
    /// whether a record changed.
    pub fn record_slot(&mut self, tasks: &[Arc<Task>], now: Timestamp) -> bool {
        // The sidecars of two tasks in one slot would take the record from each other.
        let follows_slot = |task: &Task| {
            task.primary()
                .is_none_or(|id| self.state.task(id).is_some_and(|primary| primary.is_staying()))
        };
        let newest = tasks
            .iter()
            .rfind(|task| is_desired(task) && is_on_node(task) && follows_slot(task))
            .map(|task| task.id);

        let mut is_changed = false;
        for task in tasks {
            let Some(node) = task.node_id else { continue };
            for name in own_data(self.state, task.spec, task.slot) {
                if Some(task.id) == newest {
                    is_changed |= self.record(&name, task, node, now);
                }
                is_changed |= self.record_label(&name, task);
                is_changed |= self.record_writer_order(&name, task);
                is_changed |= self.record_start(&name, task, node);
                is_changed |= self.release_rejected_slot(&name, task, node, tasks);
                is_changed |= self.drop_removed_slots(&name, task, node);
            }
        }

        is_changed
    }

    /// A slot that scaling has removed from a copy with another slot would return as a second
    /// writer.
    fn drop_removed_slots(&mut self, name: &str, task: &Task, node: NodeId) -> bool {
        let state = self.state;
        let Some(owner) = task.service_id.and_then(|id| owner_of(state, id)) else { return false };
        let spec = &owner.current.spec;
        let Some(slots) =
            self.get(name).and_then(|volume| volume.copies.get(&node)?.slots.get(&spec.name))
        else {
            return false;
        };

        let has_task = |slot| {
            state.tasks_of_node(node).any(|other| {
                other.service_id == Some(owner.id) && other.slot == slot && is_desired(other)
            })
        };
        let removed = Vec::from_iter(
            slots
                .iter()
                .skip(1)
                .copied()
                .filter(|slot| *slot > replicas(owner) && !has_task(*slot)),
        );
        if removed.is_empty() || !self.is_sticky_data(name, spec) {
            return false;
        }

        for slot in removed {
            release_slot(self.edit(name), &spec.name, slot);
        }
        true
    }

    /// A node that has rejected all tasks of a slot has none of its data, so the next task may try
    /// another one.
    fn release_rejected_slot(
        &mut self,
        name: &str,
        task: &Task,
        node: NodeId,
        of_slot: &[Arc<Task>],
    ) -> bool {
        let Some(copy) = self
            .get(name)
            .and_then(|volume| volume.copies.get(&node))
            .filter(|copy| copy.state == CopyState::Planned)
        else {
            return false;
        };

        let Some(spec) = self.state.spec(task.spec) else { return false };
        let is_rejected = |task: &Arc<Task>| {
            task.status.state == TaskState::Rejected && !is_end_unconfirmed(task)
        };
        let is_slot_rejected = copy.has_slot(&spec.service_name, task.slot)
            && of_slot.iter().filter(|task| task.node_id == Some(node)).all(is_rejected);
        if is_slot_rejected {
            release_slot(self.edit(name), &spec.service_name, task.slot);
        }
        is_slot_rejected
    }

    /// Returns whether the record changed.
    fn record_label(&mut self, name: &str, task: &Task) -> bool {
        let state = self.state;
        let service = task
            .service_id
            .filter(|id| owner_of(state, *id).is_some())
            .and_then(|id| state.service(id));
        let Some(service) = service else { return false };
        let Some(volume) = self.get(name) else { return false };

        let spec = &service.current.spec;
        let declared = match sticky_label(&spec.labels) {
            Some(true) => Some(spec.name.clone()),
            Some(false) => None,
            None => return false,
        };

        // The label of another service stays while that service exists.
        let may_replace = volume.sticky_service.as_ref().is_none_or(|recorded| {
            *recorded == spec.name || state.service_named(recorded).is_none()
        });
        let is_changed = may_replace && volume.sticky_service != declared;
        if is_changed {
            self.edit(name).sticky_service = declared;
        }
        is_changed
    }

    /// Gives the task's slot the copy on `node`. Returns whether the record changed.
    fn record(&mut self, name: &str, task: &Task, node: NodeId, now: Timestamp) -> bool {
        let state = self.state;
        let Some(owner) = task.service_id.and_then(|id| owner_of(state, id)) else { return false };
        let Some(node) = state.node(node) else { return false };

        let spec = &owner.current.spec;
        let slot = lasting_slot(task);
        if self.get(name).is_some_and(|volume| !self.should_record(volume, owner, slot, node)) {
            return false;
        }

        // A move may fail, and the slot then returns to its binds.
        if awaits_volumes(state, task) {
            return false;
        }

        // This comes first, because only a copy in use can be left behind.
        if let Some(unreported) = self.find_unreported_start(name, spec, task) {
            self.edit(name)
                .copies
                .entry(unreported)
                .and_modify(|copy| copy.state = CopyState::InUse);
        }
        let left =
            self.get(name).and_then(|volume| self.find_left_copy(volume, spec, task, node.id()));

        let volume = self.edit(name);

        // Many stacks may bind one path, so only its first copy names the stack.
        if volume.stack.is_empty() && (!is_bind_path(name) || volume.copies.is_empty()) {
            stack_of(&spec.labels).unwrap_or_default().clone_into(&mut volume.stack);
        }

        // The slot gives up the copy that it had.
        let is_new_slot = slot.is_some_and(|slot| {
            !volume.copies.values().any(|copy| copy.has_slot(&spec.name, slot))
        });
        if let Some(slot) = slot {
            release_slot(volume, &spec.name, slot);
        }

        if let Some(left) = left.and_then(|node| volume.copies.get_mut(&node)) {
            left.left_by = Some(Departure { service: spec.name.clone(), slot, at: now });
            // A service that returns under an earlier name must find the newer copy.
            left.slots.retain(|service, slots| {
                state.service_named(service).is_some()
                    && (*service != spec.name || !slots.is_empty())
            });
        }

        // The slot takes the copy on its node, to which it may be returning.
        let copy = volume
            .copies
            .entry(node.id())
            .or_insert_with(|| VolumeCopy::new(node, CopyState::Planned, now));
        if copy.is_left_by(&spec.name, slot) {
            copy.left_by = None;
        }
        if is_new_slot && written(slot_claims(state, task.spec, task.slot)).contains(name) {
            succeed_removed_services(state, copy, task.slot);
        }

        copy.slots.entry(spec.name.clone()).or_default().extend(slot);
        if copy.slots.len() > SERVICES_PER_COPY_MAX {
            copy.slots.retain(|service, _| state.service_named(service).is_some());
        }

        true
    }

    /// Returns the node of the slot's planned copy if a task may have started there. That node
    /// reports a copy that is missing or empty.
    fn find_unreported_start(
        &self,
        name: &str,
        owner: &ServiceSpec,
        task: &Task,
    ) -> Option<NodeId> {
        let is_own = |copy: &VolumeCopy| {
            copy.state == CopyState::Planned && copy.has_slot(&owner.name, task.slot)
        };
        let (node, _) = self.get(name)?.current_copies().find(|(_, copy)| is_own(copy))?;

        let mut tasks = self
            .state
            .tasks_of_node(node)
            .filter(|other| other.service_id == task.service_id && other.slot == task.slot);
        let is_new = task.status.state <= TaskState::Assigned && !self.is_sticky_data(name, owner);
        let may_have_started = is_new
            && tasks.any(|other| is_on_node(other) && other.desired_state >= TaskState::Running);
        may_have_started.then_some(node)
    }

    /// Returns the copy that the task leaves behind if it starts on `node`. A task that is older
    /// than its record leaves only its own.
    fn find_left_copy(
        &self,
        volume: &Volume,
        owner: &ServiceSpec,
        task: &Task,
        node: NodeId,
    ) -> Option<NodeId> {
        if accepts_loss(owner) || task.is_canary() {
            return None;
        }

        let homes = self.likely_homes(volume, owner, task);
        let has_data = |home: NodeId| {
            volume.copies[&home].state == CopyState::InUse
                && !self.belongs_to_host(&volume.name, home)
                && find_sole_global_user(self.state, volume, home).is_none()
        };
        let (rank, home) =
            homes.iter().copied().filter(|(_, home)| *home != node && has_data(*home)).min()?;
        if rank == HomeRank::Own {
            return Some(home);
        }

        // Any other copy is only a guess at where the slot has its data.
        let copy = &volume.copies[&home];
        let is_new =
            task.status.state <= TaskState::Assigned && !self.is_sticky_data(&volume.name, owner);
        if !is_new || copy.left_by.is_some() || copy.has_no_files() {
            return None;
        }

        // The task leaves nothing if its node has a copy that is as likely. A single replica that
        // takes one of two unused copies does leave the other.
        let has_siblings =
            owner.mode.replicated.as_ref().is_some_and(|mode| mode.replicas > Some(1));
        let wins_tie = rank != HomeRank::Unused || has_siblings;
        let has_better = homes
            .iter()
            .any(|(own, home)| *home == node && (*own < rank || (*own == rank && wins_tie)));
        if has_better { None } else { Some(home) }
    }

    fn should_record(
        &self,
        volume: &Volume,
        owner: &Service,
        slot: Option<u64>,
        node: &Node,
    ) -> bool {
        let spec = &owner.current.spec;
        if let Some(copy) = volume.copies.get(&node.id()) {
            let has_slot = |slots: &BTreeSet<u64>| slot.is_none_or(|slot| slots.contains(&slot));
            let is_listed = copy.slots.get(&spec.name).is_some_and(has_slot);
            return copy.state != CopyState::Kept && !is_listed;
        }

        // The target of a move gets its record at the switch.
        if self.move_parts(volume).iter().any(|part| part.target == node.id()) {
            return false;
        }

        let may_wait = concurrent_slots(spec) <= 1 || self.is_sticky_data(&volume.name, spec);
        let copies_max = if may_wait { COPIES_MAX } else { UNBOUND_COPIES_MAX };
        volume.copies.len() < copies_max
    }
}

/// A new writer takes the place of the same slot of each removed service, as after a rename.
fn succeed_removed_services(state: &State, copy: &mut VolumeCopy, slot: u64) {
    copy.left_by.take_if(|left| state.service_named(&left.service).is_none());

    copy.slots.retain(|service, slots| {
        if state.service_named(service).is_some() {
            return true;
        }

        let was_last_slot = slots.remove(&slot) && slots.is_empty();
        !was_last_slot
    });
}

/// Returns the id under which the record has a kept copy on the host of `node`. The host may have
/// joined again with a new id.
pub(super) fn find_kept_copy(volume: &Volume, node: &Node) -> Option<NodeId> {
    match volume.state_on(node.id()) {
        Some(CopyState::Kept) => Some(node.id()),
        Some(CopyState::Planned | CopyState::InUse) => None,
        None => {
            let (former, _) = volume.copies.iter().find(|(_, copy)| {
                copy.state == CopyState::Kept && copy.hostname == node.api.description.hostname
            })?;
            Some(*former)
        }
    }
}

/// Whether a removed service had the copy in this slot, as before a rename.
pub(super) fn is_inherited(state: &State, copy: &VolumeCopy, slot: u64) -> bool {
    copy.slots
        .iter()
        .any(|(service, slots)| slots.contains(&slot) && state.service_named(service).is_none())
}

/// Whether `owner` may take over the data of these services, which may be removed. Many stacks bind
/// a path such as `/var/log`.
pub(super) fn is_of_stack<'s>(
    volume: &Volume,
    mut services: impl Iterator<Item = &'s String>,
    owner: &ServiceSpec,
) -> bool {
    let stack = stack_of(&owner.labels).unwrap_or_default();
    if !is_bind_path(&volume.name) || volume.stack == stack {
        return true;
    }

    // The service `shop_eu_db` is not one of `shop` in a record of the stack `shop_eu`.
    let prefix_length =
        |stack: &str, name: &str| name.starts_with(&format!("{stack}_")).then_some(stack.len());

    services.any(|name| {
        *name == owner.name || prefix_length(stack, name) > prefix_length(&volume.stack, name)
    })
}

/// Also drops a copy on which no task has started.
pub(super) fn release_slot(volume: &mut Volume, service: &str, slot: u64) {
    volume.copies.retain(|_, copy| {
        if let Some(slots) = copy.slots.get_mut(service) {
            let was_listed = slots.remove(&slot);
            if was_listed && slots.is_empty() {
                copy.slots.remove(service);
            }
        }

        copy.state != CopyState::Planned || !copy.slots.is_empty()
    });
}
