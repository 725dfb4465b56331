//! Finds the connections that were meant for the primary of a service, and lead to another task.
//!
//! For example, `db.1` becomes a replica. The pool of an application would keep writing to it, so
//! its connections to `db` are reset. The connection of `db.2` to the host name `db-1` stays.

use std::collections::BTreeSet;
use swarm_dataplane::{ConnectionFilter, PrimaryClients, transit_id};
use swarm_protocol::{NetworkEndpoint, NetworkTable, NetworkView, TaskLifecycle};
use swarm_types::{EndpointMode, TaskId};

#[derive(Debug, Default)]
pub(super) struct KnownPrimaries {
    /// The tasks that could keep the clients of their service in the last view.
    serving: BTreeSet<TaskId>,
    /// The tasks whose clients the last plan has reset.
    former: BTreeSet<TaskId>,
    /// The last plan may have left some of those clients connected.
    has_failed_reset: bool,
    /// A VIP may have led new clients to those tasks since the last plan.
    has_failed_pass: bool,
}

impl KnownPrimaries {
    /// Makes the next update repeat the resets of the last one.
    pub(super) fn record_failure(&mut self) {
        self.has_failed_reset = true;
    }

    /// Like [`Self::record_failure`], but spares the services without a VIP.
    pub(super) fn record_failed_pass(&mut self) {
        self.has_failed_pass = true;
    }

    /// Adds the former primaries to `lost`.
    pub(super) fn update(&mut self, view: &NetworkView, lost: &mut ConnectionFilter) {
        let previous = std::mem::take(self);

        for (network, table) in &view.tables {
            for endpoint in table.endpoints.values() {
                if !self.record(endpoint.task, endpoint.lifecycle, &previous) {
                    continue;
                }

                // Without a VIP, a repetition also hits the clients that it has as a replica.
                let clients = find_clients(table, endpoint);
                let is_first = previous.serving.contains(&endpoint.task);
                if is_first || previous.has_failed_reset || clients == PrimaryClients::Balanced {
                    for address in &endpoint.addresses {
                        lost.add_former_primary(network.as_str(), *address, clients.clone());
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

    /// Returns whether the task may have clients that it must lose.
    fn record(&mut self, id: TaskId, lifecycle: TaskLifecycle, previous: &Self) -> bool {
        let Some(standing) = lifecycle.member else { return false };
        if standing.keeps_clients() {
            self.serving.insert(id);
            return false;
        }

        let has_failed = previous.has_failed_reset || previous.has_failed_pass;
        let must_repeat = has_failed && previous.former.contains(&id);
        let has_clients = must_repeat || previous.serving.contains(&id);
        if has_clients {
            self.former.insert(id);
        }
        has_clients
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
