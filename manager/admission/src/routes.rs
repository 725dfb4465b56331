//! Admits the routes of a service, and keeps the services and the reverse proxy off each other's
//! ports.
//!
//! `Committer::ports_lock` serializes these writes. If an election still lets two services claim
//! one route, the older one keeps it.

use crate::{ApiError, status::ApiResult, traefik};
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::View;
use swarm_routing::{
    Excess, Route, RouteSet, check_route_labels, defined_name, defined_objects,
    find_proxy_middleware, has_routing_labels, is_traefik_image,
};
use swarm_state::{Guard, Service, State, Table};
use swarm_types::{
    NetworkId, NodeState, PortConfig, PortProtocol, ProxySpec, ROUTE_LABEL, STALE_PROXY_WARNING,
    ServiceId, ServiceSpec, Severity,
};

const IMPORT_ADVICE: &str = "; the proxy replaces Traefik, and `swarm route import STACK_FILE` \
    takes over its settings and certificates";

type ErrorsByService = BTreeMap<ServiceId, Vec<String>>;

/// Checks a resolved spec. An error that `existing` already has passes, so that every stored
/// service can be scaled.
pub fn check_service(view: &View, spec: &ServiceSpec, existing: Option<&Service>) -> ApiResult<()> {
    let id = existing.map_or(ServiceId::from_random([0; 16]), |service| service.id);
    let mut errors = list_new_errors(view, &view.state, &[(id, spec)], &BTreeSet::new());

    match errors.remove(&id) {
        Some(errors) => Err(ApiError::Routes(errors)),
        None => Ok(()),
    }
}

/// Checks the services of the view that were `written` since `base`. The routes of the `ignored`
/// services conflict with none.
pub(crate) fn check_staged_services(
    view: &View,
    base: &State,
    written: &[ServiceId],
    ignored: &BTreeSet<ServiceId>,
) -> ErrorsByService {
    list_new_errors(view, base, &stored_specs(&view.state, written.iter().copied()), ignored)
}

fn stored_specs(
    state: &State,
    ids: impl Iterator<Item = ServiceId>,
) -> Vec<(ServiceId, &ServiceSpec)> {
    ids.filter_map(|id| Some((id, &*state.service(id)?.current.spec))).collect()
}

fn list_new_errors(
    view: &View,
    base: &State,
    specs: &[(ServiceId, &ServiceSpec)],
    ignored: &BTreeSet<ServiceId>,
) -> ErrorsByService {
    let compiled = compile_written(view, specs, ignored);
    let before = View { state: base.clone(), principal: view.principal.clone() };
    let former_specs = stored_specs(base, specs.iter().map(|(id, _)| *id));

    let compile_former = || {
        base.proxy()
            .map(|proxy| compile_with(&before, proxy, &former_specs, &BTreeSet::new()))
            .unwrap_or_default()
    };
    let refusals = assign_excesses(view, specs, compiled.list_new_excesses(compile_former));
    if !refusals.is_empty() {
        return refusals;
    }

    let mut errors = list_errors(&view.state, specs, &compiled);
    if !errors.is_empty() {
        // An error that the stored spec already has refuses no write.
        let former = compile_written(&before, &former_specs, ignored);
        for (id, stored) in list_errors(base, &former_specs, &former) {
            errors.entry(id).or_default().retain(|error| !stored.contains(error));
        }
    }

    errors.retain(|_, errors| !errors.is_empty());
    errors
}

/// Returns no routes if none of the specs has a routing label.
fn compile_written(
    view: &View,
    specs: &[(ServiceId, &ServiceSpec)],
    ignored: &BTreeSet<ServiceId>,
) -> RouteSet {
    match view.state.proxy() {
        Some(proxy) if specs.iter().any(|(_, spec)| has_routing_labels(&spec.labels)) => {
            compile_with(view, proxy, specs, ignored)
        }
        _ => RouteSet::default(),
    }
}

/// The first written service with routing labels also gets the excesses of the other services,
/// which may use its middlewares.
fn assign_excesses(
    view: &View,
    specs: &[(ServiceId, &ServiceSpec)],
    excesses: Vec<Excess>,
) -> ErrorsByService {
    let mut errors = ErrorsByService::new();
    for Excess { service, message, .. } in excesses {
        if specs.iter().any(|(id, _)| *id == service) {
            errors.entry(service).or_default().push(message);
        } else if let Some(other) =
            view.state.service(service).filter(|other| view.shows_service(other))
            && let Some((first, _)) =
                specs.iter().find(|(_, spec)| has_routing_labels(&spec.labels))
        {
            errors
                .entry(*first)
                .or_default()
                .push(format!("{message} (see the service {})", other.current.spec.name));
        }
    }

    errors
}

