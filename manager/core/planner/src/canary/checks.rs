//! Rejects the specs and updates with which two versions of a service cannot run side by side.

use crate::revisions::canonical_spec;
use swarm_state::{Service, State};
use swarm_types::{
    PublishMode, ServiceSpec,
    canary::CanaryPolicy,
    claims::{DataClaim, Storage},
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CanaryError {
    #[error("a canary needs a replicated service: remove the label swarm.canary")]
    Mode,
    #[error(
        "a canary cannot run beside the writable local mount {0}: it would start empty, or be a \
         second writer; remove the label swarm.canary"
    )]
    LocalMount(String),
    #[error(
        "a canary cannot run beside a port in host mode: publish it in ingress mode, or remove the \
         label swarm.canary"
    )]
    HostPort,
    #[error(
        "a canary cannot change the published ports or leave a network, because the old tasks need \
         them; deploy this change with swarm.canary=0"
    )]
    Endpoint,
    #[error(
        "a canary would keep starting tasks of a spec that only an admin may deploy; deploy this \
         change with swarm.canary=0"
    )]
    Privileged,
    #[error("service {0} has no canary")]
    Absent(String),
    #[error("cannot promote the canary: {running} of its {desired} tasks run steadily")]
    NotRunning { running: u64, desired: u64 },
}

/// Accepts every spec without the label.
pub fn check_canary_spec(spec: &ServiceSpec) -> Result<(), CanaryError> {
    if CanaryPolicy::of(spec).count == 0 {
        return Ok(());
    }

    if spec.mode.replicated.is_none() {
        return Err(CanaryError::Mode);
    }
    if spec.claimed_ports().any(|port| port.publish_mode == PublishMode::Host) {
        return Err(CanaryError::HostPort);
    }
    check_claims(spec)
}

/// A canary task gets sidecars too. A stored pair passes while its claims stay, so that it can be
/// scaled.
pub fn check_canary_sidecars(state: &State, spec: &ServiceSpec) -> Result<(), CanaryError> {
    let check = |spec: &ServiceSpec| match state.primary_of(spec) {
        Some(primary) if CanaryPolicy::of(&primary.current.spec).count > 0 => check_claims(spec),
        _ if CanaryPolicy::of(spec).count > 0 => {
            state.sidecars_of(spec).try_for_each(|sidecar| check_claims(&sidecar.current.spec))
        }
        _ => Ok(()),
    };
    let Err(error) = check(spec) else { return Ok(()) };

    let stored = state.service_named(&spec.name).map(|service| &*service.current.spec);
    let is_stored_pair =
        stored.is_some_and(|old| old.task_template == spec.task_template && check(old).is_err());
    if is_stored_pair { Ok(()) } else { Err(error) }
}

fn check_claims(spec: &ServiceSpec) -> Result<(), CanaryError> {
    let claim = DataClaim::of_spec(spec)
        .find(|claim| claim.writes() && (claim.has_home() || claim.storage == Storage::Device));
    claim.map_or(Ok(()), |claim| Err(CanaryError::LocalMount(claim.mount.target.clone())))
}

/// Checks a service after an update. Its ports and VIPs follow the current spec, and lead to the
/// tasks of both versions.
pub fn check_canary_update(service: &Service) -> Result<(), CanaryError> {
    let Some(stable) = service.stable() else { return Ok(()) };
    let old = canonical_spec(&stable.spec);
    let new = canonical_spec(&service.current.spec);

    let keeps_networks = old
        .task_template
        .networks
        .iter()
        .all(|old| new.task_template.networks.iter().any(|new| new.target == old.target));
    if keeps_networks && old.endpoint_spec == new.endpoint_spec {
        Ok(())
    } else {
        Err(CanaryError::Endpoint)
    }
}
