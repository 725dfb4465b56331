//! Finds the copies that the members of one service have of a volume.
//!
//! For example, three tasks of `db` write `data`, on n1, n2 and n3. With `swarm.primary` the volume
//! is *replicated*: the copies hold the same data, and share one backup. With only `swarm.quorum`
//! each copy may be a shard, and keeps its own.

use super::{
    anonymous::kept_mounts,
    mounts::{resolve_on_node, spec_claims},
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_specs::{
    predicates::{is_live, is_node_gone},
    service_status::replicas,
};
use swarm_state::{BackupSource, DataLocation, Service, State, Task, Volume, VolumeCopy};
use swarm_types::{
    NodeId, ServiceId,
    claims::{CopyCondition, DataClaim, Storage},
    members::MemberSettings,
};

/// A volume or a bind that the members write. The mount of a sidecar is none.
#[derive(Clone, Copy)]
pub struct MemberVolume<'a> {
    pub state: &'a State,
    pub service: &'a Service,
    source: MemberSource<'a>,
    has_primary: bool,
}

/// What the mounts of all members have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MemberSource<'a> {
    /// The source of the mount, which may have a template.
    Named(&'a str),
    /// The target of an anonymous volume, which has another name in each slot.
    Anonymous(&'a str),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberCopy {
    /// 0 in a global service.
    pub slot: u64,
    pub node: NodeId,
    pub name: String,
}

/// Whether `name` selects the source. The name of each replica's copy selects their common one.
#[must_use]
pub fn has_backup_name(state: &State, source: &BackupSource, name: &str) -> bool {
    if source.name() == name {
        return true;
    }

    let volume = source.location().and_then(|location| MemberVolume::of_location(state, location));
    volume.is_some_and(|volume| {
        volume.is_replicated() && volume.copies().iter().any(|copy| copy.name == name)
    })
}

impl<'a> MemberVolume<'a> {
    pub fn of_copy(state: &'a State, name: &str, node: NodeId) -> Option<Self> {
        let record = state.volumes().named(name).and_then(|volume| volume.copies.get(&node));
        if let Some(copy) = record
            && let Some(volume) = Self::of_slots(state, copy.slots.iter(), name, node)
        {
            return Some(volume);
        }

        // The task of a global service was lost with its cluster.
        if let Some(service) = record.and_then(|copy| copy.recovery.as_ref()?.replica_of) {
            return Self::of_slot(state, state.service(service)?, 0, name, node);
        }

        // No record lists the tasks of a global service.
        state.tasks_of_node(node).filter(|task| is_live(task)).find_map(|task| {
            Self::of_slot(state, state.service(task.service_id?)?, task.slot, name, node)
        })
    }

    /// Also finds the volume if the copy at `location` was given up.
    pub fn of_location(state: &'a State, location: &DataLocation) -> Option<Self> {
        Self::of_slots(state, location.slots.iter(), &location.name, location.node)
    }

    fn of_slots<'s>(
        state: &'a State,
        mut slots: impl Iterator<Item = (&'s String, &'s BTreeSet<u64>)>,
        name: &str,
        node: NodeId,
    ) -> Option<Self> {
        slots.find_map(|(service, numbers)| {
            let slot = numbers.first().copied().unwrap_or(0);
            Self::of_slot(state, state.service_named(service)?, slot, name, node)
        })
    }

    fn of_slot(
        state: &'a State,
        service: &'a Service,
        slot: u64,
        name: &str,
        node: NodeId,
    ) -> Option<Self> {
        let spec = &service.current.spec;
        let settings = MemberSettings::from_labels(&spec.labels);
        if !settings.has_members() || spec.mode.is_job() || state.primary_of(spec).is_some() {
            return None;
        }

        let mounts = &spec.task_template.container_spec.as_ref()?.mounts;
        for mount in mounts.iter().filter(|mount| !mount.read_only) {
            let Some(storage @ (Storage::Volume | Storage::Bind)) = Storage::of(mount) else {
                continue;
            };

            let source = MemberSource::Named(DataClaim { storage, mount }.source());
            let volume = Self { state, service, source, has_primary: settings.primary.is_some() };
            if volume.resolve(slot, node).as_deref() == Some(name) {
                return Some(volume);
            }
        }

        let kept = kept_mounts(state, state.spec(service.current.template)?, slot, Some(node));
        let mount = kept.into_iter().find(|mount| mount.source == name)?;
        let source = MemberSource::Anonymous(&mount.target);
        Some(Self { state, service, source, has_primary: settings.primary.is_some() })
    }

    /// Equal for all copies.
    pub(crate) fn key(self) -> (ServiceId, MemberSource<'a>) {
        (self.service.id, self.source)
    }

    /// Whether any copy can stand for the others. The members do not replicate what another service
    /// writes into one of them.
    pub fn is_replicated(self) -> bool {
        self.has_primary && !self.copies().iter().any(|copy| self.has_other_writer(copy))
    }

    fn has_other_writer(self, copy: &MemberCopy) -> bool {
        let mut users = copy.record(self.state).into_iter().flat_map(|record| &record.slots);
        users.any(|(name, slots)| match (self.state.service_named(name), slots.first()) {
            (Some(other), Some(slot)) if other.id != self.service.id => {
                spec_claims(&other.current.spec, Some(other.id), *slot)
                    .any(|(name, claim)| name == copy.name && claim.writes())
            }
            // A job has no slot, and only visits the data.
            _ => false,
        })
    }

    /// Includes the copies of the slots that scaling has removed.
    pub fn copies(self) -> BTreeSet<MemberCopy> {
        let common = match self.source {
            MemberSource::Named(source) => self.state.volumes().named(source),
            MemberSource::Anonymous(_) => None,
        };
        let records: Vec<&Arc<Volume>> = match common {
            Some(record) => vec![record],
            // Each slot has another name.
            None => self.state.volumes().iter().collect(),
        };

        let mut copies = BTreeSet::new();
        for record in records {
            for (node, copy) in record.homes() {
                for &slot in copy.slots.get(&self.service.current.spec.name).into_iter().flatten() {
                    if self.resolve(slot, node).as_ref() == Some(&record.name) {
                        copies.insert(MemberCopy { slot, node, name: record.name.clone() });
                    }
                }
            }
        }

        // Only the tasks show the data that has no record.
        let recorded_slots = BTreeSet::from_iter(copies.iter().map(|copy| copy.slot));
        for task in self.live_tasks().filter(|task| !recorded_slots.contains(&task.slot)) {
            if let Some(node) = task.node_id
                && let Some(name) = self.resolve(task.slot, node)
            {
                copies.insert(MemberCopy { slot: task.slot, node, name });
            }
        }

        copies
    }

    fn resolve(self, slot: u64, node: NodeId) -> Option<String> {
        let service = (Some(self.service.id), self.service.current.spec.name.as_str());
        match self.source {
            MemberSource::Named(source) => {
                resolve_on_node(self.state, source, service, slot, Some(node))
            }
            MemberSource::Anonymous(target) => {
                let template = self.state.spec(self.service.current.template)?;
                let kept = kept_mounts(self.state, template, slot, Some(node));
                let mount = kept.into_iter().find(|mount| mount.target == target)?;
                Some(mount.source.clone())
            }
        }
    }

    /// Includes the tasks that wait for a node.
    pub fn live_tasks(self) -> impl Iterator<Item = &'a Arc<Task>> {
        let tasks = self.state.tasks_of_service(self.service.id);
        tasks.filter(|task| is_live(task) && !task.is_canary())
    }

    /// Whether scaling has removed the member. A service that is scaled to 0 is only stopped.
    pub fn is_former(self, copy: &MemberCopy) -> bool {
        let count = replicas(self.service);
        count > 0 && copy.slot > count && !self.live_tasks().any(|task| task.slot == copy.slot)
    }

    /// Whether a member on another node can fill an empty copy.
    pub(crate) fn has_replica_beside(self, node: NodeId) -> bool {
        self.is_replicated() && self.has_peer_beside(node)
    }

    /// Whether a member on another node has data: the same, or that of another shard.
    pub fn has_peer_beside(self, node: NodeId) -> bool {
        self.copies().iter().any(|copy| {
            copy.node != node && !self.is_former(copy) && copy.may_have_data(self.state)
        })
    }

    /// Returns the one source of a replicated volume. A service that gets its label late has one
    /// for each slot, and the longest history continues.
    pub(crate) fn choose_source<'s>(
        self,
        sources: impl Iterator<Item = &'s Arc<BackupSource>>,
    ) -> Option<&'s Arc<BackupSource>> {
        let own =
            sources.filter(|source| source.location().is_some_and(|location| self.is_at(location)));

        own.max_by_key(|source| {
            // After `stack rm`, the source that was active last returns.
            let last_snapshot = if source.is_retired { source.snapshots.last() } else { None };
            let retired_after = last_snapshot.map(|snapshot| snapshot.time);
            (!source.is_retired, retired_after, source.snapshots.len())
        })
    }

    pub fn is_at(self, location: &DataLocation) -> bool {
        location.slots.contains_key(&self.service.current.spec.name)
            && Self::of_location(self.state, location).is_some_and(|own| own.key() == self.key())
    }
}

impl MemberCopy {
    pub fn record<'a>(&self, state: &'a State) -> Option<&'a VolumeCopy> {
        state.volumes().named(&self.name)?.copies.get(&self.node)
    }

    pub fn may_have_data(&self, state: &State) -> bool {
        let is_lost = self.record(state).is_some_and(|copy| copy.condition == CopyCondition::Lost);
        !is_lost && !is_node_gone(state, self.node)
    }

    /// `task` is one of the service.
    pub fn belongs_to(&self, task: &Task) -> bool {
        task.slot == self.slot && task.node_id.is_none_or(|node| node == self.node)
    }
}
