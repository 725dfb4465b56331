//! Finds the connections that were meant for the primary of a service, and lead to another task.
//!
//! For example, `db.1` becomes a replica. The pool of an application would keep writing to it, so
//! its connections to `db` are reset. The connection of `db.2` to the host name `db-1` stays.

use std::collections::BTreeSet;
use swarm_dataplane::{ConnectionFilter, PrimaryClients, transit_id};
use swarm_protocol::{NetworkEndpoint, NetworkTable, NetworkView, TaskLifecycle};
use swarm_types::{EndpointMode, TaskId};

/// The tasks that could keep the clients of their service in the previous view.
#[derive(Debug, Default)]
pub(super) struct KnownPrimaries(BTreeSet<TaskId>);

impl KnownPrimaries {
    /// Adds each former primary to `lost` once, because it gets new clients as a replica.
    pub(super) fn update(&mut self, view: &NetworkView, lost: &mut ConnectionFilter) {
        let previous = std::mem::take(&mut self.0);

        for (network, table) in &view.tables {
            for endpoint in table.endpoints.values() {
                if self.record(endpoint.task, endpoint.lifecycle, &previous) {
                    for address in &endpoint.addresses {
                        let clients = find_clients(table, endpoint);
                        lost.add_former_primary(network.as_str(), *address, clients);
                    }
                }
            }
        }

        for (id, routed) in &view.proxy.tasks {
            if self.record(*id, routed.lifecycle, &previous) {
                let network = transit_id(routed.is_encrypted);
                let proxy = PrimaryClients::AllExcept(BTreeSet::new());
                lost.add_former_primary(network, routed.address.into(), proxy);
            }
        }
    }

    /// Returns whether the task has just lost its clients.
    fn record(
        &mut self,
        id: TaskId,
        lifecycle: TaskLifecycle,
        previous: &BTreeSet<TaskId>,
    ) -> bool {
        match lifecycle.member {
            Some(standing) if standing.keeps_clients() => {
                self.0.insert(id);
                false
            }
            Some(_) => previous.contains(&id),
            None => false,
        }
    }
}

fn find_clients(table: &NetworkTable, former: &NetworkEndpoint) -> PrimaryClients {
    let service = former.service.and_then(|id| table.services.get(&id));
    let is_dnsrr = service.is_some_and(|service| service.mode == EndpointMode::Dnsrr);
    // The ingress network has no names.
    if !is_dnsrr || table.network.ingress {
        return PrimaryClients::Balanced;
    }

    let members = table.endpoints.values().filter(|endpoint| endpoint.service == former.service);
    PrimaryClients::AllExcept(members.flat_map(|member| &member.addresses).copied().collect())
}
