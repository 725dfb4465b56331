//! Tracks what the next pass must reconcile, because it changed or because a timer expired.

use crate::slots::SlotKey;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};
use swarm_types::{NodeId, ServiceId, SpecId, Timestamp};

/// The slots of a service to reconcile. The replica count and a running update are reconciled in
/// any case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DirtySlots {
    pub(crate) all: bool,
    pub(crate) slots: BTreeSet<SlotKey>,
}

/// The work of the next pass. A superfluous entry costs time; a missing entry causes a wrong plan.
#[derive(Debug, Default)]
pub(crate) struct DirtySet {
    pub(crate) all: bool,
    /// Whether the rules between services must be resolved again.
    pub(crate) affinities: bool,
    services: BTreeMap<ServiceId, DirtySlots>,
    /// The nodes that may be overcommitted.
    pub(crate) nodes: BTreeSet<NodeId>,
    /// The templates that may be unused.
    pub(crate) specs: BTreeSet<SpecId>,
    timers: BTreeSet<(Timestamp, ServiceId, Option<SlotKey>)>,
    pub(crate) attachments_due: Option<Timestamp>,
    pub(crate) networks_due: Option<Timestamp>,
    pub(crate) join_timeout_due: Option<Timestamp>,
    pub(crate) volume_moves_due: Option<Timestamp>,
}

impl DirtySet {
    /// Marks the service's replica count and its update, but no slot.
    pub(crate) fn mark_service(&mut self, service: ServiceId) {
        self.services.entry(service).or_default();
    }

    pub(crate) fn is_marked(&self, service: ServiceId) -> bool {
        self.services.contains_key(&service)
    }

    pub(crate) fn mark_all_slots(&mut self, service: ServiceId) {
        self.services.entry(service).or_default().all = true;
    }

    /// Marks all slots of these services if any of them is marked.
    pub(crate) fn mark_together(&mut self, services: &BTreeSet<ServiceId>) {
        if services.iter().any(|id| self.services.contains_key(id)) {
            services.iter().for_each(|id| self.mark_all_slots(*id));
        }
    }

    pub(crate) fn mark_slot(&mut self, service: ServiceId, key: SlotKey) {
        self.services.entry(service).or_default().slots.insert(key);
    }

    /// Sets a timer that marks the slot, or the service if `key` is `None`.
    pub(crate) fn mark_at(&mut self, at: Timestamp, service: ServiceId, key: Option<SlotKey>) {
        self.timers.insert((at, service, key));
    }

    pub(crate) fn mark_due(&mut self, now: Timestamp) {
        while let Some((at, service, key)) = self.timers.first().copied()
            && at <= now
        {
            self.timers.remove(&(at, service, key));
            match key {
                Some(key) => self.mark_slot(service, key),
                None => self.mark_service(service),
            }
        }
    }

    /// Returns the time until the next timer expires.
    pub(crate) fn next_due(&self, now: Timestamp) -> Option<Duration> {
        let next = self.timers.first().map(|(at, ..)| *at);
        next.into_iter()
            .chain(self.attachments_due)
            .chain(self.networks_due)
            .chain(self.join_timeout_due)
            .chain(self.volume_moves_due)
            .min()
            .map(|at| at.since(now))
    }

    /// Removes and returns the first dirty service after `after`.
    pub(crate) fn take_service_after(
        &mut self,
        after: Option<ServiceId>,
    ) -> Option<(ServiceId, DirtySlots)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let id = self.services.range((from, Bound::Unbounded)).next().map(|(id, _)| *id)?;
        self.services.remove_entry(&id)
    }

    pub(crate) fn take_service(&mut self, service: ServiceId) -> DirtySlots {
        self.services.remove(&service).unwrap_or_default()
    }

    /// Marks again what a pass could not finish.
    pub(crate) fn requeue_slots(&mut self, service: ServiceId, mut dirty: DirtySlots) {
        // The pass has marked few slots, whereas `dirty` may hold all slots of the service.
        let marked = self.services.remove(&service).unwrap_or_default();
        dirty.all |= marked.all;
        dirty.slots.extend(marked.slots);
        self.services.insert(service, dirty);
    }
}
