//! Finds the node on which each slot has its volumes.

use super::{draft::ServiceDraft, mounts::stay_on_current_nodes};
use crate::inventory::{Choices, EngineVolume};
use crate::plan::SlotVolume;
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::volumes::{expand_source, is_local_volume};
use swarm_types::{Driver, Mount, NodeId, VolumeOptions};

/// A service may have had more replicas. The volumes of the slots above this number get no record
/// while those slots do not exist.
const FORMER_SLOTS_MAX: u64 = 256;

pub(super) fn locate_volumes(draft: &mut ServiceDraft, choices: &Choices) {
    let mounts = draft.container().mounts.clone();
    for mount in mounts.iter().filter(|mount| is_local_volume(mount)) {
        match slots_by_volume(draft, &mount.source) {
            Some(volumes) if !draft.is_global() => {
                for (name, slots) in &volumes {
                    locate_volume(draft, choices, mount, name, slots);
                }
            }
            // The service has no slots, or the name depends on more than the slot.
            _ => stay_on_current_nodes(draft, &mount.source),
        }
    }

    let mut nodes = BTreeMap::new();
    for SlotVolume { slot, node, .. } in draft.plan.volumes.clone() {
        draft.plan.data_nodes.insert(node);
        let first_node = *nodes.entry(slot).or_insert(node);
        if first_node != node {
            draft.block(format!(
                "the volumes of slot {slot} are on different nodes. Choose one node with a \
                 constraint."
            ));
        }
    }
}

/// Returns `None` if the name depends on more than the service and the slot.
fn slots_by_volume(draft: &ServiceDraft, source: &str) -> Option<BTreeMap<String, Vec<u64>>> {
    let count_min = if source.contains(".Task.Slot") { FORMER_SLOTS_MAX } else { 1 };
    let count = draft.replicas().unwrap_or(1).max(count_min);

    let mut volumes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for slot in 1..=count {
        let name = expand_source(source, |field| match field {
            ".Service.Name" => Some(draft.plan.spec.name.clone()),
            ".Task.Slot" => Some(slot.to_string()),
            _ => None,
        });
        volumes.entry(name?).or_default().push(slot);
    }

    Some(volumes)
}

fn locate_volume(
    draft: &mut ServiceDraft,
    choices: &Choices,
    mount: &Mount,
    name: &str,
    slots: &[u64],
) {
    let inventory = draft.inventory;
    // A running task shows the node of its slot.
    let mut nodes: BTreeMap<u64, NodeId> =
        slots.iter().filter_map(|slot| Some((*slot, *draft.plan.slots.get(slot)?))).collect();

    let remote: BTreeSet<_> = inventory
        .copies_of(name)
        .filter(|(_, copy)| is_remote(mount, copy))
        .map(|(node, _)| node)
        .collect();
    let is_shared = if nodes.is_empty() {
        inventory.copies_of(name).count() == remote.len()
    } else {
        nodes.values().all(|node| remote.contains(node))
    };
    if is_shared {
        // Another node would create an empty local volume, because the mount does not name the
        // storage.
        return draft.restrict_to(&remote, &format!("the volume {name}"));
    }

    // A slot without a running task gets a copy only if no other copy could be the current one.
    let stopped: Vec<u64> =
        slots.iter().copied().filter(|slot| !nodes.contains_key(slot)).collect();
    let mut candidates = find_candidates(draft, choices, name, nodes.is_empty());
    candidates.retain(|candidate| !nodes.values().any(|node| node == candidate));
    if !stopped.is_empty() && candidates.len() > 1 {
        let hosts = inventory.hostnames(&candidates);
        draft.block(format!(
            "volume {name} is on {hosts}, and no running task shows which copy is current. Pass \
             --volume-node {name}=NODE."
        ));
    } else {
        nodes.extend(stopped.into_iter().zip(candidates));
    }

    draft.plan.volumes.extend(nodes.into_iter().map(|(slot, node)| SlotVolume {
        volume: name.to_owned(),
        slot,
        node,
    }));
}

fn is_remote(mount: &Mount, copy: &EngineVolume) -> bool {
    let driver_config = Some(Driver { name: copy.driver.clone(), options: copy.options.clone() });
    !is_local_volume(&Mount {
        volume_options: Some(VolumeOptions { driver_config, ..VolumeOptions::default() }),
        ..mount.clone()
    })
}

/// Returns the nodes that may have the data of a slot without a running task. A stopped service
/// follows the others that use its volume.
fn find_candidates(
    draft: &ServiceDraft,
    choices: &Choices,
    name: &str,
    is_stopped: bool,
) -> BTreeSet<NodeId> {
    let inventory = draft.inventory;
    let copies = inventory.copies_of(name).map(|(node, _)| node);
    if let Some(host) = choices.volume_nodes.get(name) {
        return copies.filter(|node| inventory.hostname(*node) == *host).collect();
    }

    let copies: BTreeSet<_> = copies
        .filter(|node| draft.eligible_nodes.is_empty() || draft.eligible_nodes.contains(node))
        .collect();

    if !is_stopped || copies.is_empty() {
        return copies;
    }

    let running = inventory.tasks.iter().filter(|task| task.is_running());
    let users = running.filter(|task| {
        swarm_types::volumes::local_volume_sources(&task.spec).any(|source| source == name)
    });
    let in_use: BTreeSet<_> =
        users.filter_map(|task| task.node_id).filter(|node| copies.contains(node)).collect();
    if in_use.is_empty() { copies } else { in_use }
}
