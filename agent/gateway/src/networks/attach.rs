//! Attaches standalone containers to cluster networks: `docker run --network`,
//! `docker network connect` and `disconnect`.
//!
//! The backing engine network exists only on demand and has no IPAM. The gateway therefore creates
//! it first, and moves the requested addresses and aliases into a driver option, which the engine
//! keeps across container restarts. Requests without a cluster network pass through unchanged.

mod mixed;

use super::{
    NetworkApi,
    backing::{BackingNetwork, cluster_name, is_hidden_network},
    container_networks::attach_request_of,
    volumes_from::resolve_volumes_from,
};
use crate::{
    backends::{engine::PassThrough as _, subpaths::require_subpath_support},
    http::{
        body,
        lookup::read_lookup,
        reply::{Body, parse_success, relay},
        status::ApiError,
        target::{Target, query_pairs, with_parameter},
    },
    task_containers::is_task,
};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::{Map, Value, json};
use std::{collections::BTreeSet, net::IpAddr};
use swarm_dataplane::dns::EMBEDDED_RESOLVER;
use swarm_engine::JsonBody;
use swarm_network::{
    AttachRequest, ContainerDns, LABEL_RESOLVER, NetworkKinds, NetworkSetupError, Networks,
    OPTION_CONTAINER, RESOLV_CONF,
};
use swarm_protocol::NodeNetwork;
use swarm_types::{ContainerSpec, DnsConfig};

/// The values of `NetworkMode` that never name a cluster network.
const NETWORK_MODES: [&str; 5] = ["", "default", "bridge", "host", "none"];
/// The gateway names unnamed containers itself, because the driver option needs the name before the
/// engine would choose one.
const ADJECTIVES: [&str; 16] = [
    "agile", "brisk", "calm", "clever", "daring", "eager", "gentle", "happy", "keen", "lively",
    "merry", "patient", "quiet", "steady", "sunny", "witty",
];
const BIRDS: [&str; 16] = [
    "crane", "dipper", "eider", "falcon", "finch", "gannet", "heron", "kestrel", "lapwing",
    "martin", "osprey", "plover", "robin", "siskin", "swift", "wren",
];

impl NetworkApi {
    pub(crate) async fn create_container(
        &self,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let Some(networks) = &self.networks else {
            return self.engine.forward(request, target).await;
        };

        let bytes = body::read(request.into_body()).await?;
        let Ok(mut config) = serde_json::from_slice::<Value>(&bytes) else {
            // The engine reports the error.
            return Ok(relay(self.engine.fetch(Method::POST, target, bytes).await?));
        };
        require_subpath_support(&self.engine, &config).await?;

        let bytes = if resolve_volumes_from(&self.engine, &mut config).await? {
            config.to_string().into()
        } else {
            bytes
        };

        let mut reservations = Vec::new();
        let mut found = Vec::new();
        let requested_networks = networks_of(&config);
        let network_count = requested_networks.len();
        for requested in requested_networks {
            if let Some(network) = self.cluster_network(networks, &requested).await? {
                let reservation = networks
                    .ensure_engine_network(&network)
                    .await
                    .map_err(|error| failure(&requested, &error))?;
                rename_network(&mut config, &requested, &reservation.name);
                // The engine manages the addresses and names of a node-local network.
                if network.node_local().is_none() {
                    found.push((requested, reservation.name.clone(), network));
                }
                reservations.push(reservation);
            }
        }

        let Some((first, ..)) = found.first() else {
            let bytes = if reservations.is_empty() { bytes } else { config.to_string().into() };
            return Ok(relay(self.engine.fetch(Method::POST, target, bytes).await?));
        };

        let (name, query) = ensure_name(&target.query);

        // The DNS server of any one network answers for all networks of the container.
        let mode = text(&config["HostConfig"]["NetworkMode"]);
        let (requested, _, network) =
            found.iter().find(|(_, name, _)| *name == mode).unwrap_or(&found[0]);
        let kinds = if found.len() < network_count {
            NetworkKinds::Mixed
        } else if found.iter().all(|(.., network)| network.internal) {
            NetworkKinds::InternalOverlays
        } else {
            NetworkKinds::Overlays
        };
        let resolving = networks
            .container_dns(network, &spec_of(&config), kinds)
            .await
            .map_err(|error| failure(requested, &error))?;

        let attachment = AttachRequest {
            container: format!("{:032x}", rand::random::<u128>()),
            name,
            servers: servers_of(&config),
            hostname: text(&config["Hostname"]),
            resolver: resolving
                .as_ref()
                .and_then(|resolving| resolving.servers.first()?.parse().ok()),
            ..AttachRequest::default()
        };
        tracing::debug!(
            container = attachment.name,
            network = first,
            "creating a container on a cluster network"
        );

        // A request may refer to one network both by name and by id.
        for name in found.iter().map(|(_, name, _)| name).collect::<BTreeSet<_>>() {
            let endpoint = &mut config["NetworkingConfig"]["EndpointsConfig"][name];
            *endpoint = with_driver_options(endpoint.take(), attachment.clone());
        }
        if let Some(resolving) = resolving {
            set_dns(&mut config, resolving);
        }

        let response = self
            .engine
            .fetch(Method::POST, &target.with_query(query), config.to_string().into())
            .await?;
        drop(reservations);

        if kinds == NetworkKinds::Mixed && response.status.is_success() {
            self.record_if_mixed(networks, &attachment.name).await?;
        }
        Ok(relay(response))
    }

