//! Pages the objects that have no tasks: networks, secrets, configs, routes, users and audit
//! records.

use crate::{Kind, NaturalOrder, Page, Parameters, SummaryError};
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc};
use swarm_access::{View, payload_usage, resolve::ResolveError};
use swarm_state::{Network, Service};
use swarm_types::{
    Labels, OPTION_ENCRYPTED, PayloadObject, ProxySpec, Timestamp,
    access::{AuditRecord, GrantKind, Right, User, Verdict, stack_of},
    deploy::PayloadUsage,
    routes::{RouteList, RouteStatus},
};

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ObjectRow {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    stack: String,
    created_at: Timestamp,
    used_by: Page<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    versions: Option<PayloadUsage>,
    #[serde(flatten)]
    network: Option<NetworkFields>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct NetworkFields {
    driver: String,
    subnets: Vec<String>,
    flags: Vec<&'static str>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RoutePage {
    #[serde(flatten)]
    page: Page<RouteRow>,
    enabled: bool,
    #[serde(rename = "CACert")]
    ca_cert: String,
    #[serde(rename = "DNSZones")]
    dns_zones: Vec<swarm_types::DnsZoneStatus>,
}

#[derive(Serialize, schemars::JsonSchema)]
struct RouteRow {
    #[serde(flatten)]
    status: RouteStatus,
    #[serde(rename = "URL")]
    url: String,
}

/// A network, a secret or a config.
pub(crate) struct StackObject<'a> {
    pub(crate) id: &'a str,
    pub(crate) name: &'a str,
    labels: &'a Labels,
    created_at: Timestamp,
    network: Option<&'a Network>,
}

/// Lists the networks, the secrets or the configs.
pub fn objects(
    view: &View,
    parameters: &Parameters,
    kind: Kind,
) -> Result<Page<ObjectRow>, SummaryError> {
    let key = parameters.sort_key(&["name", "created"])?;
    let mut objects = visible_objects(view, kind);
    objects.retain(|object| {
        parameters.matches_stack(stack_of(object.labels))
            && parameters.matches(object.name, object.id)
    });
    let page = parameters.sorted_page(objects, |object| {
        ((key == "created").then_some(object.created_at), NaturalOrder(object.name))
    });

    let mut users: BTreeMap<_, _> =
        page.rows.iter().map(|object| (object.id, Vec::new())).collect();
    for service in view.services() {
        for (id, _) in dependencies(view, service, kind) {
            users.entry(id).and_modify(|names| names.push(service.current.spec.name.as_str()));
        }
    }

    let usage = match kind {
        Kind::Secret => payload_usage(view, GrantKind::Secret),
        Kind::Config => payload_usage(view, GrantKind::Config),
        _ => Vec::new(),
    };
    let versions_of = |id| {
        usage
            .iter()
            .find(|usage| usage.id == id)
            .cloned()
            .unwrap_or(PayloadUsage { current: 1, ..PayloadUsage::default() })
    };

    Ok(page.map(|object| ObjectRow {
        id: object.id.to_owned(),
        name: object.name.to_owned(),
        // The stack of a granted object is not visible.
        stack: match stack_of(object.labels) {
            Some(stack) if view.covers(object.labels) => stack.to_owned(),
            _ => String::new(),
        },
        created_at: object.created_at,
        used_by: Page::used_by(users.remove(object.id).unwrap_or_default()),
        versions: if object.network.is_none() { Some(versions_of(object.id)) } else { None },
        network: object.network.map(describe_network),
    }))
}

pub(crate) fn visible_objects(view: &View, kind: Kind) -> Vec<StackObject<'_>> {
    fn payload<'a, Id>(
        view: &View,
        grant: GrantKind,
        id: &'a str,
        object: &'a PayloadObject<Id>,
    ) -> Option<StackObject<'a>> {
        let PayloadObject { spec, created_at, .. } = object;
        view.shows_payload(grant, spec).then_some(StackObject {
            id,
            name: &spec.name,
            labels: &spec.labels,
            created_at: *created_at,
            network: None,
        })
    }

    fn network(network: &Arc<Network>) -> StackObject<'_> {
        let Network { id, spec, created_at, .. } = &**network;
        StackObject {
            id: id.as_str(),
            name: &spec.name,
            labels: &spec.labels,
            created_at: *created_at,
            network: Some(network),
        }
    }

    match kind {
        Kind::Network => view
            .state
            .live_networks()
            .filter(|network| view.shows_network(network))
            .map(network)
            .collect(),
        Kind::Secret => view
            .state
            .secrets()
            .filter_map(|secret| payload(view, GrantKind::Secret, secret.id.as_str(), secret))
            .collect(),
        Kind::Config => view
            .state
            .configs()
            .filter_map(|config| payload(view, GrantKind::Config, config.id.as_str(), config))
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns the id of the object with this id or name.
pub(crate) fn find_object<'a>(
    view: &'a View,
    kind: Kind,
    noun: &'static str,
    input: &str,
) -> Result<&'a str, ResolveError> {
    let objects = visible_objects(view, kind);
    let object = objects
        .iter()
        .find(|object| object.id == input)
        .or_else(|| objects.iter().find(|object| object.name == input));

    object
        .map(|object| object.id)
        .ok_or_else(|| ResolveError::NotFound { kind: noun, input: input.to_owned() })
}

