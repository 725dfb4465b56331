//! Gives the anonymous volumes of a container the names of its slot. Performs no I/O.
//!
//! Example: version 1 of an image declares `VOLUME /data`, and version 2 declares `/store` instead.
//! The container of version 2 gets a new volume at `/store`, and none at `/data`, as in Compose.
//! After a rollback the slot mounts its old `/data` again.

use super::container_config::ContainerConfig;
use std::{collections::BTreeSet, path::Path};
use swarm_types::{
    Mount, MountType, STACK_LABEL,
    anonymous_volumes::{
        VOLUMES_PER_SLOT_MAX, clean_target, hides_target, is_keepable_target, slot_volume_name,
    },
};

impl ContainerConfig {
    /// Covers the mounts without a source, and the `VOLUME` paths in `of_image`.
    pub(super) fn name_anonymous_volumes(&mut self, of_image: &[String]) {
        let Some(volumes) = self.slot_volumes.clone() else { return };

        let mounts = &self.spec.mounts;
        let all = mounts.iter().map(|mount| &mount.target).chain(of_image);
        let mut targets = BTreeSet::from_iter(all.map(|target| clean_target(Path::new(target))));
        targets.retain(|target| {
            is_keepable_target(target)
                && !volumes.disposable.contains(target)
                && !mounts.iter().any(|mount| hides_target(mount, target))
        });

        let mut count = volumes.recorded.len();
        for target in targets {
            let name = match volumes.recorded.get(&target) {
                Some(name) => name.clone(),
                None if count >= VOLUMES_PER_SLOT_MAX => continue,
                None => {
                    count += 1;
                    slot_volume_name(&self.service_name, volumes.slot, &target)
                }
            };
            self.mount_volume(name, target);
        }
    }

    /// Keeps the options of the spec's own mount.
    fn mount_volume(&mut self, source: String, target: String) {
        let mounts = &mut self.spec.mounts;
        let index = mounts.iter().position(|mount| Path::new(&mount.target) == Path::new(&target));
        let declared = index.map(|index| mounts.remove(index)).unwrap_or_default();

        let mut mount = Mount { kind: MountType::Volume, source, target, ..declared };
        if let Some(stack) = &self.stack {
            let labels = &mut mount.volume_options.get_or_insert_default().labels;
            labels.insert(STACK_LABEL.to_owned(), stack.clone());
        }
        mounts.push(mount);
    }
}

/// Returns the targets of the volumes that are named after the slot of this container. Each of the
/// `mounts` is the name of a volume and its target.
pub(super) fn find_slot_volume_targets<'a>(
    container_name: &str,
    mounts: impl Iterator<Item = (&'a str, &'a str)>,
) -> Vec<String> {
    let mut parts = container_name.trim_start_matches('/').split('.');
    let service = parts.next().unwrap_or_default();
    // The name of a global task has the id of its node here.
    let slot = parts.next().and_then(|slot| slot.parse().ok()).unwrap_or(0);

    // The engine lists the mounts in any order, and a changed status costs a write.
    let own = mounts.filter(|(name, target)| *name == slot_volume_name(service, slot, target));
    let mut targets = Vec::from_iter(own.map(|(_, target)| target.to_owned()));
    targets.sort();
    targets
}
