//! Says for each setting of dockerd whether it holds for a task.
//!
//! `make test-long PART=engines` compares the rows with `dockerd --help` of the oldest and the
//! newest engine. `docs/reference/engine-settings.md` shows them to the operator.

use Trigger::{Prefix, Unless};
use std::fmt;

/// A setting of one engine that does not hold for each task. Displays as a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caveat {
    /// The name in `daemon.json`.
    pub key: String,
    /// Whether a task may fail, or a protection may be missing.
    pub is_harmful: bool,
    /// A sentence for the operator, without its period.
    pub advice: &'static str,
    effect: &'static str,
}

impl fmt::Display for Caveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "dockerd's setting {:?} {}", self.key, self.effect)
    }
}

/// Whether the table has a row for a flag, which is given without its dashes.
#[must_use]
pub fn is_known_flag(flag: &str) -> bool {
    let key = key_of_flag(flag);
    HONOURED.contains(&key) || LIMITS.iter().any(|limit| limit.key == key)
}

pub(crate) fn key_of_flag(flag: &str) -> &str {
    KEYS_BY_FLAG.iter().find(|(name, _)| *name == flag).map_or(flag, |(_, key)| key)
}

pub(crate) fn find_caveat(key: &str, values: &[String]) -> Option<Caveat> {
    // An older file names `host-gateway-ips` like its flag.
    if HONOURED.contains(&key_of_flag(key)) {
        return None;
    }

    let limit = LIMITS.iter().find(|limit| limit.key == key).unwrap_or(&UNKNOWN);
    if !values.iter().any(|value| limit.trigger.matches(value)) {
        return None;
    }

    let Limit { is_harmful, effect, advice, .. } = *limit;
    Some(Caveat { key: key.to_owned(), is_harmful, advice, effect })
}

/// A setting that is a [`Caveat`] with certain values.
struct Limit {
    key: &'static str,
    trigger: Trigger,
    is_harmful: bool,
    effect: &'static str,
    advice: &'static str,
}

enum Trigger {
    /// Each value except the empty one and these defaults.
    Unless(&'static [&'static str]),
    Prefix(&'static str),
}

impl Trigger {
    fn matches(&self, value: &str) -> bool {
        match self {
            Unless(defaults) => !value.is_empty() && !defaults.contains(&value),
            Prefix(prefix) => value.starts_with(prefix),
        }
    }
}

const HONOURED: &[&str] = &[
    // The engine applies these to each container.
    "runtimes",
    "apparmor-profile",
    "cgroup-parent",
    "cpu-rt-period",
    "cpu-rt-runtime",
    "default-cgroupns-mode",
    "default-ipc-mode",
    "default-runtime",
    "default-shm-size",
    "default-ulimits",
    "exec-opts",
    "host-gateway-ips",
    "init-path",
    "no-new-privileges",
    "seccomp-profile",
    "shutdown-timeout",
    "storage-opts",
    // The engine applies these to its bridges, which tasks use like plain containers.
    "bip",
    "bip6",
    "bridge",
    "default-address-pools",
    "default-gateway",
    "default-gateway-v6",
    "firewall-backend",
    "fixed-cidr",
    "fixed-cidr-v6",
    "userland-proxy",
    "userland-proxy-path",
    // The engine applies these when it pulls, pushes or resolves an image for the agent.
    "allow-nondistributable-artifacts",
    "http-proxy",
    "https-proxy",
    "insecure-registries",
    "max-concurrent-downloads",
    "max-concurrent-uploads",
    "max-download-attempts",
    "no-proxy",
    "proxies",
    "registry-mirrors",
    // The agent reads these on the host, and acts on them.
    "config-file",
    "dns",
    "dns-opts",
    "dns-search",
    "ip-forward-no-drop",
    "pidfile",
    "swarm-default-advertise-addr",
    "userns-remap",
    // The agent learns these from the engine's API, and acts on them.
    "cdi-spec-dirs",
    "data-root",
    "features",
    "labels",
    "live-restore",
    "log-driver",
    "log-opts",
    "node-generic-resources",
    "selinux-enabled",
    "storage-driver",
    // These concern only the process of dockerd and its own API.
    "api-cors-header",
    "builder",
    "containerd",
    "containerd-namespace",
    "containerd-plugins-namespace",
    "cri-containerd",
    "debug",
    "exec-root",
    "experimental",
    "help",
    "hosts",
    "log-format",
    "log-level",
    "metrics-addr",
    "min-api-version",
    "oom-score-adjust",
    "raw-logs",
    "tls",
    "tlscacert",
    "tlscert",
    "tlskey",
    "tlsverify",
    "validate",
    "version",
];

