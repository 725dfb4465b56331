//! Parses the `swarm.*` labels of a service. They hold the settings that go beyond Docker's spec,
//! because every client keeps labels.
//!
//! A name without a row in `LABELS` is only a label. Other tools use such names, for example
//! `swarm.cronjob.schedule`.

pub mod anonymous_volumes;
pub mod bound_ports;
pub mod claims;
mod devices;
pub(crate) mod fixed_addresses;
pub mod hooks;
pub mod host_access;
pub mod members;
pub mod placement;
pub(crate) mod port_handover;
pub(crate) mod private_labels;
pub mod readiness;
pub mod restart;
pub mod schedule;
pub mod sidecar;
pub mod volumes;

pub mod autoscale;
pub mod canary;

use crate::{
    Labels, ROUTE_LABEL, Release,
    access::{API_LABEL, ServiceAccount},
    backups, period,
};
use canary::{CANARY_AUTO_LABEL, CANARY_LABEL, CANARY_SHARE_LABEL, CanaryPolicy};
use host_access::HostOption;
use private_labels::shown_label_value;

/// Names the signal that follows a new version of a secret or config. The tasks then keep running.
pub const RELOAD_LABEL: &str = "swarm.reload";
/// Keeps the versions of a service's secrets and configs until its value changes.
pub const PIN_LABEL: &str = "swarm.pin";
/// Omits the signals whose purpose is to end or to suspend a process.
const RELOAD_SIGNALS: [&str; 9] =
    ["HUP", "USR1", "USR2", "INT", "QUIT", "ALRM", "CONT", "URG", "WINCH"];

/// The settings in the labels of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extensions {
    /// The oldest release that may manage the service. An older release would keep the newer labels
    /// of a stack file and ignore them.
    pub min_release: Option<Release>,
    pub affinity: placement::Affinity,
    /// The rights of the socket that each task gets.
    pub service_account: Option<ServiceAccount>,
    /// The value of [`RELOAD_LABEL`], without the prefix `SIG`.
    pub reload_signal: Option<&'static str>,
    pub restart: restart::RestartSettings,
    pub unhealthy: members::UnhealthyPolicy,
    pub members: members::MemberSettings,
    pub canary: CanaryPolicy,
    pub schedule: schedule::SchedulePolicy,
}

struct Label {
    name: &'static str,
    /// The first release that knows the label.
    since: Release,
    /// Describes the valid values in an error.
    expected: &'static str,
    /// Stores the parsed value. Returns `None` and stores nothing if the value is malformed.
    parse: fn(&mut Extensions, &str) -> Option<()>,
}

/// [`host_access::HostSettings`] holds the values of these labels.
macro_rules! host_label {
    ($option:ident) => {
        Label {
            name: HostOption::$option.label(),
            since: Release::FIRST,
            expected: HostOption::$option.expected(),
            parse: |_, value| HostOption::$option.accepts(value).then_some(()),
        }
    };
}

