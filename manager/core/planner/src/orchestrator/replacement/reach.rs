//! Decides whether a service has clients, for whose sake a move may run one of its slots twice.
//!
//! For example, `mailer` has one replica, which reads a queue and listens on no port. A second task
//! would send each mail twice, and no client would notice a gap. So its task stops before the
//! successor starts, unless the spec says `start-first`.

use swarm_state::{Service, State};
use swarm_types::{is_request_label, members::QUORUM_LABEL};

/// How clients reach the tasks of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// The service publishes a port, has a route, has a quorum or a primary, or listens on a
    /// network.
    Server,
    /// No task is known to listen on the network of the service. It may still serve UDP.
    NetworkOnly,
    /// The service has no port, no route and no network.
    Unreachable,
}

impl Reach {
    /// A sidecar has no ports, routes or networks of its own.
    pub(crate) fn of(state: &State, service: &Service) -> Self {
        let spec = &service.current.spec;
        let has_port = spec.claimed_ports().next().is_some();
        let has_route = spec.labels.keys().any(|name| is_request_label(name));
        let has_members =
            spec.labels.contains_key(QUORUM_LABEL) || service.primary_probe().is_some();

        if has_port || has_route || has_members {
            Self::Server
        } else if spec.task_template.networks.is_empty() {
            Self::Unreachable
        } else if state.task_counts(service.id).any(|(class, _)| class.is_listener) {
            Self::Server
        } else {
            Self::NetworkOnly
        }
    }
}
