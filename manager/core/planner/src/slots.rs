//! Indexes the tasks of a service by slot. A slot is one replica: its current task and the history
//! of that task.

use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_data::volumes::image_volumes::has_used_image_volume;
use swarm_specs::predicates::{awaits_handover, is_desired, is_unplaced};
use swarm_state::Task;
use swarm_types::{NodeId, TaskId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum SlotKey {
    /// A slot of a replicated service, counted from 1.
    Number(u64),
    /// A slot of a global service.
    Node(NodeId),
    /// A slot of a sidecar.
    Primary(TaskId),
}

impl SlotKey {
    /// Returns the task's slot, which never changes.
    pub(crate) fn of(task: &Task) -> Self {
        match (task.primary(), task.slot, task.node_id) {
            (Some(primary), ..) => Self::Primary(primary),
            (None, 0, Some(node)) => Self::Node(node),
            (None, slot, _) => Self::Number(slot),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occupancy {
    /// The slot has a desired task, which may be pending, running or ended.
    Active,
    /// The last task ended and the restart policy allows no replacement. The slot stays occupied
    /// until the next update.
    Exhausted,
    /// The slot has at most tasks that are replaced or being removed.
    Free,
}

impl Occupancy {
    /// `tasks` must be ordered oldest first.
    pub(crate) fn of(tasks: &[Arc<Task>]) -> Self {
        if tasks.iter().any(|t| is_desired(t)) {
            return Self::Active;
        }

        match tasks.last() {
            Some(newest) if newest.is_stopped_for_good() => Self::Exhausted,
            _ => Self::Free,
        }
    }

    /// Whether the slot counts as a replica.
    pub(crate) fn is_taken(self) -> bool {
        self != Self::Free
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Slot {
    /// Oldest first.
    tasks: SmallVec<Arc<Task>, 1>,
    taken: bool,
}

impl Slot {
    pub(crate) fn tasks(&self) -> &[Arc<Task>] {
        &self.tasks
    }

    pub(crate) fn is_taken(&self) -> bool {
        self.taken
    }
}

/// The slots of one service, derived from its tasks.
#[derive(Debug)]
pub(crate) struct ServiceView {
    /// With a `SlotKey` as its key, this map would take two thirds more memory.
    by_number: BTreeMap<u64, Slot>,
    by_node: BTreeMap<NodeId, Slot>,
    by_primary: BTreeMap<TaskId, Slot>,
    taken: usize,
    /// The numbers of the unoccupied slots below `unscanned`.
    free: BTreeSet<u64>,
    /// The number of an unoccupied slot. It only grows, so that a restart in a low slot does not
    /// scan the higher ones again.
    unscanned: u64,
    unplaced: BTreeSet<SlotKey>,
    failing: BTreeSet<SlotKey>,
    handovers: BTreeSet<SlotKey>,
    canaries: BTreeSet<SlotKey>,
    relocations: BTreeSet<SlotKey>,
    awaiting_sidecars: BTreeSet<SlotKey>,
    absences: BTreeSet<SlotKey>,
    quorum_marks: BTreeSet<SlotKey>,
    image_volumes: BTreeSet<SlotKey>,
}

impl Default for ServiceView {
    fn default() -> Self {
        Self {
            by_number: BTreeMap::new(),
            by_node: BTreeMap::new(),
            by_primary: BTreeMap::new(),
            taken: 0,
            free: BTreeSet::new(),
            unscanned: 1,
            unplaced: BTreeSet::new(),
            failing: BTreeSet::new(),
            handovers: BTreeSet::new(),
            canaries: BTreeSet::new(),
            relocations: BTreeSet::new(),
            awaiting_sidecars: BTreeSet::new(),
            absences: BTreeSet::new(),
            quorum_marks: BTreeSet::new(),
            image_volumes: BTreeSet::new(),
        }
    }
}

impl ServiceView {
    pub(crate) fn replace(&mut self, old: Option<&Task>, new: Option<&Arc<Task>>) {
        let Some(key) = new.map(|t| SlotKey::of(t)).or_else(|| old.map(SlotKey::of)) else {
            return;
        };
        let slot = match key {
            SlotKey::Number(number) => self.by_number.entry(number).or_default(),
            SlotKey::Node(node) => self.by_node.entry(node).or_default(),
            SlotKey::Primary(task) => self.by_primary.entry(task).or_default(),
        };

        if let Some(old) = old {
            slot.tasks.retain(|t| t.id != old.id);
        }
        if let Some(new) = new {
            let index = slot.tasks.partition_point(|t| creation_order(t) < creation_order(new));
            slot.tasks.insert(index, Arc::clone(new));
        }

        let was_taken = std::mem::replace(&mut slot.taken, Occupancy::of(&slot.tasks).is_taken());
        let is_taken = slot.taken;
        self.taken = self.taken + usize::from(is_taken) - usize::from(was_taken);

        let tasks = slot.tasks();
        let has_handover = tasks.iter().any(|t| awaits_handover(t) || t.serves_after_return());
        let is_failing = tasks.last().is_some_and(|t| !t.failures.is_empty());
        let has_quorum_mark = tasks.iter().any(|t| t.held_stop().is_some() || t.ignores_quorum());
        let has_image_volume =
            tasks.iter().any(|t| has_used_image_volume(t) || t.image_volume_home.is_some());
        set_membership(&mut self.unplaced, key, tasks.iter().any(|t| is_unplaced(t)));
        set_membership(&mut self.failing, key, is_failing);
        set_membership(&mut self.handovers, key, has_handover);
        set_membership(&mut self.canaries, key, tasks.last().is_some_and(|t| t.is_canary()));
        set_membership(&mut self.relocations, key, tasks.iter().any(|t| t.has_open_relocation()));
        set_membership(&mut self.awaiting_sidecars, key, tasks.iter().any(|t| t.awaits_sidecar()));
        set_membership(&mut self.absences, key, tasks.iter().any(|t| t.is_absent()));
        set_membership(&mut self.quorum_marks, key, has_quorum_mark);
        set_membership(&mut self.image_volumes, key, has_image_volume);

        if slot.tasks.is_empty() {
            match key {
                SlotKey::Number(number) => self.by_number.remove(&number),
                SlotKey::Node(node) => self.by_node.remove(&node),
                SlotKey::Primary(task) => self.by_primary.remove(&task),
            };
        }

        if let SlotKey::Number(number) = key
            && is_taken != was_taken
        {
            set_membership(&mut self.free, number, !is_taken && number < self.unscanned);
            while self.is_taken(SlotKey::Number(self.unscanned)) {
                self.unscanned += 1;
            }
        }
    }

    /// Returns the slots that have tasks, in order.
    pub(crate) fn slots(&self) -> impl Iterator<Item = (SlotKey, &Slot)> {
        self.slots_from(0)
    }

    /// Returns a slot's tasks, oldest first.
    pub(crate) fn tasks(&self, key: SlotKey) -> &[Arc<Task>] {
        self.slot(key).map_or(&[], Slot::tasks)
    }

    /// Whether a task uses the volume of an image's `VOLUME`, or has inherited its home.
    pub(crate) fn has_image_volumes(&self) -> bool {
        !self.image_volumes.is_empty()
    }

    /// Returns the lowest number of an unoccupied slot.
    pub(crate) fn first_free(&self) -> u64 {
        self.free.first().copied().unwrap_or(self.unscanned)
    }

    pub(crate) fn slots_from(&self, number: u64) -> impl Iterator<Item = (SlotKey, &Slot)> {
        let numbered =
            self.by_number.range(number..).map(|(number, slot)| (SlotKey::Number(*number), slot));
        numbered
            .chain(self.by_node.iter().map(|(node, slot)| (SlotKey::Node(*node), slot)))
            .chain(self.by_primary.iter().map(|(task, slot)| (SlotKey::Primary(*task), slot)))
    }

    /// Returns the number of occupied slots, including those of canary tasks.
    pub(crate) fn taken_count(&self) -> usize {
        self.taken
    }

    pub(crate) fn is_taken(&self, key: SlotKey) -> bool {
        self.slot(key).is_some_and(Slot::is_taken)
    }

    /// Returns the slots with a task that waits for a node.
    pub(crate) fn unplaced(&self) -> &BTreeSet<SlotKey> {
        &self.unplaced
    }

    /// Returns the slots whose newest task carries a failure history.
    pub(crate) fn failing(&self) -> &BTreeSet<SlotKey> {
        &self.failing
    }

    /// Returns the slots with a task that awaits a handover.
    pub(crate) fn handovers(&self) -> &BTreeSet<SlotKey> {
        &self.handovers
    }

    /// Returns the slots whose newest task is a canary task.
    pub(crate) fn canaries(&self) -> &BTreeSet<SlotKey> {
        &self.canaries
    }

    /// Returns the slots with a relocation that waits or runs.
    pub(crate) fn relocations(&self) -> &BTreeSet<SlotKey> {
        &self.relocations
    }

    /// Returns the slots with a task that is out of service for the update of a sidecar.
    pub(crate) fn awaiting_sidecars(&self) -> &BTreeSet<SlotKey> {
        &self.awaiting_sidecars
    }

    /// Returns the slots with an absent task.
    pub(crate) fn absences(&self) -> &BTreeSet<SlotKey> {
        &self.absences
    }

    /// Returns the slots with a task whose stop is held, or ignores the quorum.
    pub(crate) fn quorum_marks(&self) -> &BTreeSet<SlotKey> {
        &self.quorum_marks
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_number.is_empty() && self.by_node.is_empty() && self.by_primary.is_empty()
    }

    fn slot(&self, key: SlotKey) -> Option<&Slot> {
        match key {
            SlotKey::Number(number) => self.by_number.get(&number),
            SlotKey::Node(node) => self.by_node.get(&node),
            SlotKey::Primary(task) => self.by_primary.get(&task),
        }
    }
}

/// Orders the tasks of a slot. `PlanningPass::create` keeps their creation times distinct.
fn creation_order(task: &Task) -> (swarm_types::Timestamp, TaskId) {
    (task.created_at, task.id)
}

pub(crate) fn set_membership<T: Ord>(set: &mut BTreeSet<T>, value: T, is_member: bool) {
    if is_member {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}
