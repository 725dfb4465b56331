//! Parses the values of grants. A policy stores them in a normal form, so most checks compare them
//! literally.

use std::{fmt, net::IpAddr, ops::RangeInclusive, path::Path};
use swarm_protocol::restriction::SYSTEM_DIRS;
use swarm_routing::{defined_name, parse_address, parse_host};
use swarm_types::{
    PortProtocol,
    access::{Grant, GrantKind, Grants, ServiceAccount},
    backups::policy::RETENTION_GRANT,
    host_access::HostOption,
    validate::{ImageReference, NAME_CHARS_MAX},
};

const VALUE_BYTES_MAX: usize = 512;
/// The paths beside [`SYSTEM_DIRS`] that hold sockets, devices, keys or programs of the host.
const PRIVATE_DIRS: [&str; 6] =
    ["/proc", "/root", "/var/spool", "/var/lib/containerd", "/var/lib/docker", "/var/lib/swarm"];
const HARMLESS_BINDS: [&str; 3] = ["/etc/localtime:ro", "/etc/timezone:ro", "/etc/ssl/certs:ro"];
const ROOT_CAPABILITIES: &str = "ALL BPF DAC_READ_SEARCH MAC_ADMIN MAC_OVERRIDE PERFMON SYS_ADMIN \
    SYS_BOOT SYS_MODULE SYS_PTRACE SYS_RAWIO SYS_TIME";

/// A rule of admission that the grant `field NAME` lifts.
#[derive(Clone, Copy)]
pub(crate) struct Field {
    pub(crate) name: &'static str,
    /// Whether a deployer without the rule can become root on a host.
    pub(crate) equals_root: bool,
    pub(crate) rule: &'static str,
}

macro_rules! fields {
    ($($constant:ident = $name:expr, $equals_root:literal, $rule:literal;)+) => {
        impl Field {
            $(pub(crate) const $constant: Self = Self { name: $name, equals_root: $equals_root, rule: $rule };)+
            pub(crate) const ALL: &[Self] = &[$(Self::$constant),+];
        }
    };
}

