//! Names the data that a container of Compose has written, and that its new service leaves behind.
//!
//! Example: the file no longer has `data:/var/lib/db`, but the image declares that `VOLUME`.
//! Compose has passed `data` on to each new container. The first task starts without it.

use crate::project::{
    inventory::Inventory,
    mounts::{mounts_of, source_of, stack_mounts},
};
use std::{collections::BTreeSet, path::Path};
use swarm_types::{deploy::StackSpec, volumes::is_generated_name};

/// `file` has the sources of the file, and `chosen` those that the tasks get.
pub(super) fn describe_unmounted_data(
    inventory: &Inventory<'_>,
    file: &StackSpec,
    chosen: &StackSpec,
) -> BTreeSet<String> {
    let mounted = BTreeSet::from_iter(stack_mounts(chosen).map(|(_, mount)| source_of(mount)));
    let has_new_service =
        file.services.iter().any(|service| !inventory.deployed.contains_key(&*service.spec.name));

    let mut notes = BTreeSet::new();
    for &(node, old) in &inventory.compose_mounts {
        if mounted.contains(old.source.as_str())
            || !old.is_writable
            || !inventory.has_data(&old.source)
        {
            continue;
        }

        let mut specs = file.services.iter().map(|service| &service.spec);
        let Some(spec) = specs.find(|spec| inventory.is_service(spec, &old.service)) else {
            // The file may have renamed the service, and only the old name leads to its data.
            if has_new_service && !inventory.is_of_other_stack(&old.source) {
                notes.insert(format!(
                    "no task mounts {}, which Compose has mounted at {} of {}; the file lacks \
                     that service, so its data stays unused on node {}",
                    old.source,
                    old.target,
                    old.service,
                    inventory.state.hostname(node)
                ));
            }
            continue;
        };

        let has_source = mounts_of(spec).any(|mount| {
            !mount.source.is_empty() && Path::new(&mount.target) == Path::new(&old.target)
        });

        // A service keeps its anonymous volumes, unless the file gives them up, or another stack
        // has taken them.
        if is_generated_name(&old.source) {
            let is_new = !inventory.deployed.contains_key(&*spec.name);
            if is_new && !has_source && inventory.is_of_other_stack(&old.source) {
                notes.insert(format!(
                    "service {}: {} starts empty, because another stack has taken the anonymous \
                     volume {}",
                    spec.name, old.target, old.source
                ));
            }
            continue;
        }

        // The plan already says what each source of the file becomes.
        if has_source || inventory.deployed.contains_key(&*spec.name) {
            continue;
        }

        notes.insert(format!(
            "service {}: the tasks start without {}, which Compose has mounted at {}; \
             its data stays on node {}, and needs that mount in the file",
            spec.name,
            old.source,
            old.target,
            inventory.state.hostname(node)
        ));
    }
    notes
}
