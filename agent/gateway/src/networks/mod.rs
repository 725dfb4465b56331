//! Serves `/networks`, where the engine's and the cluster's networks share one namespace, as in
//! Docker.
//!
//! A manager responds from the cluster's state. A worker, or a manager without a leader, responds
//! from its own tables. Like Docker's workers, it knows the ingress network and the networks of its
//! tasks and running containers.

mod attach;
pub(super) mod backing;
pub(super) mod container_networks;
mod node_networks;
mod prune;
mod volumes_from;

pub(super) use attach::networks_of;

use self::backing::{is_hidden_network, read_list};
use super::{
    backends::{engine::PassThrough as _, manager::ManagerClient},
    http::{
        filters::Filters,
        reply::{self, Body, parse_success, relay},
        status::{self, ApiError},
        target::{Target, query_pairs},
        version::NEWEST,
    },
};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use swarm_engine::{Engine, models::NetworkCreateRequest};
use swarm_host::{engine_error::explain_global_plugin, membership::Membership};
use swarm_network::Networks;
use swarm_protocol::Caller;
use swarm_protocol::NetworkView;
use swarm_types::{
    DRIVER_OVERLAY, ENGINE_NETWORKS, LocalNodeState, network_inspection::NetworkInspection,
};

const BUILT_IN_DRIVERS: [&str; 7] =
    ["", "bridge", "host", "ipvlan", "macvlan", "null", DRIVER_OVERLAY];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NetworkRef<'a> {
    id: &'a str,
    name: &'a str,
}

impl<'a> NetworkRef<'a> {
    fn of(network: &'a Value) -> Option<Self> {
        Some(Self { id: network["Id"].as_str()?, name: network["Name"].as_str()? })
    }
}

#[derive(Debug, PartialEq, Eq)]
enum NetworkOwner {
    Engine,
    Cluster,
    /// Holds the error message.
    Ambiguous(String),
}

#[derive(Clone)]
pub(crate) struct NetworkApi {
    pub engine: Engine,
    pub manager: ManagerClient,
    pub membership: Arc<dyn Membership>,
    /// Without it, standalone containers cannot attach to cluster networks.
    pub networks: Option<Networks>,
}

impl NetworkApi {
    pub(crate) async fn list(
        &self,
        target: &Target,
        caller: &Caller,
    ) -> Result<Response<Body>, ApiError> {
        let engine = self
            .engine
            .unless_hanging(self.engine.fetch(Method::GET, target, Bytes::new()))
            .await?;
        if !engine.status.is_success() {
            return Ok(relay(engine));
        }

        let mut list = match self.manager.fetch_if_leader(Method::GET, target, caller).await {
            Some(response) if response.status.is_success() => read_list(&response.body)?,
            Some(response) if response.status == StatusCode::BAD_REQUEST => {
                return Ok(relay(response));
            }
            // On a worker, or without a leader, the node's own tables list the networks.
            _ => {
                let filters = Filters::of(&target.query).unwrap_or_default();
                let view = self.network_view();
                let backing = self.backing_networks().await?;
                node_networks::list(&view, backing.node_local(), &filters)
                    .into_iter()
                    .map(|network| json!(network))
                    .collect()
            }
        };

        list.extend(
            read_list(&engine.body)?.into_iter().filter(|network| !is_hidden_network(network)),
        );
        Ok(reply::json(StatusCode::OK, &list))
    }

