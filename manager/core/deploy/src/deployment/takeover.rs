//! Decides which pruned service must make way for another one, as after a rename.

use std::collections::BTreeSet;
use swarm_state::State;
use swarm_types::{PublishMode, ServiceSpec};

/// Whether `spec` needs the data or a host port of a service that the deployment prunes. The other
/// services are pruned last.
#[must_use]
pub fn takes_over(state: &State, spec: &ServiceSpec, holder: &ServiceSpec) -> bool {
    let host_ports = |spec: &ServiceSpec| {
        let fixed = spec
            .claimed_ports()
            .filter(|port| port.publish_mode == PublishMode::Host && port.published_port != 0);
        BTreeSet::from_iter(fixed.map(|port| (port.protocol, port.published_port)))
    };

    swarm_data::volumes::contested_data(state, spec, holder).is_some()
        || !host_ports(spec).is_disjoint(&host_ports(holder))
}
