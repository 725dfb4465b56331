//! Reads the status message of a node, which lists the problems that its agent reports.

use crate::Node;
use swarm_types::{
    NodeState,
    causes::{NodeCauses, PortRefusal},
};

pub(super) fn convert(node: &Node) -> Option<Node> {
    let status = &node.api.status;
    let mut causes = node.causes.clone();
    causes.has_left |= status.state == NodeState::Down && status.message == "node left the swarm";
    derive_node_causes(&mut causes, &status.message);

    if causes == node.causes { None } else { Some(Node { causes, ..node.clone() }) }
}

/// Adds the causes that only the message has. It joins the problems of an agent by semicolons.
pub fn derive_node_causes(causes: &mut NodeCauses, message: &str) {
    if causes.clock_fault.is_none() {
        let fault = message.split("; ").find(|problem| problem.ends_with(": set the clock"));
        causes.clock_fault = fault.map(str::to_owned);
    }

    if causes.port_refusals.is_empty() {
        causes.port_refusals = message.split("; ").filter_map(parse_port_refusal).collect();
    }
}

fn parse_port_refusal(problem: &str) -> Option<PortRefusal> {
    let rest = problem.strip_prefix("proxy: a route of service ")?;
    let (service, rest) = rest.split_once(" leads to port ")?;
    let (port, fault) = rest.split_once(", on which no task ")?;

    let uses_tls = fault.starts_with("accepts TLS");
    Some(PortRefusal { service: service.to_owned(), port: port.parse().ok()?, uses_tls })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_has_the_clock_and_the_refusing_ports() {
        let message = "proxy: a route of service web leads to port 81, on which no task listens; \
                       it is 1970: set the clock; proxy: a route of service db leads to port 8, on \
                       which no task accepts TLS with a trusted certificate (see proxy.log)";
        let mut causes = NodeCauses::default();

        derive_node_causes(&mut causes, message);

        let web = PortRefusal { service: "web".into(), port: 81, uses_tls: false };
        let db = PortRefusal { service: "db".into(), port: 8, uses_tls: true };
        assert_eq!(causes.port_refusals, [web, db]);
        assert_eq!(causes.clock_fault.as_deref(), Some("it is 1970: set the clock"));
    }
}
