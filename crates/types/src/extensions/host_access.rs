//! Parses the labels for the options of `docker run` that Docker's services lack. They act only
//! while the cluster's host access is on.

pub use super::devices::{
    DeviceStatus, GpuRequest, GpuSelection, PathDevice, held_devices, is_counted_path,
    split_cdi_name,
};

use super::devices::is_word;
use crate::{Labels, NodeDevice, text_enum::text_enum};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The security option that stands for the profile in the spec, so that a profile needs host access
/// and causes a warning too.
pub const CUSTOM_SECCOMP: &str = "seccomp=custom";
/// A longer value is malformed. Warnings and plans repeat the value.
const VALUE_BYTES_MAX: usize = 4096;
const SIZE_UNITS: [(char, i64); 3] = [('g', 1 << 30), ('m', 1 << 20), ('k', 1 << 10)];

text_enum!(
    /// Each word is a flag of `docker run`, the end of a label, and a value of the grant
    /// `host-option`.
    #[derive(Default)]
    HostOption as "host option" {
        #[default]
        Device = "device",
        DeviceCgroupRule = "device-cgroup-rule",
        Gpus = "gpus",
        Ipc = "ipc",
        Pid = "pid",
        Privileged = "privileged",
        Runtime = "runtime",
        SecurityOpt = "security-opt",
        ShmSize = "shm-size",
        Userns = "userns",
    }
);

impl HostOption {
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Device => "swarm.device",
            Self::DeviceCgroupRule => "swarm.device-cgroup-rule",
            Self::Gpus => "swarm.gpus",
            Self::Ipc => "swarm.ipc",
            Self::Pid => "swarm.pid",
            Self::Privileged => "swarm.privileged",
            Self::Runtime => "swarm.runtime",
            Self::SecurityOpt => "swarm.security-opt",
            Self::ShmSize => "swarm.shm-size",
            Self::Userns => "swarm.userns",
        }
    }

    /// Describes the valid values in an error.
    #[must_use]
    pub const fn expected(self) -> &'static str {
        match self {
            Self::Device => {
                "up to 64 devices such as /dev/fuse, /dev/serial/by-id/NAME:/dev/ttyUSB0:rw or \
                 vendor.com/class=name"
            }
            Self::DeviceCgroupRule => "rules such as c 189:* rwm",
            Self::Gpus => {
                "all, a number up to 64 or device=NAME[,NAME], optionally with driver=VENDOR"
            }
            Self::Ipc => "host, private, shareable or none",
            Self::Pid | Self::Userns => "host",
            Self::Privileged => "true or false",
            Self::Runtime => "the name of a runtime",
            Self::SecurityOpt => {
                "options such as no-new-privileges, apparmor=NAME, label=disable, \
                 seccomp=unconfined or systempaths=unconfined"
            }
            Self::ShmSize => "a size such as 256m",
        }
    }

    #[must_use]
    pub fn accepts(self, value: &str) -> bool {
        HostSettings::default().set(self, value).is_some()
    }

    /// Whether some value of the option makes a task root on its host.
    #[must_use]
    pub fn may_equal_root(self) -> bool {
        !matches!(self, Self::Gpus | Self::ShmSize)
    }

    /// Returns the options that the labels of a service name, also with a malformed value.
    pub fn in_labels(labels: &Labels) -> impl Iterator<Item = (Self, &str)> {
        Self::ALL.iter().filter_map(|option| Some((*option, labels.get(option.label())?.as_str())))
    }
}

/// The response of `GET /swarm/stacks/{id}/host-access`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct StackHostAccess {
    /// The setting of the cluster.
    pub enabled: bool,
    /// The options that this client may use in the stack.
    pub options: Vec<HostOption>,
}

/// The parsed labels. No value names another container, because admission could not tell whose it
/// is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostSettings {
    pub paths: Vec<PathDevice>,
    /// Each is `vendor/class=name`.
    pub cdi_devices: BTreeSet<String>,
    pub gpus: Option<GpuRequest>,
    pub cgroup_rules: Vec<String>,
    pub privileged: bool,
    pub shm_bytes: Option<i64>,
    pub pid: Option<&'static str>,
    pub ipc: Option<&'static str>,
    pub userns: Option<&'static str>,
    pub runtime: Option<String>,
    /// Each is `key=value`.
    pub security_options: Vec<String>,
}

