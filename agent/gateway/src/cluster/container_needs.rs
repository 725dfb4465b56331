//! Derives from the request for a container what its node must offer. Performs no I/O.

use super::host_ports::HostPortBinding;
use crate::{http::status::ApiError, networks::networks_of};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{collections::BTreeSet, fmt, net::IpAddr};
use swarm_types::{ENGINE_NETWORKS, standalone::ContainerReservation};

/// Holds constraints as for a service: a JSON list, or separated by commas.
const LABEL_CONSTRAINTS: &str = "com.docker.swarm.constraints";
/// Holds the [`ContainerReservation`] as JSON, because the engine's list shows neither memory nor
/// the ports of a created container.
pub(super) const LABEL_RESERVATION: &str = "com.docker.swarm.reservation";
const LABEL_COMPOSE_PROJECT: &str = "com.docker.compose.project";
const LABEL_COMPOSE_SERVICE: &str = "com.docker.compose.service";
const LABEL_COMPOSE_NUMBER: &str = "com.docker.compose.container-number";
const LABEL_COMPOSE_ONE_OFF: &str = "com.docker.compose.oneoff";
/// Together they identify a replica of a Compose service, whose successor Compose creates before it
/// removes the replica.
const COMPOSE_LABELS: [&str; 4] =
    [LABEL_COMPOSE_PROJECT, LABEL_COMPOSE_SERVICE, LABEL_COMPOSE_NUMBER, LABEL_COMPOSE_ONE_OFF];

/// An object of one host. A container that refers to it goes to a node that has it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum HostObject {
    Container(String),
    Volume(String),
    Path(String),
    /// The address on which the container publishes a port.
    Address(IpAddr),
    /// A network of the engine, as opposed to one of the cluster.
    Network(String),
    /// The values of [`COMPOSE_LABELS`].
    ComposeReplica(Vec<String>),
}

impl HostObject {
    pub(super) fn compose_replica(labels: &Value) -> Option<Self> {
        let values = COMPOSE_LABELS.iter().map(|label| labels[label].as_str().map(str::to_owned));
        values.collect::<Option<_>>().map(Self::ComposeReplica)
    }

    /// Returns the directory that a volume with these options of the driver `local` binds.
    pub(super) fn bound_by_volume(options: &Value) -> Option<Self> {
        let is_bind =
            options["o"].as_str()?.split(',').any(|option| option == "bind" || option == "rbind");
        if !is_bind {
            return None;
        }

        options["device"].as_str().map(Self::path)
    }

    /// Drops a slash at the end, as the engine does.
    fn path(text: &str) -> Self {
        let normalized: std::path::PathBuf = std::path::Path::new(text).components().collect();
        Self::Path(normalized.display().to_string())
    }

    /// Whether the engine would create an empty one in its place.
    pub(super) fn holds_data(&self) -> bool {
        matches!(self, Self::Volume(_) | Self::Path(_))
    }
}