fields! {
    PRIVILEGES = "Privileges", true, "only NoNewPrivileges is allowed";
    VOLUME_DRIVER = "VolumeOptions.DriverConfig", true, "a volume must have the driver local, without options";
    PROPAGATION = "BindOptions.Propagation", true, "a mount must be private";
    FILE_MODE = "File.Mode", true, "the mode of a secret or a config must be at most 0777";
    TMPFS = "TmpfsOptions", false, "a tmpfs must have a size, and no options";
    DRIVER_OPTS = "Networks.DriverOpts", false, "an attachment must have no options";
    ENV = "Env", false, "the variables NVIDIA_* and DOCKER_RESOURCE_* select devices of the host";
    ULIMITS = "Ulimits", false, "only nofile and nproc are allowed, up to 1048576";
    OOM_SCORE = "OomScoreAdj", false, "the value must not be negative";
    LOG_OPTIONS = "LogDriver.Options", false, "max-size times max-file must be at most 1g, and other options may only set the format";
    SWAP = "SwapBytes", false, "swap must not exceed the memory limit";
    PIDS = "Limits.Pids", false, "the limit must be at most 16384";
    STOP_GRACE = "StopGracePeriod", false, "the period must be at most 10m";
    RESTART_DELAY = "RestartPolicy.Delay", false, "the delay must be at least 1s";
    HEALTHCHECK = "Healthcheck", false, "the intervals must be at least 1s";
    TEMPLATES = "Templates", false, "a template may only insert up to 16 values, such as {{.Task.Slot}}";
    SIZE = "Size", false, "a spec must be at most 128 KiB, without the data of a secret or a config";
    EXPANSION = "Expansion", false, "the copies of specs, secrets and configs must stay within the budget of the stack";
    ADDRESSES = "Addresses", false, "subnets and the addresses of shared networks must stay within the budget of the stack";
    IPAM = "IPAM", false, "a network must take its subnet from the cluster's pool";
    BACKUP_RETENTION = RETENTION_GRANT, false, "the label swarm.backup.keep must keep at least what the cluster keeps";
    NETWORK_OPTIONS = "Options", false, "a network may only set encrypted and the MTU";
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid grant {grant}: expected {expected}")]
pub struct InvalidGrant {
    grant: Grant,
    expected: String,
}

pub(crate) fn normalize_grant(grant: &Grant) -> Result<Grant, InvalidGrant> {
    let value = grant.value.as_str();
    let word = |others: &str| {
        let is_word = !value.is_empty()
            && value.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c));
        if is_word { Some(value.to_owned()) } else { None }
    };
    let field_names = || Field::ALL.iter().map(|field| field.name);

    let (normal, expected) = match grant.kind {
        GrantKind::Network | GrantKind::Secret | GrantKind::Config | GrantKind::Volume => {
            (word("-_."), "a name")
        }
        GrantKind::Sysctl | GrantKind::LogDriver | GrantKind::GenericResource => {
            (word("-_./:"), "a name")
        }
        GrantKind::Bind => (
            Bind::parse(value).map(|bind| bind.to_string()),
            "an absolute path without `..`, optionally followed by :ro",
        ),
        GrantKind::Host => (parse_host(value), "a host name or *.NAME"),
        GrantKind::ForwardAuth => {
            (parse_address(value).ok(), "a URL such as http://auth:9091/verify")
        }
        GrantKind::Middleware => (
            word("-_@")
                .map(|name| defined_name(&name).unwrap_or_else(|| name.to_ascii_lowercase())),
            "a name",
        ),
        GrantKind::Port | GrantKind::HostPort => {
            (PortRange::parse(value).map(|range| range.to_string()), "PORT[-PORT][/udp]")
        }
        GrantKind::Registry => (parse_registry(value), "HOST[:PORT][/PREFIX]"),
        GrantKind::Image => {
            let image = ImageReference::parse(value)
                .ok()
                .filter(|image| image.tag.is_none() && image.digest.is_none());
            (image.map(|image| image.familiar()), "a repository without a tag")
        }
        GrantKind::Capability => {
            (word("_").map(|name| capability_name(&name)), "a capability such as NET_ADMIN")
        }
        GrantKind::Dns => {
            (value.parse::<IpAddr>().ok().map(|address| address.to_string()), "an IP address")
        }
        GrantKind::Label => (
            word("-_./@[]*").map(|key| key.to_ascii_lowercase()),
            "the key of a label, or its start and *",
        ),
        GrantKind::Api => (
            ServiceAccount::parse(value).map(|account| account.to_string()),
            "viewer, operator or deployer, optionally with :cluster",
        ),
        GrantKind::Field => (
            field_names().find(|name| name.eq_ignore_ascii_case(value)).map(str::to_owned),
            "one of ",
        ),
        GrantKind::HostOption => {
            (value.parse::<HostOption>().ok().map(|option| option.to_string()), "one of ")
        }
        GrantKind::Global | GrantKind::Managers | GrantKind::HostAccess => {
            let normal = if value.is_empty() { Some(String::new()) } else { None };
            (normal, "no value")
        }
    };
    if let Some(value) = normal
        && value.len() <= VALUE_BYTES_MAX
    {
        return Ok(Grant::new(grant.kind, value));
    }

    let choices: Vec<&str> = match grant.kind {
        GrantKind::Field => field_names().collect(),
        GrantKind::HostOption => HostOption::ALL.iter().map(|option| option.as_str()).collect(),
        _ => Vec::new(),
    };
    Err(InvalidGrant {
        grant: grant.clone(),
        expected: format!("{expected}{}", choices.join(", ")),
    })
}

