//! Decides whether a task without a health check is ready, from the ports on which it listens.
//!
//! For example, a service has a route to port 81, and its program listens on port 80. The task runs,
//! but it is not ready: it "listens on 80, not on 81".

use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, net::SocketAddr};

/// Bounds each list of a stored status, and thus the messages. A service may publish a whole range.
const PORTS_MAX: usize = 16;

/// The TCP ports on which a task must listen. The default demands nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortRule {
    /// The task must listen on each of these.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub routed: BTreeSet<u16>,
    /// The task must listen on one of these.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub published: BTreeSet<u16>,
    /// The task must listen on some port.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub needs_any: bool,
}

impl PortRule {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Compares the rule with the addresses of a task's listening sockets.
    #[must_use]
    pub fn judge(&self, sockets: &BTreeSet<SocketAddr>) -> Listening {
        // No client reaches the loopback address, on which the engine's DNS server listens too.
        let (local, reachable): (Vec<SocketAddr>, Vec<SocketAddr>) =
            sockets.iter().partition(|socket| socket.ip().to_canonical().is_loopback());
        let open = BTreeSet::from_iter(reachable.iter().map(SocketAddr::port));

        let mut missing = Self {
            routed: self.routed.difference(&open).copied().collect(),
            published: BTreeSet::new(),
            needs_any: self.needs_any && open.is_empty(),
        };
        if self.published.is_disjoint(&open) {
            missing.published.clone_from(&self.published);
        }

        let is_missing =
            |port: &u16| missing.routed.contains(port) || missing.published.contains(port);
        let only_loopback = local.iter().map(SocketAddr::port).filter(is_missing).collect();

        let mut listening = Listening { open, only_loopback, missing };
        listening.truncate();
        listening
    }
}

/// What the agent has last seen in the socket table of a task. It stops looking once the task
/// listens as it should.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Listening {
    /// The ports that clients can reach.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub open: BTreeSet<u16>,
    /// The missing ports on which the task listens only for itself.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub only_loopback: BTreeSet<u16>,
    /// The part of the rule that the task does not satisfy.
    #[serde(skip_serializing_if = "PortRule::is_empty")]
    pub missing: PortRule,
}

impl Listening {
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.missing.is_empty()
    }

    /// Keeps the lowest ports of each list.
    pub fn truncate(&mut self) {
        let PortRule { routed, published, .. } = &mut self.missing;
        for ports in [&mut self.open, &mut self.only_loopback, routed, published] {
            *ports = ports.iter().copied().take(PORTS_MAX).collect();
        }
    }
}

/// Continues a sentence about the task, as in "listens on 80, not on 81".
impl fmt::Display for Listening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.only_loopback.is_empty() {
            let ports = join_ports(&self.only_loopback, " and ");
            return write!(f, "listens on {ports} only on its loopback address");
        }

        if self.open.is_empty() {
            write!(f, "listens on no port")?;
        } else {
            write!(f, "listens on {}", join_ports(&self.open, " and "))?;
        }

        let PortRule { routed, published, needs_any } = &self.missing;
        if !routed.is_empty() {
            write!(f, ", not on {}", join_ports(routed, " and "))
        } else if !published.is_empty() {
            write!(f, ", not on {}", join_ports(published, " or "))
        } else if *needs_any {
            write!(f, ", unlike its predecessor")
        } else {
            Ok(())
        }
    }
}

fn join_ports(ports: &BTreeSet<u16>, conjunction: &str) -> String {
    Vec::from_iter(ports.iter().map(u16::to_string)).join(conjunction)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(routed: &[u16], published: &[u16]) -> PortRule {
        PortRule {
            routed: routed.iter().copied().collect(),
            published: published.iter().copied().collect(),
            needs_any: false,
        }
    }

    #[test]
    fn a_task_needs_each_routed_port_and_one_published_port() {
        let any = PortRule { needs_any: true, ..PortRule::default() };
        for (rule, sockets, fault) in [
            (rule(&[80], &[]), "0.0.0.0:80", ""),
            (rule(&[81], &[]), "0.0.0.0:80", "listens on 80, not on 81"),
            (rule(&[80, 81], &[80]), "[::]:80", "listens on 80, not on 81"),
            (rule(&[], &[80, 443]), "10.0.1.3:443", ""),
            (rule(&[], &[80, 443]), "", "listens on no port, not on 80 or 443"),
            (rule(&[80], &[22]), "0.0.0.0:80", "listens on 80, not on 22"),
            (
                rule(&[], &[80]),
                "[::ffff:127.0.0.1]:80",
                "listens on 80 only on its loopback address",
            ),
            (rule(&[], &[80]), "[::1]:80 0.0.0.0:80", ""),
            (any.clone(), "127.0.0.11:40000", "listens on no port, unlike its predecessor"),
            (any, "0.0.0.0:5432", ""),
            (rule(&[], &[]), "", ""),
        ] {
            let sockets = sockets.split_whitespace().map(|text| text.parse().unwrap()).collect();

            let listening = rule.judge(&sockets);

            let text = if listening.is_ready() { String::new() } else { listening.to_string() };
            assert_eq!(text, fault, "{rule:?} {sockets:?}");
        }
    }

    #[test]
    fn a_port_beyond_the_stored_ones_still_counts() {
        let sockets = (1..=1000).map(|port| SocketAddr::from(([0; 4], port))).collect();

        let listening = rule(&[1000], &[999]).judge(&sockets);

        assert!(listening.is_ready());
        assert_eq!(listening.open.len(), PORTS_MAX);
    }
}
