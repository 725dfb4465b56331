//! Binds a slot without a label to the copies that have files.
//!
//! For example, `db` has one replica and has written to `data` on n1, so its next task waits for
//! n1. `blog` has left `uploads` empty on n1. It returns there if it can, and otherwise starts on
//! another node.

use super::{Binding, SlotLocation, SlotRequest};
use crate::volumes::{
    contents::{CopyContents, SlotCopy},
    mount_plan::{DataPlacement, MountPlan},
    mounts::{lasting_slot, owner_of},
    obstacle::VolumeObstacle,
    records::{VolumeRecords, is_inherited, is_of_stack},
};
use swarm_state::{CopyState, Service, Task, Volume, VolumeCopy};
use swarm_types::{NodeId, claims::is_bind_path};

impl SlotRequest<'_, '_> {
    /// `volumes` are the records whose placement is [`DataPlacement::WithFiles`].
    pub(super) fn bind_by_files(&self, volumes: &[&Volume]) -> Binding {
        let filled = Vec::from_iter(volumes.iter().map(|volume| self.drop_empty_copies(volume)));
        let filled = Vec::from_iter(&filled);

        match self.locate(&filled) {
            Ok(SlotLocation::On(node, volume)) => self.bind_to_data(volumes, node, volume),
            Ok(SlotLocation::Nowhere) => self.bind_to_empty(volumes),
            Err(VolumeObstacle::Ambiguous { .. }) if self.accepts_any_of(&filled) => {
                match self.find_home(&filled) {
                    Binding::Home { node, volume } => Binding::Node { node, volume },
                    _ => self.bind_to_empty(volumes),
                }
            }
            Err(obstacle) => Binding::Blocked(obstacle),
        }
    }

    /// Whether no copy is the current one. For example, a nightly job has run on three nodes, or six
    /// replicas of another service use the name for their caches.
    fn accepts_any_of(&self, volumes: &[&Volume]) -> bool {
        let mut copies = volumes.iter().flat_map(|volume| volume.homes());
        lasting_slot(self.task).is_none() || copies.any(|(_, copy)| self.is_of_other_service(copy))
    }

    fn drop_empty_copies(&self, volume: &Volume) -> Volume {
        let mut filled = volume.clone();
        filled.copies.retain(|node, copy| {
            // `minio1` and `minio2` each bind `/mnt/data` on the host that their constraint names.
            let is_of_other_host = is_bind_path(&volume.name)
                && lasting_slot(self.task).is_some()
                && self.is_of_other_service(copy)
                && !self.fits(*node);
            if is_of_other_host {
                return false;
            }

            copy.state == CopyState::Kept
                || self.is_about_to_be_filled(*node, copy)
                || judge_contents(self.records, self.owner, self.task, volume, *node)
                    == CopyContents::Files
        });
        filled
    }

    /// `app` and `worker` are deployed together and share `uploads`. The second one follows the
    /// first, unless its constraints forbid that.
    fn is_about_to_be_filled(&self, node: NodeId, copy: &VolumeCopy) -> bool {
        copy.state == CopyState::Planned && self.is_of_other_service(copy) && self.fits(node)
    }

    fn is_of_other_service(&self, copy: &VolumeCopy) -> bool {
        let state = self.records.state;
        let is_own = copy.slots.contains_key(&self.owner.current.spec.name);
        !is_own && copy.slots.keys().any(|service| state.service_named(service).is_some())
    }

    /// Prefers the node of an empty copy, so that the services that share it stay together.
    fn bind_to_empty(&self, volumes: &[&Volume]) -> Binding {
        let (excluded, of_related) = match self.bind_new(volumes) {
            Binding::New { excluded, preferred } => (excluded, preferred),
            blocked => return blocked,
        };

        let of_empty = match self.locate(volumes) {
            Ok(SlotLocation::On(node, _)) if !excluded.contains(&node) => Some(node),
            _ => None,
        };
        Binding::New { excluded, preferred: of_empty.or(of_related) }
    }
}

impl VolumeRecords<'_> {
    /// Returns the copy that is empty so far, and that the previous task of the slot may still fill.
    /// Until its node has reported that, `task` may start on no other node.
    pub fn find_unsettled_copy(&self, task: &Task) -> Option<(NodeId, String)> {
        let owner = owner_of(self.state, task.service_id?)?;
        let plans = self.plan_mounts(owner, task.spec, task.slot);

        for plan in plans.into_iter().filter(|plan| plan.claim.writes()) {
            let Some(volume) = self.get(&plan.name) else { continue };

            for (node, copy) in volume.current_copies() {
                if depends_on_report(&plan, copy)
                    && self.is_copy_of_slot(owner, task, volume, copy)
                    && judge_contents(self, owner, task, volume, node) == CopyContents::Unsettled
                {
                    return Some((node, plan.name));
                }
            }
        }

        None
    }

    fn is_copy_of_slot(
        &self,
        owner: &Service,
        task: &Task,
        volume: &Volume,
        copy: &VolumeCopy,
    ) -> bool {
        let spec = &owner.current.spec;

        match lasting_slot(task) {
            Some(slot) if copy.has_slot(&spec.name, slot) => true,
            // The service was renamed.
            Some(slot) => {
                is_inherited(self.state, copy, slot) && is_of_stack(volume, copy.slots.keys(), spec)
            }
            None => task.job_iteration.is_some() && copy.slots.contains_key(&spec.name),
        }
    }
}

/// Whether the next report of the node decides if the slot may leave the copy.
fn depends_on_report(plan: &MountPlan<'_>, copy: &VolumeCopy) -> bool {
    match plan.placement {
        DataPlacement::AnyCopy => false,
        DataPlacement::WithFiles => true,
        // Any other copy is a home, for which a sticky slot waits anyway.
        DataPlacement::Sticky => copy.state == CopyState::Planned && is_bind_path(&plan.name),
    }
}

fn judge_contents(
    records: &VolumeRecords<'_>,
    owner: &Service,
    task: &Task,
    volume: &Volume,
    node: NodeId,
) -> CopyContents {
    let copy = &volume.copies[&node];
    let of_slot = SlotCopy { service: owner.id, slot: task.slot, name: &volume.name, node, copy };
    of_slot.judge_contents(records.state)
}
