//! Reads the label `swarm.route` and its options.

use super::{
    fields::{Field, Fields},
    load_balancer::{PoolOptions, default_cookie_name, parse_protocol},
    report::Report,
    router::{Router, Target, default_priority},
};
use crate::{
    normalize::comparable_path,
    route::{RouteKind, StickyCookie, UpstreamProtocol},
    route_spec::RouteSpec,
    rule::Rule,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};
use swarm_types::{Labels, PortProtocol, ROUTE_LABEL, ServiceSpec};

const DEFAULT_PORT: u16 = 80;
/// Above the priority 1 that catch-all routers usually have, and below the length of a rule with an
/// exact host.
const WILDCARD_PRIORITY: i64 = 2;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidRouteLabel {
    message: String,
}

pub(crate) struct RouteLabels<'a> {
    pub(crate) routers: Vec<Router<'a>>,
    /// Also applies to the routers in Traefik's labels, which have no such option.
    pub(crate) keeps_path: bool,
}

/// Checks the syntax of `swarm.route` and its options.
pub fn check_route_labels(labels: &Labels) -> Result<(), InvalidRouteLabel> {
    let mut report = Report::default();
    read_routers(labels, "", DEFAULT_PORT, &mut report);
    report.first_error().map_or(Ok(()), |message| Err(InvalidRouteLabel { message }))
}

pub(crate) fn read_route_labels<'a>(spec: &'a ServiceSpec, report: &mut Report) -> RouteLabels<'a> {
    let published = spec
        .endpoint_spec
        .iter()
        .flat_map(|endpoint| &endpoint.ports)
        .filter(|port| port.protocol == PortProtocol::Tcp);
    let targets: BTreeSet<u16> =
        published.filter_map(|port| port.target_port.try_into().ok()).collect();
    let default_port = match targets.first() {
        Some(&only) if targets.len() == 1 => only,
        _ => DEFAULT_PORT,
    };

    read_routers(&spec.labels, &spec.name, default_port, report)
}

pub(super) fn is_route_label(name: &str) -> bool {
    option_key(name).is_some()
}

fn option_key(label: &str) -> Option<&str> {
    if label == ROUTE_LABEL {
        Some("")
    } else {
        label.strip_prefix(ROUTE_LABEL)?.strip_prefix('.').filter(|key| !key.is_empty())
    }
}

fn read_routers<'a>(
    labels: &'a Labels,
    service_name: &str,
    default_port: u16,
    report: &mut Report,
) -> RouteLabels<'a> {
    let own: Vec<_> = labels
        .iter()
        .filter_map(|(label, value)| {
            Some(Field { label, key: option_key(label)?, value: value.trim() })
        })
        .collect();
    if own.is_empty() {
        return RouteLabels { routers: Vec::new(), keeps_path: false };
    }

    if !labels.contains_key(ROUTE_LABEL)
        && let Some(first) = own.iter().find(|field| field.key != "keep-path")
    {
        report.warn(format!(
            "the label {} has no effect without the label {ROUTE_LABEL}",
            first.label
        ));
    }

    let mut fields = Fields::new(own, report);
    let routes = read_routes(&mut fields);
    let middlewares: Rc<[_]> = fields.words("middlewares").into();
    let cookie = || StickyCookie {
        name: default_cookie_name(service_name),
        attributes: "; Path=/; HttpOnly; Secure; SameSite=Lax".to_owned(),
    };
    let options = PoolOptions {
        protocol: fields.optional("protocol", parse_protocol).unwrap_or(UpstreamProtocol::Http),
        task_tls: None,
        passes_host: true,
        sticky_cookie: if fields.flag("sticky") { Some(cookie()) } else { None },
    };
    let keeps_path = fields.flag("keep-path");
    // Each defect is also an error, which closes all routes of the service.
    fields.finish();

    let to_router = |(name, route): (String, RouteSpec)| Router {
        rule_text: name.clone(),
        name,
        kinds: vec![RouteKind::Https, RouteKind::RedirectTwin],
        implied_kind: None,
        names_entry_point: true,
        priority: priority_of(&route),
        has_explicit_priority: false,
        claims_requests: true,
        tls_domains: Vec::new(),
        middlewares: Rc::clone(&middlewares),
        target: Target::Port(route.port.unwrap_or(default_port), options.clone()),
        defect: None,
        rule: match route.path.as_str() {
            "" => Rule::Host(route.host),
            path => Rule::All(vec![
                Rule::Host(route.host),
                Rule::PathSegments(comparable_path(path).into_owned()),
            ]),
        },
    };
    RouteLabels { routers: routes.into_iter().map(to_router).collect(), keeps_path }
}

/// Returns the valid routes by `host/path`.
fn read_routes(fields: &mut Fields<'_, '_>) -> BTreeMap<String, RouteSpec> {
    let mut routes = BTreeMap::new();
    let Some(field) = fields.take("") else { return routes };

    for text in field.value.split(',') {
        match text.trim().parse::<RouteSpec>() {
            Ok(route) => {
                let name = RouteSpec { port: None, ..route.clone() }.to_string();
                let first = routes.entry(name.clone()).or_insert_with(|| route.clone());
                if *first != route {
                    fields.reject(field, format_args!("{name} is listed with two ports"));
                }
            }
            Err(error) => fields.reject(field, error),
        }
    }

    routes
}

/// An exact host has the priority of the same rule in Traefik's labels, so both kinds of labels can
/// share a host.
fn priority_of(RouteSpec { host, path, .. }: &RouteSpec) -> i64 {
    if host.starts_with('*') {
        path.matches('/').fold(WILDCARD_PRIORITY, |priority, _| priority + 1)
    } else if path.is_empty() {
        default_priority(&format!("Host(`{host}`)"))
    } else {
        default_priority(&format!("Host(`{host}`) && PathPrefix(`{path}`)"))
    }
}
