//! Serves `/networks`, where the engine's and the cluster's networks share one namespace, as in Docker.
//!
//! A *backing network* is the engine network that implements a cluster network on this host. It never appears as a local network. A manager
//! shows the cluster network instead. A worker shows only the cluster networks that have a backing network.

use super::{
    Gateway, NEWEST, Target, body,
    reply::{self, Body},
    status::{self, ApiError},
    target::query_pairs,
};
use crate::{
    backend::{self, BufferedResponse},
    error_chain::chain,
    membership::ManagerView,
    network::OPTION_NETWORK,
};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use serde_json::{Map, Value};
use std::{pin::pin, sync::atomic::Ordering, time::Duration};
use swarm_protocol::headers;
use swarm_types::ENGINE_NETWORKS;
use tokio::time::timeout;

const RESPONSE_BYTES_MAX: usize = 64 << 20;
pub(super) const BACKING_NETWORK_LABEL: &str = "com.docker.swarm.network";
/// After this time the gateway checks whether there is a leader. An election is shorter, and a leaderless manager would block each request
/// for ten seconds.
const LEADER_WAIT: Duration = Duration::from_secs(2);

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

impl Gateway {
    /// `GET /networks`
    pub(super) async fn networks(&self, target: &Target) -> Result<Response<Body>, ApiError> {
        let engine = self.fetch_from_engine(Method::GET, target, Bytes::new()).await?;
        if !engine.status.is_success() {
            return Ok(relay(engine));
        }
        let cluster = self.query_cluster_if_leader(Method::GET, target).await;
        let mut list = match &cluster {
            // The engine's networks are listed even if the cluster is unavailable.
            Some(response) if response.status.is_success() => read_list(&response.body)?,
            Some(response) if response.status == StatusCode::BAD_REQUEST => return Ok(relay(cluster.expect("the match arm checked it"))),
            _ => Vec::new(),
        };
        let has_cluster_list = cluster.is_some_and(|response| response.status.is_success());
        for network in read_list(&engine.body)? {
            match is_backing_network(&network) {
                false => list.push(network),
                true if !has_cluster_list => list.push(as_cluster_network(network)),
                true => {}
            }
        }
        Ok(reply::json(StatusCode::OK, &list))
    }

    /// `GET /networks/{id}` and `DELETE /networks/{id}`.
    pub(super) async fn network(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        let name = target.path.trim_start_matches("/networks/").to_owned();
        let lookup = target.with_query(without_scope(&target.query));
        let scope = query_pairs(&target.query).into_iter().find(|(key, _)| key == "scope").map(|(_, scope)| scope);
        let (is_local_only, is_cluster_only) = (scope.as_deref() == Some("local"), scope.as_deref() == Some("swarm"));
        let is_delete = *request.method() == Method::DELETE;
        let engine = self.fetch_from_engine(Method::GET, &lookup, Bytes::new()).await?;
        let (native, backing) = self.resolve_locally(&engine, &name, &lookup).await?;
        // A backing network identifies its cluster network, whichever name the client used.
        let cluster_name = backing.as_ref().filter(|_| engine.status.is_success()).and_then(cluster_network_id).unwrap_or(&name);
        let at_cluster = lookup.at(format!("/networks/{cluster_name}")).with_query(&lookup.query);
        let cluster = match (&native, &backing) {
            _ if is_local_only => None,
            (_, Some(_)) if !is_delete => self.query_cluster_if_leader(Method::GET, &at_cluster).await,
            (Some(_), _) if !is_cluster_only => self.query_cluster_if_leader(Method::GET, &at_cluster).await,
            _ => self.query_cluster(Method::GET, &at_cluster).await,
        };
        let of_cluster = cluster.as_ref().filter(|response| response.status.is_success());
        let of_cluster: Value = of_cluster.and_then(|response| serde_json::from_slice(&response.body).ok()).unwrap_or_default();
        let local = native.as_ref().filter(|_| !is_cluster_only).and_then(NetworkRef::of);
        let global = NetworkRef::of(&of_cluster);
        match (owner(&name, local, global), global, cluster) {
            (NetworkOwner::Ambiguous(reason), ..) => Err(ApiError::new(StatusCode::BAD_REQUEST, reason)),
            (NetworkOwner::Cluster, Some(network), _) if is_delete => {
                self.forward_to_manager(request, &target.at(format!("/networks/{}", network.id))).await
            }
            (NetworkOwner::Cluster, Some(network), Some(response)) => {
                let backing = match backing {
                    Some(found) if cluster_network_id(&found) == Some(network.id) => Some(found),
                    None if network.id.starts_with(&name) => None,
                    // The backing network has another name or does not exist.
                    _ => self.find_backing_network(network.id, &lookup).await?,
                };
                Ok(with_containers(response, &of_cluster, backing.as_ref()))
            }
            // The manager returned an error other than 404.
            (_, _, Some(response)) if local.is_none() && response.status != StatusCode::NOT_FOUND => Ok(relay(response)),
            // A backing network briefly outlives its cluster network and stays hidden.
            (_, _, Some(_)) if backing.is_some() => Err(ApiError::new(StatusCode::NOT_FOUND, format!("network {name} not found"))),
            _ => match (native, backing) {
                (_, Some(_)) if is_delete => Err(ApiError { status: StatusCode::FORBIDDEN, ..status::no_manager(&self.membership.view()) }),
                (_, Some(network)) => Ok(reply::json(StatusCode::OK, &as_cluster_network(network))),
                _ if is_delete => self.forward_to_engine(request, target).await,
                (Some(network), _) if is_cluster_only && is_predefined(&network) => {
                    Ok(reply::json(StatusCode::OK, &as_predefined(network)))
                }
                // Clients resolve a service's networks with this scope, and Docker rejects a service on a local network.
                (Some(network), _) if is_cluster_only => Err(not_for_services(network["Name"].as_str().unwrap_or_default())),
                _ => Ok(relay(engine)),
            },
        }
    }

