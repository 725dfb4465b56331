//! Resets or verifies the selected connections in all namespaces of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::listing::{Connection, observe_host, observe_network};
use super::queue::{MeshSnapshot, ResetBatch, ResetQueue};
use crate::desired::{DesiredState, TransitRole};
use crate::devices::netns::Netns;
use crate::error::{Error, chain};
use crate::names::Prefix;
use crate::report::Report;

/// Selects connections between this node and others by one of their ends. Only
/// `former_primaries` also selects those within this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionFilter {
    /// The addresses of tasks and containers, by the keys of [`DesiredState::networks`].
    pub tasks: BTreeMap<String, BTreeSet<IpAddr>>,
    /// Like `tasks`, but selects only the connections to them through a VIP or a published port.
    pub backends: BTreeMap<String, BTreeSet<IpAddr>>,
    /// Data path indexes. Each stands for the node's tasks, its proxy and its published ports.
    pub nodes: BTreeSet<u16>,
    /// Like `tasks`, but selects only the connections of certain clients.
    pub former_primaries: BTreeMap<String, BTreeMap<IpAddr, PrimaryClients>>,
}

/// The clients that have reached a task because it was the primary of its service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PrimaryClients {
    /// Those of a VIP or a published port.
    Balanced,
    /// The clients connect to the task's own address. So do these members, which stay connected.
    AllExcept(BTreeSet<IpAddr>),
}

impl PrimaryClients {
    fn includes(&self, connection: &Connection) -> bool {
        match self {
            Self::Balanced => connection.is_balanced(),
            Self::AllExcept(members) => !members.contains(&connection.client()),
        }
    }
}

impl ConnectionFilter {
    pub fn add_task(&mut self, network: &str, address: IpAddr) {
        self.tasks.entry(network.to_owned()).or_default().insert(address);
    }

    pub fn add_backend(&mut self, network: &str, address: IpAddr) {
        self.backends.entry(network.to_owned()).or_default().insert(address);
    }

    pub fn add_former_primary(&mut self, network: &str, address: IpAddr, clients: PrimaryClients) {
        self.former_primaries.entry(network.to_owned()).or_default().insert(address, clients);
    }

    pub fn merge(&mut self, other: &Self) {
        for (network, addresses) in &other.tasks {
            self.tasks.entry(network.clone()).or_default().extend(addresses);
        }
        for (network, addresses) in &other.backends {
            self.backends.entry(network.clone()).or_default().extend(addresses);
        }
        for (network, primaries) in &other.former_primaries {
            self.former_primaries.entry(network.clone()).or_default().extend(primaries.clone());
        }
        self.nodes.extend(&other.nodes);
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
            && self.backends.is_empty()
            && self.nodes.is_empty()
            && self.former_primaries.is_empty()
    }

    fn concerns(&self, network: &str) -> bool {
        !self.nodes.is_empty()
            || self.tasks.contains_key(network)
            || self.backends.contains_key(network)
            || self.former_primaries.contains_key(network)
    }

    fn selects(&self, network: &str, connection: &Connection) -> bool {
        let mut addresses = connection.near_task.iter().chain(&connection.far_task);
        if let Some(tasks) = self.tasks.get(network)
            && addresses.any(|task| tasks.contains(task))
        {
            return true;
        }
        if let Some(backends) = self.backends.get(network)
            && connection.backend().is_some_and(|task| backends.contains(&task))
        {
            return true;
        }
        if let Some(primaries) = self.former_primaries.get(network)
            && let Some(clients) = primaries.get(&connection.server())
            && clients.includes(connection)
        {
            return true;
        }
        connection.far_nodes.iter().any(|node| self.nodes.contains(node))
    }
}

/// Lists the connections at once, and exchanges their packets in the background. Its methods take
/// the state that the kernel has. They add failures to the warnings of the report, also those of
/// earlier calls.
#[derive(Debug)]
pub struct ConnectionResetter {
    prefix: Prefix,
    host: Netns,
    /// Starts with the first batch.
    queue: Option<ResetQueue>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Reset,
    Verify,
}

impl ConnectionResetter {
    pub(crate) fn new(prefix: Prefix, host: Netns) -> Self {
        Self { prefix, host, queue: None }
    }

    /// Resets the present connections with `ends`, and deletes their flows. Later connections are
    /// unaffected. Call it before a pass removes the routes and the flows of `ends`.
    pub fn reset(&mut self, applied: &DesiredState, ends: &ConnectionFilter, report: &mut Report) {
        self.run(Operation::Reset, applied, ends, report);
    }