/// Recognizes the usual grants with which a deployer can become root on a host.
pub(crate) fn equals_root(Grant { kind, value }: &Grant) -> bool {
    match kind {
        GrantKind::Bind if !HARMLESS_BINDS.contains(&value.as_str()) => {
            let path = Path::new(value.trim_end_matches(":ro"));
            value.contains("docker.sock")
                || SYSTEM_DIRS
                    .iter()
                    .chain(&PRIVATE_DIRS)
                    .any(|system| path.starts_with(system) || Path::new(system).starts_with(path))
        }
        GrantKind::Capability => ROOT_CAPABILITIES.split(' ').any(|name| name == value),
        GrantKind::Field => Field::ALL.iter().any(|field| field.equals_root && field.name == value),
        GrantKind::HostOption => value.parse().is_ok_and(HostOption::may_equal_root),
        GrantKind::Network => value == "host",
        _ => false,
    }
}

/// Whether a stack of this name can have a policy. The state compares the names of policies without
/// case.
pub(crate) fn is_stack_name(name: &str) -> bool {
    let is_word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= NAME_CHARS_MAX
        && name.starts_with(is_word)
        && name.chars().all(|c| is_word(c) || "-_.".contains(c))
}

pub(crate) fn capability_name(text: &str) -> String {
    let name = text.to_ascii_uppercase();
    name.strip_prefix("CAP_").unwrap_or(&name).to_owned()
}

fn parse_registry(text: &str) -> Option<String> {
    let prefix = text.trim_end_matches('/');
    let image = ImageReference::parse(&format!("{prefix}/image")).ok()?;

    let starts_with_host = prefix.split('/').next() == Some(&image.domain);
    if starts_with_host { Some(prefix.to_owned()) } else { None }
}

/// Returns the grant that a stack lacks to name this image. Docker's default registry needs none.
#[must_use]
pub fn missing_registry_grant(grants: &Grants, image: &ImageReference) -> Option<Grant> {
    let is_default_registry = image.familiar() != image.to_string();
    if is_default_registry || grants_repository(grants, image) {
        return None;
    }

    Some(Grant::new(GrantKind::Registry, &image.domain))
}

/// Whether a grant names the repository of the image, or a prefix of it.
pub(crate) fn grants_repository(grants: &Grants, image: &ImageReference) -> bool {
    let repository = ImageReference { tag: None, digest: None, ..image.clone() };
    let name = repository.to_string();
    let covers = |prefix: &str| {
        name.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };

    grants.values(GrantKind::Registry).any(covers)
        || grants.has(GrantKind::Image, &repository.familiar())
}

/// `PATH[:ro]`.
pub(crate) struct Bind {
    pub(crate) path: String,
    pub(crate) is_writable: bool,
}

impl Bind {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let read_only = text.strip_suffix(":ro");
        Some(Self {
            path: normalize_path(read_only.unwrap_or(text))?,
            is_writable: read_only.is_none(),
        })
    }
}

impl fmt::Display for Bind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.path, if self.is_writable { "" } else { ":ro" })
    }
}

/// Returns `None` unless the text alone determines an absolute path.
pub(crate) fn normalize_path(text: &str) -> Option<String> {
    let parts: Vec<_> =
        text.strip_prefix('/')?.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let is_literal = !parts.contains(&"..")
        && !text.contains("{{")
        && !text.contains(|c: char| c == ':' || c.is_control());

    if is_literal { Some(format!("/{}", parts.join("/"))) } else { None }
}

/// `PORT[-PORT][/PROTOCOL]`. Port zero stands for the ports whose number the cluster chooses.
pub(crate) struct PortRange {
    pub(crate) ports: RangeInclusive<u32>,
    pub(crate) protocol: PortProtocol,
}

impl PortRange {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));

        let first = u32::from(first.parse::<u16>().ok()?);
        let last = u32::from(last.parse::<u16>().ok()?);
        if first > last {
            return None;
        }

        Some(Self { ports: first..=last, protocol: protocol.parse().ok()? })
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.ports.start())?;
        if self.ports.start() != self.ports.end() {
            write!(f, "-{}", self.ports.end())?;
        }
        if self.protocol == PortProtocol::Tcp { Ok(()) } else { write!(f, "/{}", self.protocol) }
    }
}
