//! Names the devices that a service requests and that a task holds.

use crate::{GenericResource, NodeDevice};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The starts of the paths of USB serial adapters. Two readers of one adapter would each get a part
/// of its bytes.
const COUNTED_PATHS: [&str; 4] =
    ["/dev/ttyUSB", "/dev/ttyACM", "/dev/serial/by-id/", "/dev/serial/by-path/"];
/// The engine skips the links in a folder, and these have nothing else.
const LINK_FOLDERS: [&str; 3] = ["/dev/serial", "/dev/serial/by-id", "/dev/serial/by-path"];

/// An entry of `GET /swarm/nodes/{id}/devices`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct DeviceStatus {
    pub names: Vec<String>,
    /// The full name of the task that holds the device. Empty if it is free.
    pub task: String,
    /// Whether the device has vanished from the node since the task got it.
    pub missing: bool,
}

/// Returns the names of the devices among the generic resources of a task.
pub fn held_devices(resources: &[GenericResource]) -> impl Iterator<Item = &String> {
    resources.iter().filter_map(|resource| match resource {
        GenericResource::Named { kind, value } if kind == NodeDevice::KIND => Some(value),
        _ => None,
    })
}

/// Whether agents report the device at this path, and one task at a time gets it. Tasks share all
/// other paths.
#[must_use]
pub fn is_counted_path(path: &str) -> bool {
    COUNTED_PATHS.iter().any(|start| path.starts_with(start))
}

/// Splits `vendor/class=name` into the kind `vendor/class` and the name.
#[must_use]
pub fn split_cdi_name(text: &str) -> Option<(&str, &str)> {
    let (kind, name) = text.split_once('=')?;
    let (vendor, class) = kind.split_once('/')?;
    (is_word(vendor, "-_.") && is_word(class, "-_.") && is_word(name, "-_.:"))
        .then_some((kind, name))
}

pub(super) fn is_word(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

/// `SOURCE[:TARGET][:PERMISSIONS]`. Unlike in `docker run`, a path may contain colons.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathDevice {
    pub source: String,
    pub target: String,
    pub permissions: String,
}

impl PathDevice {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (paths, permissions) = match text.rsplit_once(':') {
            Some((paths, end)) if Self::is_permissions(end) => (paths, end),
            _ => (text, "rwm"),
        };
        let (source, target) = match paths.find(":/") {
            Some(at) => (&paths[..at], &paths[at + 1..]),
            None => (paths, paths),
        };
        let source = source.trim_end_matches('/');
        let target = target.trim_end_matches('/');

        // A second spelling of a path would not be counted.
        let is_normal = |path: &str| {
            path.strip_prefix('/')
                .is_some_and(|rest| rest.split('/').all(|part| !["", ".", ".."].contains(&part)))
        };
        let is_valid = is_normal(source) && is_normal(target) && !LINK_FOLDERS.contains(&source);
        if !is_valid {
            return None;
        }

        Some(Self {
            source: source.to_owned(),
            target: target.to_owned(),
            permissions: permissions.to_owned(),
        })
    }

    pub(super) fn is_permissions(text: &str) -> bool {
        (1..=3).contains(&text.len()) && text.chars().all(|c| "rwm".contains(c))
    }
}

/// The value of `--gpus`. A GPU is a CDI device of the class `gpu`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GpuRequest {
    /// Such as `nvidia.com/gpu`. `None` accepts every vendor.
    pub kind: Option<String>,
    pub selection: GpuSelection,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GpuSelection {
    Count(usize),
    /// Indexes, UUIDs, or `all`.
    Names(BTreeSet<String>),
}

impl GpuRequest {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut kind = None;
        let mut count = None;
        let mut names = BTreeSet::new();
        let mut key = "count";
        for item in text.split(',').map(|item| item.trim_matches(['"', ' '])) {
            // An item without a key continues the previous one, as in `device=0,1`.
            let value;
            (key, value) = item.split_once('=').unwrap_or((key, item));
            match key {
                "count" if count.is_none() => count = Some(value),
                "device" if is_word(value, "-_.:") && names.len() < NodeDevice::PER_NODE_MAX => {
                    names.insert(value.to_owned());
                }
                "driver" if kind.is_none() && is_word(value, "-_.") => {
                    kind = Some(if value.contains('.') {
                        format!("{value}/gpu")
                    } else {
                        format!("{value}.com/gpu")
                    });
                }
                // A CDI device has all its capabilities.
                "capabilities" => {}
                _ => return None,
            }
        }

        let selection = match (count, names.is_empty()) {
            (None, true) => GpuSelection::Count(1),
            (None, false) => GpuSelection::Names(names),
            (Some("all" | "-1"), true) => GpuSelection::Names([NodeDevice::ALL.to_owned()].into()),
            (Some(count), true) => GpuSelection::Count(
                count.parse().ok().filter(|count| *count <= NodeDevice::PER_NODE_MAX)?,
            ),
            (Some(_), false) => return None,
        };
        Some(Self { kind, selection })
    }
}
