//! Decides which volumes return together, from which snapshots, and which tasks follow them.
//!
//! For example, `db.1` writes `data` and `wal`. A restore of `data` alone would leave the two with
//! different ages. So both return, from the newest time at which each has a snapshot.

use super::ties::{ProjectTie, model_task};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};
use swarm_data::volumes::{
    backup_of,
    members::MemberVolume,
    mounts::{SlotMount, slot_mounts},
};
use swarm_specs::{predicates::is_node_gone, service_status::replicas};
use swarm_state::{
    BackupSnapshot, BackupSource, RestoredSnapshot, Service, State, Task, VolumeCopy,
};
use swarm_types::{NodeId, SpecId, Timestamp, claims::is_bind_path};

/// The data that one node has backed up.
#[derive(Clone, Copy)]
pub(super) struct RestoreGroup<'a> {
    pub(super) state: &'a State,
    pub(super) origin: NodeId,
    /// Differs from `origin` if the slots have started on another node without their data.
    pub(super) home: NodeId,
}

/// The slot of a job is 1, and that of a global service is 0.
pub(super) struct UsingSlot<'a> {
    pub(super) service: &'a Service,
    pub(super) number: u64,
    spec: SpecId,
    pub(super) mounts: Vec<SlotMount<'a>>,
}

impl UsingSlot<'_> {
    /// The first slot of a service without replicas counts.
    pub(super) fn is_within_replicas(&self) -> bool {
        self.number <= replicas(self.service).max(1)
    }
}

impl<'a> RestoreGroup<'a> {
    pub(super) fn of(state: &'a State, name: &str, origin: NodeId) -> Self {
        let saved = backup_of(state, name, origin).and_then(BackupSource::location);
        let has_saved_slot = |copy: &VolumeCopy| {
            let mut slots = saved.iter().flat_map(|location| &location.slots);
            slots.any(|(service, numbers)| {
                copy.slots
                    .get(service)
                    .is_some_and(|own| own == numbers || !own.is_disjoint(numbers))
            })
        };

        let copies =
            state.volumes().named(name).into_iter().flat_map(|volume| volume.current_copies());
        let homes = copies.filter(|(node, copy)| {
            if *node == origin { !copy.slots.is_empty() } else { has_saved_slot(copy) }
        });

        // The origin wins while it has slots.
        let home = homes.map(|(node, _)| node).min_by_key(|node| *node != origin).unwrap_or(origin);
        Self { state, origin, home }
    }

