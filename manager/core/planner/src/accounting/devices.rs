//! Chooses the devices of a task among those of a node.
//!
//! Invariant: a task holds a device from its assignment to its end, also if the device vanishes
//! meanwhile. A vanished device evicts no task, because a CDI spec is also absent while a driver is
//! upgraded, and the container keeps what it has opened.

use super::resources::GenericUsage;
use std::collections::BTreeSet;
use swarm_specs::predicates::is_on_node;
use swarm_state::{Node, State};
use swarm_types::{
    GenericResource, NodeDevice,
    host_access::{DeviceStatus, GpuSelection, HostSettings, held_devices, split_cdi_name},
};

/// A host with one of these often has an integrated GPU too, which `--gpus` does not mean.
const PREFERRED_GPU_KINDS: [&str; 2] = ["nvidia.com/gpu", "amd.com/gpu"];
/// The first Docker Engine that lists its CDI devices.
const CDI_ENGINE: [u32; 2] = [28, 2];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeviceShortage {
    OldEngine,
    Missing,
    InUse,
}

/// Returns the devices for one more task with these settings.
pub(crate) fn claim_devices(
    settings: &HostSettings,
    node: &Node,
    usage: &GenericUsage,
) -> Result<Vec<GenericResource>, DeviceShortage> {
    let is_free = |device: &NodeDevice| {
        !usage.held_names(NodeDevice::KIND).any(|name| is_named(device, name))
    };

    let Some(chosen) = choose_devices(settings, &node.devices, is_free) else {
        let needs_cdi = settings.gpus.is_some() || !settings.cdi_devices.is_empty();
        return Err(if needs_cdi && has_old_engine(node) {
            DeviceShortage::OldEngine
        } else {
            DeviceShortage::Missing
        });
    };
    if !chosen.iter().all(|device| is_free(device)) {
        return Err(DeviceShortage::InUse);
    }

    Ok(chosen
        .iter()
        .map(|device| GenericResource::Named {
            kind: NodeDevice::KIND.to_owned(),
            value: device.name.clone(),
        })
        .collect())
}

/// Whether the node has the devices for one task with each of these settings at the same time.
#[must_use]
pub fn has_devices_for(node: &Node, tasks: &[HostSettings]) -> bool {
    let mut held = BTreeSet::<&NodeDevice>::new();
    for settings in tasks {
        match choose_devices(settings, &node.devices, |device| !held.contains(device)) {
            Some(chosen) if chosen.is_disjoint(&held) => held.extend(chosen),
            _ => return false,
        }
    }

    true
}

/// Prefers free devices. Returns `None` if the node has too few even without other tasks.
fn choose_devices<'a>(
    settings: &HostSettings,
    devices: &'a [NodeDevice],
    is_free: impl Fn(&NodeDevice) -> bool,
) -> Option<BTreeSet<&'a NodeDevice>> {
    let find = |name: &str| {
        let found = Vec::from_iter(devices.iter().filter(|device| is_named(device, name)));
        if found.is_empty() { None } else { Some(found) }
    };

    let mut chosen = BTreeSet::new();
    for name in settings.counted_devices() {
        chosen.extend(find(name)?);
    }

    let Some(gpus) = &settings.gpus else { return Some(chosen) };
    let kind = gpus.kind.as_deref().or_else(|| default_gpu_kind(devices))?;
    match &gpus.selection {
        GpuSelection::Names(names) => {
            for name in names {
                chosen.extend(find(&format!("{kind}={name}"))?);
            }
        }
        GpuSelection::Count(count) => {
            let mut candidates: Vec<_> =
                devices.iter().filter(|device| kind_of(device) == Some(kind)).collect();
            candidates.sort_by_cached_key(|device| (!chosen.contains(device), !is_free(device)));
            chosen.extend(candidates.get(..*count)?);
        }
    }

    Some(chosen)
}

fn is_named(device: &NodeDevice, name: &str) -> bool {
    device.names().any(|own| own == name)
        || name
            .strip_suffix(NodeDevice::ALL)
            .is_some_and(|kind| kind.ends_with('=') && device.name.starts_with(kind))
}

fn kind_of(device: &NodeDevice) -> Option<&str> {
    split_cdi_name(&device.name).map(|(kind, _)| kind)
}

fn default_gpu_kind(devices: &[NodeDevice]) -> Option<&str> {
    let kinds = devices.iter().filter_map(kind_of).filter(|kind| kind.ends_with("/gpu"));
    kinds.min_by_key(|kind| {
        let preference = PREFERRED_GPU_KINDS.iter().position(|preferred| preferred == kind);
        (preference.unwrap_or(usize::MAX), *kind)
    })
}

fn has_old_engine(node: &Node) -> bool {
    let version: Vec<u32> = node
        .api
        .description
        .engine
        .engine_version
        .split('.')
        .map_while(|part| part.parse().ok())
        .collect();
    !version.is_empty() && version[..] < CDI_ENGINE[..]
}

/// Lists the devices of a node with their tasks, and then the devices that tasks hold and the node
/// has lost.
#[must_use]
pub fn device_statuses(state: &State, node: &Node) -> Vec<DeviceStatus> {
    let free = |device: &NodeDevice| DeviceStatus {
        names: device.names().cloned().collect(),
        ..DeviceStatus::default()
    };
    let mut statuses: Vec<_> = node.devices.iter().map(free).collect();
    if !state.has_host_access() {
        return statuses;
    }

    for task in state.tasks_of_node(node.id()).filter(|task| is_on_node(task)) {
        for name in held_devices(&task.generic_resources) {
            let task = state
                .spec(task.spec)
                .map_or_else(|| task.id.to_string(), |spec| task.full_name(spec));
            let mut held = statuses
                .iter_mut()
                .zip(&node.devices)
                .filter(|(_, device)| is_named(device, name))
                .peekable();
            if held.peek().is_some() {
                held.for_each(|(status, _)| status.task.clone_from(&task));
            } else {
                statuses.push(DeviceStatus { names: vec![name.clone()], task, missing: true });
            }
        }
    }

    statuses
}
