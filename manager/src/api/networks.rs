//! Handles the endpoints for cluster networks. The agent's gateway handles host-local networks.

use super::{
    ApiError, Context,
    commit::{Decision, commit},
    filters::{FilterError, Filters},
    later,
    request::Call,
    resolve::{self, ResolveError},
    status::{empty, json},
    swarm,
};
use axum::body::Body;
use http::{Response, StatusCode};
use serde::Serialize;
use std::{net::IpAddr, sync::Arc};
use swarm_planner::{FreeAddresses, new_network, remove_network};
use swarm_state::{Key, Network, State};
use swarm_types::{
    Actor, ENGINE_NETWORKS, EndpointMode, NetworkAttachmentConfig, NetworkCreate, NetworkCreated, NetworkId, ServiceId, ServiceSpec,
    Timestamp, validate::check_network,
};

const FILTERS: &[&str] = &["dangling", "driver", "id", "label", "name", "scope", "type"];
const PRUNE_FILTERS: &[&str] = &["label", "label!", "until"];

/// The API warns when less than one in this many addresses is free.
const SHORT_OF: u128 = 10;

pub(super) fn list(state: &State, call: &Call) -> Result<Response<Body>, ApiError> {
    swarm::required(state)?;
    let filters = Filters::parse(call.query.get("filters"), FILTERS)?;
    let dangling = dangling(&filters)?;
    let custom = is_custom_wanted(&filters)?;
    let fits = |network: &Network| {
        custom
            && filters.is("driver", &network.spec.driver_configuration.name)
            && filters.is("scope", &network.spec.scope)
            && filters.matches("id", network.id.as_str())
            && filters.matches("name", &network.spec.name)
            && filters.labelled("label", &network.spec.labels)
            && dangling.is_none_or(|wanted| wanted == is_dangling(state, network))
    };
    let networks: Vec<swarm_types::Network> = state.live_networks().filter(|n| fits(n)).map(|n| n.to_api()).collect();
    json(StatusCode::OK, &networks)
}

pub(super) fn inspect(state: &State, call: &Call, input: &str) -> Result<Response<Body>, ApiError> {
    swarm::required(state)?;
    // `verbose` is only validated, because only the nodes have the details.
    call.query.flag_of_read("verbose")?;
    json(StatusCode::OK, &named(state, input)?.to_api())
}

pub(super) async fn create(context: &Context, call: &Call) -> Result<Response<Body>, ApiError> {
    let request: NetworkCreate = call.json()?;
    later::refuse_network(&request)?;
    let checked = check_network(request)?;
    let _alone = context.networks.lock().await;
    let decide = |state: &State| {
        swarm::required(state)?;
        let (id, guards, changes) = new_network(state, &checked, Context::now(), &mut rand::random::<[u8; 16]>)?;
        Ok(Decision { by: Actor::Operator, guards, changes, answer: id })
    };
    let id = commit(&context.store, decide).await?;
    json(StatusCode::CREATED, &NetworkCreated { id: id.to_string(), warning: String::new() })
}

pub(super) async fn remove(context: &Context, input: &str) -> Result<Response<Body>, ApiError> {
    let decide = |state: &State| {
        swarm::required(state)?;
        let (guards, changes) = remove_network(state, named(state, input)?, Context::now())?;
        Ok(Decision { by: Actor::Operator, guards, changes, answer: () })
    };
    commit(&context.store, decide).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Pruned {
    networks_deleted: Vec<String>,
}

/// Removes unused networks, except the ingress network.
pub(super) async fn prune(context: &Context, call: &Call) -> Result<Response<Body>, ApiError> {
    let filters = Filters::parse(call.query.get("filters"), PRUNE_FILTERS)?;
    let until = until(&filters, Context::now())?;
    let state = super::commit::newest(&context.store).await?;
    swarm::required(&state)?;
    let fits = |network: &Network| {
        !network.spec.ingress
            && until.is_none_or(|until| network.created_at <= until)
            && filters.labelled("label", &network.spec.labels)
            && (filters.get("label!").is_none() || !filters.labelled("label!", &network.spec.labels))
    };
    let mut networks_deleted = Vec::new();
    for network in state.live_networks().filter(|n| fits(n)) {
        match remove(context, network.id.as_str()).await {
            Ok(_) => networks_deleted.push(network.spec.name.clone()),
            // The network is in use, or another request removed it.
            Err(ApiError::NetworkInUse(_) | ApiError::Resolve(_)) => {}
            // Conflicts on this network do not affect the next one.
            Err(ApiError::OutOfSequence) => tracing::warn!(network = network.spec.name, "others write too much to prune a network"),
            // Other errors would repeat for every network. Networks that were already removed are still reported.
            Err(error) if networks_deleted.is_empty() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "pruning ended before all networks were looked at");
                break;
            }
        }
    }
    json(StatusCode::OK, &Pruned { networks_deleted })
}

/// Parses the latest creation time: a duration before `now`, a timestamp, or Unix seconds.
fn until(filters: &Filters, now: Timestamp) -> Result<Option<Timestamp>, FilterError> {
    let Some(words) = filters.get("until") else { return Ok(None) };
    let word = words.first().filter(|_| words.len() == 1);
    let read = word.and_then(|word| {
        let ago = swarm_template::duration::parse(word).ok().and_then(|span| now.as_nanos().checked_sub(span));
        let seconds = || word.parse().ok().and_then(|seconds: i64| seconds.checked_mul(1_000_000_000));
        ago.or_else(seconds).map(Timestamp::from_nanos).or_else(|| Timestamp::parse(word).ok())
    });
    let words = || words.iter().cloned().collect::<Vec<_>>().join(",");
    read.map(Some).ok_or_else(|| FilterError::Word { key: "until", word: words() })
}

