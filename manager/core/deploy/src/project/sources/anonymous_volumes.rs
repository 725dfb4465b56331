//! Keeps the anonymous volumes that the containers of Compose have filled.
//!
//! Example: the image of `db` declares a `VOLUME`, and the file mounts nothing there. The service
//! gets a mount with the generated name of that volume, so its task finds the database.

use crate::project::{ProjectPlan, inventory::Inventory, mounts::mounts_of};
use std::{collections::BTreeSet, path::Path};
use swarm_state::Volume;
use swarm_types::{
    Mount, MountType, ServiceSpec,
    claims::{DISPOSABLE_LABEL, is_disposable_target},
    volumes::is_generated_name,
};

/// Why a service cannot keep an anonymous volume.
#[derive(Debug, thiserror::Error)]
enum AnonymousVolumeError<'a> {
    #[error(
        "it has data in {0}; mount that as an external volume, or give it up \
         with `swarm volume forget`"
    )]
    Unmounted(&'a str),
    #[error(
        "the anonymous volume {volume} has data for {target}, and the \
         service has several containers; mount a named volume there, or list the path in \
         the label {DISPOSABLE_LABEL}"
    )]
    SeveralContainers { volume: &'a str, target: &'a str },
}

/// A volume with a generated name, and the path at which a container has mounted it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct AnonymousVolume<'a> {
    target: &'a str,
    source: &'a str,
}

/// Compose passes such a volume on to the next container, so it may hold the only copy of a
/// database.
pub(super) fn keep_anonymous_volumes(
    inventory: &Inventory<'_>,
    spec: &mut ServiceSpec,
    plan: &mut ProjectPlan,
) {
    let volumes = find_anonymous_volumes(inventory, spec);
    let name = &spec.name;

    if let Some(record) = find_unmounted_record(inventory, spec, &volumes) {
        let error = AnonymousVolumeError::Unmounted(&record.name);
        plan.errors.push(format!("service {name}: {error}"));
    }

    let has_replicas = spec.mode.is_global()
        || spec.mode.replicated.as_ref().is_some_and(|mode| mode.replicas > Some(1));
    let Some(container) = &mut spec.task_template.container_spec else { return };
    for &AnonymousVolume { target, source } in &volumes {
        // Each container has its own anonymous volume, but a spec names one for all its tasks.
        let had_replicas =
            volumes.iter().any(|other| other.target == target && other.source != source);
        if has_replicas || had_replicas {
            let error = AnonymousVolumeError::SeveralContainers { volume: source, target };
            plan.errors.push(format!("service {name}: {error}"));
            return;
        }

        container.mounts.retain(|mount| Path::new(&mount.target) != Path::new(target));
        container.mounts.push(Mount {
            kind: MountType::Volume,
            source: source.to_owned(),
            target: target.to_owned(),
            ..Mount::default()
        });
        if !inventory.is_mounted(source) {
            plan.notes
                .push_for(name, format!("{target} uses the existing anonymous volume {source}"));
        }
    }
}

/// Returns the anonymous volumes that the service must keep.
fn find_anonymous_volumes<'a>(
    inventory: &Inventory<'a>,
    spec: &ServiceSpec,
) -> BTreeSet<AnonymousVolume<'a>> {
    let mut volumes = BTreeSet::new();
    if let Some(&deployed) = inventory.deployed.get(&*spec.name) {
        // The first deployment has written their names into the spec.
        for mount in mounts_of(deployed) {
            volumes.insert(AnonymousVolume { target: &mount.target, source: &mount.source });
        }
    } else {
        // A new service takes them from its containers of Compose.
        for &(_, mount) in &inventory.compose_mounts {
            if inventory.is_service(spec, &mount.service)
                && inventory.has_data(&mount.source)
                && !inventory.is_of_other_stack(&mount.source)
            {
                volumes.insert(AnonymousVolume { target: &mount.target, source: &mount.source });
            }
        }
    }

    volumes.retain(|volume| {
        is_generated_name(volume.source) && !gives_up_target(spec, Path::new(volume.target))
    });
    volumes
}

/// Whether the file mounts something else at the target, or declares its data disposable.
fn gives_up_target(spec: &ServiceSpec, target: &Path) -> bool {
    let has_other_mount = mounts_of(spec).any(|mount| {
        let is_anonymous = mount.kind == MountType::Volume && mount.source.is_empty();
        !is_anonymous && Path::new(&mount.target) == target
    });

    has_other_mount || is_disposable_target(&spec.labels, target)
}

/// Finds an anonymous volume that the service had before `stack rm`, and would not mount again.
/// Only the record of a slot's volume has a target, and that mount returns by itself.
fn find_unmounted_record<'a>(
    inventory: &Inventory<'a>,
    spec: &ServiceSpec,
    kept: &BTreeSet<AnonymousVolume<'_>>,
) -> Option<&'a Volume> {
    if inventory.deployed.contains_key(&*spec.name) {
        return None;
    }

    for record in inventory.state.volumes().iter() {
        if record.stack != inventory.stack || !is_generated_name(&record.name) {
            continue;
        }

        let was_used = record.homes().any(|(_, copy)| copy.slots.contains_key(&spec.name));
        let is_mounted = mounts_of(spec).any(|mount| mount.source == record.name)
            || kept.iter().any(|volume| volume.source == record.name);
        if was_used && !is_mounted && record.anonymous.is_none() {
            return Some(record);
        }
    }

    None
}