    /// `GET /networks/{id}` and `DELETE /networks/{id}`.
    pub(crate) async fn inspect_or_remove(
        &self,
        request: Request<Incoming>,
        target: &Target,
        caller: &Caller,
    ) -> Result<Response<Body>, ApiError> {
        let name = target.path.trim_start_matches("/networks/");
        let lookup = target.with_query(without_scope(&target.query));
        let scope = query_pairs(&target.query)
            .into_iter()
            .find(|(key, _)| key == "scope")
            .map(|(_, scope)| scope);
        let is_local_only = scope.as_deref() == Some("local");
        let is_cluster_only = scope.as_deref() == Some("swarm");
        let is_delete = *request.method() == Method::DELETE;

        let engine = self
            .engine
            .unless_hanging(self.engine.fetch(Method::GET, &lookup, Bytes::new()))
            .await?;
        let native = parse_success::<Value>(&engine).filter(|network| !is_hidden_network(network));

        // Only a network of the engine can have another scope, such as `global`.
        if let Some(scope) = scope
            && !(is_delete || is_local_only || is_cluster_only || scope.is_empty())
        {
            return match native {
                Some(network) if network["Scope"] == scope.as_str() => Ok(relay(engine)),
                _ => Err(ApiError::new(StatusCode::NOT_FOUND, format!("network {name} not found"))),
            };
        }

        let local = if is_cluster_only { None } else { native.as_ref().and_then(NetworkRef::of) };
        let view = self.network_view();
        // Without a manager, the name of a local network is never ambiguous.
        let is_local_name = local.is_some_and(|local| local.name == name);
        let table = if is_local_only || is_local_name { None } else { view.find_table(name) };

        let can_respond_without_leader = local.is_some() || (table.is_some() && !is_delete);
        let response = if is_local_only {
            None
        } else if can_respond_without_leader {
            self.manager.fetch_if_leader(Method::GET, &lookup, caller).await
        } else {
            self.manager.fetch(Method::GET, &lookup, caller, Bytes::new()).await
        };
        let cluster = match &response {
            Some(response) => parse_success::<NetworkInspection>(response),
            None if table.is_none() && local.is_none() && !is_local_only => {
                let network = self.backing_networks().await?.find_node_local(name).cloned();
                network.map(|network| NetworkInspection { network, ..NetworkInspection::default() })
            }
            None => table
                .and_then(|table| node_networks::inspect(table, target.version.unwrap_or(NEWEST))),
        };
        let global = cluster
            .as_ref()
            .map(|cluster| NetworkRef { id: &cluster.network.id, name: &cluster.network.name });

        match (owner(name, local, global), cluster, response) {
            (NetworkOwner::Ambiguous(reason), ..) => {
                Err(ApiError::new(StatusCode::BAD_REQUEST, reason))
            }
            (NetworkOwner::Cluster, _, None) if is_delete => Err(ApiError {
                status: StatusCode::FORBIDDEN,
                ..status::no_manager(&self.membership.view())
            }),
            (NetworkOwner::Cluster, Some(cluster), _) if is_delete => {
                let removal = target.at(format!("/networks/{}", cluster.network.id));
                self.manager.forward(request, &removal, caller).await
            }
            (NetworkOwner::Cluster, Some(cluster), _) => {
                Ok(reply::json(StatusCode::OK, &self.with_node_details(cluster, target).await?))
            }
            // The manager returned an error other than 404.
            (_, _, Some(response))
                if local.is_none() && response.status != StatusCode::NOT_FOUND =>
            {
                Ok(relay(response))
            }
            _ => match native {
                // The engine found a hidden network.
                None if engine.status.is_success() => {
                    Err(ApiError::new(StatusCode::NOT_FOUND, format!("network {name} not found")))
                }
                _ if is_delete => self.engine.forward(request, target).await,
                Some(network) if is_cluster_only && is_predefined(&network) => {
                    Ok(reply::json(StatusCode::OK, &as_predefined(network)))
                }
                // Clients resolve a service's networks with this scope, and Docker rejects a
                // service on a local network.
                Some(network) if is_cluster_only => {
                    Err(not_for_services(network["Name"].as_str().unwrap_or_default()))
                }
                _ => Ok(relay(engine)),
            },
        }
    }

