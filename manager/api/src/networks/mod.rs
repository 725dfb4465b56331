//! Handles the endpoints for cluster networks. The agent's gateway handles host-local networks.

pub(crate) mod diagnose;

use crate::Context;
use http::StatusCode;
use serde::Serialize;
use std::{net::IpAddr, sync::Arc};
use swarm_access::{Denial, View};
use swarm_admission::{
    ApiError,
    commit::{WritePlan, check_ownership, commit, linearizable_state, require_cluster},
    ineffective,
    networks::CreateNetwork,
    pipeline::admit,
    request::ApiRequest,
    resolve::{self, ResolveError},
    services::required_networks,
    status::{ApiResult, empty, json},
};
use swarm_engine_api::{FilterError, Filters};
use swarm_planner::allocator::{FreeAddresses, remove_network};
use swarm_state::{Change, Key, Network, Object, State};
use swarm_types::{
    EndpointMode, NetworkCreated, ServiceId, Timestamp,
    network_inspection::{AddressUsage, NetworkInspection},
};

const FILTERS: &[&str] = &["dangling", "driver", "id", "label", "name", "scope", "type"];
const PRUNE_FILTERS: &[&str] = &["label", "label!", "until"];

/// The API warns when less than one in this many addresses is free.
const LOW_ADDRESS_DIVISOR: u128 = 10;

pub(crate) fn list(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let state = &view.state;
    require_cluster(state)?;

    let filters = Filters::parse(request.query.get("filters"), FILTERS)?;
    limit_patterns(view, &filters)?;
    let dangling = parse_dangling(&filters)?;
    let custom = includes_custom_type(&filters)?;

    let is_match = |network: &Network| {
        custom
            && view.shows_network(network)
            && filters.matches_exactly("driver", &network.spec.driver_configuration.name)
            && filters.matches_exactly("scope", &network.spec.scope)
            && filters.matches_regex("id", network.id.as_str())
            && filters.matches_regex("name", &network.spec.name)
            && filters.matches_labels("label", &network.spec.labels)
            && dangling.is_none_or(|expected| expected == is_dangling(state, network))
    };

    let networks: Vec<swarm_types::Network> =
        state.live_networks().filter(|n| is_match(n)).map(|n| n.to_api()).collect();
    json(StatusCode::OK, &networks)
}

/// The time of a match grows with the size of the expression, and a counted repetition multiplies
/// that size.
fn limit_patterns(view: &View, filters: &Filters) -> Result<(), Denial> {
    const BYTES_MAX: usize = 1024;

    let patterns = ["id", "name"].map(|key| filters.words(key).concat()).concat();
    let is_cheap = patterns.len() <= BYTES_MAX && !patterns.contains('{');
    if view.principal.is_cluster_admin() || is_cheap {
        return Ok(());
    }

    Err(Denial(format!(
        "the filters id and name of {} may have {BYTES_MAX} bytes, and no counted repetition",
        view.principal
    )))
}

pub(crate) fn inspect(_: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    require_cluster(&view.state)?;
    // `verbose` is only validated, because only the nodes have the details.
    request.query.strict_flag("verbose")?;
    if !["", swarm_types::SCOPE_SWARM].contains(&request.query.get("scope")) {
        return Err(
            ResolveError::NotFound { kind: "network", input: request.target.clone() }.into()
        );
    }

    let network = resolve_network(view, &request.target)?;
    let shows_usage = request.version >= AddressUsage::SINCE && view.covers(&network.spec.labels);
    let status = if shows_usage {
        let held: Vec<_> =
            view.state.addresses_of(network.id).map(|(address, _)| address).collect();
        Some(AddressUsage::count(&network.subnets, &held))
    } else {
        None
    };

    json(
        StatusCode::OK,
        &NetworkInspection { network: network.to_api(), status, ..NetworkInspection::default() },
    )
}

