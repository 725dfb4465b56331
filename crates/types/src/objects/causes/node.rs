//! The facts behind the status message of a node.

use crate::{is_default, limits::truncate_status_text};
use serde::{Deserialize, Serialize};

/// Begins a problem that the agent relays for its proxy.
pub const PROXY_PREFIX: &str = "proxy: ";
/// The status message has no room for more.
const PORT_REFUSALS_MAX: usize = 64;
/// No service has a longer name.
const NAME_BYTES_MAX: usize = 255;

/// The parts of a node's status message that the managers act on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeCauses {
    /// The node is down because of `swarm leave`.
    #[serde(skip_serializing_if = "is_default")]
    pub has_left: bool,
    /// The managers give the agent no session, because it is too old.
    #[serde(skip_serializing_if = "is_default")]
    pub is_refused: bool,
    /// Set while the node's clock is wrong. It says by how much.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_fault: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub port_refusals: Vec<PortRefusal>,
}

impl NodeCauses {
    /// Keeps what an agent can know, and limits its size.
    pub fn bound_report(&mut self) {
        self.has_left = false;
        self.is_refused = false;
        self.clock_fault.iter_mut().for_each(truncate_status_text);
        self.port_refusals.retain(|refusal| refusal.service.len() <= NAME_BYTES_MAX);
        self.port_refusals.truncate(PORT_REFUSALS_MAX);
    }
}

/// A proxy's report that all tasks behind a route refuse its connections.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortRefusal {
    /// The service that defines the route.
    pub service: String,
    pub port: u16,
    pub uses_tls: bool,
}

impl PortRefusal {
    #[must_use]
    pub fn describe(&self) -> String {
        let Self { service, port, uses_tls } = self;
        let fault = if *uses_tls {
            "accepts TLS with a trusted certificate (see proxy.log)"
        } else {
            "listens"
        };

        format!("a route of service {service} leads to port {port}, on which no task {fault}")
    }
}
