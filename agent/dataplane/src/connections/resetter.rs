//! Resets or verifies the selected connections in all namespaces of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::injector::Injector;
use super::listing::{Connection, TcpEnd, observe_host, observe_network};
use crate::desired::{DesiredState, Network};
use crate::devices::netns::Netns;
use crate::error::{Error, chain};
use crate::names::Prefix;
use crate::netfilter::conntrack;
use crate::report::Report;

/// Selects connections between this node and others by one of their ends.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionFilter {
    /// The addresses of tasks and containers, by the keys of [`DesiredState::networks`].
    pub tasks: BTreeMap<String, BTreeSet<IpAddr>>,
    /// Data path indexes. Each stands for the node's tasks, its proxy and its published ports.
    pub nodes: BTreeSet<u16>,
}

impl ConnectionFilter {
    pub fn add_task(&mut self, network: &str, address: IpAddr) {
        self.tasks.entry(network.to_owned()).or_default().insert(address);
    }

    pub fn merge(&mut self, other: &Self) {
        for (network, addresses) in &other.tasks {
            self.tasks.entry(network.clone()).or_default().extend(addresses);
        }
        self.nodes.extend(&other.nodes);
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty() && self.nodes.is_empty()
    }

    fn concerns(&self, network: &str) -> bool {
        !self.nodes.is_empty() || self.tasks.contains_key(network)
    }

    fn selects(&self, network: &str, connection: &Connection) -> bool {
        let mut addresses = connection.near_task.iter().chain(&connection.far_task);
        if let Some(tasks) = self.tasks.get(network)
            && addresses.any(|task| tasks.contains(task))
        {
            return true;
        }
        connection.far_nodes.iter().any(|node| self.nodes.contains(node))
    }
}

/// Its methods block. They take the state that the kernel has, and add failures to the warnings of
/// the report.
#[derive(Debug)]
pub struct ConnectionResetter {
    prefix: Prefix,
    host: Netns,
    /// The reset connections of the routing mesh whose task may return. That task cannot verify
    /// them, because the mesh device drops the packets of unknown connections.
    half_reset: Vec<Connection>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Reset,
    Verify,
}

impl ConnectionResetter {
    pub(crate) fn new(prefix: Prefix, host: Netns) -> Self {
        Self { prefix, host, half_reset: Vec::new() }
    }

    /// Resets the present connections with `ends`, and deletes their flows. Later connections are
    /// unaffected. Call it while the routes to `ends` exist, because a socket needs one to answer.
    pub fn reset(&mut self, applied: &DesiredState, ends: &ConnectionFilter, report: &mut Report) {
        self.run(Operation::Reset, applied, ends, report);
    }

    /// Ends the connections with `ends` that only one side still has. It is harmless for all
    /// others. A lost packet leaves its connection open, so repeat the call.
    pub fn verify(&mut self, applied: &DesiredState, ends: &ConnectionFilter, report: &mut Report) {
        self.run(Operation::Verify, applied, ends, report);
    }

    fn run(
        &mut self,
        operation: Operation,
        applied: &DesiredState,
        ends: &ConnectionFilter,
        report: &mut Report,
    ) {
        for (id, network) in applied.networks.iter().filter(|(id, _)| ends.concerns(id)) {
            let is_selected = |connection: &Connection| ends.selects(id, connection);

            let in_network = match Netns::of_network(self.prefix, id) {
                Ok(Some(namespace)) => namespace.enter(|| {
                    operation.apply(observe_network(applied, network)?, is_selected, report)
                }),
                // The pass has reported why the network is missing.
                Ok(None) => continue,
                Err(error) => Err(error),
            };
            if let Err(error) = in_network {
                report.warnings.push(chain(&format!("network {id}"), &error));
            }

            let Some(mesh) = applied.mesh.as_ref().filter(|mesh| mesh.network == *id) else {
                continue;
            };
            let half_reset = &mut self.half_reset;
            let in_host = self.host.enter(|| {
                let connections = observe_host(applied, mesh, network)?;
                forget_outdated(half_reset, network, &connections);
                if operation == Operation::Verify {
                    finish_resets(half_reset, is_selected)?;
                }

                half_reset.extend(operation.apply(connections, is_selected, report)?);
                Ok(())
            });
            if let Err(error) = in_host {
                report.warnings.push(chain("routing mesh", &error));
            }
        }
    }
}

impl Operation {
    /// Returns the connections that it has reset.
    fn apply(
        self,
        connections: Vec<Connection>,
        is_selected: impl Fn(&Connection) -> bool,
        report: &mut Report,
    ) -> Result<Vec<Connection>, Error> {
        let mut injector = Injector::default();
        let mut lost = Vec::new();
        for connection in connections {
            match self {
                Self::Reset if is_selected(&connection) => lost.push(connection),
                // The far end cannot answer.
                Self::Verify if connection.is_unrouted => lost.push(connection),
                Self::Verify if is_selected(&connection) && connection.is_established_tcp() => {
                    injector.verify(connection.near).map_err(Error::Reset)?;
                }
                Self::Reset | Self::Verify => {}
            }
        }

        let flows: Vec<_> = lost.iter().filter_map(|connection| connection.flow.clone()).collect();
        lost.retain(Connection::is_established_tcp);
        report.reset += injector.reset(&lost).map_err(Error::Reset)?.len();

        // A client that no probe has reached gets its RST for its next packet.
        report.purged += conntrack::delete_flows(&flows)?;
        Ok(lost)
    }
}

/// Drops the connections whose task has left its node, or whose ports a new connection uses.
fn forget_outdated(half_reset: &mut Vec<Connection>, ingress: &Network, present: &[Connection]) {
    let in_use: BTreeSet<TcpEnd> = present.iter().map(|connection| connection.far).collect();

    half_reset.retain(|connection| {
        let node = connection.far_task.and_then(|task| ingress.remote.get(&task));
        let has_task = node.is_some_and(|node| connection.far_nodes.contains(node));
        has_task && !in_use.contains(&connection.far)
    });
}

/// Resets the ends of the selected tasks, and drops the connections of those that answer.
fn finish_resets(
    half_reset: &mut Vec<Connection>,
    is_selected: impl Fn(&Connection) -> bool,
) -> Result<(), Error> {
    let selected = half_reset.iter().filter(|connection| is_selected(connection));
    let of_tasks: Vec<Connection> = selected.map(Connection::reversed).collect();

    let answered = Injector::default().reset(&of_tasks).map_err(Error::Reset)?;
    half_reset.retain(|connection| !answered.contains(&connection.far));
    Ok(())
}
