//! Reads and writes the kernel's switches for forwarding. The functions run in the host namespace.

use std::fs;
use std::path::Path;

use crate::desired::Family;
use crate::devices::kernel::ensure_setting;
use crate::error::Error;
use crate::report::Report;

const NET: &str = "/proc/sys/net";

/// Returns the path of the switch below [`NET`].
pub(super) fn switch_of(family: Family) -> &'static str {
    match family {
        Family::V4 => "ipv4/ip_forward",
        Family::V6 => "ipv6/conf/all/forwarding",
    }
}

/// A kernel without IPv6 does not forward it.
pub(super) fn is_on(family: Family) -> Result<bool, Error> {
    let path = Path::new(NET).join(switch_of(family));
    let value = swarm_files::ignore_not_found(fs::read_to_string(&path))
        .map_err(|source| Error::Setting { path, source })?;
    Ok(value.is_some_and(|value| value.trim() != "0"))
}

pub(super) fn turn_on(family: Family, report: &mut Report) -> Result<(), Error> {
    ensure_setting(switch_of(family), "1", report)
}

/// Returns the devices that forward what they receive although the switch is off. Only IPv4 allows
/// that.
pub(super) fn list_routing_devices(family: Family) -> Result<Vec<String>, Error> {
    if family == Family::V6 {
        return Ok(Vec::new());
    }

    let mut devices = find_devices("ipv4", "forwarding", "1")?;
    devices.retain(|device| device != "default");
    Ok(devices)
}

/// A kernel that forwards ignores router advertisements and deletes the default route that it has
/// learned from them, except on a device with `accept_ra=2`. The entry `default` passes that value
/// on to later devices.
pub(super) fn keep_router_advertisements(report: &mut Report) -> Result<(), Error> {
    for device in find_devices("ipv6", "accept_ra", "1")? {
        ensure_setting(&format!("ipv6/conf/{device}/accept_ra"), "2", report)?;
    }
    Ok(())
}

/// Returns the devices whose `setting` has this value.
fn find_devices(protocol: &str, setting: &str, value: &str) -> Result<Vec<String>, Error> {
    let dir = Path::new(NET).join(protocol).join("conf");
    let failed = |source| Error::Setting { path: dir.clone(), source };

    let mut devices = Vec::new();
    for entry in fs::read_dir(&dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        // The read fails if the device has just been removed.
        let has_value =
            fs::read_to_string(entry.path().join(setting)).is_ok_and(|text| text.trim() == value);
        if has_value && let Ok(device) = entry.file_name().into_string() {
            devices.push(device);
        }
    }
    Ok(devices)
}
