//! Admits the ports that a service publishes on one address, and keeps them from opening on all
//! addresses by accident.

use crate::{ApiError, status::ApiResult};
use swarm_types::{
    PortConfig, ServiceSpec,
    bound_ports::{BoundPort, PUBLISH_LABEL},
};

/// Rejects a port that the engine cannot publish. It does so through its gateway bridge, which a
/// task on the ingress network lacks.
pub(super) fn check_spec(spec: &ServiceSpec) -> ApiResult<()> {
    let bound = BoundPort::of(&spec.labels);
    if bound.is_empty() {
        return Ok(());
    }

    let is_bound = |open: &PortConfig| {
        bound.iter().any(|port| {
            port.protocol == open.protocol
                && u32::from(port.published.port()) == open.published_port
        })
    };
    let networks = &spec.task_template.networks;
    let obstacle = if swarm_specs::predicates::needs_ingress(spec) {
        "the ingress network; publish the other ports with mode=host, and give a service with a \
         route an overlay network"
    } else if networks.iter().any(|network| matches!(network.target.as_str(), "host" | "none")) {
        "the network host or none"
    } else if open_ports(spec).any(|open| open.published_port != 0 && is_bound(open)) {
        "the same port on all addresses"
    } else {
        return Ok(());
    };

    Err(ApiError::invalid_argument(format!(
        "the label {PUBLISH_LABEL} cannot be combined with {obstacle}"
    )))
}

/// Rejects a spec that replaces a bound port with one on all addresses. `docker stack deploy` sends
/// such a spec for an unchanged file, and a rollback finds one in the revisions from before
/// `--compose`.
pub fn check_stays_bound(stored: &ServiceSpec, spec: &ServiceSpec) -> ApiResult<()> {
    let opens = |spec: &ServiceSpec, port: &BoundPort| {
        open_ports(spec).any(|open| {
            open.protocol == port.protocol && open.target_port == u32::from(port.target_port)
        })
    };
    let kept = BoundPort::of(&spec.labels);
    let newly_open = BoundPort::of(&stored.labels)
        .into_iter()
        .find(|port| !kept.contains(port) && opens(spec, port) && !opens(stored, port));

    match newly_open {
        None => Ok(()),
        Some(port) => Err(ApiError::invalid_argument(format!(
            "port {port} of service {0} would be open on all addresses; deploy the file with \
             `swarm stack deploy --compose`, or accept this with `swarm service update --label-rm \
             {PUBLISH_LABEL} {0}` first",
            spec.name
        ))),
    }
}

fn open_ports(spec: &ServiceSpec) -> impl Iterator<Item = &PortConfig> {
    spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports)
}