    /// Returns the matching local network or backing network, in this order.
    async fn resolve_locally(
        &self,
        engine: &BufferedResponse,
        name: &str,
        lookup: &Target,
    ) -> Result<(Option<Value>, Option<Value>), ApiError> {
        if engine.status == StatusCode::NOT_FOUND {
            // The engine does not know the ids of cluster networks.
            return Ok((None, self.find_backing_network(name, lookup).await?));
        }
        let inspected: Option<Value> = if engine.status.is_success() { serde_json::from_slice(&engine.body).ok() } else { None };
        Ok(if inspected.as_ref().is_some_and(is_backing_network) { (None, inspected) } else { (inspected, None) })
    }

    /// `id` is a prefix of the cluster network's id.
    async fn find_backing_network(&self, id: &str, lookup: &Target) -> Result<Option<Value>, ApiError> {
        let listed = self.fetch_from_engine(Method::GET, &lookup.at("/networks"), Bytes::new()).await?;
        let list = if listed.status.is_success() { read_list(&listed.body)? } else { Vec::new() };
        let found = list.iter().find(|network| cluster_network_id(network).is_some_and(|whole| whole.starts_with(id)));
        let Some(found) = found.and_then(|network| network["Id"].as_str()) else { return Ok(None) };
        // The list omits the attached containers.
        let inspected =
            self.fetch_from_engine(Method::GET, &lookup.at(format!("/networks/{found}")).with_query(&lookup.query), Bytes::new()).await?;
        Ok(if inspected.status.is_success() { serde_json::from_slice(&inspected.body).ok() } else { None })
    }

    /// `POST /networks/create`. The driver or the scope selects the backend. A name must be unique across both, as in Docker.
    pub(super) async fn create_network(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, ApiError> {
        let (head, body) = request.into_parts();
        let bytes = body::read(body).await?;
        let spec: Map<String, Value> = serde_json::from_slice(&bytes).unwrap_or_default();
        let is = |key: &str, word: &str| spec.get(key).and_then(Value::as_str) == Some(word);
        // The backends reject predefined names with their own message.
        let name = spec.get("Name").and_then(Value::as_str).filter(|name| !name.is_empty() && !ENGINE_NETWORKS.contains(name));
        let taken = |name: &str| ApiError::new(StatusCode::CONFLICT, format!("network with name {name} already exists"));
        if !is("Driver", "overlay") && !is("Scope", "swarm") {
            return match name {
                Some(name) if self.is_name_in_cluster(name, target).await => Err(taken(name)),
                _ => Ok(relay(self.fetch_from_engine(head.method, target, bytes).await?)),
            };
        }
        let view = self.membership.view();
        let refused = || ApiError { status: StatusCode::FORBIDDEN, ..status::no_manager(&self.membership.view()) };
        if matches!(view.manager, ManagerView::None | ManagerView::Locked) {
            return Err(refused());
        }
        if let Some(name) = name
            && self.is_name_in_engine(name).await
        {
            return Err(taken(name));
        }
        let response = self.fetch_from_manager(head.method, target, bytes).await.ok_or_else(refused)?;
        Ok(relay(response))
    }

    /// Returns false if the cluster is unavailable, so that local networks can still be created.
    async fn is_name_in_cluster(&self, name: &str, target: &Target) -> bool {
        let response = self.query_cluster_if_leader(Method::GET, &target.at(format!("/networks/{name}"))).await;
        let found = response.filter(|response| response.status.is_success());
        found.and_then(|response| serde_json::from_slice::<Value>(&response.body).ok()).is_some_and(|network| network["Name"] == name)
    }

    /// Ignores backing networks. Returns false if the engine is down, so that cluster networks can still be created.
    async fn is_name_in_engine(&self, name: &str) -> bool {
        let all = Target { version: None, path: "/networks".to_owned(), query: String::new() };
        let listed = self.fetch_from_engine(Method::GET, &all, Bytes::new()).await;
        let list = listed.ok().and_then(|response| read_list(&response.body).ok()).unwrap_or_default();
        list.iter().any(|network| network["Name"] == name && !is_backing_network(network))
    }

    pub(super) async fn fetch_from_engine(&self, method: Method, target: &Target, bytes: Bytes) -> Result<BufferedResponse, ApiError> {
        let endpoint = self.engine.endpoint();
        let mut request = Request::builder()
            .method(method)
            .header(header::HOST, "docker")
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(bytes))
            .expect("the parts are valid");
        self.engine_uri(target).await?.apply(&mut request);
        let call = async { backend::collect(endpoint, backend::send(endpoint, request).await?, RESPONSE_BYTES_MAX).await };
        let response = call.await.map_err(|error| self.engine_failure(&error))?;
        self.engine.detect_replacement(&response.headers);
        Ok(response)
    }