const LIMITS: &[Limit] = &[
    Limit {
        key: "allow-direct-routing",
        trigger: Unless(&["false"]),
        is_harmful: false,
        effect: "opens no route to the address of a task on an overlay",
        advice: "Publish the ports of the service",
    },
    Limit {
        key: "authorization-plugins",
        trigger: Unless(&[]),
        is_harmful: true,
        effect: "sees no request for services, secrets or nodes, and takes each client of the \
            agent for the agent",
        advice: "Limit the clients with `swarm user`",
    },
    Limit {
        key: "bridge-accept-fwmark",
        trigger: Unless(&[]),
        is_harmful: false,
        effect: "opens no route to the address of a task on an overlay",
        advice: "Publish the ports of the service",
    },
    Limit {
        key: "default-network-opts",
        trigger: Prefix("overlay="),
        is_harmful: false,
        effect: "does not apply to overlays",
        advice: "Give the options to `swarm network create`",
    },
    Limit {
        key: "group",
        trigger: Unless(&["docker"]),
        is_harmful: false,
        effect: "does not apply to the agent's socket, which belongs to the group docker",
        advice: "Add its users to the group docker",
    },
    Limit {
        key: "icc",
        trigger: Unless(&["true"]),
        is_harmful: false,
        effect: "does not separate the tasks of one overlay",
        advice: "Give the services separate networks",
    },
    Limit {
        key: "init",
        trigger: Unless(&["false"]),
        is_harmful: false,
        effect: "applies to the services of a stack file, but not to those of `service create`",
        advice: "Create these services with --init",
    },
    Limit {
        key: "ip",
        trigger: Unless(&["0.0.0.0"]),
        is_harmful: true,
        effect: "does not limit the ports of the routing mesh or of a task on an overlay, which \
            are open on all addresses",
        advice: "Close them in a firewall in front of the host",
    },
    Limit {
        key: "ip-forward",
        trigger: Unless(&["true"]),
        is_harmful: false,
        effect: "does not keep the agent from turning forwarding on for the routing mesh",
        advice: "Let your firewall decide what the host forwards",
    },
    Limit {
        key: "ip-masq",
        trigger: Unless(&["true"]),
        is_harmful: false,
        effect: "does not apply to a task on an overlay, which reaches the outside with the \
            host's address",
        advice: "Admit that address at the destinations",
    },
    Limit {
        key: "ip6tables",
        trigger: Unless(&["true"]),
        is_harmful: false,
        effect: "does not keep the agent from adding its own rules for IPv6",
        advice: "Let your firewall keep the agent's tables",
    },
    Limit {
        key: "iptables",
        trigger: Unless(&["true"]),
        is_harmful: true,
        effect: "does not keep the agent from opening published ports, and leaves other tasks \
            without a way out",
        advice: "Masquerade docker0 and docker_gwbridge in your own firewall",
    },
    Limit {
        key: "ipv6",
        trigger: Unless(&["false"]),
        is_harmful: false,
        effect: "gives no IPv6 address to a task on an overlay",
        advice: "Create the network with --ipv6",
    },
    Limit {
        key: "mtu",
        trigger: Unless(&["0", "1500"]),
        is_harmful: false,
        effect: "does not apply to overlays or to docker_gwbridge",
        advice: "Create these networks with the option com.docker.network.driver.mtu",
    },
    Limit {
        key: "network-control-plane-mtu",
        trigger: Unless(&["0", "1500"]),
        is_harmful: false,
        effect: "has no effect, because the nodes do not gossip",
        advice: "Remove it",
    },
    Limit {
        key: "rootless",
        trigger: Unless(&["false"]),
        is_harmful: true,
        effect: "keeps overlays, published ports and secrets from working",
        advice: "Run dockerd as root",
    },
];

/// Stands for each setting of a later engine.
const UNKNOWN: Limit = Limit {
    key: "",
    trigger: Unless(&[]),
    is_harmful: false,
    effect: "is unknown to this release of Swarm",
    advice: "Check that it holds for a task",
};

/// The flags that have another name in `daemon.json`.
const KEYS_BY_FLAG: &[(&str, &str)] = &[
    ("D", "debug"),
    ("G", "group"),
    ("H", "hosts"),
    ("b", "bridge"),
    ("l", "log-level"),
    ("p", "pidfile"),
    ("s", "storage-driver"),
    ("add-runtime", "runtimes"),
    ("authorization-plugin", "authorization-plugins"),
    ("cdi-spec-dir", "cdi-spec-dirs"),
    ("default-address-pool", "default-address-pools"),
    ("default-network-opt", "default-network-opts"),
    ("default-ulimit", "default-ulimits"),
    ("dns-opt", "dns-opts"),
    ("exec-opt", "exec-opts"),
    ("feature", "features"),
    ("host", "hosts"),
    ("host-gateway-ip", "host-gateway-ips"),
    ("insecure-registry", "insecure-registries"),
    ("label", "labels"),
    ("log-opt", "log-opts"),
    ("node-generic-resource", "node-generic-resources"),
    ("registry-mirror", "registry-mirrors"),
    ("storage-opt", "storage-opts"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_names_each_setting() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/engine-settings.md");
        let reference = std::fs::read_to_string(path).unwrap();

        for key in HONOURED.iter().chain(LIMITS.iter().map(|limit| &limit.key)) {
            assert!(reference.contains(&format!("`{key}`")), "{key}");
        }
    }
}
