//! Rejects the features of Docker's API that this version does not implement.
//!
//! Such a feature is rejected by name, never ignored or partly applied. Remove its row when you
//! implement it.

use swarm_types::{
    DRIVER_OVERLAY, ENGINE_NETWORKS, MountType, NetworkAttachmentConfig, NetworkCreate, ServiceSpec,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not supported by this version of Swarm yet")]
pub struct UnsupportedFeature(pub(crate) &'static str);

pub(crate) const PLUGINS: UnsupportedFeature =
    UnsupportedFeature("a plugin service (TaskTemplate.PluginSpec)");
pub(crate) const SECRET_DRIVER: UnsupportedFeature =
    UnsupportedFeature("\"--driver\" (Spec.Driver) of a secret");

/// A feature, and a predicate for the specs that use it.
type Rule<Spec> = (&'static str, fn(&Spec) -> bool);

pub(crate) const SERVICE: &[Rule<ServiceSpec>] = &[
    ("an option for one of the engine's own networks (TaskTemplate.Networks.DriverOpts)", |s| {
        engine_networks(s).any(|n| !n.driver_opts.is_empty())
    }),
    ("\"--mount type=cluster\" (TaskTemplate.ContainerSpec.Mounts)", |s| {
        s.task_template
            .container_spec
            .as_ref()
            .is_some_and(|c| c.mounts.iter().any(|m| m.kind == MountType::Cluster))
    }),
];

pub(crate) const NETWORK: &[Rule<NetworkCreate>] = &[
    ("\"--config-only\" (ConfigOnly) in the scope of the swarm", |n| n.config_only),
    ("\"--config-from\" (ConfigFrom) with the overlay driver", |n| {
        matches!(n.driver.as_str(), "" | DRIVER_OVERLAY)
            && n.config_from.as_ref().is_some_and(|from| !from.network.is_empty())
    }),
];

/// Fails with the first feature in `rules` that `spec` uses.
pub(crate) fn reject<Spec>(rules: &[Rule<Spec>], spec: &Spec) -> Result<(), UnsupportedFeature> {
    match rules.iter().find(|(_, is_used)| is_used(spec)) {
        Some((feature, _)) => Err(UnsupportedFeature(feature)),
        None => Ok(()),
    }
}

fn engine_networks(spec: &ServiceSpec) -> impl Iterator<Item = &NetworkAttachmentConfig> {
    spec.task_template.networks.iter().filter(|n| ENGINE_NETWORKS.contains(&n.target.as_str()))
}
