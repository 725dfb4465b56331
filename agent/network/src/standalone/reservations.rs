//! Protects an engine network from garbage collection while a container is being created on it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};
use swarm_types::NetworkId;

/// Counts the containers that are being created on each network.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reservations(Arc<Mutex<BTreeMap<NetworkId, usize>>>);

impl Reservations {
    pub(crate) fn reserve(&self, network: NetworkId) -> Reservation {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(network).or_default() += 1;
        Reservation { all: self.clone(), network }
    }

    pub(crate) fn contains(&self, network: NetworkId) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&network)
    }
}

#[derive(Debug)]
pub(crate) struct Reservation {
    all: Reservations,
    network: NetworkId,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut all = self.all.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = all.get_mut(&self.network) {
            *count -= 1;
            if *count == 0 {
                all.remove(&self.network);
            }
        }
    }
}
