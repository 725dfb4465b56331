//! Refuses a spec that gives the data of one replica a second writer or an empty twin.
//!
//! For example, `db.1` has filled `data` on n1. With four replicas, two tasks would write that
//! directory, and two would start empty on other nodes. A label must first say which is meant.

use super::{
    mounts::{accepts_loss, owner_of, slot_claims, spec_claims, written},
    records::{VolumeRecords, is_of_stack},
    users::UserIndex,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_state::{Change, CopyState, Object, Service, State, Task, Volume, VolumeCopy};
use swarm_types::{
    NodeId, ServiceId, ServiceSpec, UpdateOrder,
    access::stack_of,
    autoscale::AutoscalePolicy,
    claims::{CopyCondition, DISPOSABLE_LABEL, DataClaim, concurrent_slots, is_host_path},
    members::MemberSettings,
    sidecar::is_sidecar,
    volumes::{STICKY_LABEL, VolumeWriters, WRITERS_LABEL, sticky_label, writers_label},
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecondWriterError {
    #[error(
        "one replica {filling} {volume} on node {host}, and with {cause} service {service} would \
         get a second writer or an empty copy of it; if that is meant, add one label: \
         {WRITERS_LABEL}=many if several tasks may write the same files, which a database forbids, \
         {STICKY_LABEL}=true for a copy of its own for each replica, \
         or {DISPOSABLE_LABEL}={target} if the files are a cache"
    )]
    Replicas {
        service: String,
        volume: String,
        host: String,
        filling: Filling,
        target: String,
        cause: Concurrency,
    },
    #[error(
        "one replica {filling} {volume} on node {host}, and the order start-first would let two \
         tasks of service {service} write it; keep stop-first, or add the label \
         {WRITERS_LABEL}=many if the program allows that, which a database does not"
    )]
    StartFirst { service: String, volume: String, host: String, filling: Filling },
    /// Does not name the other service, which may be in another stack.
    #[error(
        "another service {filling} {volume} on node {host}, and service {service} would be its \
         second writer; mount it read-only, or add the label {WRITERS_LABEL}=many if both \
         programs allow that, which a database does not"
    )]
    OtherService { service: String, volume: String, host: String, filling: Filling },
}

impl SecondWriterError {
    pub(super) fn volume(&self) -> &str {
        match self {
            Self::Replicas { volume, .. }
            | Self::StartFirst { volume, .. }
            | Self::OtherService { volume, .. } => volume,
        }
    }
}

/// How well the managers know that a copy has files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Filling {
    #[error("has filled")]
    Reported,
    /// Its node has not reported on it since its task has started, or since its service was removed.
    #[error("may have filled")]
    Unreported,
}

/// Why several tasks of one service may run at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Concurrency {
    #[error("more than one replica")]
    Replicas,
    #[error("autoscaling")]
    Autoscaling,
    #[error("the order start-first")]
    StartFirst,
}

impl Concurrency {
    fn list(spec: &ServiceSpec) -> Vec<Self> {
        let mut causes = Vec::new();
        if concurrent_slots(spec) > 1 {
            causes.push(Self::Replicas);
        }
        if AutoscalePolicy::of(spec).is_some_and(|policy| policy.max > 1) {
            causes.push(Self::Autoscaling);
        }
        if writer_order(spec) == UpdateOrder::StartFirst {
            causes.push(Self::StartFirst);
        }
        causes
    }
}

/// Returns `StartFirst` if an update or a rollback lets two tasks of a slot overlap.
fn writer_order(spec: &ServiceSpec) -> UpdateOrder {
    let mut configs = spec.update_config.iter().chain(&spec.rollback_config);
    if configs.any(|config| config.order == Some(UpdateOrder::StartFirst)) {
        UpdateOrder::StartFirst
    } else {
        UpdateOrder::StopFirst
    }
}

