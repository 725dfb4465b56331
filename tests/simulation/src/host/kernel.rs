//! Simulates each host's dataplane.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_network::NetworkConfig;
use swarm_protocol::{Generation, NetworkView};
use swarm_types::{ServiceId, TaskId};
use tokio::sync::watch;

const APPLY_MS_MAX: u64 = 40;

/// A host's routes and rules. They survive an agent crash but not a power failure.
#[derive(Clone, Default)]
pub(crate) struct Kernel(Arc<Mutex<NetworkView>>);

impl Kernel {
    pub(crate) fn view(&self) -> NetworkView {
        self.0.lock().expect("the lock is not poisoned").clone()
    }

    pub(crate) fn lose_power(&self) {
        *self.0.lock().expect("the lock is not poisoned") = NetworkView::default();
    }

    /// Applies each config after a random delay and confirms its generation.
    pub(crate) async fn follow(
        self,
        mut network_config: watch::Receiver<NetworkConfig>,
        applied_generation: watch::Sender<Generation>,
    ) {
        loop {
            let member = network_config.borrow_and_update().member().cloned();
            if let Some(member) = member {
                tokio::time::sleep(Duration::from_millis(rand::random_range(1..APPLY_MS_MAX)))
                    .await;
                *self.0.lock().expect("the lock is not poisoned") = member.view;
                applied_generation.send_replace(member.generation);
            }
            if network_config.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the tasks to which the name of the service leads from here.
    pub(crate) fn list_backends(&self, service: ServiceId) -> BTreeSet<TaskId> {
        let view = self.0.lock().expect("the lock is not poisoned");
        let endpoints = view.tables.values().flat_map(|table| table.endpoints.values());
        endpoints
            .filter(|endpoint| endpoint.service == Some(service) && endpoint.in_service)
            .map(|endpoint| endpoint.task)
            .collect()
    }

    /// Whether new connections may go to the task from here.
    pub(crate) fn routes_to(&self, task: TaskId) -> bool {
        let view = self.0.lock().expect("the lock is not poisoned");
        view.tables
            .values()
            .any(|table| table.endpoints.get(&task).is_some_and(|endpoint| endpoint.in_service))
    }
}
