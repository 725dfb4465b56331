//! Holds what all writes of one manager share, those of clients and those of the deployer.

use crate::stack_policy::PolicyLocks;
use std::sync::Arc;
use swarm_store::Store;
use tokio::sync::{Mutex, MutexGuard};

/// The store, and the locks for writes that would always conflict with each other. The locks only
/// save attempts: the guards of a batch decide. Clones share the locks.
#[derive(Clone)]
pub struct Committer {
    pub store: Store,
    /// Serializes writes of services with fixed published ports or routes, and of the proxy's
    /// settings. Each depends on all services.
    pub ports_lock: Arc<Mutex<()>>,
    /// Serializes network creation. Each creation depends on all networks.
    pub(crate) networks_lock: Arc<Mutex<()>>,
    /// Serializes the deployments of stacks with the steps of the deployer.
    pub(crate) stacks_lock: Arc<Mutex<()>>,
    pub(crate) policy_locks: Arc<PolicyLocks>,
}

impl Committer {
    pub fn new(store: Store) -> Self {
        Self {
            store,
            ports_lock: Arc::default(),
            networks_lock: Arc::default(),
            stacks_lock: Arc::default(),
            policy_locks: Arc::default(),
        }
    }

    /// A write of a stack may also create networks and publish ports.
    pub async fn lock_stack_writes(&self) -> [MutexGuard<'_, ()>; 3] {
        [
            self.stacks_lock.lock().await,
            self.networks_lock.lock().await,
            self.ports_lock.lock().await,
        ]
    }
}
