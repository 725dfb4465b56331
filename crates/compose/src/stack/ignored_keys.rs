//! Classifies the keys that may have no effect: which are only named in a warning, and which fail
//! the conversion.
//!
//! For example, `docker stack` ignores `network_mode: none`, and gives the task a network. To apply
//! the key would make the two clients deploy different tasks, so the file is refused.

use super::context::{StackContext, external};
use crate::Dialect;
use crate::error::Result;
use crate::node::Node;
use crate::value::Value;
use Role::{Confines, ConfinesIf, Harmless};

/// What a task loses if a key has no effect.
#[derive(Clone, Copy)]
enum Role {
    /// The key grants access, describes the task or tunes its speed.
    Harmless,
    /// The text says what to write instead.
    Confines(&'static str),
    /// Only some values confine.
    ConfinesIf(fn(&Node<'_>, Dialect) -> bool, &'static str),
}

/// Has every key of a service that is ignored unless `host_access`, `sidecar` or `compose_keys`
/// converts it. A name with a dot is a nested option, of which only those that confine have a row.
const KEYS: &[(&str, Role)] = &[
    ("annotations", Harmless),
    ("attach", Harmless),
    ("blkio_config", ConfinesIf(limits_throughput, NO_SUCH_LIMIT)),
    ("cgroup", ConfinesIf(is_private, CGROUP_NAMESPACE)),
    ("cgroup_parent", ConfinesIf(has_text, "Set resource limits using deploy.resources")),
    ("cgroupns_mode", ConfinesIf(is_private, CGROUP_NAMESPACE)),
    ("cpu_percent", Harmless),
    ("cpu_rt_period", Harmless),
    ("cpu_rt_runtime", Harmless),
    ("develop", Harmless),
    ("device_cgroup_rules", Harmless),
    ("devices", Harmless),
    ("domainname", Harmless),
    ("external_links", Harmless),
    ("gpus", Harmless),
    ("ipc", ConfinesIf(is_none, IPC)),
    ("label_file", Harmless),
    ("links", Harmless),
    ("mac_address", Harmless),
    ("models", Harmless),
    ("network_mode", ConfinesIf(confines_traffic, NETWORK_MODE)),
    ("oom_kill_disable", Harmless),
    ("oom_score_adj", Harmless),
    ("pid", Harmless),
    ("post_start", Harmless),
    ("pre_start", Harmless),
    ("privileged", Harmless),
    ("provider", Harmless),
    ("pull_policy", Harmless),
    ("pull_refresh_after", Harmless),
    ("runtime", ConfinesIf(may_be_sandbox, RUNTIME)),
    ("security_opt", ConfinesIf(tightens_security, SECURITY_OPT)),
    ("shm_size", Harmless),
    ("storage_opt", ConfinesIf(has_entries, NO_SUCH_LIMIT)),
    ("tmpfs", ConfinesIf(has_text, TMPFS)),
    ("use_api_socket", Harmless),
    ("userns_mode", ConfinesIf(maps_users, USER_NAMESPACE)),
    ("uts", Harmless),
    // The options of a service's mounts.
    ("tmpfs.noswap", Confines(NO_SUCH_OPTION)),
    ("tmpfs.nr_blocks", Confines(TMPFS_SIZE)),
    ("tmpfs.nr_inodes", Confines(NO_SUCH_LIMIT)),
    ("tmpfs.size", Confines(TMPFS_SIZE)),
    ("volumes.RO", Confines(READ_ONLY)),
    ("volumes.bind.recursive", ConfinesIf(confines_submounts, NO_SUCH_OPTION)),
    ("volumes.nodev", Confines(NO_SUCH_OPTION)),
    ("volumes.noexec", Confines(NO_SUCH_OPTION)),
    ("volumes.nosuid", Confines(NO_SUCH_OPTION)),
    ("volumes.readonly", Confines(READ_ONLY)),
    ("volumes.rro", Confines(READ_ONLY)),
    ("volumes.tmpfs.mode", ConfinesIf(excludes_users, TMPFS_MODE)),
    // The settings of a network under the top-level `networks`.
    ("network.com.docker.network.bridge.enable_icc", ConfinesIf(is_false, BRIDGE_PEERS)),
    ("network.com.docker.network.bridge.enable_ip_masquerade", ConfinesIf(is_false, BRIDGE_NAT)),
    ("network.encrypted", Confines(EXTERNAL_NETWORK)),
    ("network.internal", ConfinesIf(is_true, EXTERNAL_NETWORK)),
];

const BRIDGE_NAT: &str = "An overlay network has no such option. Write `internal: true`.";
const BRIDGE_PEERS: &str =
    "The tasks on an overlay network reach each other. Give them separate networks.";
const CGROUP_NAMESPACE: &str =
    "Tasks follow `default-cgroupns-mode` of their engine. Set it there, and remove the key.";
const EXTERNAL_NETWORK: &str = "An external network has the settings with which it was created. \
     Check them with `swarm network inspect`, and remove the key.";
const IPC: &str = "It needs `swarm update --host-access=on`, and for a deployer the grant \
     `--host-option ipc`.";
const NETWORK_MODE: &str = "The task would get the default network. For `none`, pass --compose, or \
     attach the service to a network with `external: true` and `name: none`. For `container:NAME`, \
     add that container to the file as a service, and make this service its sidecar with \
     `network_mode: service:NAME`. List any other network under `networks`.";
const NO_SUCH_LIMIT: &str = "A task has no such limit. Remove it to run without it.";
const NO_SUCH_OPTION: &str = "The mount would lack this option. Remove it to run without it.";
const READ_ONLY: &str = "The mount would be writable. Write `ro`.";
const RUNTIME: &str = "The task would get the default runtime. Another one needs `swarm update \
     --host-access=on`, and for a deployer the grant `--host-option runtime`.";
const SECURITY_OPT: &str = "The task would run without it. For `no-new-privileges`, pass --compose. \
     All options apply after `swarm update --host-access=on`, for a deployer with the grant \
     `--host-option security-opt`.";
const TMPFS: &str = "The files would lie on the disk. Pass --compose, or add an entry with \
     `type: tmpfs` and a `target` to the `volumes` of the service.";
const TMPFS_MODE: &str =
    "All users of the task could write there. Pass --compose, or remove the mode.";
const TMPFS_SIZE: &str = "Give the size in bytes, such as `size=64m`.";
const USER_NAMESPACE: &str =
    "Tasks follow `userns-remap` of their engine. Set it there, and remove the key.";

/// Returns the keys of a service in the table.
pub(super) fn service_keys() -> impl Iterator<Item = &'static str> {
    KEYS.iter().map(|(name, _)| *name).filter(|name| !name.contains('.'))
}

/// Returns `PATH: ADVICE` for each of the `ignored` names that confines this service.
pub(super) fn explain_confining_keys(
    context: &StackContext<'_>,
    service: &Node<'_>,
    ignored: &[String],
) -> Vec<String> {
    let dialect = context.load_options.dialect;

    let mut lines = Vec::new();
    for (name, role) in KEYS {
        let is_ignored = ignored.iter().any(|key| key == name);
        if is_ignored && let Some(advice) = role.advice(&find_values(service, name), dialect) {
            lines.push(format!("{}.{name}: {advice}", service.path));
        }
    }
    lines
}

/// Returns `PATH: ADVICE` for each setting that confines this network and has no effect.
pub(super) fn explain_confining_settings(
    context: &StackContext<'_>,
    network: &Node<'_>,
) -> Result<Vec<String>> {
    let is_external = external(network)?.is_some();
    let is_overlay = matches!(network.value["driver"].as_str(), None | Some("bridge" | "overlay"));

    // Each entry has the name in the table, the key path and the value.
    let mut ignored = Vec::new();
    if is_external && let Some(internal) = network.get("internal") {
        ignored.push(("internal".to_owned(), internal.path, internal.value.clone()));
    }
    if let Some(options) = network.get("driver_opts") {
        for (key, text) in options.labels()? {
            let is_of_bridge = key.starts_with(super::networks::BRIDGE_OPTION);
            if is_external || (is_of_bridge && is_overlay) {
                let path = format!("{}.{key}", options.path);
                ignored.push((key, path, Value::from(text)));
            }
        }
    }

    let dialect = context.load_options.dialect;
    let mut lines = Vec::new();
    for (key, path, value) in &ignored {
        let row = KEYS.iter().find(|(name, _)| name.strip_prefix("network.") == Some(key.as_str()));
        if let Some((_, role)) = row
            && let Some(advice) = role.advice(&[Node::new("", value)], dialect)
        {
            lines.push(format!("{path}: {advice}"));
        }
    }
    Ok(lines)
}

impl Role {
    /// Returns `None` if none of the values confines.
    fn advice(self, values: &[Node<'_>], dialect: Dialect) -> Option<&'static str> {
        match self {
            Confines(advice) => Some(advice),
            ConfinesIf(confines, advice) if values.iter().any(|node| confines(node, dialect)) => {
                Some(advice)
            }
            Harmless | ConfinesIf(..) => None,
        }
    }
}

/// Follows a dotted name, and enters each item of a list on the way or at its end.
fn find_values<'a>(service: &Node<'a>, name: &str) -> Vec<Node<'a>> {
    let mut nodes = vec![service.clone()];
    for key in name.split('.') {
        let children = nodes.iter().filter_map(|node| node.get(key));
        nodes = children.flat_map(|node| node.items().unwrap_or_else(|_| vec![node])).collect();
    }
    nodes
}

/// An unset variable leaves an empty text, which asks for nothing.
fn has_text(node: &Node<'_>, _: Dialect) -> bool {
    node.value.as_str() != Some("")
}

fn has_entries(node: &Node<'_>, _: Dialect) -> bool {
    node.value.as_mapping().is_none_or(|entries| !entries.is_empty())
}

fn is_true(node: &Node<'_>, _: Dialect) -> bool {
    matches!(node.boolean(), Ok(true))
}

fn is_false(node: &Node<'_>, _: Dialect) -> bool {
    matches!(node.boolean(), Ok(false))
}

fn is_none(node: &Node<'_>, _: Dialect) -> bool {
    node.value.as_str() == Some("none")
}

fn is_private(node: &Node<'_>, _: Dialect) -> bool {
    node.value.as_str() == Some("private")
}

/// The other keys are weights.
fn limits_throughput(node: &Node<'_>, _: Dialect) -> bool {
    ["device_read_bps", "device_read_iops", "device_write_bps", "device_write_iops"]
        .into_iter()
        .any(|key| node.get(key).is_some())
}

fn confines_traffic(node: &Node<'_>, _: Dialect) -> bool {
    !matches!(node.value.as_str(), Some("" | "bridge" | "default" | "host"))
}

/// The operator names the runtimes, so any unknown one may be gVisor or Kata.
fn may_be_sandbox(node: &Node<'_>, _: Dialect) -> bool {
    !matches!(node.value.as_str(), Some("" | "crun" | "io.containerd.runc.v2" | "nvidia" | "runc"))
}

/// `node` is one option. A profile of any name may be stricter than the engine's.
fn tightens_security(node: &Node<'_>, dialect: Dialect) -> bool {
    let option = node.value.as_str().unwrap_or_default();

    // `--compose` applies this option also beside others that it ignores.
    if let Some(is_on) = super::compose_keys::parse_no_new_privileges(option) {
        return is_on && dialect == Dialect::Stack;
    }

    let (key, value) = option.split_once(['=', ':']).unwrap_or((option, ""));
    !matches!((key, value), ("" | "writable-cgroups", _) | (_, "unconfined") | ("label", "disable"))
}

fn maps_users(node: &Node<'_>, _: Dialect) -> bool {
    !matches!(node.value.as_str(), Some("" | "host"))
}

fn confines_submounts(node: &Node<'_>, _: Dialect) -> bool {
    matches!(node.value.as_str(), Some("disabled" | "readonly"))
}

/// Zero stands for the default, with which all users may write.
fn excludes_users(node: &Node<'_>, _: Dialect) -> bool {
    !matches!(node.mode(), Ok(0 | 0o777 | 0o1777))
}