impl HostSettings {
    /// Skips the malformed labels, which admission rejects.
    #[must_use]
    pub fn of(labels: &Labels) -> Self {
        let mut settings = Self::default();
        for (option, value) in HostOption::in_labels(labels) {
            settings.set(option, value);
        }
        settings
    }

    /// Whether the value of the option may make a task root on its host.
    #[must_use]
    pub fn equals_root(&self, option: HostOption) -> bool {
        match option {
            HostOption::Privileged => self.privileged,
            HostOption::Ipc => self.ipc == Some("host"),
            HostOption::SecurityOpt => {
                self.security_options.iter().any(|option| option != "no-new-privileges=true")
            }
            _ => option.may_equal_root(),
        }
    }

    /// Returns the names of the devices that each task needs for itself, beside its GPUs.
    pub fn counted_devices(&self) -> impl Iterator<Item = &String> {
        self.paths
            .iter()
            .map(|device| &device.source)
            .filter(|path| is_counted_path(path))
            .chain(&self.cdi_devices)
    }

    /// Returns `None` and stores nothing if the value is malformed.
    fn set(&mut self, option: HostOption, value: &str) -> Option<()> {
        if value.len() > VALUE_BYTES_MAX || value.contains(char::is_control) {
            return None;
        }

        let one_of = |words: &[&'static str]| words.iter().copied().find(|word| *word == value);
        let items = || value.split(',').map(str::trim);
        match option {
            HostOption::Device if items().count() > NodeDevice::PER_NODE_MAX => return None,
            HostOption::Device => {
                let (names, paths): (Vec<_>, Vec<_>) =
                    items().partition(|item| split_cdi_name(item).is_some());
                let paths: Vec<_> =
                    paths.into_iter().map(PathDevice::parse).collect::<Option<_>>()?;

                // The last device of a target wins, as when one Compose file overrides another.
                let by_target = paths.into_iter().map(|device| (device.target.clone(), device));
                self.paths = BTreeMap::from_iter(by_target).into_values().collect();
                self.cdi_devices = names.into_iter().map(str::to_owned).collect();
            }
            HostOption::DeviceCgroupRule => {
                self.cgroup_rules = items().map(parse_cgroup_rule).collect::<Option<_>>()?
            }
            HostOption::Gpus => {
                let gpus = GpuRequest::parse(value)?;
                let wants_none = gpus.selection == GpuSelection::Count(0);
                self.gpus = if wants_none { None } else { Some(gpus) };
            }
            HostOption::Ipc => self.ipc = Some(one_of(&["host", "private", "shareable", "none"])?),
            HostOption::Pid => self.pid = Some(one_of(&["host"])?),
            HostOption::Privileged => self.privileged = value.parse().ok()?,
            HostOption::Runtime if !is_word(value, "-_.") => return None,
            HostOption::Runtime => self.runtime = Some(value.to_owned()),
            HostOption::SecurityOpt => self.security_options = parse_security_options(value)?,
            HostOption::ShmSize => self.shm_bytes = Some(parse_size(value)?),
            HostOption::Userns => self.userns = Some(one_of(&["host"])?),
        }
        Some(())
    }
}

/// Returns the file that a security option names. Its contents belong into the spec's own field for
/// a seccomp profile.
#[must_use]
pub fn seccomp_file(option: &str) -> Option<&str> {
    option
        .strip_prefix("seccomp")?
        .strip_prefix(['=', ':'])
        .filter(|value| !["unconfined", "builtin", "custom"].contains(value))
}

/// Returns the value of `swarm.shm-size`. It is empty for zero, which stands for the engine's
/// default.
#[must_use]
pub fn format_shm_size(bytes: i64) -> String {
    if bytes == 0 {
        return String::new();
    }

    match SIZE_UNITS.into_iter().find(|(_, factor)| bytes % factor == 0) {
        Some((unit, factor)) => format!("{}{unit}", bytes / factor),
        None => bytes.to_string(),
    }
}

fn parse_size(text: &str) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let text = text.strip_suffix('b').unwrap_or(&text);
    let (number, factor) = SIZE_UNITS
        .into_iter()
        .find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, factor)))
        .unwrap_or((text, 1));
    number.parse::<i64>().ok()?.checked_mul(factor).filter(|bytes| *bytes > 0)
}

