//! Decides whether a task may start, or must wait for a container that is being stopped. Performs
//! no I/O.
//!
//! The managers cannot order the two after a partition or a restore, because they have given up the
//! old task or never knew it. No stop waits for a start, not even that of a sidecar or its primary,
//! so the gate cannot deadlock.

use super::record::{HostPort, TaskRecord};
use std::collections::BTreeSet;

/// The slots, host ports, devices and data of the tasks that are being stopped. The old task of a
/// start-first update is not among them.
#[derive(Default)]
pub(super) struct StartGate<'a> {
    slots: BTreeSet<&'a str>,
    ports: BTreeSet<HostPort>,
    devices: BTreeSet<&'a String>,
    data: BTreeSet<&'a String>,
}

impl<'a> StartGate<'a> {
    pub(super) fn new(stopping: impl Iterator<Item = &'a TaskRecord>) -> Self {
        let mut gate = Self::default();
        for record in stopping {
            gate.slots.insert(slot_name(record));
            gate.ports.extend(record.held_ports());
            gate.devices.extend(&record.devices);
            gate.data.extend(&record.written_data);
        }
        gate
    }

    pub(super) fn admits<'n>(
        &self,
        record: &TaskRecord,
        mut exclusive_data: impl Iterator<Item = &'n String>,
    ) -> bool {
        !self.slots.contains(slot_name(record))
            && !record.host_ports.iter().any(|port| self.ports.contains(port))
            && !record.devices.iter().any(|device| self.devices.contains(device))
            && !exclusive_data.any(|name| self.data.contains(name))
    }
}

/// Returns `<service>.<slot>`. A service that is created again under its name uses the same
/// volumes, so the service id does not count.
pub(super) fn slot_name(record: &TaskRecord) -> &str {
    record.name.rsplit_once('.').map_or(&record.name, |(slot, _)| slot)
}