    /// Returns `None` if this host has no manager or the manager does not respond.
    async fn query_cluster(&self, method: Method, target: &Target) -> Option<BufferedResponse> {
        if matches!(self.membership.view().manager, ManagerView::None | ManagerView::Locked) {
            return None;
        }
        self.fetch_from_manager(method, target, Bytes::new()).await
    }

    /// Also returns `None` if there is no leader, so that the caller can fall back on the engine. Waits for a leader that is only slow.
    pub(super) async fn query_cluster_if_leader(&self, method: Method, target: &Target) -> Option<BufferedResponse> {
        let mut call = pin!(self.query_cluster(method, target));
        // Only the first call after the loss of the leader waits.
        let mut pause = if self.is_leaderless.load(Ordering::Relaxed) { Duration::ZERO } else { LEADER_WAIT };
        loop {
            if let Ok(response) = timeout(pause, &mut call).await {
                self.is_leaderless.store(false, Ordering::Relaxed);
                return response;
            }
            let is_leaderless = self.membership.manager_status().await.is_some_and(|status| !status.has_leader);
            self.is_leaderless.store(is_leaderless, Ordering::Relaxed);
            if is_leaderless {
                tracing::debug!(path = target.path, "the cluster has no leader; using only the engine's networks");
                return None;
            }
            pause = LEADER_WAIT;
        }
    }

    async fn fetch_from_manager(&self, method: Method, target: &Target, bytes: Bytes) -> Option<BufferedResponse> {
        let version = target.version.unwrap_or(NEWEST).to_string();
        let mut request = Request::builder()
            .method(method)
            .header(header::HOST, "localhost")
            .header(header::CONTENT_TYPE, "application/json")
            .header(headers::API_VERSION, HeaderValue::try_from(version).expect("digits and a dot are a header value"))
            .body(Full::new(bytes))
            .expect("the parts are valid");
        target.manager_uri().ok()?.apply(&mut request);
        let endpoint = self.manager.endpoint();
        let call = async { backend::collect(endpoint, backend::send(endpoint, request).await?, RESPONSE_BYTES_MAX).await };
        match call.await {
            Ok(response) => Some(response),
            Err(error) => {
                tracing::warn!(error = %chain(&error), "could not query the manager's networks");
                None
            }
        }
    }
}

/// Applies Docker's precedence: full id, full name, id prefix.
fn owner(input: &str, engine: Option<NetworkRef<'_>>, cluster: Option<NetworkRef<'_>>) -> NetworkOwner {
    let (Some(engine), Some(cluster)) = (engine, cluster) else {
        return if cluster.is_some() { NetworkOwner::Cluster } else { NetworkOwner::Engine };
    };
    let ambiguous = |by: &str| NetworkOwner::Ambiguous(format!("2 matches found based on {by}: network {input} is ambiguous"));
    match () {
        () if engine.id == input => NetworkOwner::Engine,
        () if cluster.id == input => NetworkOwner::Cluster,
        () if engine.name == input && cluster.name == input => ambiguous("name"),
        () if engine.name == input => NetworkOwner::Engine,
        () if cluster.name == input => NetworkOwner::Cluster,
        () => ambiguous("ID prefix"),
    }
}