/// Returns the id and the name of each object of this kind that the service uses.
pub(crate) fn dependencies<'a>(
    view: &'a View,
    service: &'a Service,
    kind: Kind,
) -> Vec<(&'a str, &'a str)> {
    let template = &service.current.spec.task_template;
    let container = template.container_spec.iter();
    let mut used: Vec<(&str, &str)> = match kind {
        Kind::Network => {
            // Only a VIP tells that the service uses the ingress network.
            let ids = template
                .networks
                .iter()
                .map(|network| &network.target)
                .chain(service.endpoint.virtual_ips.iter().map(|vip| &vip.network_id));
            let networks = ids
                .filter_map(|id| view.state.live_network(id.parse().ok()?))
                .filter(|network| view.shows_network(network));
            networks.map(|network| (network.id.as_str(), &*network.spec.name)).collect()
        }
        Kind::Secret => container
            .flat_map(|container| &container.secrets)
            .map(|used| (&*used.secret_id, &*used.secret_name))
            .collect(),
        Kind::Config => container
            .flat_map(|container| &container.configs)
            .map(|used| (&*used.config_id, &*used.config_name))
            .collect(),
        _ => Vec::new(),
    };

    used.sort_by_key(|&(_, name)| NaturalOrder(name));
    used.dedup();
    used
}

fn describe_network(network: &Network) -> NetworkFields {
    let api = network.to_api();
    let is_encrypted = api.options.contains_key(OPTION_ENCRYPTED);
    let flags = [
        ("ingress", api.ingress),
        ("encrypted", is_encrypted),
        ("internal", api.internal),
        ("attachable", api.attachable),
    ];

    NetworkFields {
        driver: api.driver,
        subnets: api.ipam.config.into_iter().map(|config| config.subnet).collect(),
        flags: flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect(),
    }
}

/// `list` has only the routes of the view.
pub fn routes(
    view: &View,
    parameters: &Parameters,
    list: &RouteList,
) -> Result<RoutePage, SummaryError> {
    let key = parameters.sort_key(&["name", "service", "expiry"])?;
    let service = parameters.service(view)?;

    let matching = list.routes.iter().filter(|route| {
        route_matches(view, parameters, service, route)
            && [&route.host, &route.service, &route.name]
                .iter()
                .any(|text| parameters.matches(text, ""))
    });

    let page = parameters.sorted_page(matching.enumerate(), |&(position, route)| {
        let expiry = route
            .certificates
            .iter()
            .map(|certificate| certificate.expires_at.as_nanos())
            .min()
            .unwrap_or(i64::MAX);
        (
            (key == "expiry").then_some(expiry),
            (key == "service").then_some(NaturalOrder(&route.service)),
            NaturalOrder(&route.host),
            position,
        )
    });

    let page = page.map(|(_, route)| RouteRow {
        status: route.clone(),
        url: view.state.proxy().and_then(|proxy| route_url(route, proxy)).unwrap_or_default(),
    });
    Ok(RoutePage {
        page,
        enabled: list.enabled,
        ca_cert: list.ca_cert.clone(),
        dns_zones: list.dns_zones.clone(),
    })
}

/// Applies the filters `service` and `stack`. The route of the web UI has no stored service.
pub(crate) fn route_matches(
    view: &View,
    parameters: &Parameters,
    service: Option<&Arc<Service>>,
    route: &RouteStatus,
) -> bool {
    let stack = view
        .state
        .service_named(&route.service)
        .and_then(|owner| stack_of(&owner.current.spec.labels));

    service.is_none_or(|service| service.current.spec.name == route.service)
        && parameters.matches_stack(stack)
}

/// A wildcard or a rule with other conditions has no URL.
fn route_url(route: &RouteStatus, proxy: &ProxySpec) -> Option<String> {
    let address = route.host.split_once("://").map_or(&*route.host, |(_, address)| address);
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let is_name = !host.is_empty()
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    if !is_name {
        return None;
    }

    let (scheme, port, default_port) = if route.certificates.is_empty() {
        ("http", proxy.http_port, 80)
    } else {
        ("https", proxy.https_port, 443)
    };
    let port = if port == default_port { String::new() } else { format!(":{port}") };
    Some(format!("{scheme}://{host}{port}/{path}"))
}

pub fn users(view: &View, parameters: &Parameters) -> Result<Page<User>, SummaryError> {
    view.principal.require(Right::Users)?;
    let key = parameters.sort_key(&["name", "role"])?;

    let users = visible_users(view).filter(|user| parameters.matches(&user.name, user.id.as_str()));
    let page = parameters.sorted_page(users, |&user| {
        ((key == "role").then_some(user.rights.role), NaturalOrder(&user.name))
    });
    Ok(page.map(User::clone))
}

pub(crate) fn visible_users(view: &View) -> impl Iterator<Item = &User> {
    let rights = &view.principal.rights;
    view.state
        .access()
        .users()
        .map(|user| &user.api)
        .filter(|user| rights.has(Right::Users) && view.principal.covers_user(user))
}

pub fn audit(view: &View, parameters: &Parameters) -> Result<Page<Arc<AuditRecord>>, SummaryError> {
    view.principal.require(Right::Audit)?;
    let only_denied = parameters.flag("denied");

    let records = view.state.access().audit_log().after(0).into_iter().rev().filter(|record| {
        view.principal.rights.covers(Some(&record.stack))
            && (!only_denied || record.verdict == Verdict::Denied)
            && [&record.object, &record.user, &record.action]
                .iter()
                .any(|text| parameters.matches(text, ""))
    });

    Ok(parameters.page(records).map(Arc::clone))
}
