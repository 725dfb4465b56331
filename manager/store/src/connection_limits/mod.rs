//! Limits how much of a resource each peer uses at a time.

pub mod descriptors;
pub mod host_pool;

use bytes::Bytes;
use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Mutex, MutexGuard},
};

/// The amount that each peer uses, and the limit per peer. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Quota<K> {
    used: Arc<Mutex<HashMap<K, usize>>>,
    limit: usize,
}

/// An amount that counts against the quota of a peer until it is dropped.
#[derive(Debug)]
pub struct Reservation<K: Hash + Eq + Clone> {
    quota: Quota<K>,
    peer: K,
    amount: usize,
}

impl<K: Hash + Eq + Clone> Quota<K> {
    pub fn new(limit: usize) -> Self {
        Self { used: Arc::default(), limit }
    }

    /// Returns `None` if `amount` would take the peer over its limit.
    pub fn reserve(&self, peer: K, amount: usize) -> Option<Reservation<K>> {
        let mut reservation = Reservation { quota: self.clone(), peer, amount: 0 };
        reservation.grow(amount).then_some(reservation)
    }

    fn used(&self) -> MutexGuard<'_, HashMap<K, usize>> {
        self.used.lock().expect("the lock is not poisoned")
    }
}

impl<K: Hash + Eq + Clone> Reservation<K> {
    /// Reserves `amount` more. Returns `false` if that would take the peer over its limit.
    #[must_use]
    pub fn grow(&mut self, amount: usize) -> bool {
        let mut used = self.quota.used();
        let used = used.entry(self.peer.clone()).or_default();

        let fits = amount <= self.quota.limit - *used;
        if fits {
            *used += amount;
            self.amount += amount;
        }
        fits
    }
}

impl<K: Hash + Eq + Clone> Drop for Reservation<K> {
    fn drop(&mut self) {
        let mut used = self.quota.used();
        if let Some(amount) = used.get_mut(&self.peer) {
            *amount -= self.amount;
            if *amount == 0 {
                used.remove(&self.peer);
            }
        }
    }
}

/// Returns the same bytes, which keep `guard` as long as they exist. hyper queues the bytes of a
/// response until the peer reads them, and may drop the body before that.
pub fn guard_bytes(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    struct GuardedBytes<G> {
        bytes: Bytes,
        _guard: G,
    }

    impl<G> AsRef<[u8]> for GuardedBytes<G> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }

    Bytes::from_owner(GuardedBytes { bytes, _guard: guard })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_peer_has_its_own_limit() {
        let quota = Quota::new(10);
        let mut first = quota.reserve("a", 4).expect("fits");
        assert!(first.grow(6) && !first.grow(1));
        assert!(
            quota.reserve("a", 1).is_none()
                && quota.reserve("b", 10).is_some()
                && quota.reserve("c", 11).is_none()
        );
        drop(first);
        assert!(quota.reserve("a", 10).is_some());
        assert!(quota.used().is_empty());
    }
}