pub(crate) async fn create(context: &Context, request: &ApiRequest) -> ApiResult {
    let (id, restriction) = admit::<CreateNetwork>(&context.committer, request).await?;

    let ineffective = context
        .store
        .state()
        .network(id)
        .map(|network| ineffective::network_warning(&network.spec));
    let warning = ineffective
        .into_iter()
        .filter(|text| !text.is_empty())
        .chain(restriction)
        .collect::<Vec<_>>()
        .join("; ");
    json(StatusCode::CREATED, &NetworkCreated { id: id.to_string(), warning })
}

pub(crate) async fn remove(context: &Context, request: &ApiRequest) -> ApiResult {
    commit_removal(context, request, &request.target).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

async fn commit_removal(context: &Context, request: &ApiRequest, target: &str) -> ApiResult<()> {
    let plan_write = |view: &View| {
        let state = &view.state;
        let network = resolve_network(view, target)?;
        // Only the owner learns whether the network is in use.
        check_ownership(view, &[Change::delete(&Object::Network(Arc::clone(network)))])?;

        let (guards, changes) = remove_network(state, network, crate::now())?;
        Ok(WritePlan { guards, ..WritePlan::new(changes, ()) })
    };

    commit(&context.committer, request, plan_write).await
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PruneResponse {
    networks_deleted: Vec<String>,
}

/// Removes unused networks, except the ingress network.
pub(crate) async fn prune(context: &Context, request: &ApiRequest) -> ApiResult {
    let filters = Filters::parse(request.query.get("filters"), PRUNE_FILTERS)?;
    let until = parse_until(&filters, crate::now())?;
    let state = linearizable_state(&context.store).await?;
    require_cluster(&state)?;

    let is_match = |network: &Network| {
        !network.spec.ingress
            && until.is_none_or(|until| network.created_at <= until)
            && filters.matches_labels("label", &network.spec.labels)
            && (filters.get("label!").is_none()
                || !filters.matches_labels("label!", &network.spec.labels))
    };

    let mut networks_deleted = Vec::new();
    for network in state.live_networks().filter(|n| is_match(n)) {
        match commit_removal(context, request, network.id.as_str()).await {
            Ok(()) => networks_deleted.push(network.spec.name.clone()),
            // The network is in use, or another request removed it.
            Err(ApiError::NetworkInUse(_) | ApiError::Resolve(_)) => {}
            // Conflicts on this network do not affect the next one.
            Err(ApiError::OutOfSequence) => {
                tracing::warn!(
                    network = network.spec.name,
                    "could not prune a network because of conflicting writes"
                )
            }
            // Other errors would repeat for every network. Networks that were already removed are
            // still reported.
            Err(error) if networks_deleted.is_empty() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "pruning stopped before all networks were checked");
                break;
            }
        }
    }

    json(StatusCode::OK, &PruneResponse { networks_deleted })
}

/// Parses the latest creation time: a duration before `now`, a timestamp, or Unix seconds.
fn parse_until(filters: &Filters, now: Timestamp) -> Result<Option<Timestamp>, FilterError> {
    let Some(words) = filters.get("until") else { return Ok(None) };

    if words.len() == 1
        && let Some(word) = words.first()
        && let Some(until) = parse_until_value(word, now)
    {
        return Ok(Some(until));
    }

    let value = words.iter().cloned().collect::<Vec<_>>().join(",");
    Err(FilterError::Value { key: "until", value })
}

fn parse_until_value(word: &str, now: Timestamp) -> Option<Timestamp> {
    let ago = swarm_template::duration::parse(word)
        .ok()
        .and_then(|span| now.as_nanos().checked_sub(span));
    let seconds = || word.parse().ok().and_then(|seconds: i64| seconds.checked_mul(1_000_000_000));
    ago.or_else(seconds).map(Timestamp::from_nanos).or_else(|| Timestamp::parse(word).ok())
}