impl VolumeRecords<'_> {
    /// Keeps the order of the task's service for the time after its removal. Returns whether the
    /// record changed.
    pub(super) fn record_writer_order(&mut self, name: &str, task: &Task) -> bool {
        let state = self.state;
        let Some(owner) = task.service_id.and_then(|id| owner_of(state, id)) else { return false };
        let Some(volume) = self.get(name) else { return false };

        let spec = &owner.current.spec;
        let order = writer_order(spec);
        if spec.mode.is_job() || volume.writer_orders.get(&spec.name) == Some(&order) {
            return false;
        }

        let is_writer = written(slot_claims(state, task.spec, task.slot)).contains(name);
        if !is_writer || !is_listed(&volume.copies, &spec.name) {
            return false;
        }

        let Volume { copies, writer_orders, .. } = self.edit(name);
        writer_orders.retain(|service, _| is_listed(copies, service));
        writer_orders.insert(spec.name.clone(), order);
        true
    }
}

fn is_listed(copies: &BTreeMap<NodeId, VolumeCopy>, service: &str) -> bool {
    copies.values().any(|copy| copy.slots.contains_key(service))
}

/// Checks the creation of `spec`, or the update of the `stored` service to it.
pub fn check_sole_writers(
    state: &State,
    stored: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<(), SecondWriterError> {
    check_writers(state, state, stored, spec)
}

/// `before` still has the services whose place `spec` takes in `state`.
fn check_writers(
    before: &State,
    state: &State,
    stored: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<(), SecondWriterError> {
    // A job only visits data.
    let owner = state.primary_of(spec).map_or(spec, |primary| &primary.current.spec);
    if spec.mode.is_job() || allows_any_writer(spec) || allows_any_writer(owner) {
        return Ok(());
    }

    // The replicas of a primary multiply the mounts of its sidecars too.
    let sidecars =
        state.sidecars_of(spec).map(|sidecar| (&*sidecar.current.spec, Some(sidecar.id)));
    let own = (spec, stored.map(|service| service.id));

    let records = VolumeRecords::new(state);
    let check = WriterCheck { records, earlier_users: UserIndex::new(before), stored, spec, owner };
    for (mounting, id) in sidecars.chain([own]) {
        if allows_any_writer(mounting) {
            continue;
        }
        for (name, claim) in spec_claims(mounting, id, 1) {
            if claim.writes() && !is_host_path(&name) {
                check.check_mount(&name, claim)?;
            }
        }
    }

    Ok(())
}

/// Checks the services that a client writes as if the `leaving` ones were removed already.
///
/// For example, a file renames `db` to `database` and asks for four replicas. Beside `db` they would
/// share its copy. Once `db` is removed, three of them are second writers or empty twins.
///
/// `after` has the `changed` services with their new specs, and `before` has the stored ones.
pub fn check_takeover(
    before: &State,
    after: &State,
    changed: &[ServiceId],
    leaving: &BTreeSet<ServiceId>,
) -> Result<(), SecondWriterError> {
    let removals = leaving
        .iter()
        .filter_map(|id| after.service(*id))
        .map(|service| Change::delete(&Object::Service(Arc::clone(service))));
    let outcome = after.preview_changes(removals.collect());

    for service in changed.iter().filter_map(|id| outcome.service(*id)) {
        let stored = before.service(service.id).map(|stored| &**stored);
        check_writers(before, &outcome, stored, &service.current.spec)?;
    }

    Ok(())
}

fn allows_any_writer(spec: &ServiceSpec) -> bool {
    writers_label(&spec.labels) == Some(VolumeWriters::Many) || accepts_loss(spec)
}

struct WriterCheck<'a> {
    records: VolumeRecords<'a>,
    /// Includes the services that the same file removes, or whose mount it drops.
    earlier_users: UserIndex<'a>,
    stored: Option<&'a Service>,
    spec: &'a ServiceSpec,
    /// The primary if `spec` is a sidecar, and otherwise `spec`.
    owner: &'a ServiceSpec,
}

impl WriterCheck<'_> {
    fn check_mount(&self, name: &str, claim: DataClaim<'_>) -> Result<(), SecondWriterError> {
        let Some(volume) = self.records.get(name) else { return Ok(()) };
        let Some(copy) = self.find_copy_of_one_replica(volume) else { return Ok(()) };

        let service = self.spec.name.clone();
        let host = copy.hostname.clone();
        let filling = match copy.condition {
            CopyCondition::Unchecked => Filling::Unreported,
            _ => Filling::Reported,
        };

        let others = self.list_other_writers(name, copy);
        if !others.is_empty() && !self.is_writer(name) {
            let is_allowed =
                self.is_sticky_by_choice() || others.iter().all(|other| allows_any_writer(other));
            if is_allowed {
                return Ok(());
            }

            // The file of a stack lists both services. `check_takeover` and `stack_files` guard a
            // rename.
            let stack = stack_of(&self.spec.labels);
            let is_in_one_file =
                stack.is_some() && others.iter().any(|other| stack_of(&other.labels) == stack);
            if !is_in_one_file {
                let volume = name.to_owned();
                return Err(SecondWriterError::OtherService { service, volume, host, filling });
            }

            // A helper such as `dump` does not excuse the replicas of a renamed database.
            if !self.succeeds_former_user(name, copy) {
                return Ok(());
            }
        }

        // These labels say what becomes of further replicas.
        let labels = &self.owner.labels;
        let has_members = MemberSettings::from_labels(labels).has_members();
        if self.is_sticky_by_choice() || has_members || writers_label(labels).is_some() {
            return Ok(());
        }

        let volume = name.to_owned();
        match self.find_new_concurrency(name, copy, claim) {
            None => Ok(()),
            Some(Concurrency::StartFirst) => {
                Err(SecondWriterError::StartFirst { service, volume, host, filling })
            }
            Some(cause) => {
                let target = claim.mount.target.clone();
                Err(SecondWriterError::Replicas { service, volume, host, filling, target, cause })
            }
        }
    }

    /// A move makes data sticky too, and says nothing about further writers.
    fn is_sticky_by_choice(&self) -> bool {
        let state = self.records.state;
        let of_cluster = state.cluster().and_then(|cluster| cluster.api.spec.sticky_volumes);
        let mut group = state
            .sidecars_of(self.owner)
            .map(|sidecar| &*sidecar.current.spec)
            .chain([self.spec, self.owner]);

        of_cluster == Some(true) || group.any(|spec| sticky_label(&spec.labels) == Some(true))
    }

    /// Returns `None` if the data is empty, or if several replicas have written it.
    fn find_copy_of_one_replica<'v>(&self, volume: &'v Volume) -> Option<&'v VolumeCopy> {
        if !self.has_one_writing_slot(volume) {
            return None;
        }

        volume.homes().map(|(_, copy)| copy).find(|copy| {
            let has_files = copy.state == CopyState::InUse && !copy.has_no_files();
            let has_slot = copy.slots.values().any(|slots| !slots.is_empty());
            has_files && has_slot && is_of_stack(volume, copy.slots.keys(), self.owner)
        })
    }

    /// The record lists the slots of readers too. For example, a file renames `db` and drops `web`,
    /// whose three replicas have only read the data.
    fn has_one_writing_slot(&self, volume: &Volume) -> bool {
        let name = volume.name.as_str();
        let mut slots_by_service = BTreeMap::<&str, BTreeSet<u64>>::new();
        for (service, slots) in volume.homes().flat_map(|(_, copy)| &copy.slots) {
            slots_by_service.entry(service.as_str()).or_default().extend(slots);
        }

        let users = self.records.users.of(name);
        let mut writing_slots = BTreeSet::<u64>::new();
        let mut has_lone_candidate = false;
        for (service, slots) in slots_by_service {
            let is_own = service == self.owner.name;
            let is_writer = if is_own {
                !self.was_reader(name)
            } else {
                users.iter().any(|user| user.is_writer && user.spec.name == service)
                    && !self.is_former_user(name, service)
            };

            if is_writer {
                writing_slots.extend(slots);
            } else if is_own || self.is_former_user(name, service) {
                // An earlier spec of that service may have written the data.
                has_lone_candidate |= slots.len() == 1;
            }
        }

        if writing_slots.is_empty() { has_lone_candidate } else { writing_slots.len() == 1 }
    }

    /// Whether the stored service mounts the data, and only read-only.
    fn was_reader(&self, name: &str) -> bool {
        let Some(stored) = self.stored else { return false };

        let mut claims = spec_claims(&stored.current.spec, Some(stored.id), 1);
        claims.any(|(claimed, _)| claimed == name) && !self.had_mount(name)
    }

    /// Whether the service is new on the copy, and another one has given up its slot there.
    fn succeeds_former_user(&self, name: &str, copy: &VolumeCopy) -> bool {
        if copy.slots.contains_key(&self.owner.name) {
            return false;
        }

        copy.slots
            .iter()
            .any(|(service, slots)| !slots.is_empty() && self.is_former_user(name, service))
    }

    /// Whether a service that the record lists is removed, or has lost the mount.
    fn is_former_user(&self, name: &str, service: &str) -> bool {
        let users = self.records.users.of(name);
        !users.iter().any(|user| user.is_stored && user.spec.name == service)
    }

    fn list_other_writers(&self, name: &str, copy: &VolumeCopy) -> Vec<&ServiceSpec> {
        let users = self.records.users.beside(name, self.owner).into_iter();
        let writers = users.filter(|user| {
            user.is_writer
                && user.is_stored
                && concurrent_slots(user.spec) > 0
                && copy.slots.contains_key(&user.spec.name)
        });
        writers.map(|user| user.spec).collect()
    }

    /// A service that scales up from 0 is a new writer.
    fn is_writer(&self, name: &str) -> bool {
        let runs = self.stored.is_some_and(|stored| concurrent_slots(&stored.current.spec) > 0);
        runs && self.had_mount(name)
    }

    /// Whether the stored service or one of its sidecars has a writable mount of the data.
    fn had_mount(&self, name: &str) -> bool {
        let Some(stored) = self.stored else { return false };
        let sidecars = self.records.state.sidecars_of(&stored.current.spec);

        let mut group = sidecars.map(|sidecar| &**sidecar).chain([stored]);
        group.any(|service| {
            written(spec_claims(&service.current.spec, Some(service.id), 1)).contains(name)
        })
    }

    /// Whether the service takes over from writers that have all run one task at a time.
    fn replaces_lone_writers(&self, name: &str, copy: &VolumeCopy) -> bool {
        let replaced = Vec::from_iter(self.earlier_users.of(name).iter().filter(|user| {
            user.is_writer
                && user.is_stored
                && copy.slots.contains_key(&user.spec.name)
                && self.is_former_user(name, &user.spec.name)
        }));

        !replaced.is_empty() && replaced.iter().all(|user| Concurrency::list(user.spec).is_empty())
    }

    /// Whether the record says that the service, or else each writer that it succeeds, has last had
    /// the order stop-first.
    fn has_stopped_first(&self, name: &str, copy: &VolumeCopy) -> bool {
        let Some(volume) = self.records.get(name) else { return false };
        if let Some(own) = volume.writer_orders.get(&self.owner.name) {
            return *own == UpdateOrder::StopFirst;
        }

        let former = Vec::from_iter(volume.writer_orders.iter().filter(|(service, _)| {
            copy.slots.contains_key(*service) && self.is_former_user(name, service)
        }));
        !former.is_empty() && former.iter().all(|(_, order)| **order == UpdateOrder::StopFirst)
    }

    fn find_new_concurrency(
        &self,
        name: &str,
        copy: &VolumeCopy,
        claim: DataClaim<'_>,
    ) -> Option<Concurrency> {
        // A sidecar has no count of its own.
        if is_sidecar(&self.spec.labels) {
            return None;
        }

        let had_mount = self.had_mount(name);
        if self.spec.mode.is_global() {
            return if had_mount { None } else { Some(Concurrency::Replicas) };
        }

        let old = match self.stored {
            Some(stored) if had_mount => Concurrency::list(&stored.current.spec),
            _ if self.replaces_lone_writers(name, copy) => Vec::new(),
            _ if self.has_stopped_first(name, copy) => Vec::new(),
            // The record has start-first or no order, and the same file must work again after
            // `stack rm`.
            _ => vec![Concurrency::StartFirst],
        };
        let had_replicas =
            old.contains(&Concurrency::Replicas) || old.contains(&Concurrency::Autoscaling);

        Concurrency::list(self.spec).into_iter().find(|cause| match cause {
            Concurrency::Replicas | Concurrency::Autoscaling => {
                !had_replicas && !claim.is_per_slot()
            }
            Concurrency::StartFirst => !had_replicas && !old.contains(cause),
        })
    }
}
