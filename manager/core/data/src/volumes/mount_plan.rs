//! Says for each mount of a slot where its files must be, and how many tasks may write them.
//!
//! For example, `db` has one replica and mounts `data`, so its slot waits for those files, and no
//! second task writes them. `web` has six replicas that mount `cache`, so any node's copy will do.
//!
//! A plan is derived from the specs, the settings of the cluster and the records, and is never
//! stored. A label only overrides one of its fields.
//!
//! The backup is no field of the plan, because it also concerns mounts without a record, such as an
//! NFS volume or the bind of a global service. `backups/needs.rs` judges it.

use super::{
    copy_backup::backup_of,
    mounts::{accepts_loss, own_claims},
    records::VolumeRecords,
};
use swarm_state::{Service, Task, VolumeCopy};
use swarm_types::{
    NodeId, ServiceSpec, SpecId,
    claims::{DataClaim, is_host_path},
    volumes::{VolumeWriters, writers_label},
};

/// A mount of one slot whose files have a record.
#[derive(Debug, Clone)]
pub(crate) struct MountPlan<'a> {
    /// The name of the volume, or the path of the bind.
    pub name: String,
    pub claim: DataClaim<'a>,
    pub placement: DataPlacement,
    pub writers: VolumeWriters,
}

/// How closely a slot stays with the files of a mount. A later variant is the closer one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DataPlacement {
    /// The slot returns to its copy if that node can run it, and otherwise takes another one.
    AnyCopy,
    /// The slot waits for a copy that has files.
    WithFiles,
    /// The slot waits even for an empty copy. A label, the cluster's setting or a move says so.
    Sticky,
}

impl<'a> VolumeRecords<'a> {
    /// Plans the mounts of a task with this template, and those of its sidecars. `owner` has the
    /// slot.
    pub(crate) fn plan_mounts(
        &self,
        owner: &Service,
        template: SpecId,
        slot: u64,
    ) -> Vec<MountPlan<'a>> {
        let state = self.state;
        let Some(service) = state.spec(template).and_then(|spec| state.service(spec.service_id?))
        else {
            return Vec::new();
        };
        let sidecars = state
            .sidecars_of(&service.current.spec)
            .map(|sidecar| (sidecar, sidecar.current.template));

        let mut plans = Vec::new();
        for (mounting, template) in sidecars.chain([(service, template)]) {
            for (name, claim) in own_claims(state, template, slot) {
                plans.push(self.plan_mount(
                    name,
                    claim,
                    &mounting.current.spec,
                    &owner.current.spec,
                ));
            }
        }
        plans
    }

    /// `mounting` has the mount. `owner` is the same spec, or the primary of that sidecar. Neither
    /// needs to be stored.
    pub(crate) fn plan_mount<'m>(
        &self,
        name: String,
        claim: DataClaim<'m>,
        mounting: &ServiceSpec,
        owner: &ServiceSpec,
    ) -> MountPlan<'m> {
        let placement = if self.is_sticky_data(&name, owner) {
            DataPlacement::Sticky
        } else if claim.belongs_to_slot(mounting, owner) {
            DataPlacement::WithFiles
        } else if accepts_loss(mounting) || accepts_loss(owner) {
            DataPlacement::AnyCopy
        } else if self.is_data_of_other_service(&name, owner) {
            DataPlacement::WithFiles
        } else {
            DataPlacement::AnyCopy
        };

        let writers = match writers_label(&owner.labels) {
            Some(writers) => writers,
            None if placement == DataPlacement::AnyCopy => VolumeWriters::Many,
            None => VolumeWriters::One,
        };

        MountPlan { name, claim, placement, writers }
    }

    /// Whether a slot of the service waits for this copy.
    pub(crate) fn awaits_copy(&self, service: &Service, name: &str, copy: &VolumeCopy) -> bool {
        let spec = &service.current.spec;
        if self.is_sticky_data(name, spec) {
            return true;
        }

        let slot = copy.slots.get(&spec.name).and_then(|slots| slots.first()).copied().unwrap_or(1);
        let plans = self.plan_mounts(service, service.current.template, slot);
        let needs_files = plans
            .iter()
            .any(|plan| plan.name == name && plan.placement == DataPlacement::WithFiles);
        needs_files && !copy.has_no_files()
    }

    /// Whether the slot of the task waits for any of its data, once that has files.
    pub fn may_await_data(&self, owner: &Service, task: &Task) -> bool {
        let plans = self.plan_mounts(owner, task.spec, task.slot);
        plans.iter().any(|plan| plan.placement != DataPlacement::AnyCopy)
    }

    /// Whether the record on `node` stands for files that each host has, such as `/var/log`. They
    /// are no data, so a task leaves nothing behind there, and misses nothing without that node.
    ///
    /// A backup or a sticky user makes such a path data.
    #[must_use]
    pub fn belongs_to_host(&self, name: &str, node: NodeId) -> bool {
        if !is_host_path(name) {
            return false;
        }

        let is_saved = backup_of(self.state, name, node).is_some_and(|source| !source.is_retired);
        let copy = self.get(name).and_then(|volume| volume.copies.get(&node));
        let has_sticky_user = copy
            .into_iter()
            .flat_map(|copy| copy.slots.keys())
            .filter_map(|service| self.state.service_named(service))
            .any(|service| self.is_sticky_data(name, &service.current.spec));

        !is_saved && !has_sticky_user
    }

    /// Whether another service keeps its only copy under this name. For example, three replicas of
    /// `web` serve the `uploads` that one `app` writes, and would find no files on another node.
    fn is_data_of_other_service(&self, name: &str, own: &ServiceSpec) -> bool {
        let Some(volume) = self.get(name) else { return false };
        if is_host_path(name) {
            return false;
        }

        // Tasks that already run on several nodes keep their own copies.
        let mut used = volume.homes().filter(|(_, copy)| !copy.slots.is_empty());
        let (Some((_, copy)), None) = (used.next(), used.next()) else { return false };

        self.users.beside(name, own).iter().any(|user| {
            user.is_writer && user.belongs_to_slot && copy.slots.contains_key(&user.spec.name)
        })
    }
}
