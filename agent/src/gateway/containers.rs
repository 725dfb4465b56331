//! Containers that are no tasks, on cluster networks: `docker run --network`, `docker network connect` and `disconnect`.
//!
//! The engine has such a network only while somebody needs it, and gives no addresses there. So the network is made first, and what
//! the container asks for goes to our driver with it, in a form that the engine keeps for all starts of the container. Requests
//! without a cluster network go to the engine as they came.

use super::{Gateway, Target, body, networks::passed, reply::Body, route, status::Failure, target::query_pairs};
use crate::network::{Networks, OPTION_CONTAINER, OPTION_NETWORK, PlaceError, RESOLV_CONF, Resolving, Wish, option_of};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::{Map, Value, json};
use std::{collections::BTreeSet, net::IpAddr};
use swarm_protocol::NodeNetwork;
use swarm_types::{ContainerSpec, DnsConfig};

/// Words that are no networks but ways of having one; what follows `container:` is another container.
const MODES: [&str; 5] = ["", "default", "bridge", "host", "none"];
/// Parts of the names of containers that were given none: the engine would choose one too late for the network to know it.
const MOODS: [&str; 16] = [
    "agile", "brisk", "calm", "clever", "daring", "eager", "gentle", "happy", "keen", "lively", "merry", "patient", "quiet", "steady",
    "sunny", "witty",
];
const BIRDS: [&str; 16] = [
    "crane", "dipper", "eider", "falcon", "finch", "gannet", "heron", "kestrel", "lapwing", "martin", "osprey", "plover", "robin",
    "siskin", "swift", "wren",
];

