//! Rejects the features of Docker's API that this version does not implement.
//!
//! Such a feature is rejected by name, never ignored or partly applied. Remove its row when you implement it.

use swarm_types::{ENGINE_NETWORKS, MountType, NetworkAttachmentConfig, NetworkCreate, PublishMode, SCOPE_SWARM, ServiceSpec};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not supported by this version of Swarm yet")]
pub struct Later(pub(super) &'static str);

pub(super) const SECRET_DRIVER: Later = Later("\"--driver\" (Spec.Driver) of a secret");

/// A feature, and a predicate for the specs that use it.
type Used = fn(&ServiceSpec) -> bool;

const SPEC: &[(Later, Used)] = &[
    (Later("an option for one of the engine's own networks (TaskTemplate.Networks.DriverOpts)"), |s| {
        engine_networks(s).any(|n| !n.driver_opts.is_empty())
    }),
    (Later("a port published in ingress mode by a service on the engine's network \"bridge\" (TaskTemplate.Networks)"), |s| {
        engine_networks(s).any(|n| n.target == "bridge")
            && s.endpoint_spec.iter().flat_map(|e| &e.ports).any(|p| p.publish_mode == PublishMode::Ingress)
    }),
    (Later("\"--mount type=cluster\" (TaskTemplate.ContainerSpec.Mounts)"), |s| {
        container(s).is_some_and(|c| c.mounts.iter().any(|m| m.kind == MountType::Cluster))
    }),
];

fn container(spec: &ServiceSpec) -> Option<&swarm_types::ContainerSpec> {
    spec.task_template.container_spec.as_ref()
}

fn engine_networks(spec: &ServiceSpec) -> impl Iterator<Item = &NetworkAttachmentConfig> {
    spec.task_template.networks.iter().filter(|n| ENGINE_NETWORKS.contains(&n.target.as_str()))
}

pub(super) fn refuse(spec: &ServiceSpec) -> Result<(), Later> {
    SPEC.iter().find(|(_, used)| used(spec)).map_or(Ok(()), |(later, _)| Err(*later))
}

type Asked = fn(&NetworkCreate) -> bool;

const NETWORK: &[(Later, Asked)] = &[
    (Later("\"--config-only\" (ConfigOnly) in the scope of the swarm"), |n| n.config_only),
    (Later("\"--config-from\" (ConfigFrom) in the scope of the swarm"), |n| {
        n.config_from.as_ref().is_some_and(|from| !from.network.is_empty())
    }),
    (Later("a network of the swarm with a driver other than overlay"), |n| {
        n.scope == SCOPE_SWARM && !matches!(n.driver.as_str(), "" | "overlay")
    }),
];

pub(super) fn refuse_network(create: &NetworkCreate) -> Result<(), Later> {
    NETWORK.iter().find(|(_, asked)| asked(create)).map_or(Ok(()), |(later, _)| Err(*later))
}