impl fmt::Display for HostObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Container(name) => write!(f, "container {name}"),
            Self::Volume(name) => write!(f, "volume {name}"),
            Self::Path(path) => write!(f, "path {path}"),
            Self::Address(address) => write!(f, "address {address}"),
            Self::Network(name) => write!(f, "network {name}"),
            Self::ComposeReplica(_) => {
                f.write_str("the previous container, which must be removed for a move,")
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ComposeService {
    pub(super) project: String,
    name: String,
    /// Whether `compose run` created the container. It is no replica.
    pub(super) is_one_off: bool,
}

impl ComposeService {
    pub(super) fn of(labels: &Value) -> Option<Self> {
        let name = labels[LABEL_COMPOSE_SERVICE].as_str().unwrap_or_default().to_owned();
        Some(Self {
            project: labels[LABEL_COMPOSE_PROJECT].as_str()?.to_owned(),
            name,
            is_one_off: labels[LABEL_COMPOSE_ONE_OFF] == "True",
        })
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct ContainerNeeds {
    pub(super) constraints: Vec<String>,
    pub(super) reservation: ContainerReservation,
    pub(super) ports: Vec<HostPortBinding>,
    pub(super) objects: BTreeSet<HostObject>,
    /// Names a setting that refers to the host itself, such as a port on its loopback.
    pub(super) host_setting: Option<&'static str>,
    pub(super) has_anonymous_volume: bool,
    pub(super) compose_service: Option<ComposeService>,
    /// Whether the container is the second or a later replica of its Compose service.
    pub(super) is_further_replica: bool,
}

impl ContainerNeeds {
    /// Leaves other malformed fields to the engine.
    pub(super) fn of(config: &Value) -> Result<Self, ApiError> {
        let host = &config["HostConfig"];
        let constraints =
            match config["Labels"][LABEL_CONSTRAINTS].as_str().unwrap_or_default().trim() {
                list if list.starts_with('[') => serde_json::from_str(list).map_err(|error| {
                    ApiError::new(
                        StatusCode::BAD_REQUEST,
                        format!("invalid label {LABEL_CONSTRAINTS}: {error}"),
                    )
                })?,
                text => split_constraints(text),
            };

        let memory_bytes = ["MemoryReservation", "Memory"]
            .iter()
            .find_map(|field| host[field].as_i64().filter(|bytes| *bytes > 0));
        let bindings =
            host["PortBindings"].as_object().into_iter().flatten().flat_map(|(port, bindings)| {
                let protocol = port
                    .split_once('/')
                    .and_then(|(_, protocol)| protocol.parse().ok())
                    .unwrap_or_default();
                items(bindings).filter_map(move |binding| {
                    let port =
                        binding["HostPort"].as_str()?.parse().ok().filter(|port| *port > 0)?;
                    Some(HostPortBinding { protocol, address: published_address(binding), port })
                })
            });
        let ports = Vec::from_iter(bindings);
        let reservation = ContainerReservation {
            memory_bytes: memory_bytes.unwrap_or(0),
            ports: ports.iter().map(HostPortBinding::reserved_port).collect(),
        };

        let declares_volume =
            config["Volumes"].as_object().is_some_and(|volumes| !volumes.is_empty());
        let mounts_unnamed_volume = items(&host["Mounts"]).any(|mount| {
            mount["Type"] == "volume" && mount["Source"].as_str().is_none_or(str::is_empty)
        });

        Ok(Self {
            constraints,
            reservation,
            ports,
            objects: objects_of(config),
            host_setting: host_setting(host),
            has_anonymous_volume: declares_volume || mounts_unnamed_volume,
            compose_service: ComposeService::of(&config["Labels"]),
            is_further_replica: config["Labels"][LABEL_COMPOSE_NUMBER]
                .as_str()
                .is_some_and(|number| number != "1"),
        })
    }
}

fn host_setting(host: &Value) -> Option<&'static str> {
    let publishes_on_loopback = published_addresses(host).any(|address| address.is_loopback());
    let shares_namespace =
        ["NetworkMode", "PidMode", "IpcMode", "UTSMode"].iter().any(|field| host[field] == "host");
    let uses_host_gateway = items(&host["ExtraHosts"])
        .filter_map(Value::as_str)
        .any(|entry| entry.ends_with("host-gateway"));
    let requests_device = items(&host["DeviceRequests"]).next().is_some();

    if publishes_on_loopback {
        Some("a port on the loopback")
    } else if shares_namespace {
        Some("a namespace of the host")
    } else if uses_host_gateway {
        Some("host-gateway")
    } else if requests_device {
        Some("a device request")
    } else {
        None
    }
}

fn published_addresses(host: &Value) -> impl Iterator<Item = IpAddr> {
    let bindings = host["PortBindings"]
        .as_object()
        .into_iter()
        .flatten()
        .flat_map(|(_, bindings)| items(bindings));
    bindings.filter_map(published_address)
}

fn published_address(binding: &Value) -> Option<IpAddr> {
    binding["HostIp"].as_str()?.trim_matches(['[', ']']).parse().ok()
}

fn objects_of(config: &Value) -> BTreeSet<HostObject> {
    let host = &config["HostConfig"];
    let texts = |field: &str| items(&host[field]).filter_map(Value::as_str);
    let first_part = |text: &str| text.split(':').next().unwrap_or_default().to_owned();
    let source = |name: String| {
        if name.starts_with('/') { HostObject::path(&name) } else { HostObject::Volume(name) }
    };

    let mut objects = BTreeSet::from_iter(HostObject::compose_replica(&config["Labels"]));

    // A bind without a colon names only the path in the container.
    objects.extend(texts("Binds").filter(|bind| bind.contains(':')).map(first_part).map(source));
    let mounts =
        items(&host["Mounts"]).filter(|mount| mount["Type"] == "bind" || mount["Type"] == "volume");
    let paths = mounts
        .map(|mount| &mount["Source"])
        .chain(items(&host["Devices"]).map(|device| &device["PathOnHost"]));
    objects.extend(
        paths
            .filter_map(Value::as_str)
            .filter(|name| !name.is_empty())
            .map(|name| source(name.to_owned())),
    );
    objects.extend(items(&host["Mounts"]).filter_map(|mount| {
        HostObject::bound_by_volume(&mount["VolumeOptions"]["DriverConfig"]["Options"])
    }));

    objects.extend(
        published_addresses(host)
            .filter(|address| !address.is_loopback() && !address.is_unspecified())
            .map(HostObject::Address),
    );

    objects.extend(
        texts("VolumesFrom").chain(texts("Links")).map(first_part).map(HostObject::Container),
    );
    let modes = ["NetworkMode", "PidMode", "IpcMode"]
        .into_iter()
        .filter_map(|field| host[field].as_str()?.strip_prefix("container:"));
    objects.extend(modes.map(|name| HostObject::Container(name.to_owned())));

    let networks =
        networks_of(config).into_iter().filter(|name| !ENGINE_NETWORKS.contains(&name.as_str()));
    objects.extend(networks.map(HostObject::Network));

    objects
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Splits at the commas outside the list of an `in`. The value after `==` or `!=` may have an
/// unpaired parenthesis.
fn split_constraints(text: &str) -> Vec<String> {
    let mut constraints: Vec<String> = Vec::new();
    let mut is_in_list = false;
    for part in text.split_terminator(',').map(str::trim) {
        match constraints.last_mut() {
            Some(constraint) if is_in_list => constraint.extend([", ", part]),
            _ => constraints.push(part.to_owned()),
        }

        let opens_list = part.contains('(') && !part.contains('=');
        is_in_list = (is_in_list || opens_list) && !part.ends_with(')');
    }
    constraints
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use swarm_types::PortProtocol;

    #[test]
    fn a_comma_in_a_list_separates_no_constraints() {
        assert_eq!(
            split_constraints("a==(, b in (c,d, e),f not in (g), h>1,"),
            ["a==(", "b in (c, d, e)", "f not in (g)", "h>1"]
        );
    }

    #[test]
    fn the_needs_come_from_labels_mounts_and_ports() {
        let needs = ContainerNeeds::of(&json!({
            "Labels": {LABEL_CONSTRAINTS: "node.role==worker, node.labels.disk==ssd"},
            "HostConfig": {
                "Binds": ["data:/data:ro", "/etc/app:/etc/app", "/anonymous"],
                "Mounts": [{"Type": "volume", "Source": ""}, {"Type": "image", "Source": "base"}, {"Type": "bind", "Source": "/srv"}],
                "VolumesFrom": ["db:ro"],
                "PidMode": "container:app",
                "NetworkMode": "blue",
                "Memory": 9,
                "MemoryReservation": 0,
                "PortBindings": {"53/udp": [{"HostPort": "5353"}], "80/tcp": [{"HostPort": ""}, {"HostPort": "0"}, {"HostPort": "80-90"}]},
            },
        }))
        .unwrap();
        assert_eq!(needs.constraints, ["node.role==worker", "node.labels.disk==ssd"]);
        assert_eq!(
            needs.reservation,
            ContainerReservation { memory_bytes: 9, ports: vec![(PortProtocol::Udp, 5353)] }
        );
        let objects =
            needs.objects.iter().map(HostObject::to_string).collect::<Vec<_>>().join(", ");
        assert_eq!(
            objects,
            "container app, container db, volume data, path /etc/app, path /srv, network blue"
        );
        assert!(
            ContainerNeeds::of(&json!({"Labels": {LABEL_CONSTRAINTS: "[a"}, "HostConfig": 7}))
                .is_err()
        );
    }
}
