//! Keeps the proxy off until it has the guards of the Traefik that it replaces.
//!
//! Example: Traefik's flags put an `ipAllowList` before all routers, and hide the services without
//! `traefik.enable=true`. The proxy reads only labels, so it would serve all those sites openly.
//! The manager cannot read Traefik's files, so `swarm route import` compares them with the proxy.

use crate::{ApiError, status::ApiResult};
use swarm_routing::{defined_objects, is_traefik_image};
use swarm_state::State;
use swarm_types::{ProxySpec, ServiceSpec};

/// The flags and variables with which Traefik reads labels, in lower case.
const PROVIDER_SETTINGS: [&str; 4] = [
    "--providers.docker",
    "--providers.swarm",
    "traefik_providers_docker",
    "traefik_providers_swarm",
];

/// `proxy` is on, and lacks the stored settings that its client omits.
pub(crate) fn check_start(state: &State, proxy: &ProxySpec) -> ApiResult<()> {
    let Some(cluster) = state.cluster() else { return Ok(()) };
    let stored = cluster.api.spec.proxy.as_deref();
    let is_on = stored.is_some_and(|stored| stored.enabled);
    let is_imported =
        proxy.traefik_imported || stored.is_some_and(|stored| stored.traefik_imported);
    if is_on || is_imported {
        return Ok(());
    }

    let specs = Vec::from_iter(state.services().map(|service| &*service.current.spec));
    if let Some(traefik) = specs.iter().find(|spec| runs_traefik(spec)) {
        return Err(ApiError::bad_request(format!(
            "the proxy would serve the sites that Traefik in the service {} may hide or guard; \
             first run `swarm route import` with its stack file or its static configuration",
            traefik.name
        )));
    }

    // The first start creates this CA. Later labels may have been written for the proxy itself.
    let has_been_on = cluster.route_ca.is_some();
    if has_been_on {
        return Ok(());
    }

    // Their Traefik may run outside of the swarm, or be removed already to free its ports.
    match specs.iter().find(|spec| has_traefik_router(spec)) {
        Some(routed) => Err(ApiError::bad_request(format!(
            "the proxy would serve the Traefik routers of the service {}, which a Traefik may hide \
             or guard; first run `swarm route import` with its stack file or its static \
             configuration, or `swarm route import -- --providers.swarm` if you have no Traefik",
            routed.name
        ))),
        None => Ok(()),
    }
}

/// Also recognizes an image with another name, by its settings.
fn runs_traefik(spec: &ServiceSpec) -> bool {
    let Some(container) = &spec.task_template.container_spec else { return false };

    let mut words = container.command.iter().chain(&container.args).chain(&container.env);
    is_traefik_image(&container.image) || words.any(|word| has_provider_setting(word))
}

fn has_provider_setting(word: &str) -> bool {
    let word = word.to_ascii_lowercase();
    PROVIDER_SETTINGS.iter().any(|setting| word.contains(*setting))
}

fn has_traefik_router(spec: &ServiceSpec) -> bool {
    defined_objects(&spec.labels).any(|object| object.starts_with("traefik.http.routers."))
}