const LABELS: &[Label] = &[
    Label {
        name: crate::deploy::BUILT_LABEL,
        since: Release::FIRST,
        expected: "true",
        parse: |_, value| (value == "true").then_some(()),
    },
    Label {
        name: crate::deploy::COMPOSE_LABEL,
        since: Release::COMPOSE,
        expected: "true",
        parse: |_, value| (value == "true").then_some(()),
    },
    Label {
        name: crate::deploy::DETECTED_PORT_LABEL,
        since: Release::V0_3,
        expected: "a port such as 80",
        parse: |_, value| value.parse::<u16>().ok().map(drop),
    },
    Label {
        name: crate::deploy::MIN_RELEASE_LABEL,
        since: Release::FIRST,
        expected: "a release such as 0.1",
        parse: |extensions, value| {
            Release::parse(value).map(|release| extensions.min_release = Some(release))
        },
    },
    Label {
        name: API_LABEL,
        since: Release::FIRST,
        expected: "viewer, operator or deployer, optionally followed by :cluster",
        parse: |extensions, value| {
            ServiceAccount::parse(value).map(|account| extensions.service_account = Some(account))
        },
    },
    Label {
        name: sidecar::SIDECAR_LABEL,
        since: Release::FIRST,
        expected: "the name of a service",
        parse: |_, value| crate::validate::check_service_name(value).ok(),
    },
    Label {
        name: sidecar::SIDECAR_VOLUMES_LABEL,
        since: Release::FIRST,
        expected: "rw or ro",
        parse: |_, value| sidecar::parse_volumes(value).map(drop),
    },
    Label {
        name: sidecar::SIDECAR_NAMESPACES_LABEL,
        since: Release::FIRST,
        expected: "pid, ipc or pid,ipc",
        parse: |_, value| sidecar::are_namespaces(value).then_some(()),
    },
    Label {
        name: placement::WITH_LABEL,
        since: Release::FIRST,
        expected: placement::EXPECTED_NAMES,
        parse: |extensions, value| {
            placement::parse_names(value).map(|names| extensions.affinity.with = names)
        },
    },
    Label {
        name: placement::NEVER_WITH_LABEL,
        since: Release::FIRST,
        expected: placement::EXPECTED_NAMES,
        parse: |extensions, value| {
            placement::parse_names(value).map(|names| extensions.affinity.never_with = names)
        },
    },
    Label {
        name: schedule::SCHEDULE_LABEL,
        since: Release::FIRST,
        expected: "any text",
        parse: |_, _| Some(()),
    },
    Label {
        name: schedule::TIMEZONE_LABEL,
        since: Release::FIRST,
        expected: "any text",
        parse: |_, _| Some(()),
    },
    Label {
        name: schedule::OVERLAP_LABEL,
        since: Release::FIRST,
        expected: "forbid, replace or allow",
        parse: |extensions, value| {
            value.parse().ok().map(|overlap| extensions.schedule.overlap = overlap)
        },
    },
    Label {
        name: schedule::TIMEOUT_LABEL,
        since: Release::FIRST,
        expected: "a duration such as 1h, or 0",
        parse: |extensions, value| {
            schedule::parse_duration(value).map(|timeout| extensions.schedule.timeout = timeout)
        },
    },
    Label {
        name: schedule::CATCH_UP_LABEL,
        since: Release::FIRST,
        expected: "a duration such as 1h, or 0",
        parse: |extensions, value| {
            schedule::parse_duration(value).map(|age| extensions.schedule.catch_up = age)
        },
    },
    Label {
        name: schedule::SUSPENDED_LABEL,
        since: Release::FIRST,
        expected: "true or false",
        parse: |extensions, value| {
            value.parse().ok().map(|is_suspended| extensions.schedule.is_suspended = is_suspended)
        },
    },
    Label { name: PIN_LABEL, since: Release::FIRST, expected: "any text", parse: |_, _| Some(()) },
    Label {
        name: volumes::TIED_LABEL,
        since: Release::V0_3,
        expected: "true",
        parse: |_, value| (value == "true").then_some(()),
    },
    Label {
        name: volumes::STICKY_LABEL,
        since: Release::FIRST,
        expected: "true or false",
        parse: |_, value| value.parse::<bool>().ok().map(drop),
    },
    Label {
        name: RELOAD_LABEL,
        since: Release::FIRST,
        expected: "HUP, USR1, USR2, INT, QUIT, ALRM, CONT, URG or WINCH",
        parse: |extensions, value| {
            let value = value.to_ascii_uppercase();
            let name = value.strip_prefix("SIG").unwrap_or(&value);
            let signal = RELOAD_SIGNALS.into_iter().find(|signal| *signal == name)?;
            extensions.reload_signal = Some(signal);
            Some(())
        },
    },
    Label {
        name: CANARY_LABEL,
        since: Release::FIRST,
        expected: "a number of tasks from 0 to 100",
        parse: |extensions, value| {
            let count = value.parse::<u64>().ok().filter(|count| *count <= canary::COUNT_MAX)?;
            extensions.canary.count = count;
            Some(())
        },
    },
    Label {
        name: CANARY_AUTO_LABEL,
        since: Release::FIRST,
        expected: "a duration of up to 24h, such as 2m",
        parse: |extensions, value| {
            let period = period::parse_period(value)?;
            extensions.canary.auto_after = if period.is_zero() { None } else { Some(period) };
            Some(())
        },
    },
    Label {
        name: CANARY_SHARE_LABEL,
        since: Release::FIRST,
        expected: "a percentage from 1 to 99",
        parse: |extensions, value| {
            canary::parse_share(value)
                .map(|percent| extensions.canary.share_percent = Some(percent))
        },
    },
    // `AutoscalePolicy` parses the value, because it refers to the resources of the spec.
    Label {
        name: autoscale::AUTOSCALE_LABEL,
        since: Release::FIRST,
        expected: "any text",
        parse: |_, _| Some(()),
    },
    Label {
        name: autoscale::AUTOSCALE_PAUSED_LABEL,
        since: Release::FIRST,
        expected: "true or false",
        parse: |_, value| value.parse::<bool>().ok().map(drop),
    },
    Label {
        name: anonymous_volumes::ANONYMOUS_LABEL,
        since: Release::V0_3,
        expected: "slot or task",
        parse: |_, value| value.parse::<anonymous_volumes::AnonymousOwner>().ok().map(drop),
    },
    Label {
        name: volumes::WRITERS_LABEL,
        since: Release::V0_2,
        expected: "one or many",
        parse: |_, value| value.parse::<volumes::VolumeWriters>().ok().map(drop),
    },
    Label {
        name: restart::RESTART_LABEL,
        since: Release::V0_3,
        expected: "in-place or replace",
        parse: |extensions, value| {
            restart::RestartMode::parse(value).map(|mode| extensions.restart.mode = mode)
        },
    },
    Label {
        name: restart::NODE_WAIT_LABEL,
        since: Release::V0_3,
        expected: "a duration of up to 24h, such as 10m, or 0",
        parse: |extensions, value| {
            period::parse_period(value).map(|wait| extensions.restart.node_wait = wait)
        },
    },
    Label {
        name: members::UNHEALTHY_LABEL,
        since: Release::V0_3,
        expected: "keep or replace",
        parse: |extensions, value| {
            members::UnhealthyPolicy::parse(value).map(|policy| extensions.unhealthy = policy)
        },
    },
    Label {
        name: members::PRIMARY_LABEL,
        since: Release::V0_3,
        expected: "http:PORT/PATH or cmd:COMMAND, such as http:8008/primary",
        parse: |extensions, value| {
            extensions.members.primary = Some(members::PrimaryProbe::parse(value)?);
            Some(())
        },
    },
    Label {
        name: members::QUORUM_LABEL,
        since: Release::V0_3,
        expected: "majority, or a number of tasks from 1",
        parse: |extensions, value| {
            members::Quorum::parse(value).map(|quorum| extensions.members.quorum = Some(quorum))
        },
    },
    Label {
        name: readiness::IGNORE_PORTS_LABEL,
        since: Release::V0_4,
        expected: "ports such as 81,9000, or all",
        parse: |_, value| readiness::IgnoredPorts::parse(value).map(drop),
    },
    Label {
        name: readiness::READY_TIMEOUT_LABEL,
        since: Release::V0_4,
        expected: "a duration above 0 and up to 24h, such as 30m",
        parse: |_, value| readiness::parse_timeout(value).map(drop),
    },
    Label {
        name: hooks::PRE_STOP_LABEL,
        since: Release::V0_3,
        expected: hooks::EXPECTED,
        parse: |_, value| hooks::parse_hooks(value).map(drop),
    },
    targets_label(claims::SHARED_LABEL),
    targets_label(claims::DISPOSABLE_LABEL),
    Label {
        parse: |_, value| {
            let mut targets = claims::parse_targets(value);
            let is_valid = targets.all(|target| {
                target.has_root() || target.as_os_str() == backups::policy::IMAGE_VOLUMES
            });
            is_valid.then_some(())
        },
        ..targets_label(backups::policy::EXCLUDE_LABEL)
    },
    targets_label(backups::policy::INCLUDE_LABEL),
    Label {
        name: backups::policy::SCHEDULE_LABEL,
        since: Release::V0_2,
        expected: "any text",
        parse: |_, _| Some(()),
    },
    Label {
        name: backups::policy::KEEP_LABEL,
        since: Release::V0_2,
        expected: backups::policy::EXPECTED_RETENTION,
        parse: |_, value| value.parse::<backups::policy::Retention>().ok().map(drop),
    },
    Label {
        name: backups::policy::DUMP_LABEL,
        since: Release::V0_2,
        expected: "the target of a mount and a command, such as \
                   /var/lib/postgresql/data:pg_basebackup -D - -Ft -X fetch",
        parse: |_, value| backups::policy::parse_dump(value).map(drop),
    },
    Label {
        name: backups::policy::FREEZE_LABEL,
        since: Release::V0_2,
        expected: "a duration of up to 10m, such as 30s",
        parse: |_, value| backups::policy::parse_freeze_limit(value).map(drop),
    },
    Label {
        name: bound_ports::PUBLISH_LABEL,
        since: Release::V0_2,
        expected: bound_ports::EXPECTED,
        parse: |_, value| bound_ports::BoundPort::parse_list(value).map(drop),
    },
    Label {
        name: fixed_addresses::ADDRESS_LABEL,
        since: Release::V0_3,
        expected: fixed_addresses::EXPECTED,
        parse: |_, value| fixed_addresses::parse_addresses(value).map(drop),
    },
    route_label(ROUTE_LABEL),
    Label { since: Release::V0_2, ..route_label("swarm.route.keep-path") },
    route_label("swarm.route.middlewares"),
    route_label("swarm.route.protocol"),
    route_label("swarm.route.sticky"),
    host_label!(Device),
    host_label!(DeviceCgroupRule),
    host_label!(Gpus),
    host_label!(Ipc),
    host_label!(Pid),
    host_label!(Privileged),
    host_label!(Runtime),
    host_label!(SecurityOpt),
    host_label!(ShmSize),
    host_label!(Userns),
];