fn list_errors(
    state: &State,
    specs: &[(ServiceId, &ServiceSpec)],
    compiled: &RouteSet,
) -> ErrorsByService {
    // While the proxy is off, only the labels themselves are checked.
    let Some(proxy) = state.proxy() else {
        return specs
            .iter()
            .filter_map(|(id, spec)| {
                Some((*id, vec![check_route_labels(&spec.labels).err()?.to_string()]))
            })
            .collect();
    };

    let backends: BTreeSet<_> = compiled
        .routes
        .iter()
        .flat_map(Route::all_backends)
        .map(|backend| backend.service)
        .collect();

    let check = |&(id, spec): &(ServiceId, &ServiceSpec)| {
        let taken = find_proxy_port(proxy, spec.claimed_ports());
        let advice = advise_import(spec).unwrap_or("; give the service a route instead");
        let mut errors = Vec::from_iter(
            taken.map(|port| format!("port '{port}' is already in use by the proxy{advice}")),
        );

        let own = compiled
            .problems
            .iter()
            .filter(|problem| problem.service == id && problem.severity == Severity::Error);
        errors.extend(own.map(|problem| problem.message.clone()));

        if errors.is_empty() && backends.contains(&id) && !has_overlay(state, spec) {
            errors.push(
                "the proxy reaches a task only on an overlay network; add one to the service"
                    .to_owned(),
            );
        }

        (!errors.is_empty()).then_some((id, errors))
    };

    specs.iter().filter_map(check).collect()
}

/// Compiles the routes of all services except the `ignored` ones. The `last` specs replace the
/// stored ones, and lose every conflict.
pub fn compile_with(
    view: &View,
    proxy: &ProxySpec,
    last: &[(ServiceId, &ServiceSpec)],
    ignored: &BTreeSet<ServiceId>,
) -> RouteSet {
    let skipped: BTreeSet<_> = last.iter().map(|(id, _)| id).chain(ignored).collect();
    let mut others: Vec<_> =
        view.state.services().filter(|service| !skipped.contains(&service.id)).collect();
    others.sort_by_key(|service| service.created_at);

    let services: Vec<_> = others
        .iter()
        .map(|service| (service.id, &*service.current.spec))
        .chain(last.iter().copied())
        .collect();
    swarm_routes::compile_specs(&view.state, &services, proxy, &|labels| view.covers(labels))
}

fn has_overlay(state: &State, spec: &ServiceSpec) -> bool {
    let mut networks = spec
        .task_template
        .networks
        .iter()
        .filter_map(|config| state.network(NetworkId::parse(&config.target).ok()?));
    swarm_specs::predicates::needs_ingress(spec)
        || networks.any(|network| !network.spec.is_node_local())
}

/// Rejects settings that give the proxy a port which a service publishes, or that turn it on
/// without the guards of a Traefik.
pub fn check_settings(state: &State, proxy: &ProxySpec) -> ApiResult<Vec<Guard>> {
    let is_unchanged =
        state.cluster().is_some_and(|cluster| cluster.api.spec.proxy.as_deref() == Some(proxy));
    if is_unchanged {
        return Ok(Vec::new());
    }

    swarm_specs::parse_constraints(&proxy.constraints)?;
    if !proxy.enabled {
        return Ok(Vec::new());
    }

    for service in state.services() {
        let spec = &service.current.spec;
        let ports = spec.claimed_ports().chain(service.endpoint.ports.iter().cloned());
        if let Some(port) = find_proxy_port(proxy, ports) {
            return Err(ApiError::ProxyPort {
                port,
                service: spec.name.clone(),
                advice: advise_import(spec).unwrap_or_default(),
            });
        }
    }

    traefik::check_start(state, proxy)?;
    Ok(vec![Guard::Unchanged(Table::Services, state.changed(Table::Services))])
}

/// Adds the stored settings that the request omits. Rejects a newly undefined middleware of an
/// entry point, which would close all its routes.
pub fn complete_settings(state: &State, proxy: &mut ProxySpec) -> ApiResult<()> {
    let stored = state.cluster().and_then(|cluster| cluster.api.spec.proxy.as_deref());
    proxy.inherit(stored);

    let known = stored.map(|stored| list_undefined_defaults(state, stored)).unwrap_or_default();
    match list_undefined_defaults(state, proxy).difference(&known).next() {
        Some(name) => Err(ApiError::bad_request(format!(
            "an entry point needs the middleware {name}; give its file to `swarm route import`, \
             or deploy the service that defines it"
        ))),
        None => Ok(()),
    }
}