/// Includes the backing networks of other agents on the same engine.
pub(super) fn is_backing_network(network: &Value) -> bool {
    cluster_network_id(network).is_some()
}

fn cluster_network_id(network: &Value) -> Option<&str> {
    network["Options"][OPTION_NETWORK].as_str()
}

/// Adds this host's containers, which only the engine knows, to the manager's response.
fn with_containers(response: BufferedResponse, network: &Value, backing: Option<&Value>) -> Response<Body> {
    let containers = backing.map(|backing| &backing["Containers"]);
    match containers.filter(|containers| containers.as_object().is_some_and(|containers| !containers.is_empty())) {
        Some(containers) => {
            let mut network = network.clone();
            network["Containers"] = containers.clone();
            reply::json(StatusCode::OK, &network)
        }
        None => relay(response),
    }
}

/// Presents a backing network as its cluster network.
fn as_cluster_network(mut network: Value) -> Value {
    let id = network["Options"][OPTION_NETWORK].clone();
    network["Id"] = id;
    network["Driver"] = "overlay".into();
    network["Scope"] = "swarm".into();
    if let Some(options) = network["Options"].as_object_mut() {
        options.remove(OPTION_NETWORK);
    }
    if let Some(labels) = network["Labels"].as_object_mut() {
        labels.remove(BACKING_NETWORK_LABEL);
    }
    network
}

fn not_for_services(name: &str) -> ApiError {
    let text = format!(
        "The network {name} cannot be used with services. Only networks scoped to the swarm can be used, such as those created with \
         the overlay driver."
    );
    ApiError::new(StatusCode::FORBIDDEN, text)
}

pub(super) fn is_predefined(network: &Value) -> bool {
    network["Name"].as_str().is_some_and(|name| ENGINE_NETWORKS.contains(&name))
}

/// Uses the name as the id, because a predefined network has a different id on each engine.
fn as_predefined(mut network: Value) -> Value {
    network["Id"] = network["Name"].clone();
    network["Scope"] = "swarm".into();
    network
}

pub(super) fn read_list(body: &Bytes) -> Result<Vec<Value>, ApiError> {
    let unreadable = |error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("a list of networks cannot be read: {error}"));
    let list: Option<Vec<Value>> = serde_json::from_slice(body).map_err(unreadable)?;
    Ok(list.unwrap_or_default())
}

pub(super) fn relay(response: BufferedResponse) -> Response<Body> {
    let mut relayed = Response::new(reply::full(response.body));
    *relayed.status_mut() = response.status;
    if let Some(kind) = response.headers.get(header::CONTENT_TYPE) {
        relayed.headers_mut().insert(header::CONTENT_TYPE, kind.clone());
    }
    relayed
}

/// A lookup must find backing networks in any scope.
fn without_scope(query: &str) -> String {
    let kept: Vec<_> = query.trim_start_matches('?').split('&').filter(|pair| !pair.is_empty() && !pair.starts_with("scope=")).collect();
    if kept.is_empty() { String::new() } else { format!("?{}", kept.join("&")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn full_ids_and_names_take_precedence_over_prefixes() {
        let found = |id, name| Some(NetworkRef { id, name });
        let (engine, cluster) = (found("abc1", "front"), found("abd2", "back"));
        assert_eq!(owner("abc1", engine, cluster), NetworkOwner::Engine);
        assert_eq!(owner("abd2", engine, cluster), NetworkOwner::Cluster);
        assert_eq!(owner("back", engine, cluster), NetworkOwner::Cluster);
        let both = owner("ab", engine, cluster);
        assert_eq!(both, NetworkOwner::Ambiguous("2 matches found based on ID prefix: network ab is ambiguous".into()));
        assert!(matches!(owner("x", found("1", "x"), found("2", "x")), NetworkOwner::Ambiguous(_)));
        assert_eq!(
            (owner("x", None, cluster), owner("x", engine, None), owner("x", None, None)),
            (NetworkOwner::Cluster, NetworkOwner::Engine, NetworkOwner::Engine)
        );
    }

    #[test]
    fn a_backing_network_is_shown_as_its_cluster_network() {
        let inspected = as_cluster_network(json!({
            "Id": "e", "Name": "net", "Driver": "sw012345", "Scope": "local",
            "Options": {"swarm.network": "c"}, "Labels": {"com.docker.swarm.network": "c"},
        }));
        assert_eq!(inspected, json!({"Id": "c", "Name": "net", "Driver": "overlay", "Scope": "swarm", "Options": {}, "Labels": {}}));
    }

    #[test]
    fn lookups_drop_the_scope_parameter() {
        assert_eq!(without_scope("?scope=local&verbose=1"), "?verbose=1");
    }
}
