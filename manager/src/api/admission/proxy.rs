//! Admits the routes of a service, and keeps the services and the reverse proxy off each other's ports.
//!
//! `Context::ports_lock` serializes these writes. If an election still lets two services claim one route, the older one keeps it.

use crate::api::{ApiError, status::ApiResult};
use swarm_access::View;
use swarm_routing::{Route, check_route_labels, has_routing_labels};
use swarm_state::{Guard, Service, State, Table};
use swarm_types::{NetworkId, PortConfig, PortProtocol, ProxySpec, ROUTE_LABEL, ServiceId, ServiceSpec, Severity};

/// Checks a resolved spec. An error that `existing` already has passes, so that every stored service can be scaled.
pub(super) fn check_service(view: &View, spec: &ServiceSpec, existing: Option<&Service>) -> ApiResult<()> {
    super::api_port::check_service(&view.state, spec)?;
    let id = existing.map_or(ServiceId::from_random([0; 16]), |service| service.id);
    let mut errors = list_errors(view, id, spec);
    if let Some(service) = existing.filter(|_| !errors.is_empty()) {
        let stored = list_errors(view, id, &service.current.spec);
        errors.retain(|error| !stored.contains(error));
    }
    if errors.is_empty() { Ok(()) } else { Err(ApiError::Routes(errors)) }
}

fn list_errors(view: &View, id: ServiceId, spec: &ServiceSpec) -> Vec<String> {
    let state = &view.state;
    let Some(proxy) = state.proxy() else { return check_route_labels(&spec.labels).err().iter().map(ToString::to_string).collect() };
    let taken = find_proxy_port(proxy, spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports));
    let mut errors =
        Vec::from_iter(taken.map(|port| format!("port '{port}' is already in use by the proxy; give the service a route instead")));
    if !has_routing_labels(&spec.labels) {
        return errors;
    }
    let mut others: Vec<_> = state.services().filter(|service| service.id != id).collect();
    others.sort_by_key(|service| service.created_at);
    // The last service loses every conflict.
    let services: Vec<_> = others.iter().map(|service| (service.id, &*service.current.spec)).chain([(id, spec)]).collect();
    let compiled = crate::proxy::compile_specs(state, &services, proxy, &|labels| view.covers(labels));
    let own = compiled.problems.into_iter().filter(|problem| problem.service == id && problem.severity == Severity::Error);
    errors.extend(own.map(|problem| problem.message));
    let is_backend = compiled.routes.iter().flat_map(Route::all_backends).any(|backend| backend.service == id);
    if errors.is_empty() && is_backend && !has_overlay(state, spec) {
        errors.push("the proxy reaches a task only on an overlay network; add one to the service".to_owned());
    }
    errors
}

fn has_overlay(state: &State, spec: &ServiceSpec) -> bool {
    let mut networks = spec.task_template.networks.iter().filter_map(|config| state.network(NetworkId::parse(&config.target).ok()?));
    swarm_planner::needs_ingress(spec) || networks.any(|network| !network.spec.is_node_local())
}

/// Rejects settings that give the proxy a port which a service publishes.
pub(super) fn check_settings(state: &State, proxy: &ProxySpec) -> ApiResult<Vec<Guard>> {
    if state.cluster().is_some_and(|cluster| cluster.api.spec.proxy.as_deref() == Some(proxy)) {
        return Ok(Vec::new());
    }
    swarm_planner::parse_constraints(&proxy.constraints)?;
    if !proxy.enabled {
        return Ok(Vec::new());
    }
    for service in state.services() {
        if let Some(port) = find_proxy_port(proxy, &service.endpoint.ports) {
            return Err(ApiError::ProxyPort { port, service: service.current.spec.name.clone() });
        }
    }
    Ok(vec![Guard::Unchanged(Table::Services, state.changed(Table::Services))])
}

fn find_proxy_port<'a>(proxy: &ProxySpec, ports: impl IntoIterator<Item = &'a PortConfig>) -> Option<u32> {
    ports
        .into_iter()
        .filter(|port| port.protocol == PortProtocol::Tcp)
        .map(|port| port.published_port)
        .find(|port| proxy.ports().contains(port))
}

/// Names everything that keeps a route of a stored service from working as its labels say.
pub(in crate::api) fn route_warnings(view: &View, service: &Service) -> Vec<String> {
    let state = &view.state;
    let spec = &service.current.spec;
    if state.proxy().is_none() {
        let has_route = spec.labels.contains_key(ROUTE_LABEL);
        return Vec::from_iter(
            has_route.then(|| "the proxy is off, so the routes have no effect; run `swarm update --proxy=on`".to_owned()),
        );
    }
    if !has_routing_labels(&spec.labels) && !spec.task_template.container_spec.iter().any(|container| has_routing_labels(&container.labels))
    {
        return Vec::new();
    }
    let problems = crate::proxy::compile_routes_for(state, &|labels| view.covers(labels)).problems.into_iter();
    problems.filter(|problem| problem.service == service.id).map(|problem| problem.message).collect()
}
