//! Finds the secrets, configs and networks that a spec needs and the cluster no longer has.
//!
//! As in Docker, only a service's current spec protects an object from removal. An operator who
//! rotates a secret usually removes the old one at once, so the previous spec may be unusable for a
//! rollback.

use swarm_specs::predicates::needs_ingress;
use swarm_state::State;
use swarm_types::{ConfigId, NetworkId, SecretId, ServiceSpec};

/// Returns a description of each missing object, such as `secret a`.
pub(crate) fn missing_dependencies(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let template = &spec.task_template;
    let mut missing = Vec::new();

    if let Some(container) = &template.container_spec {
        let has_secret = |id: &str| SecretId::parse(id).is_ok_and(|id| state.secret(id).is_some());
        let secrets = container.secrets.iter().filter(|r| !has_secret(&r.secret_id));
        missing.extend(secrets.map(|r| format!("secret {}", r.secret_name)));

        let has_config = |id: &str| ConfigId::parse(id).is_ok_and(|id| state.config(id).is_some());
        let configs = container.configs.iter().filter(|r| !has_config(&r.config_id));
        missing.extend(configs.map(|r| format!("config {}", r.config_name)));
    }

    // A target that is not an id names one of the engine's own networks.
    let networks = template.networks.iter().filter_map(|n| NetworkId::parse(&n.target).ok());
    for id in networks.filter(|id| state.live_network(*id).is_none()) {
        // A removed network stays stored for a while, so its name may still be known.
        let name =
            state.network(id).map_or_else(|| id.to_string(), |network| network.spec.name.clone());
        missing.push(format!("network {name}"));
    }
    if needs_ingress(spec) && state.ingress().is_none() {
        missing.push("an ingress network".to_owned());
    }

    missing
}