const fn targets_label(name: &'static str) -> Label {
    Label {
        name,
        since: Release::V0_2,
        expected: "the targets of mounts, such as /cache,/tmp",
        parse: |_, value| {
            claims::parse_targets(value).all(|target| target.has_root()).then_some(())
        },
    }
}

/// The crate `swarm-routing` parses and checks the values of these labels.
const fn route_label(name: &'static str) -> Label {
    Label { name, since: Release::FIRST, expected: "any text", parse: |_, _| Some(()) }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid value {:?} of the label {name}: expected {expected}",
    shown_label_value(.name, .value)
)]
pub struct MalformedLabel {
    pub name: &'static str,
    pub value: String,
    expected: &'static str,
}

impl Extensions {
    /// Returns the settings, and the malformed labels, which have no effect on them.
    ///
    /// Only admission may fail on a malformed label. A stored service can have one from a release
    /// that did not know its name.
    #[must_use]
    pub fn parse(labels: &Labels) -> (Self, Vec<MalformedLabel>) {
        let mut extensions = Self::default();
        let mut malformed = Vec::new();
        for &Label { name, expected, parse, .. } in LABELS {
            if let Some(value) = labels.get(name)
                && parse(&mut extensions, value).is_none()
            {
                malformed.push(MalformedLabel { name, value: value.clone(), expected });
            }
        }
        (extensions, malformed)
    }