    /// Adds what only a node of the network knows: its own containers, its peers and, on request,
    /// the services.
    async fn with_node_details(
        &self,
        mut cluster: NetworkInspection,
        target: &Target,
    ) -> Result<NetworkInspection, ApiError> {
        let mut backings = self.backing_networks().await?.listed;
        backings.retain(|backing| backing.cluster_id == cluster.network.id);

        let mut containers = Vec::new();
        // A restricted stack may have a backing network of its own.
        for backing in backings {
            cluster.network = backing.node_local.unwrap_or(cluster.network);
            // The list omits the attached containers.
            let inspection = self.engine.inspect_network(&backing.engine_id);
            let response = inspection.in_version(target.version).response().await?;
            let inspected: Value = parse_success(&response).unwrap_or_default();
            containers.extend(inspected["Containers"].as_object().cloned().unwrap_or_default());
            cluster.network.containers = if containers.is_empty() {
                None
            } else {
                Some(containers.iter().cloned().collect())
            };
        }

        let view = self.network_view();
        if cluster.network.driver == DRIVER_OVERLAY
            && let Some(table) = view.find_table(&cluster.network.id)
        {
            cluster.network.containers.get_or_insert_default();
            cluster.peers = node_networks::peers(&view, table);

            let is_true = |value: &str| matches!(&*value.to_ascii_lowercase(), "1" | "t" | "true");
            let is_verbose = query_pairs(&target.query)
                .iter()
                .any(|(key, value)| key == "verbose" && is_true(value));
            if is_verbose {
                cluster.services = node_networks::services(&view, table);
            }
        }

        Ok(cluster)
    }

    fn network_view(&self) -> NetworkView {
        self.networks.as_ref().map(Networks::view).unwrap_or_default()
    }

    /// `POST /networks/create`. The driver or the scope selects the backend. A name must be unique
    /// across both, as in Docker.
    pub(crate) async fn create(
        &self,
        bytes: Bytes,
        target: &Target,
        caller: &Caller,
    ) -> Result<Response<Body>, ApiError> {
        let spec: Map<String, Value> = serde_json::from_slice(&bytes).unwrap_or_default();
        let is = |key: &str, word: &str| spec.get(key).and_then(Value::as_str) == Some(word);

        // The backends reject predefined names with their own message.
        let name = spec
            .get("Name")
            .and_then(Value::as_str)
            .filter(|name| !name.is_empty() && !ENGINE_NETWORKS.contains(name));
        let taken = |name: &str| {
            ApiError::new(StatusCode::CONFLICT, format!("network with name {name} already exists"))
        };

        let is_config_only = spec.get("ConfigOnly") == Some(&Value::Bool(true));
        if !is_config_only && let Some(driver) = spec.get("Driver").and_then(Value::as_str) {
            self.reject_global_plugin(driver, target).await?;
        }

        let is_for_engine = is_config_only || (!is("Driver", "overlay") && !is("Scope", "swarm"));
        if is_for_engine {
            if let Some(name) = name {
                if self.is_name_in_cluster(name, target, caller).await {
                    return Err(taken(name));
                }

                let listed = self.backing_networks().await?.listed;
                if let Some(backing) = listed.iter().find(|backing| backing.engine_name == name) {
                    self.remove_if_orphaned(backing).await;
                }
            }
            return Ok(relay(self.engine.fetch(Method::POST, target, bytes).await?));
        }

        let refused = || ApiError {
            status: StatusCode::FORBIDDEN,
            ..status::no_manager(&self.membership.view())
        };
        self.manager.require_manager().map_err(|_| refused())?;
        if let Some(name) = name
            && self.is_name_in_engine(name).await
        {
            return Err(taken(name));
        }

        let response =
            self.manager.fetch(Method::POST, target, caller, bytes).await.ok_or_else(refused)?;
        Ok(relay(response))
    }