/// Resolves a network, with the ambiguity message of Docker's network endpoints.
pub(super) fn named<'a>(state: &'a State, input: &str) -> Result<&'a Arc<Network>, ApiError> {
    resolve::network(state, input).map_err(|error| match error {
        ResolveError::Ambiguous { input, found, .. } => ApiError::AmbiguousNetwork { input, found },
        error @ ResolveError::NotFound { .. } => error.into(),
    })
}

fn dangling(filters: &Filters) -> Result<Option<bool>, FilterError> {
    let mut wanted = None;
    for word in filters.get("dangling").into_iter().flatten() {
        wanted = match word.as_str() {
            "1" | "true" => Some(true),
            "0" | "false" => Some(false),
            _ => return Err(FilterError::Word { key: "dangling", word: word.clone() }),
        };
    }
    Ok(wanted)
}

/// All cluster networks have the type `custom`.
fn is_custom_wanted(filters: &Filters) -> Result<bool, FilterError> {
    let types = filters.get("type");
    let unknown = types.into_iter().flatten().find(|word| !matches!(word.as_str(), "custom" | "builtin"));
    match unknown {
        Some(word) => Err(FilterError::Word { key: "type", word: word.clone() }),
        None => Ok(filters.is("type", "custom")),
    }
}

fn is_dangling(state: &State, network: &Network) -> bool {
    !network.spec.ingress && remove_network(state, network, network.created_at).is_ok()
}

/// Replaces network names with ids. The engine's predefined networks keep their names.
pub(super) fn with_ids(state: &State, mut spec: ServiceSpec) -> Result<ServiceSpec, ApiError> {
    for config in spec.task_template.networks.iter_mut().filter(|c| !is_predefined(c)) {
        let network = resolve::network(state, &config.target)?;
        if network.spec.ingress {
            return Err(ApiError::ExplicitIngress(network.spec.name.clone()));
        }
        config.target = network.id.to_string();
    }
    Ok(spec)
}

/// Returns the cluster networks that a resolved spec needs, including the ingress network.
pub(super) fn needed<'a>(state: &'a State, spec: &ServiceSpec) -> Result<Vec<&'a Arc<Network>>, ApiError> {
    let ids = spec.task_template.networks.iter().filter_map(|n| NetworkId::parse(&n.target).ok());
    let mut needed: Vec<&Arc<Network>> = ids.filter_map(|id| state.live_network(id)).collect();
    if spec.endpoint_spec.as_ref().is_some_and(|e| e.ports.iter().any(|p| p.publish_mode == swarm_types::PublishMode::Ingress)) {
        needed.push(state.ingress().ok_or(ApiError::NoIngress)?);
    }
    Ok(needed)
}

/// Returns a warning for each network that is low on addresses once the service runs all its tasks.
pub(super) fn shortages(state: &State, id: ServiceId) -> Vec<String> {
    let Some(service) = state.service(id) else { return Vec::new() };
    let spec = &service.current.spec;
    let tasks = match (&spec.mode.replicated, &spec.mode.replicated_job) {
        (Some(replicated), _) => u128::from(replicated.replicas.unwrap_or(1)),
        (None, Some(job)) => {
            let (at_once, in_all) = swarm_planner::job_size(job);
            u128::from(at_once.min(in_all))
        }
        (None, None) => state.node_count() as u128,
    };
    let has_vip = spec.endpoint_spec.as_ref().and_then(|e| e.mode).unwrap_or_default() == EndpointMode::Vip;
    let short = |network: &Arc<Network>| {
        let FreeAddresses { all, free } = FreeAddresses::of(state, network);
        // Iterate over this service's tasks only: the network may have thousands of others.
        let of_tasks = state.tasks_of_service(id).flat_map(|task| task.attachments.iter().map(|a| (a, Key::Task(task.id))));
        let of_tasks =
            of_tasks.filter(|(a, _)| a.network == network.id).flat_map(|(a, holder)| a.addresses.iter().map(move |n| (n.addr(), holder)));
        let own = service.virtual_addresses().filter(|(on, _)| *on == network.id).map(|(_, address)| (address, Key::Service(id)));
        let is_held = |(address, holder): &(IpAddr, Key)| address.is_ipv4() && state.address_holder(network.id, *address) == Some(*holder);
        let held = own.chain(of_tasks).filter(is_held).count() as u128;
        let more = (tasks + u128::from(has_vip)).saturating_sub(held);
        let name = &network.spec.name;
        if more > free {
            Some(format!("network {name}: {free} of {all} addresses free, but service {} needs {more} more", spec.name))
        } else if (free - more) * SHORT_OF < all {
            Some(format!("network {name} runs short: {} of {all} addresses free with service {}", free - more, spec.name))
        } else {
            None
        }
    };
    needed(state, spec).unwrap_or_default().into_iter().filter_map(short).collect()
}

fn is_predefined(config: &NetworkAttachmentConfig) -> bool {
    ENGINE_NETWORKS.contains(&config.target.as_str())
}
