//! Notices that the node has no manager, and then puts restarted tasks back into service.
//!
//! For example, `db` crashes, the leader takes it out of the load balancers, and the quorum is
//! lost. Its node restarts it, but no manager can announce that. Each node therefore amends its own
//! tables until it has a session again.

use super::{Reconciler, SESSION_GAP_MAX};
use std::{collections::BTreeSet, sync::Arc};
use swarm_network::NetworkConfig;
use swarm_protocol::{
    NetworkEndpoint, NetworkView,
    proxy::{Readiness, RoutedTask},
};
use swarm_types::{TaskId, TaskState};
use tokio::time::Instant;

impl Reconciler {
    pub(super) fn set_session_open(&mut self, is_open: bool) {
        if is_open {
            self.set_has_manager(true);
        } else if self.has_manager() {
            self.outage_due.get_or_insert_with(|| Instant::now() + SESSION_GAP_MAX);
        }
    }

    pub(super) fn has_manager(&self) -> bool {
        *self.has_manager_tx.borrow()
    }

    /// The first assignment of the next session replaces the amended tables.
    pub(super) fn set_has_manager(&mut self, has_manager: bool) {
        self.outage_due = None;
        self.has_manager_tx.send_replace(has_manager);
        self.publish_restarted_tasks();
    }

    /// Must follow each change of a record.
    pub(super) fn publish_restarted_tasks(&self) {
        if self.has_manager() {
            return;
        }

        let view = readmit_restarted_tasks(&self.view.networks, |id| {
            let entry = self.tasks.get(&id)?;
            let record = &entry.record;
            if entry.is_withdrawn() {
                return Some(false);
            }
            if record.status.is_unready() && record.status.is_up() {
                return None;
            }
            Some(record.status.state == TaskState::Running && !record.is_between_runs())
        });
        self.networks.send_if_modified(|config| match config {
            NetworkConfig::Member(member) if member.view != view => {
                member.view = view;
                true
            }
            _ => false,
        });
    }
}

/// `serves` returns `None` for the task of another node, and for one that is unready. That
/// task may not work, so it gets connections only if its service has no other.
fn readmit_restarted_tasks(
    view: &NetworkView,
    serves: impl Fn(TaskId) -> Option<bool>,
) -> NetworkView {
    let endpoints = view.tables.values().flat_map(|table| table.endpoints.values());
    let routed = view.proxy.tasks.values().filter(|task| task.readiness == Readiness::InService);
    let mut served = BTreeSet::from_iter(routed.map(|task| Some(task.service)));
    served.extend(endpoints.filter(|task| task.in_service).map(|task| task.service));
    let is_usable = |task, service| serves(task).unwrap_or_else(|| !served.contains(&service));

    let mut amended = view.clone();
    for (table, amended_table) in view.tables.values().zip(amended.tables.values_mut()) {
        for (id, endpoint) in &table.endpoints {
            if endpoint.lifecycle.is_between_runs && is_usable(*id, endpoint.service) {
                let endpoint = NetworkEndpoint { in_service: true, ..(**endpoint).clone() };
                Arc::make_mut(amended_table).endpoints.insert(*id, Arc::new(endpoint));
            }
        }
    }

    for (id, task) in &view.proxy.tasks {
        if task.lifecycle.is_between_runs && is_usable(*id, Some(task.service)) {
            let task = RoutedTask { readiness: Readiness::InService, ..(**task).clone() };
            amended.proxy.tasks.insert(*id, Arc::new(task));
        }
    }
    amended
}

#[cfg(test)]
mod tests {
    use super::*;
    use Readiness::{InService, OutOfService};
    use swarm_types::{NetworkId, NodeId, ServiceId};

    fn routed(readiness: Readiness, is_between_runs: bool) -> Arc<RoutedTask> {
        let mut task = RoutedTask {
            service: ServiceId::from_random([1; 16]),
            node: NodeId::from_random([1; 16]),
            network: NetworkId::from_random([1; 16]),
            address: [10, 0, 1, 2].into(),
            is_encrypted: false,
            ports: [80].into(),
            readiness,
            lifecycle: Default::default(),
        };
        task.lifecycle.is_between_runs = is_between_runs;
        Arc::new(task)
    }

    #[test]
    fn a_restarted_task_returns_if_it_serves_here_or_is_the_last_of_its_service() {
        let [crashed, sibling] = [1, 2].map(|number| TaskId::from_random([number; 16]));
        for (serves, of_sibling, expected) in [
            (Some(true), InService, InService),
            (Some(false), OutOfService, OutOfService),
            (None, InService, OutOfService),
            (None, OutOfService, InService),
        ] {
            let mut view = NetworkView::default();
            view.proxy.tasks.insert(crashed, routed(OutOfService, true));
            view.proxy.tasks.insert(sibling, routed(of_sibling, false));

            let tasks = readmit_restarted_tasks(&view, |_| serves).proxy.tasks;

            assert_eq!(tasks[&crashed].readiness, expected);
            assert_eq!(tasks[&sibling].readiness, of_sibling);
        }
    }
}