/// Resolves a network, with the ambiguity message of Docker's network endpoints.
pub(crate) fn resolve_network<'a>(view: &'a View, input: &str) -> ApiResult<&'a Arc<Network>> {
    resolve::network(view, input).map_err(|error| match error {
        ResolveError::Ambiguous { input, found, .. } => ApiError::bad_request(format!(
            "{found} matches found based on ID prefix: network {input} is ambiguous"
        )),
        error @ ResolveError::NotFound { .. } => error.into(),
    })
}

fn parse_dangling(filters: &Filters) -> Result<Option<bool>, FilterError> {
    let mut expected = None;
    for word in filters.get("dangling").into_iter().flatten() {
        expected = match word.as_str() {
            "1" | "true" => Some(true),
            "0" | "false" => Some(false),
            _ => return Err(FilterError::Value { key: "dangling", value: word.clone() }),
        };
    }
    Ok(expected)
}

/// All cluster networks have the type `custom`.
fn includes_custom_type(filters: &Filters) -> Result<bool, FilterError> {
    let types = filters.get("type");
    let unknown =
        types.into_iter().flatten().find(|word| !matches!(word.as_str(), "custom" | "builtin"));
    match unknown {
        Some(word) => Err(FilterError::Value { key: "type", value: word.clone() }),
        None => Ok(filters.matches_exactly("type", "custom")),
    }
}

fn is_dangling(state: &State, network: &Network) -> bool {
    !network.spec.ingress && remove_network(state, network, network.created_at).is_ok()
}

/// Returns a warning for each network that is low on addresses once the service runs all its tasks.
pub(crate) fn address_shortage_warnings(state: &State, id: ServiceId) -> Vec<String> {
    let Some(service) = state.service(id) else { return Vec::new() };
    let spec = &service.current.spec;
    let tasks = match (&spec.mode.replicated, &spec.mode.replicated_job) {
        (Some(replicated), _) => u128::from(replicated.replicas.unwrap_or(1)),
        (None, Some(job)) => {
            let (concurrent, total) = swarm_specs::service_status::job_size(job);
            u128::from(concurrent.min(total))
        }
        (None, None) => state.node_count() as u128,
    };
    let has_vip =
        spec.endpoint_spec.as_ref().and_then(|e| e.mode).unwrap_or_default() == EndpointMode::Vip;

    let shortage_warning = |network: &Arc<Network>| {
        let FreeAddresses { all, free } = FreeAddresses::of(state, network);

        // Iterate over this service's tasks only: the network may have thousands of others.
        let of_tasks = state
            .tasks_of_service(id)
            .flat_map(|task| task.attachments.iter().map(|a| (a, Key::Task(task.id))));
        let of_tasks = of_tasks
            .filter(|(a, _)| a.network == network.id)
            .flat_map(|(a, holder)| a.addresses.iter().map(move |n| (n.addr(), holder)));
        let own = service
            .virtual_addresses()
            .filter(|(on, _)| *on == network.id)
            .map(|(_, address)| (address, Key::Service(id)));
        let is_held = |(address, holder): &(IpAddr, Key)| {
            address.is_ipv4() && state.address_holder(network.id, *address) == Some(*holder)
        };
        let held = own.chain(of_tasks).filter(is_held).count() as u128;

        let more = (tasks + u128::from(has_vip)).saturating_sub(held);
        let name = &network.spec.name;
        if more > free {
            Some(format!(
                "network {name}: {free} of {all} addresses free, but service {} needs {more} more",
                spec.name
            ))
        } else if (free - more) * LOW_ADDRESS_DIVISOR < all {
            Some(format!(
                "network {name} runs short: {} of {all} addresses free with service {}",
                free - more,
                spec.name
            ))
        } else {
            None
        }
    };

    required_networks(state, spec)
        .unwrap_or_default()
        .into_iter()
        .filter(|network| !network.spec.is_node_local())
        .filter_map(shortage_warning)
        .collect()
}