    /// Returns the names of all labels that this release parses.
    pub fn label_names() -> impl Iterator<Item = &'static str> {
        LABELS.iter().map(|label| label.name)
    }

    /// Returns the release that all managers need before a label is stored, or `None` if the name
    /// is not ours.
    #[must_use]
    pub fn required_release(name: &str, value: &str) -> Option<Release> {
        let label = LABELS.iter().find(|label| label.name == name)?;

        let mut extensions = Self::default();
        let is_valid = (label.parse)(&mut extensions, value).is_some();
        match extensions.min_release {
            // The value of `swarm.min-release` may name a release after that of the label.
            Some(named) if is_valid => Some(named.max(label.since)),
            _ => Some(label.since),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_label_is_in_the_namespace_and_usable_in_this_release() {
        assert!(
            LABELS
                .iter()
                .all(|label| label.name.starts_with("swarm.") && label.since <= Release::CURRENT)
        );
    }

    #[test]
    fn a_malformed_label_is_reported_and_sets_nothing() {
        for (value, expected) in [
            ("0.10", Some(Release::new(0, 10))),
            ("", None),
            ("1", None),
            ("0.2.1", None),
            ("v0.2", None),
            ("+0.2", None),
            ("0.02", None),
        ] {
            let labels = [("swarm.min-release", value), ("swarm.cronjob.enable", "?")]
                .map(|(name, value)| (name.into(), value.into()));
            let (extensions, malformed) = Extensions::parse(&labels.into());
            assert_eq!(
                (extensions.min_release, malformed.len()),
                (expected, usize::from(expected.is_none())),
                "{value}"
            );
        }
    }
}
