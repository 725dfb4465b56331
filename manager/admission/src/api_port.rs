//! Keeps the services and the API port off each other's ports. A published port would capture the
//! connections of the users.

use crate::{ApiError, status::ApiResult};
use swarm_state::{Guard, State, Table};
use swarm_types::{PortConfig, PortProtocol, ServiceSpec, SwarmSpec, validate::check_api};

pub(crate) fn check_service(state: &State, spec: &ServiceSpec) -> ApiResult<()> {
    match state.api_port() {
        Some(api) if publishes(spec.claimed_ports(), api.port) => Err(ApiError::invalid_argument(
            format!("port '{}' is already in use by the API of the managers", api.port),
        )),
        _ => Ok(()),
    }
}

/// Checks the settings as they will be stored.
pub fn check_settings(state: &State, spec: &SwarmSpec) -> ApiResult<Vec<Guard>> {
    check_api(spec)?;

    // Only a port that this update opens or moves needs the check.
    let current = state.api_port().map(|api| api.port);
    let Some(api) = spec.api.as_ref().filter(|api| api.enabled && Some(api.port) != current) else {
        return Ok(Vec::new());
    };

    for service in state.services() {
        let spec = &service.current.spec;
        if publishes(spec.claimed_ports().chain(service.endpoint.ports.iter().cloned()), api.port) {
            return Err(ApiError::ApiPortPublished { port: api.port, service: spec.name.clone() });
        }
    }

    Ok(vec![Guard::Unchanged(Table::Services, state.changed(Table::Services))])
}

/// Keeps the web UI from taking the host of a service.
pub fn check_ui_host(state: &State, spec: &SwarmSpec) -> ApiResult<()> {
    let (Some(api), Some(proxy)) = (&spec.api, &spec.proxy) else { return Ok(()) };
    let serves_ui = api.enabled && proxy.enabled && !api.ui_host.is_empty();
    if !serves_ui || state.ui_host() == Some(&api.ui_host) {
        return Ok(());
    }

    let specs: Vec<_> =
        state.services().map(|service| (service.id, &*service.current.spec)).collect();
    let holders =
        swarm_routes::compile_specs(state, &specs, proxy, &|_| true).services_of_host(&api.ui_host);
    match specs.iter().find(|(id, _)| holders.contains(id)) {
        Some((_, holder)) => {
            Err(ApiError::UiHostRouted { host: api.ui_host.clone(), service: holder.name.clone() })
        }
        None => Ok(()),
    }
}

fn publishes(mut ports: impl Iterator<Item = PortConfig>, number: u16) -> bool {
    ports.any(|port| port.protocol == PortProtocol::Tcp && port.published_port == u32::from(number))
}