    pub(crate) async fn connect(
        &self,
        request: Request<Incoming>,
        target: &Target,
        requested: &str,
    ) -> Result<Response<Body>, ApiError> {
        let Some(networks) = &self.networks else {
            return self.engine.forward(request, target).await;
        };

        let bytes = body::read(request.into_body()).await?;
        let config = serde_json::from_slice::<Value>(&bytes).unwrap_or_default();
        let container = text(&config["Container"]);
        let is_valid = config.is_object() && !container.is_empty();
        let network =
            if is_valid { self.cluster_network(networks, requested).await? } else { None };
        let Some(network) = network else {
            let response = self.engine.fetch(Method::POST, target, bytes).await?;
            if response.status.is_success() {
                self.record_if_mixed(networks, &container).await?;
            }
            return Ok(relay(response));
        };

        let inspection = self.engine.inspect_container(&container).response().await?;
        if !inspection.status.is_success() {
            return Ok(relay(inspection));
        }

        let inspected: Value = serde_json::from_slice(&inspection.body).unwrap_or_default();
        let resolver = match assigned_gateway(&inspected) {
            Some(gateway) => Some(gateway),
            None if is_task(&inspected["Config"]) => None,
            None => Some(EMBEDDED_RESOLVER),
        };
        let attachment = AttachRequest {
            container: text(&inspected["Id"]),
            name: text(&inspected["Name"]).trim_start_matches('/').to_owned(),
            servers: upstream_servers(&inspected, &network),
            hostname: text(&inspected["Config"]["Hostname"]),
            resolver,
            ..AttachRequest::default()
        };

        let reservation = networks
            .ensure_engine_network(&network)
            .await
            .map_err(|error| failure(requested, &error))?;
        let present = &inspected["NetworkSettings"]["Networks"][&reservation.name];
        let is_running = inspected["State"]["Running"] == true;
        if is_running && !text(&present["EndpointID"]).is_empty() {
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                format!("{} is already attached to network {}", attachment.name, network.name),
            ));
        }

        let endpoint = without_network_id(config["EndpointConfig"].clone());
        let endpoint = if network.node_local().is_some() {
            endpoint
        } else {
            with_driver_options(endpoint, attachment)
        };
        let body = json!({"Container": container, "EndpointConfig": endpoint});
        let body = JsonBody(body.to_string().into());

        let connect = || self.engine.connect_network(&reservation.name, body.clone());
        let mut response = connect().in_version(target.version).response().await?;

        // Docker replaces the settings of a stopped container on a cluster network. For a backing
        // network the engine only validated them.
        if present.is_object() && !is_running {
            let disconnect = self.engine.disconnect_network(&reservation.name, body.clone());
            for step in [disconnect, connect()] {
                if response.status.is_success() {
                    response = step.in_version(target.version).response().await?;
                }
            }
        }

        if response.status.is_success() {
            self.record_if_mixed(networks, &container).await?;
        }
        Ok(relay(response))
    }

    /// `POST /networks/{id}/disconnect`. Finds the backing network among the container's networks,
    /// which needs no manager.
    pub(crate) async fn disconnect(
        &self,
        request: Request<Incoming>,
        target: &Target,
        requested: &str,
    ) -> Result<Response<Body>, ApiError> {
        let bytes = body::read(request.into_body()).await?;
        let config = serde_json::from_slice::<Value>(&bytes).unwrap_or_default();
        let inspection =
            self.engine.inspect_container(&text(&config["Container"])).response().await?;
        let inspected = read_lookup(&inspection).into_result()?.unwrap_or_default();
        let is_connected =
            |name: &str| inspected["NetworkSettings"]["Networks"].get(name).is_some();

        let listed = self.engine_networks().await?;
        let is_engine_name = listed.iter().any(|network| network["Name"] == requested);
        let is_named = |backing: &BackingNetwork| cluster_name(&backing.engine_name) == requested;
        // A name takes precedence over an id prefix.
        let matching = listed.iter().filter_map(BackingNetwork::of).filter(|backing| {
            is_named(backing) || (!is_engine_name && backing.cluster_id.starts_with(requested))
        });

        let best_match =
            matching.max_by_key(|backing| (is_named(backing), is_connected(&backing.engine_name)));
        let response = match best_match {
            Some(backing) if !is_connected(requested) => {
                let disconnect =
                    self.engine.disconnect_network(&backing.engine_name, JsonBody(bytes));
                disconnect.in_version(target.version).response().await?
            }
            _ => self.engine.fetch(Method::POST, target, bytes).await?,
        };
        Ok(relay(response))
    }

    /// Resolves a name or id to a cluster network. Returns `None` if it matches a local engine
    /// network.
    async fn cluster_network(
        &self,
        networks: &Networks,
        requested: &str,
    ) -> Result<Option<NodeNetwork>, ApiError> {
        let engine = self.engine.inspect_network(requested).response().await?;
        let inspected: Value = parse_success(&engine).unwrap_or_default();
        let backing = BackingNetwork::of(&inspected);

        if !is_hidden_network(&inspected) && engine.status != StatusCode::NOT_FOUND {
            if inspected["Name"] == requested || inspected["Id"] == requested {
                return Ok(None);
            }
            // A name such as `db` may also be the id prefix of a local network, which is the
            // fallback.
            let found = networks.find(requested).await.ok().flatten();
            return Ok(found.filter(|network| network.name == requested));
        }

        let found = networks.find(requested).await.map_err(|error| failure(requested, &error))?;
        // The engine may still have the backing network of a removed cluster network.
        if let Some(backing) = backing
            && found.as_ref().is_none_or(|found| found.id.as_str() != backing.cluster_id)
        {
            self.remove_if_orphaned(&backing).await;
        }
        Ok(found)
    }
}