fn list_undefined_defaults(state: &State, proxy: &ProxySpec) -> BTreeSet<String> {
    let configured = ProxySpec::group_definitions(proxy.middlewares.as_ref());
    let is_in_labels = |name: String| {
        let shared = state
            .services()
            .map(|service| &service.current.spec.labels)
            .filter(|labels| state.access().restriction(labels).is_none());
        shared
            .flat_map(defined_objects)
            .any(|object| object.strip_prefix("traefik.http.middlewares.") == Some(name.as_str()))
    };
    let is_defined = |reference: &str| {
        find_proxy_middleware(reference, |name| configured.contains_key(name)).is_some()
            || defined_name(reference).is_some_and(is_in_labels)
    };

    let settings = proxy.entry_points();
    settings
        .http
        .middlewares
        .iter()
        .chain(&settings.https.middlewares)
        .filter(|reference| !is_defined(reference))
        .cloned()
        .collect()
}

fn advise_import(spec: &ServiceSpec) -> Option<&'static str> {
    let container = spec.task_template.container_spec.as_ref()?;
    is_traefik_image(&container.image).then_some(IMPORT_ADVICE)
}

fn describe_unused_proxy(spec: &ServiceSpec) -> Option<String> {
    if spec.labels.contains_key(ROUTE_LABEL) {
        return Some(
            "the proxy is off, so the routes have no effect; run `swarm update --proxy=on`"
                .to_owned(),
        );
    }

    let port = find_proxy_port(&ProxySpec::default(), spec.claimed_ports())?;
    Some(format!(
        "Traefik takes port {port}, which the built-in proxy can serve{}",
        advise_import(spec)?
    ))
}

fn find_proxy_port(proxy: &ProxySpec, ports: impl IntoIterator<Item = PortConfig>) -> Option<u32> {
    ports
        .into_iter()
        .filter(|port| port.protocol == PortProtocol::Tcp)
        .map(|port| port.published_port)
        .find(|port| proxy.ports().contains(port))
}

/// Names everything that keeps a route of a stored service from working as its labels say.
pub fn route_warnings(view: &View, service: &Service) -> Vec<String> {
    stack_route_warnings(view, &[service], &BTreeSet::new())
        .into_iter()
        .map(|(_, warning)| warning)
        .collect()
}

/// Returns the [`route_warnings`] that the services have once the `pruned` ones are gone.
pub fn stack_route_warnings(
    view: &View,
    services: &[&Service],
    pruned: &BTreeSet<ServiceId>,
) -> Vec<(ServiceId, String)> {
    let Some(proxy) = view.state.proxy() else {
        return services
            .iter()
            .filter_map(|service| Some((service.id, describe_unused_proxy(&service.current.spec)?)))
            .collect();
    };

    let has_labels = |spec: &ServiceSpec| {
        has_routing_labels(&spec.labels)
            || spec
                .task_template
                .container_spec
                .iter()
                .any(|container| has_routing_labels(&container.labels))
    };
    let routed: BTreeSet<_> = services
        .iter()
        .filter(|service| has_labels(&service.current.spec))
        .map(|service| service.id)
        .collect();

    // Any label may restrict a route, also that of another service, and so may its removal.
    let mut warnings = Vec::new();
    if has_stale_proxy(&view.state, proxy) {
        for service in services {
            let was_routed = service.previous.as_ref().is_some_and(|old| has_labels(&old.spec));
            if was_routed || routed.contains(&service.id) {
                warnings.push((service.id, STALE_PROXY_WARNING.to_owned()));
            }
        }
    }
    if routed.is_empty() {
        return warnings;
    }

    let problems = compile_with(view, proxy, &[], pruned).problems.into_iter();
    let own_problems = problems.filter(|problem| routed.contains(&problem.service));
    warnings.extend(own_problems.map(|problem| (problem.service, problem.message)));
    warnings
}

/// Whether a change of the routes may miss a proxy. That serves its last routes without its agent.
#[must_use]
pub fn has_stale_proxy(state: &State, proxy: &ProxySpec) -> bool {
    state
        .nodes()
        .any(|node| node.api.status.state == NodeState::Down && swarm_routes::runs_on(proxy, node))
}