    pub(super) fn copy(self, name: &str) -> Option<&'a VolumeCopy> {
        self.state
            .volumes()
            .named(name)?
            .homes()
            .find(|(node, _)| *node == self.home)
            .map(|(_, copy)| copy)
    }

    /// Returns the backup that may take the place of the data. External storage has none.
    pub(super) fn backup(self, name: &str) -> Option<&'a BackupSource> {
        self.readable_backup(name).filter(|source| !source.is_external())
    }

    /// Returns the backup that may fill a new volume.
    pub(super) fn readable_backup(self, name: &str) -> Option<&'a BackupSource> {
        let source = backup_of(self.state, name, self.origin)?;
        let has_same_home = Self::of(self.state, name, self.origin).home == self.home;
        has_same_home.then_some(source)
    }

    /// Only the backup lists the users of data without a claim, such as that of a global service.
    pub(super) fn users(self, name: &str) -> Vec<UsingSlot<'a>> {
        let saved = self.backup(name).and_then(BackupSource::location);
        let recorded = self.copy(name).map(|copy| &copy.slots).filter(|slots| !slots.is_empty());

        let slots = recorded.or(saved.map(|location| &location.slots));
        let mut users = Vec::new();
        for (service, numbers) in slots.into_iter().flatten() {
            let Some(service) = self.state.service_named(service) else { continue };
            let spec = service.stable().unwrap_or(&service.current).template;
            let only_slot: u64 = if service.current.spec.mode.is_global() { 0 } else { 1 };
            let implied = numbers.is_empty().then_some(only_slot);

            for number in numbers.iter().copied().chain(implied) {
                users.push(UsingSlot {
                    service,
                    number,
                    spec,
                    mounts: slot_mounts(self.state, spec, number, Some(self.home)),
                });
            }
        }

        // A name with the template of a node changes with the removal of that node.
        if recorded.is_some() {
            users.retain(|user| user.mounts.iter().any(|mount| mount.name == name));
        }
        users
    }

    /// Returns the data that must be on one node, because a chain of slots mounts it together.
    pub(super) fn mounted_with(self, name: &str) -> BTreeSet<String> {
        self.connected_data(name, |_, _| true)
    }

    /// Returns the data that leaves a lost node together. A tie takes all its services along, so
    /// they need their data too. So does a bind inside another one.
    pub(super) fn leaving_with(self, name: &str) -> BTreeSet<String> {
        let mut names = self.mounted_with(name);

        // The node may refuse a dump, which must not fail the restore of other services.
        if self.needs_dump(name) {
            return names;
        }

        // The added data may have further ties and nested binds.
        loop {
            let mut related = Vec::from_iter(names.iter().flat_map(|own| self.nested_with(own)));
            related.extend(self.ties(&names).into_iter().flat_map(|tie| tie.list_data(self.state)));

            let known_count = names.len();
            for other in related {
                if self.is_at_home(&other) && !names.contains(&other) && !self.needs_dump(&other) {
                    names.extend(self.mounted_with(&other));
                }
            }
            if names.len() == known_count {
                return names;
            }
        }
    }

    /// A read-only bind has no record. A record without the copy says that it is given up.
    fn is_at_home(self, name: &str) -> bool {
        match self.state.volumes().named(name) {
            Some(_) => self.copy(name).is_some(),
            None => self.has_current_backup(name),
        }
    }

    /// Returns the saved binds of any stack that contain this one, or lie inside it. After a
    /// restore of `/srv/shop/uploads` alone, the node would refuse `/srv/shop` as not empty. Only
    /// an admin or the leader takes data from a lost node, so no deployer reaches another stack.
    fn nested_with(self, name: &str) -> Vec<String> {
        // The target has its own copy of the bind of a global service.
        let is_global = |bind: &str| self.users(bind).iter().any(|user| user.number == 0);
        if !is_bind_path(name) || is_global(name) {
            return Vec::new();
        }
        let Some(own) = self.backup(name).and_then(BackupSource::location) else {
            return Vec::new();
        };

        let path = Path::new(name);
        let sources = self.state.backups().sources();
        let current = sources.filter(|source| !source.is_retired && !source.is_external());
        current
            .filter_map(|source| source.location())
            .filter(|other| other.node == own.node)
            .filter(|other| {
                path.starts_with(&other.name) || Path::new(&other.name).starts_with(path)
            })
            .filter(|other| !is_global(&other.name))
            .map(|other| other.name.clone())
            .collect()
    }

    pub(super) fn has_current_backup(self, name: &str) -> bool {
        self.backup(name).is_some_and(|source| !source.is_retired)
    }

    /// Whether the tasks of this data can return only with a dump.
    pub(super) fn needs_dump(self, name: &str) -> bool {
        self.mounted_with(name).iter().any(|other| self.is_dump(other))
    }

    fn is_dump(self, name: &str) -> bool {
        let newest = self.backup(name).and_then(|source| source.snapshots.last());
        newest.is_some_and(|snapshot| snapshot.is_dump)
    }

    /// Returns the data that must have one age. A job or a reader connects no volumes, because it
    /// often mounts those of many services.
    pub(super) fn written_with(self, name: &str) -> BTreeSet<String> {
        // A dump is not frozen with other volumes, and may not be restorable in place.
        self.connected_data(name, |user, data| {
            !data.mount.read_only && user.service.job.is_none() && !self.is_dump(&data.name)
        })
    }

    fn connected_data(
        self,
        name: &str,
        connects: impl Fn(&UsingSlot<'_>, &SlotMount<'_>) -> bool,
    ) -> BTreeSet<String> {
        let mut names = BTreeSet::from([name.to_owned()]);

        // On a live node, a missing copy may also have been deleted, and its task must not start
        // without it.
        let may_forget = self.copy(name).is_some() && is_node_gone(self.state, self.home);
        let is_forgotten = |other: &str| {
            may_forget && self.state.volumes().named(other).is_some() && self.copy(other).is_none()
        };

        let mut unvisited = vec![name.to_owned()];
        while let Some(name) = unvisited.pop() {
            for user in self.users(&name) {
                let mounted = Vec::from_iter(
                    user.mounts
                        .iter()
                        .filter(|mount| connects(&user, mount))
                        .map(|mount| &mount.name),
                );
                if !mounted.contains(&&name) {
                    continue;
                }

                for other in mounted {
                    let has_backup = self.backup(other).is_some() && !is_forgotten(other);
                    if !has_backup && self.copy(other).is_none() {
                        continue;
                    }

                    let is_new = names.insert(other.clone());
                    // A path such as `/var/log` relates no two services.
                    if is_new && (has_backup || !is_bind_path(other)) {
                        unvisited.push(other.clone());
                    }
                }
            }
        }

        names.extend(self.left_with(name).into_iter().filter(|other| !is_forgotten(other)));
        names
    }

    /// Removed services have no specs, so their data belongs together if it was last frozen
    /// together.
    fn left_with(self, name: &str) -> Vec<String> {
        let Some(own) = self.backup(name).and_then(BackupSource::location) else {
            return Vec::new();
        };
        if !self.users(name).is_empty() {
            return Vec::new();
        }

        let locations = self.state.backups().sources().filter_map(|source| source.location());
        locations
            .filter(|other| other.node == own.node && other.stack == own.stack)
            .filter(|other| other.slots.keys().any(|service| own.slots.contains_key(service)))
            .filter(|other| self.was_last_frozen_with(name, &other.name))
            .filter(|other| self.users(&other.name).is_empty())
            .map(|other| other.name.clone())
            .collect()
    }

    pub(super) fn was_last_frozen_with(self, name: &str, other: &str) -> bool {
        let frozen_at = |name: &str| {
            self.backup(name)?.snapshots.last().filter(|last| !last.is_dump).map(|last| last.time)
        };
        frozen_at(name).is_some_and(|time| frozen_at(other) == Some(time))
    }

    /// Prefers the newest time at which all of the `restored` volumes that a task writes with this
    /// one have a snapshot.
    pub(super) fn choose_snapshot(
        self,
        name: &str,
        restored: &BTreeSet<String>,
        at: Option<Timestamp>,
    ) -> Option<RestoredSnapshot> {
        let source = self.readable_backup(name)?;

        // All replicas get one snapshot, whichever of them was frozen with its sidecar's volume.
        let mut related = self.written_with(name);
        related.retain(|other| self.is_replicated(other) == self.is_replicated(name));

        let others =
            Vec::from_iter(related.intersection(restored).filter_map(|other| self.backup(other)));
        let is_complete = |snapshot: &&BackupSnapshot| {
            others
                .iter()
                .all(|other| other.snapshots.iter().any(|theirs| theirs.time == snapshot.time))
        };

        let mut candidates = source
            .snapshots
            .iter()
            .rev()
            .filter(|snapshot| at.is_none_or(|at| is_taken_by(snapshot, at)));
        let BackupSnapshot { id, time, bytes, .. } =
            candidates.clone().find(is_complete).or_else(|| candidates.next())?;

        Some(RestoredSnapshot {
            repository: source.repository.clone(),
            id: id.clone(),
            taken_at: *time,
            bytes: *bytes,
        })
    }

    fn is_replicated(self, name: &str) -> bool {
        MemberVolume::of_copy(self.state, name, self.home).is_some_and(MemberVolume::is_replicated)
    }

    /// Whether the copy is that of a member with a backup of its own.
    pub(super) fn is_of_peer(self, name: &str) -> bool {
        let volume = MemberVolume::of_copy(self.state, name, self.home);
        volume.is_some_and(|volume| !volume.is_replicated())
    }

    /// Returns a model of each task that the target must run.
    pub(super) fn successors(self, names: &BTreeSet<String>) -> Vec<Task> {
        let users =
            names.iter().flat_map(|name| self.users(name)).filter(UsingSlot::is_within_replicas);
        let of_users = users.map(|user| model_task(user.service, user.spec, user.number));
        let tied = self.ties(names).into_iter().flat_map(|tie| tie.model_tasks(self.state));

        let by_slot = of_users.chain(tied).map(|model| ((model.service_id, model.slot), model));
        BTreeMap::from_iter(by_slot).into_values().collect()
    }

    /// Returns the ties that keep the users of the data on its node.
    pub(super) fn ties(self, names: &BTreeSet<String>) -> BTreeSet<ProjectTie<'a>> {
        let users = names.iter().flat_map(|name| self.users(name));
        let ties =
            users.filter_map(|user| ProjectTie::of_spec(self.state, &user.service.current.spec));
        ties.filter(|tie| tie.node == self.home).collect()
    }
}

/// The lists omit the fraction of a second, so a time without one stands for the whole second.
fn is_taken_by(snapshot: &BackupSnapshot, at: Timestamp) -> bool {
    const SECOND_NANOS: i64 = 1_000_000_000;
    snapshot.time <= at || snapshot.time.as_nanos() / SECOND_NANOS * SECOND_NANOS == at.as_nanos()
}
