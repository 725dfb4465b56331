//! The facts behind the status message of a node.

use crate::{PortProtocol, is_default, limits::truncate_status_text};
use serde::{Deserialize, Serialize};

/// Begins a problem that the agent relays for its proxy.
pub const PROXY_PREFIX: &str = "proxy: ";
/// The status message has no room for more.
const PORT_REFUSALS_MAX: usize = 64;
/// No service has a longer name.
const NAME_BYTES_MAX: usize = 255;
/// A node names no further ports of other programs.
pub const TAKEN_PORTS_MAX: usize = 64;
/// The kernel keeps 15 bytes of the name of a process.
const PROGRAM_BYTES_MAX: usize = 15;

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
    /// The ports that the routing mesh or the proxy cannot open.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub taken_ports: Vec<TakenPort>,
}

impl NodeCauses {
    /// Keeps what an agent can know, and limits its size.
    pub fn bound_report(&mut self) {
        self.has_left = false;
        self.is_refused = false;
        self.clock_fault.iter_mut().for_each(truncate_status_text);
        self.port_refusals.retain(|refusal| refusal.service.len() <= NAME_BYTES_MAX);
        self.port_refusals.truncate(PORT_REFUSALS_MAX);
        bound_taken_ports(&mut self.taken_ports);
    }
}

/// A port of a host on which another program answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakenPort {
    pub protocol: PortProtocol,
    pub port: u16,
    /// The name of the process, if the agent can see it.
    pub program: Option<String>,
}

impl TakenPort {
    #[must_use]
    pub fn describe(&self) -> String {
        let Self { protocol, port, program } = self;
        let name = program.as_ref().map(|name| format!(" ({name})")).unwrap_or_default();

        format!("another program{name} answers on port {port}/{protocol}")
    }
}

/// Limits the size of a node's report. Any user of a host chooses the name of a process, and that
/// name reaches the terminal of an admin.
pub fn bound_taken_ports(ports: &mut Vec<TakenPort>) {
    ports.truncate(TAKEN_PORTS_MAX);
    for TakenPort { program, .. } in ports {
        program.take_if(|name| name.len() > PROGRAM_BYTES_MAX || name.contains(char::is_control));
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