    /// Ends the connections with `ends` that only one side still has. It is harmless for all
    /// others. A lost packet leaves its connection open, so repeat the call.
    pub fn verify(&mut self, applied: &DesiredState, ends: &ConnectionFilter, report: &mut Report) {
        self.run(Operation::Verify, applied, ends, report);
    }

    /// Waits until the earlier calls have taken effect.
    pub fn flush(&mut self, report: &mut Report) {
        let errors = self.queue.iter_mut().flat_map(ResetQueue::flush);
        report.warnings.extend(errors.map(|error| chain("cluster networks", &error)));
    }

    fn run(
        &mut self,
        operation: Operation,
        applied: &DesiredState,
        ends: &ConnectionFilter,
        report: &mut Report,
    ) {
        let errors = self.queue.iter_mut().flat_map(ResetQueue::take_errors);
        report.warnings.extend(errors.map(|error| chain("cluster networks", &error)));

        for id in applied.networks.keys().filter(|id| ends.concerns(id)) {
            let selection = Selection { operation, ends, network: id };
            if let Err(error) = self.run_in_network(applied, selection) {
                report.warnings.push(chain(&format!("network {id}"), &error));
            }
            if let Err(error) = self.run_in_host(applied, selection) {
                report.warnings.push(chain("routing mesh", &error));
            }
        }
    }

    fn run_in_network(
        &mut self,
        applied: &DesiredState,
        selection: Selection<'_>,
    ) -> Result<(), Error> {
        // The pass has reported why a network is missing.
        let Some(namespace) = Netns::of_network(self.prefix, selection.network)? else {
            return Ok(());
        };

        let network = &applied.networks[selection.network];
        let batch = selection.select(namespace.enter(|| observe_network(applied, network))?);
        if batch.is_empty() {
            return Ok(());
        }

        // A socket of the proxy answers at once, but only until a pass removes its route.
        if matches!(network.transit, TransitRole::Transit(_)) {
            return namespace.enter(|| batch.apply());
        }
        self.enqueue(namespace, batch)
    }

    fn run_in_host(
        &mut self,
        applied: &DesiredState,
        selection: Selection<'_>,
    ) -> Result<(), Error> {
        let Some(mesh) = applied.mesh.as_ref().filter(|mesh| mesh.network == selection.network)
        else {
            return Ok(());
        };

        let ingress = &applied.networks[selection.network];
        let connections = self.host.enter(|| observe_host(applied, mesh, ingress))?;
        let snapshot = MeshSnapshot {
            tasks: ingress.remote.clone(),
            in_use: connections.iter().map(|connection| connection.far).collect(),
            returned_nodes: match selection.operation {
                Operation::Reset => BTreeSet::new(),
                Operation::Verify => selection.ends.nodes.clone(),
            },
        };

        // Without a thread, no connection is half reset.
        let batch = selection.select(connections);
        if batch.is_empty() && self.queue.is_none() {
            return Ok(());
        }
        self.enqueue(self.host.clone(), ResetBatch { mesh: Some(snapshot), ..batch })
    }

    fn enqueue(&mut self, namespace: Netns, batch: ResetBatch) -> Result<(), Error> {
        let queue = match self.queue.take() {
            Some(queue) => queue,
            None => ResetQueue::start()?,
        };
        self.queue.insert(queue).push(namespace, batch);
        Ok(())
    }
}

#[derive(Debug, Clone, Copy)]
struct Selection<'a> {
    operation: Operation,
    ends: &'a ConnectionFilter,
    network: &'a str,
}

impl Selection<'_> {
    fn select(self, connections: Vec<Connection>) -> ResetBatch {
        let mut batch = ResetBatch::default();
        for connection in connections {
            let is_selected = self.ends.selects(self.network, &connection);
            // An address without a route may have been on any node.
            let may_be_selected = is_selected || !self.ends.nodes.is_empty();

            match self.operation {
                Operation::Reset if is_selected => batch.lost.push(connection),
                // The far end cannot answer.
                Operation::Verify if connection.is_unrouted && may_be_selected => {
                    batch.lost.push(connection);
                }
                Operation::Verify if is_selected && connection.is_established_tcp() => {
                    batch.doubtful.push(connection.near);
                }
                Operation::Reset | Operation::Verify => {}
            }
        }
        batch
    }
}