impl Gateway {
    /// `POST /containers/create`
    pub(super) async fn create_container(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, Failure> {
        let Some(networks) = &self.networks else { return self.to_engine(request, target).await };
        let bytes = body::read(request.into_body()).await?;
        let Ok(mut wanted) = serde_json::from_slice::<Value>(&bytes) else {
            // The engine says what is wrong with it.
            return Ok(passed(self.ask_engine(Method::POST, target, bytes).await?));
        };
        let mut grounds = Vec::new();
        let mut found = Vec::new();
        for asked in networks_of(&wanted) {
            if let Some(network) = self.cluster_network(networks, &asked).await? {
                let ground = networks.ensure_ground(&network).await.map_err(|error| failure(&asked, &error))?;
                found.push((asked, ground.name.clone(), network));
                grounds.push(ground);
            }
        }
        let Some((first, ..)) = found.first() else { return Ok(passed(self.ask_engine(Method::POST, target, bytes).await?)) };
        let (name, query) = named(&target.query);
        let wish = Wish { container: format!("{:032x}", rand::random::<u128>()), name, servers: servers_of(&wanted), ..Wish::default() };
        // Names are answered for all networks of a container on each of them.
        let mode = text(&wanted["HostConfig"]["NetworkMode"]);
        let (asked, _, network) = found.iter().find(|(asked, ..)| *asked == mode).unwrap_or(&found[0]);
        let resolving = networks.resolving(network, &spec_of(&wanted)).await.map_err(|error| failure(asked, &error))?;
        tracing::debug!(container = wish.name, network = first, "a container is made on a cluster network");
        for (asked, name, _) in &found {
            place(&mut wanted, asked, name, &wish);
        }
        if let Some(resolving) = resolving {
            resolve(&mut wanted, resolving);
        }
        let answer = self.ask_engine(Method::POST, &target.with_query(query), wanted.to_string().into()).await?;
        drop(grounds);
        Ok(passed(answer))
    }

    /// `POST /networks/{id}/connect`
    pub(super) async fn connect_container(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, Failure> {
        let Some(networks) = &self.networks else { return self.to_engine(request, target).await };
        let bytes = body::read(request.into_body()).await?;
        let asked = route::network_of(&target.path, "connect").unwrap_or_default().to_owned();
        let wanted = serde_json::from_slice::<Value>(&bytes).unwrap_or_default();
        let container = text(&wanted["Container"]);
        let is_whole = wanted.is_object() && !container.is_empty();
        let network = if is_whole { self.cluster_network(networks, &asked).await? } else { None };
        let Some(network) = network else { return Ok(passed(self.ask_engine(Method::POST, target, bytes).await?)) };
        let looked = self.ask_engine(Method::GET, &path(format!("/containers/{container}/json")), Bytes::new()).await?;
        if !looked.status.is_success() {
            return Ok(passed(looked));
        }
        let shown: Value = serde_json::from_slice(&looked.body).unwrap_or_default();
        let wish = Wish {
            container: text(&shown["Id"]),
            name: text(&shown["Name"]).trim_start_matches('/').to_owned(),
            servers: servers_of(&shown),
            ..Wish::default()
        };
        let ground = networks.ensure_ground(&network).await.map_err(|error| failure(&asked, &error))?;
        let endpoint = with_wish(wanted["EndpointConfig"].clone(), wish);
        let body = json!({"Container": container, "EndpointConfig": endpoint});
        let on = target.at(format!("/networks/{}/connect", ground.name));
        Ok(passed(self.ask_engine(Method::POST, &on, body.to_string().into()).await?))
    }

    /// `POST /networks/{id}/disconnect`: the engine may know the network by another name or id than the cluster does.
    pub(super) async fn disconnect_container(&self, request: Request<Incoming>, target: &Target) -> Result<Response<Body>, Failure> {
        let asked = route::network_of(&target.path, "disconnect").unwrap_or_default().to_owned();
        let listed = self.ask_engine(Method::GET, &path("/networks".to_owned()), Bytes::new()).await?;
        let list: Vec<Value> = serde_json::from_slice(&listed.body).unwrap_or_default();
        let is_known =
            list.iter().any(|network| network["Id"].as_str().is_some_and(|id| id.starts_with(&asked)) || network["Name"] == *asked);
        let behind = list.iter().find(|network| network["Options"][OPTION_NETWORK].as_str().is_some_and(|id| id.starts_with(&asked)));
        match behind.filter(|_| !is_known && !asked.is_empty()) {
            Some(network) => self.to_engine(request, &target.at(format!("/networks/{}/disconnect", text(&network["Id"])))).await,
            None => self.to_engine(request, target).await,
        }
    }

    /// The cluster network that is meant, if the engine has none of its own that is.
    async fn cluster_network(&self, networks: &Networks, asked: &str) -> Result<Option<NodeNetwork>, Failure> {
        let engine = self.ask_engine(Method::GET, &path(format!("/networks/{asked}")), Bytes::new()).await?;
        let shown: Value = serde_json::from_slice(&engine.body).unwrap_or_default();
        let meant = match shown["Options"][OPTION_NETWORK].as_str() {
            Some(id) if engine.status.is_success() => id,
            None if engine.status == StatusCode::NOT_FOUND => asked,
            _ => return Ok(None),
        };
        networks.find(meant).await.map_err(|error| failure(asked, &error))
    }
}

/// In Docker's words, where it has some.
fn failure(network: &str, error: &PlaceError) -> Failure {
    let (status, message) = match error {
        PlaceError::Refused(why) => {
            (StatusCode::FORBIDDEN, format!("Could not attach to network {network}: rpc error: code = PermissionDenied desc = {why}"))
        }
        PlaceError::Ambiguous(why) => (StatusCode::BAD_REQUEST, why.clone()),
        PlaceError::Unheard { .. } => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        PlaceError::Engine(error) => {
            (StatusCode::INTERNAL_SERVER_ERROR, format!("Could not attach to network {network}: {}", crate::error_chain::chain(error)))
        }
    };
    Failure::new(status, message)
}

fn path(path: String) -> Target {
    Target { version: None, path, query: String::new() }
}

/// The networks that a new container is to be on, but for those that every engine has.
fn networks_of(wanted: &Value) -> BTreeSet<String> {
    let endpoints = wanted["NetworkingConfig"]["EndpointsConfig"].as_object();
    let named = endpoints.into_iter().flat_map(Map::keys).cloned().chain([text(&wanted["HostConfig"]["NetworkMode"])]);
    named.filter(|name| !MODES.contains(&name.as_str()) && !name.starts_with("container:")).collect()
}

/// The container's name, and the query with it.
fn named(query: &str) -> (String, String) {
    let given = query_pairs(query).into_iter().find(|(key, value)| key == "name" && !value.is_empty());
    if let Some((_, name)) = given {
        return (name.trim_start_matches('/').to_owned(), query.to_owned());
    }
    let number: u32 = rand::random();
    let (mood, bird) = (MOODS[number as usize % MOODS.len()], BIRDS[(number >> 8) as usize % BIRDS.len()]);
    let name = format!("{mood}_{bird}_{:04x}", number >> 16);
    let others = query.trim_start_matches('?').split('&').filter(|pair| !pair.is_empty() && !pair.starts_with("name="));
    let pairs: Vec<_> = others.map(str::to_owned).chain([format!("name={name}")]).collect();
    (name, format!("?{}", pairs.join("&")))
}

/// The servers of names that the user gave.
fn servers_of(container: &Value) -> Vec<IpAddr> {
    texts(&container["HostConfig"]["Dns"]).iter().filter_map(|server| server.parse().ok()).collect()
}

/// What decides how names are resolved.
fn spec_of(wanted: &Value) -> ContainerSpec {
    let host = &wanted["HostConfig"];
    let dns = DnsConfig { nameservers: texts(&host["Dns"]), search: texts(&host["DnsSearch"]), options: texts(&host["DnsOptions"]) };
    ContainerSpec { hostname: text(&wanted["Hostname"]), dns_config: Some(dns), ..ContainerSpec::default() }
}

/// Puts the container on the engine's network `name` instead of `asked`.
fn place(wanted: &mut Value, asked: &str, name: &str, wish: &Wish) {
    let endpoints = object(object(wanted, "NetworkingConfig"), "EndpointsConfig");
    let endpoint = endpoints.as_object_mut().and_then(|endpoints| endpoints.remove(asked)).unwrap_or_default();
    endpoints[name] = with_wish(endpoint, wish.clone());
    if text(&wanted["HostConfig"]["NetworkMode"]) == asked {
        wanted["HostConfig"]["NetworkMode"] = name.into();
    }
}

/// What a container asks for on a network, for our driver: the engine would look for an address in a subnet of its own, and answer
/// names by itself.
fn with_wish(endpoint: Value, wish: Wish) -> Value {
    let mut endpoint = if endpoint.is_object() { endpoint } else { json!({}) };
    let fields = endpoint.as_object_mut().expect("it is one");
    let (aliases, ipam) = (fields.remove("Aliases").unwrap_or_default(), fields.remove("IPAMConfig").unwrap_or_default());
    let given = [&ipam["IPv4Address"], &ipam["IPv6Address"]];
    let addresses = given.into_iter().filter_map(|address| address.as_str()?.parse().ok()).collect();
    let wish = Wish { aliases: texts(&aliases), addresses, ..wish };
    object(&mut endpoint, "DriverOpts")[OPTION_CONTAINER] = option_of(&wish).into();
    endpoint
}

fn resolve(wanted: &mut Value, resolving: Resolving) {
    let host = object(wanted, "HostConfig");
    let mounted = texts(&host["Binds"]).iter().any(|bind| bind.split(':').nth(1) == Some(RESOLV_CONF))
        || host["Mounts"].as_array().is_some_and(|mounts| mounts.iter().any(|mount| mount["Target"] == RESOLV_CONF));
    host["Dns"] = resolving.servers.into();
    host["DnsSearch"] = resolving.search.into();
    host["DnsOptions"] = resolving.options.into();
    if let Some(file) = resolving.file.filter(|_| !mounted) {
        let mount = json!({"Type": "bind", "Source": file, "Target": RESOLV_CONF, "ReadOnly": true});
        match host["Mounts"].as_array_mut() {
            Some(mounts) => mounts.push(mount),
            None => host["Mounts"] = json!([mount]),
        }
    }
}

/// The object under a key, made if there is none.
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

    fn wish() -> Wish {
        Wish { container: "c".into(), name: "one".into(), ..Wish::default() }
    }

    #[test]
    fn only_named_networks_are_looked_for() {
        let wanted = json!({
            "HostConfig": {"NetworkMode": "blue"},
            "NetworkingConfig": {"EndpointsConfig": {"blue": {}, "red": null, "bridge": {}}},
        });
        assert_eq!(networks_of(&wanted), BTreeSet::from(["blue".to_owned(), "red".to_owned()]));
        for mode in ["", "default", "host", "container:abc"] {
            assert!(networks_of(&json!({"HostConfig": {"NetworkMode": mode}})).is_empty(), "{mode}");
        }
        assert!(networks_of(&json!("no object")).is_empty());
    }

    #[test]
    fn what_the_engine_would_decide_goes_to_the_driver() {
        let mut wanted = json!({
            "Image": "i",
            "HostConfig": {"NetworkMode": "blue", "Memory": 9_007_199_254_740_993_i64},
            "NetworkingConfig": {"EndpointsConfig": {"blue": {
                "IPAMConfig": {"IPv4Address": "10.0.1.9"}, "Aliases": ["uno"], "MacAddress": "02:00:00:00:00:01",
            }}},
        });
        place(&mut wanted, "blue", "blue.sw1", &wish());
        let endpoint = &wanted["NetworkingConfig"]["EndpointsConfig"]["blue.sw1"];
        let option: Value = serde_json::from_str(endpoint["DriverOpts"]["swarm.container"].as_str().expect("a text")).expect("JSON");
        assert_eq!(option, json!({"container": "c", "name": "one", "aliases": ["uno"], "addresses": ["10.0.1.9"]}));
        assert_eq!(endpoint["MacAddress"], "02:00:00:00:00:01");
        assert!(endpoint["IPAMConfig"].is_null() && endpoint["Aliases"].is_null(), "{endpoint}");
        assert_eq!(wanted["HostConfig"], json!({"NetworkMode": "blue.sw1", "Memory": 9_007_199_254_740_993_i64}));
        assert!(wanted["NetworkingConfig"]["EndpointsConfig"]["blue"].is_null());
    }

    #[test]
    fn a_container_without_a_name_gets_one() {
        assert_eq!(named("?name=web&x=1"), ("web".to_owned(), "?name=web&x=1".to_owned()));
        let (name, query) = named("?platform=linux&name=");
        assert_eq!(query, format!("?platform=linux&name={name}"));
        assert!(name.split('_').count() == 3, "{name}");
    }

    #[test]
    fn a_user_s_own_resolv_conf_stays() {
        let resolving = || Resolving { servers: vec!["10.0.1.1".into()], file: Some("/f".into()), ..Resolving::default() };
        let mut wanted = json!({"HostConfig": {"Binds": ["/my:/etc/resolv.conf:ro"]}});
        resolve(&mut wanted, resolving());
        assert_eq!((&wanted["HostConfig"]["Mounts"], &wanted["HostConfig"]["Dns"]), (&Value::Null, &json!(["10.0.1.1"])));
        let mut wanted = json!({});
        resolve(&mut wanted, resolving());
        assert_eq!(wanted["HostConfig"]["Mounts"][0]["Source"], "/f");
    }
}