    /// No endpoint tells the scope of a plugin. The engine refuses a local ingress network with any
    /// driver, and its reason tells it.
    async fn reject_global_plugin(&self, driver: &str, target: &Target) -> Result<(), ApiError> {
        if BUILT_IN_DRIVERS.contains(&driver)
            || self.membership.view().state == LocalNodeState::Inactive
        {
            return Ok(());
        }

        let probe = NetworkCreateRequest {
            name: "swarm-scope-probe".to_owned(),
            driver: Some(driver.to_owned()),
            scope: Some("local".to_owned()),
            ingress: Some(true),
            ..NetworkCreateRequest::default()
        };
        let response =
            self.engine.create_network(&probe).in_version(target.version).response().await?;
        match explain_global_plugin(driver, &String::from_utf8_lossy(&response.body)) {
            Some(text) => Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, text)),
            None => Ok(()),
        }
    }

    /// Returns false if the cluster is unavailable, so that local networks can still be created.
    async fn is_name_in_cluster(&self, name: &str, target: &Target, caller: &Caller) -> bool {
        let response = self
            .manager
            .fetch_if_leader(Method::GET, &target.at(format!("/networks/{name}")), caller)
            .await;
        let found = response.filter(|response| response.status.is_success());
        found
            .and_then(|response| serde_json::from_slice::<Value>(&response.body).ok())
            .is_some_and(|network| network["Name"] == name)
    }

    /// Ignores hidden networks. Returns false if the engine is down, so that cluster networks can
    /// still be created.
    async fn is_name_in_engine(&self, name: &str) -> bool {
        let list = self.engine_networks().await.unwrap_or_default();
        list.iter().any(|network| network["Name"] == name && !is_hidden_network(network))
    }
}

/// Applies Docker's precedence: full id, full name, id prefix.
fn owner(
    input: &str,
    engine: Option<NetworkRef<'_>>,
    cluster: Option<NetworkRef<'_>>,
) -> NetworkOwner {
    let (Some(engine), Some(cluster)) = (engine, cluster) else {
        return if cluster.is_some() { NetworkOwner::Cluster } else { NetworkOwner::Engine };
    };

    let ambiguous = |by: &str| {
        NetworkOwner::Ambiguous(format!(
            "2 matches found based on {by}: network {input} is ambiguous"
        ))
    };
    if engine.id == input {
        NetworkOwner::Engine
    } else if cluster.id == input {
        NetworkOwner::Cluster
    } else if engine.name == input && cluster.name == input {
        ambiguous("name")
    } else if engine.name == input {
        NetworkOwner::Engine
    } else if cluster.name == input {
        NetworkOwner::Cluster
    } else {
        ambiguous("ID prefix")
    }
}

fn not_for_services(name: &str) -> ApiError {
    let text = format!(
        "The network {name} cannot be used with services. Only networks scoped to the swarm can be \
         used, such as those created with the overlay driver."
    );
    ApiError::new(StatusCode::FORBIDDEN, text)
}

pub(crate) fn is_predefined(network: &Value) -> bool {
    network["Name"].as_str().is_some_and(|name| ENGINE_NETWORKS.contains(&name))
}

/// Uses the name as the id, because a predefined network has a different id on each engine.
fn as_predefined(mut network: Value) -> Value {
    network["Id"] = network["Name"].clone();
    network["Scope"] = "swarm".into();
    network
}

/// The gateway applies the scope itself.
fn without_scope(query: &str) -> String {
    let kept: Vec<_> = query
        .trim_start_matches('?')
        .split('&')
        .filter(|pair| !pair.is_empty() && !pair.starts_with("scope="))
        .collect();
    if kept.is_empty() { String::new() } else { format!("?{}", kept.join("&")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_ids_and_names_take_precedence_over_prefixes() {
        let found = |id, name| Some(NetworkRef { id, name });
        let engine = found("abc1", "front");
        let cluster = found("abd2", "back");
        assert_eq!(owner("abc1", engine, cluster), NetworkOwner::Engine);
        assert_eq!(owner("abd2", engine, cluster), NetworkOwner::Cluster);
        assert_eq!(owner("back", engine, cluster), NetworkOwner::Cluster);
        let both = owner("ab", engine, cluster);
        assert_eq!(
            both,
            NetworkOwner::Ambiguous(
                "2 matches found based on ID prefix: network ab is ambiguous".into()
            )
        );
        assert!(matches!(owner("x", found("1", "x"), found("2", "x")), NetworkOwner::Ambiguous(_)));
        assert_eq!(
            (owner("x", None, cluster), owner("x", engine, None), owner("x", None, None)),
            (NetworkOwner::Cluster, NetworkOwner::Engine, NetworkOwner::Engine)
        );
    }

    #[test]
    fn lookups_drop_the_scope_parameter() {
        assert_eq!(without_scope("?scope=local&verbose=1"), "?verbose=1");
    }
}