fn parse_cgroup_rule(rule: &str) -> Option<String> {
    let (numbers, permissions) =
        rule.strip_prefix(['a', 'b', 'c'])?.strip_prefix(' ')?.split_once(' ')?;
    let (major, minor) = numbers.split_once(':')?;

    let is_number = |text: &str| text == "*" || (is_word(text, "") && text.parse::<u32>().is_ok());
    let is_valid = is_number(major) && is_number(minor) && PathDevice::is_permissions(permissions);
    if is_valid { Some(rule.to_owned()) } else { None }
}

fn parse_security_options(text: &str) -> Option<Vec<String>> {
    let mut options: Vec<String> = Vec::new();
    for item in text.split(',').map(str::trim) {
        // The categories of an SELinux level are separated by commas too.
        if let Some(level) = options.last_mut()
            && level.starts_with("label=level:")
            && item.starts_with('c')
            && is_word(item, ".")
        {
            level.extend([",", item]);
            continue;
        }

        let (key, value) = match item {
            "no-new-privileges" => (item, "true"),
            _ => item.split_once(['=', ':'])?,
        };
        let is_valid = match key {
            "no-new-privileges" | "writable-cgroups" => value.parse::<bool>().is_ok(),
            "apparmor" | "label" => is_word(value, "-_.:/"),
            "seccomp" => seccomp_file(item).is_none(),
            "systempaths" => value == "unconfined",
            _ => false,
        };
        if !is_valid {
            return None;
        }

        options.push(format!("{key}={value}"));
    }
    Some(options)
}

#[cfg(test)]
mod tests {
    use super::{HostOption::*, *};

    fn parse(option: HostOption, value: &str) -> HostSettings {
        assert!(option.accepts(value), "{value}");
        HostSettings::of(&[(option.label().to_owned(), value.to_owned())].into())
    }

    #[test]
    fn a_malformed_value_sets_nothing() {
        for (option, values) in [
            (
                Device,
                "|fuse|/dev/fuse,|/dev/../etc|/dev//ttyUSB0|/dev/serial/by-id|/dev/serial/by-id/|a.com/b=|a.com/b=c,x|/dev/a\n",
            ),
            (DeviceCgroupRule, "c 1:3|x 1:3 r|c 1 r|c +1:3 r|c 1:3 x"),
            (Gpus, "|some|65|-2|1,2|count=1,device=0|device=|driver=a/b|options=a"),
            (Ipc, "container:db|service:db|HOST"),
            (Pid, "container:db|"),
            (Privileged, "1|yes"),
            (Runtime, "|/bin/runc"),
            (SecurityOpt, "apparmor|seccomp=profile.json|no-new-privileges,c1|other=1"),
            (ShmSize, "0|-1|1x|9999999999999g"),
        ] {
            for value in values.split('|') {
                let mut settings = HostSettings::default();
                assert_eq!(
                    (settings.set(option, value), settings),
                    (None, HostSettings::default()),
                    "{option}={value}"
                );
            }
        }
    }

    #[test]
    fn the_spellings_of_docker_run_are_equal() {
        for (option, one, other) in [
            (Device, "/dev/fuse, a.com/b=0:1", "a.com/b=0:1,/dev/fuse:/dev/fuse:rwm"),
            (Device, "/dev/dri/:r", "/dev/dri:/dev/dri:r"),
            (Gpus, "2", "count=2,\"capabilities=compute,utility\""),
            (Gpus, "driver=nvidia,count=-1", "all,driver=nvidia.com"),
            (Gpus, "\"device=0,1\"", "device=1,0"),
            (
                SecurityOpt,
                "no-new-privileges,label:disable",
                "no-new-privileges=true,label=disable",
            ),
            (ShmSize, "1GB", &format_shm_size(1 << 30)),
        ] {
            assert_eq!(parse(option, one), parse(option, other));
        }
    }

    #[test]
    fn a_path_keeps_its_colons_and_a_level_its_commas() {
        let path = "/dev/serial/by-path/pci-0000:00:14.0-usb-0:1:1.0";
        assert_eq!(
            Vec::from_iter(
                parse(Device, &format!("{path}:/dev/stick:rw,/dev/fuse")).counted_devices()
            ),
            [path]
        );
        assert_eq!(
            parse(SecurityOpt, "label=level:s0:c1,c2,apparmor=a").security_options,
            ["label=level:s0:c1,c2", "apparmor=a"]
        );
    }
}
