//! Refuses a spec that gives the data of one replica a second writer or an empty twin.
//!
//! For example, `db.1` has filled `data` on n1. With four replicas, two tasks would write that
//! directory, and two would start empty on other nodes. A label must first say which is meant.

use super::{
    mounts::{spec_claims, written},
    records::{VolumeRecords, is_of_stack},
};
use crate::mount_plan::Concurrency;
use std::collections::BTreeSet;
use swarm_state::{CopyState, Service, State, Volume, VolumeCopy};
use swarm_types::{
    ServiceSpec,
    access::stack_of,
    claims::{DISPOSABLE_LABEL, DataClaim, concurrent_slots, is_host_path},
    members::MemberSettings,
    volumes::{STICKY_LABEL, WRITERS_LABEL, sticky_label, writers_label},
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecondWriterError {
    #[error(
        "one replica has filled {volume} on node {host}, and with {cause} service {service} would \
         get a second writer or an empty copy of it; if that is meant, add one label: \
         {WRITERS_LABEL}=many if several tasks may write the same files, which a database forbids, \
         {STICKY_LABEL}=true for a copy of its own for each replica, \
         or {DISPOSABLE_LABEL}={target} if the files are a cache"
    )]
    Replicas { service: String, volume: String, host: String, target: String, cause: Concurrency },
    #[error(
        "one replica has filled {volume} on node {host}, and the order start-first would let two \
         tasks of service {service} write it; keep stop-first, or add the label \
         {WRITERS_LABEL}=many if the program allows that, which a database does not"
    )]
    StartFirst { service: String, volume: String, host: String },
    /// Does not name the other service, which may be in another stack.
    #[error(
        "another service has filled {volume} on node {host}, and service {service} would be its \
         second writer; mount it read-only, or add the label {WRITERS_LABEL}=many if both \
         programs allow that, which a database does not"
    )]
    OtherService { service: String, volume: String, host: String },
}

/// Checks the creation of `spec`, or the update of the `stored` service to it.
pub fn check_sole_writers(
    state: &State,
    stored: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<(), SecondWriterError> {
    // A job only visits data.
    let owner = state.primary_of(spec).map_or(spec, |primary| &primary.current.spec);
    if spec.mode.is_job() || has_consent(state, spec) || has_consent(state, owner) {
        return Ok(());
    }

    // The replicas of a primary multiply the mounts of its sidecars too.
    let sidecars =
        state.sidecars_of(spec).map(|sidecar| (&*sidecar.current.spec, Some(sidecar.id)));
    let own = (spec, stored.map(|service| service.id));

    let check = WriterCheck { records: VolumeRecords::new(state), stored, spec, owner };
    for (mounting, id) in sidecars.chain([own]) {
        if has_consent(state, mounting) {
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

/// Whether a label or the cluster's setting says what becomes of further tasks.
fn has_consent(state: &State, spec: &ServiceSpec) -> bool {
    let of_cluster = state.cluster().and_then(|cluster| cluster.api.spec.sticky_volumes);

    of_cluster == Some(true)
        || sticky_label(&spec.labels).is_some()
        || writers_label(&spec.labels).is_some()
        || MemberSettings::from_labels(&spec.labels).has_members()
}

struct WriterCheck<'a> {
    records: VolumeRecords<'a>,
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
        let others = self.list_other_writers(name, copy);
        if !others.is_empty() && !self.has_written(name, copy) {
            // The file of a stack lists both services. `stack_files` guards a rename.
            let stack = stack_of(&self.spec.labels);
            let is_in_one_file =
                stack.is_some() && others.iter().any(|other| stack_of(&other.labels) == stack);
            let has_many = others.iter().any(|other| has_consent(self.records.state, other));
            if is_in_one_file || has_many {
                return Ok(());
            }
            return Err(SecondWriterError::OtherService { service, volume: name.to_owned(), host });
        }

        let volume = name.to_owned();
        match self.find_new_concurrency(claim) {
            None => Ok(()),
            Some(Concurrency::StartFirst) => {
                Err(SecondWriterError::StartFirst { service, volume, host })
            }
            Some(cause) => {
                let target = claim.mount.target.clone();
                Err(SecondWriterError::Replicas { service, volume, host, target, cause })
            }
        }
    }

    /// Returns `None` if the data is empty, or if any service has had several replicas on it.
    fn find_copy_of_one_replica<'v>(&self, volume: &'v Volume) -> Option<&'v VolumeCopy> {
        let listed = volume.homes().flat_map(|(_, copy)| &copy.slots);
        let slots = BTreeSet::from_iter(listed.flat_map(|(_, slots)| slots));
        if slots.len() != 1 {
            return None;
        }

        volume.homes().map(|(_, copy)| copy).find(|copy| {
            let has_files = copy.state == CopyState::InUse && !copy.has_no_files();
            let has_slot = copy.slots.values().any(|slots| !slots.is_empty());
            has_files && has_slot && is_of_stack(volume, copy.slots.keys(), self.owner)
        })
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

    /// Whether the service is a writer already, and does not just scale up from 0 as a new one.
    fn has_written(&self, name: &str, copy: &VolumeCopy) -> bool {
        let Some(stored) = self.stored else { return false };
        let old = &stored.current.spec;

        let has_run = concurrent_slots(old) > 0 || copy.slots.contains_key(&self.owner.name);
        has_run && written(spec_claims(old, Some(stored.id), 1)).contains(name)
    }

    fn find_new_concurrency(&self, claim: DataClaim<'_>) -> Option<Concurrency> {
        let old = match self.stored {
            // A global service has its own copy on each node, and a sidecar has no count.
            _ if self.spec.mode.is_global() => return None,
            Some(stored) => Concurrency::list(&stored.current.spec),
            // The service returns after `stack rm`, and may have had this order and its autoscaling.
            None if concurrent_slots(self.spec) <= 1 => return None,
            None => Vec::new(),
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