/// Uses Docker's texts where they exist.
fn failure(network: &str, error: &NetworkSetupError) -> ApiError {
    let (status, message) = match error {
        NetworkSetupError::Refused(reason) => (
            StatusCode::FORBIDDEN,
            format!(
                "Could not attach to network {network}: rpc error: code = PermissionDenied desc = \
                 {reason}"
            ),
        ),
        NetworkSetupError::Ambiguous(reason) => (StatusCode::BAD_REQUEST, reason.clone()),
        NetworkSetupError::ManagersUnavailable { .. } => {
            (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
        NetworkSetupError::Engine(error) => (
            StatusCode::INTERNAL_SERVER_ERROR,
            format!(
                "Could not attach to network {network}: {}",
                swarm_types::error_chain::chain(error)
            ),
        ),
    };
    ApiError::new(status, message)
}

/// Returns the user-defined networks of a create request.
pub(crate) fn networks_of(config: &Value) -> BTreeSet<String> {
    let endpoints = config["NetworkingConfig"]["EndpointsConfig"].as_object();
    let named = endpoints
        .into_iter()
        .flat_map(Map::keys)
        .cloned()
        .chain([text(&config["HostConfig"]["NetworkMode"])]);
    named
        .filter(|name| !NETWORK_MODES.contains(&name.as_str()) && !name.starts_with("container:"))
        .collect()
}

/// Returns the given or generated container name, and a query that includes it.
fn ensure_name(query: &str) -> (String, String) {
    let given =
        query_pairs(query).into_iter().find(|(key, value)| key == "name" && !value.is_empty());
    if let Some((_, name)) = given {
        return (name.trim_start_matches('/').to_owned(), query.to_owned());
    }

    let number: u32 = rand::random();
    let adjective = ADJECTIVES[number as usize % ADJECTIVES.len()];
    let bird = BIRDS[(number >> 8) as usize % BIRDS.len()];
    let name = format!("{adjective}_{bird}_{:04x}", number >> 16);
    let query = with_parameter(query, "name", &name);
    (name, query)
}

/// Returns the user's DNS servers.
fn servers_of(container: &Value) -> Vec<IpAddr> {
    texts(&container["HostConfig"]["Dns"]).iter().filter_map(|server| server.parse().ok()).collect()
}

/// Returns the user's DNS servers of an existing container. The engine has the agent's server
/// instead, which must not forward to itself.
fn upstream_servers(container: &Value, network: &NodeNetwork) -> Vec<IpAddr> {
    let mut servers = attach_request_of(container)
        .map_or_else(|| servers_of(container), |request| request.servers);
    servers.retain(|server| assigned_gateway(container) != Some(*server));
    servers.retain(|server| network.subnets.iter().all(|subnet| subnet.gateway != *server));
    servers
}

/// Returns the gateway that an existing container got as its DNS server. An image may have
/// inherited the label from another container.
fn assigned_gateway(container: &Value) -> Option<IpAddr> {
    text(&container["Config"]["Labels"][LABEL_RESOLVER])
        .parse()
        .ok()
        .filter(|gateway| servers_of(container) == [*gateway])
}

/// Extracts the fields that affect DNS.
fn spec_of(config: &Value) -> ContainerSpec {
    let host = &config["HostConfig"];
    let dns = DnsConfig {
        nameservers: texts(&host["Dns"]),
        search: texts(&host["DnsSearch"]),
        options: texts(&host["DnsOptions"]),
    };
    ContainerSpec {
        hostname: text(&config["Hostname"]),
        dns_config: Some(dns),
        ..ContainerSpec::default()
    }
}

/// Replaces the network `requested` with its backing network `name`.
fn rename_network(config: &mut Value, requested: &str, name: &str) {
    let endpoints = object(object(config, "NetworkingConfig"), "EndpointsConfig");
    if let Some(endpoint) =
        endpoints.as_object_mut().and_then(|endpoints| endpoints.remove(requested))
    {
        endpoints[name] = without_network_id(endpoint);
    }

    if text(&config["HostConfig"]["NetworkMode"]) == requested {
        config["HostConfig"]["NetworkMode"] = name.into();
    }
}

/// A client may copy the settings of an inspected container. The engine would look up the cluster's
/// id.
fn without_network_id(mut endpoint: Value) -> Value {
    if let Some(fields) = endpoint.as_object_mut() {
        fields.remove("NetworkID");
    }
    endpoint
}

/// Moves addresses and aliases into a driver option. The engine would otherwise check the addresses
/// against its own subnets and resolve the aliases itself.
fn with_driver_options(endpoint: Value, attachment: AttachRequest) -> Value {
    let mut endpoint = if endpoint.is_object() { endpoint } else { json!({}) };
    let fields = endpoint.as_object_mut().expect("the value is an object");
    let aliases = fields.remove("Aliases").unwrap_or_default();
    let ipam = fields.remove("IPAMConfig").unwrap_or_default();

    let given = [&ipam["IPv4Address"], &ipam["IPv6Address"]];
    let addresses =
        given.into_iter().filter_map(|address| address.as_str()?.parse().ok()).collect();
    let attachment = AttachRequest { aliases: texts(&aliases), addresses, ..attachment };

    if ipam["LinkLocalIPs"].is_array() {
        endpoint["IPAMConfig"] = json!({"LinkLocalIPs": ipam["LinkLocalIPs"]});
    }
    object(&mut endpoint, "DriverOpts")[OPTION_CONTAINER] = attachment.to_option().into();
    endpoint
}

fn set_dns(config: &mut Value, resolving: ContainerDns) {
    object(config, "Labels")[LABEL_RESOLVER] = resolving.servers.first().cloned().into();

    let host = object(config, "HostConfig");
    let binds_resolv_conf =
        texts(&host["Binds"]).iter().any(|bind| bind.split(':').nth(1) == Some(RESOLV_CONF));
    let mounts_resolv_conf = host["Mounts"]
        .as_array()
        .is_some_and(|mounts| mounts.iter().any(|mount| mount["Target"] == RESOLV_CONF));
    let has_own_resolv_conf = binds_resolv_conf || mounts_resolv_conf;

    host["Dns"] = resolving.servers.into();
    host["DnsSearch"] = resolving.search.into();
    host["DnsOptions"] = resolving.options.into();

    if !has_own_resolv_conf && let Some(file) = resolving.file {
        let mount =
            json!({"Type": "bind", "Source": file, "Target": RESOLV_CONF, "ReadOnly": true});
        match host["Mounts"].as_array_mut() {
            Some(mounts) => mounts.push(mount),
            None => host["Mounts"] = json!([mount]),
        }
    }
}

/// Returns the object under `key`, and creates it if necessary.
fn object<'a>(value: &'a mut Value, key: &str) -> &'a mut Value {
    if !value[key].is_object() {
        value[key] = json!({});
    }
    &mut value[key]
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn texts(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attachment() -> AttachRequest {
        AttachRequest { container: "c".into(), name: "one".into(), ..AttachRequest::default() }
    }

    #[test]
    fn only_user_defined_networks_are_resolved() {
        let config = json!({
            "HostConfig": {"NetworkMode": "blue"},
            "NetworkingConfig": {"EndpointsConfig": {"blue": {}, "red": null, "bridge": {}}},
        });
        assert_eq!(networks_of(&config), BTreeSet::from(["blue".to_owned(), "red".to_owned()]));
        for mode in ["", "default", "host", "container:abc"] {
            assert!(
                networks_of(&json!({"HostConfig": {"NetworkMode": mode}})).is_empty(),
                "{mode}"
            );
        }
        assert!(networks_of(&json!("no object")).is_empty());
    }

    #[test]
    fn addresses_and_aliases_move_into_driver_options() {
        let mut config = json!({
            "Image": "i",
            "HostConfig": {"NetworkMode": "blue", "Memory": 9_007_199_254_740_993_i64},
            "NetworkingConfig": {"EndpointsConfig": {"blue": {
                "IPAMConfig": {"IPv4Address": "10.0.1.9"}, "Aliases": ["uno"], "MacAddress": "02:00:00:00:00:01",
            }}},
        });
        rename_network(&mut config, "blue", "blue.sw1");
        rename_network(&mut config, "id of blue", "blue.sw1");
        let endpoint = with_driver_options(
            config["NetworkingConfig"]["EndpointsConfig"]["blue.sw1"].take(),
            attachment(),
        );
        let option: Value = serde_json::from_str(
            endpoint["DriverOpts"]["swarm.container"].as_str().expect("a text"),
        )
        .expect("JSON");
        assert_eq!(
            option,
            json!({"container": "c", "name": "one", "aliases": ["uno"], "addresses": ["10.0.1.9"]})
        );
        assert_eq!(endpoint["MacAddress"], "02:00:00:00:00:01");
        assert!(endpoint["IPAMConfig"].is_null() && endpoint["Aliases"].is_null(), "{endpoint}");
        assert_eq!(
            config["HostConfig"],
            json!({"NetworkMode": "blue.sw1", "Memory": 9_007_199_254_740_993_i64})
        );
        assert!(config["NetworkingConfig"]["EndpointsConfig"]["blue"].is_null());
    }

    #[test]
    fn a_container_without_a_name_gets_one() {
        assert_eq!(ensure_name("?name=web&x=1"), ("web".to_owned(), "?name=web&x=1".to_owned()));
        let (name, query) = ensure_name("?platform=linux&name=");
        assert_eq!(query, format!("?name={name}&platform=linux"));
        assert!(name.split('_').count() == 3, "{name}");
    }

    #[test]
    fn a_user_s_own_resolv_conf_stays() {
        let resolving = || ContainerDns {
            servers: vec!["10.0.1.1".into()],
            file: Some("/f".into()),
            ..ContainerDns::default()
        };
        let mut config = json!({"HostConfig": {"Binds": ["/my:/etc/resolv.conf:ro"]}});
        set_dns(&mut config, resolving());
        assert_eq!(
            (&config["HostConfig"]["Mounts"], &config["HostConfig"]["Dns"]),
            (&Value::Null, &json!(["10.0.1.1"]))
        );
        let mut config = json!({});
        set_dns(&mut config, resolving());
        assert_eq!(config["HostConfig"]["Mounts"][0]["Source"], "/f");
    }
}
