//! Limits concurrent operations per client and in total.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Debug, Clone)]
pub(crate) struct Limits {
    in_flight: Arc<Mutex<HashMap<IpAddr, usize>>>,
    each_max: usize,
    all_max: usize,
}

/// Counts as one operation until dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    limits: Limits,
    client: IpAddr,
}

impl Limits {
    pub(crate) fn new(each_max: usize, all_max: usize) -> Self {
        Self { in_flight: Arc::default(), each_max, all_max }
    }

    /// Returns `None` if a limit is reached. A client gets at most half of the capacity that other
    /// clients leave, so it cannot starve them.
    pub(crate) fn take(&self, client: IpAddr) -> Option<Permit> {
        let mut in_flight = self.in_flight.lock().unwrap_or_else(PoisonError::into_inner);
        let all: usize = in_flight.values().sum();
        let own = in_flight.get(&client).copied().unwrap_or(0);
        if own >= self.each_max || all >= self.all_max {
            return None;
        }

        let free = self.all_max - all;
        if own > 0 && own >= free {
            return None;
        }

        in_flight.insert(client, own + 1);
        Some(Permit { limits: self.clone(), client })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut in_flight = self.limits.in_flight.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = in_flight.get_mut(&self.client) {
            *count -= 1;
            if *count == 0 {
                in_flight.remove(&self.client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_cannot_starve_others() {
        let limits = Limits::new(8, 10);
        let [greedy, modest] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let taken: Vec<_> = std::iter::from_fn(|| limits.take(greedy)).collect();
        assert_eq!(taken.len(), 5);
        let other = limits.take(modest).expect("free capacity");
        drop(taken);
        assert!(limits.take(greedy).is_some());
        drop(other);
        assert!(limits.in_flight.lock().expect("the lock is not poisoned").is_empty());
    }
}
