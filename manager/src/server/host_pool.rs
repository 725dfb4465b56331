//! Shares a fixed number of connections among hosts that have not shown a certificate.
//!
//! A limit per host is not enough: a few hosts together would fill the pool and keep nodes from connecting. So a new connection in a
//! full pool evicts the oldest connection of the host that has the most. If each host has one, it evicts the oldest of all.

use std::{
    collections::{HashMap, VecDeque},
    net::IpAddr,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::Instant,
};

/// One host may use at most `1 / HOST_SHARE` of the pool.
const HOST_SHARE: usize = 4;
/// The only connection of a host is not evicted before this age. Otherwise a thousand nodes that connect at once would evict each other.
const EVICTION_AGE: Duration = Duration::from_secs(2);

/// The start of a connection, and a sender whose drop evicts it.
type Connection = (Instant, oneshot::Sender<()>);

pub(super) struct HostPool {
    free: Arc<Semaphore>,
    per_host_max: usize,
    /// The connections of each host, oldest first.
    connections: Mutex<HashMap<IpAddr, VecDeque<Connection>>>,
}

/// The right to keep one connection open.
pub(super) struct Lease {
    eviction_rx: oneshot::Receiver<()>,
    _permit: OwnedSemaphorePermit,
}

impl HostPool {
    pub(super) fn new(size: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(size)), per_host_max: size.div_ceil(HOST_SHARE), connections: Mutex::default() }
    }

    /// Returns `None` if the host has its share already. Waits if the pool is full and no host has more than one connection.
    pub(super) async fn lease(&self, host: IpAddr) -> Option<Lease> {
        let eviction_rx = self.register(host)?;
        let evict = async {
            loop {
                tokio::time::sleep(self.evict_oldest(host)).await;
            }
        };
        tokio::select! {
            biased;
            permit = Arc::clone(&self.free).acquire_owned() => Some(Lease { eviction_rx, _permit: permit.ok()? }),
            never = evict => never,
        }
    }

    /// Evicts the oldest connection if it is old enough. Returns the time until the next attempt. Skips the `waiting` host, whose new
    /// connection has no permit to free.
    fn evict_oldest(&self, waiting: IpAddr) -> Duration {
        let mut hosts = self.connections.lock().expect("the lock is not poisoned");
        let others = hosts.iter_mut().filter(|(host, _)| **host != waiting);
        let ages = others.filter_map(|(_, connections)| Some((connections.front()?.0.elapsed(), connections)));
        match ages.max_by_key(|(age, _)| *age) {
            Some((age, _)) if age < EVICTION_AGE => return EVICTION_AGE - age,
            Some((_, connections)) => drop(connections.pop_front()),
            None => {}
        }
        EVICTION_AGE
    }

    fn register(&self, host: IpAddr) -> Option<oneshot::Receiver<()>> {
        let mut hosts = self.connections.lock().expect("the lock is not poisoned");
        hosts.retain(|_, connections| {
            connections.retain(|(_, eviction_tx)| !eviction_tx.is_closed());
            !connections.is_empty()
        });
        let own = hosts.get(&host).map_or(0, VecDeque::len);
        if own >= self.per_host_max {
            return None;
        }
        if self.free.available_permits() == 0 {
            match hosts.values_mut().max_by_key(|connections| connections.len()) {
                Some(most) if most.len() > own + 1 => drop(most.pop_front()),
                _ if own > 0 => return None,
                _ => {}
            }
        }
        let (eviction_tx, eviction_rx) = oneshot::channel();
        hosts.entry(host).or_default().push_back((Instant::now(), eviction_tx));
        Some(eviction_rx)
    }
}

impl Lease {
    /// Runs `work` to its end, or returns `None` when the connection is evicted.
    pub(super) async fn run<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            output = work => Some(output),
            _ = &mut self.eviction_rx => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn many_hosts_keep_others_out_for_a_short_time() {
        // Connections of equal age are evicted in the order of a hash map, which differs between pools.
        for _ in 0..100 {
            let (pool, start) = (HostPool::new(8), Instant::now());
            for n in 0..16 {
                let mut lease = pool.lease(IpAddr::from([192, 0, 2, n])).await.expect("it is the host's first");
                tokio::spawn(async move { lease.run(std::future::pending::<()>()).await });
            }
            assert_eq!(start.elapsed(), EVICTION_AGE);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_hosts_cannot_keep_others_out() {
        let (pool, host) = (HostPool::new(8), |n| IpAddr::from([192, 0, 2, n]));
        let mut idle = tokio::task::JoinSet::new();
        for n in [1, 1, 2, 2, 3, 3, 4, 4] {
            let mut lease = pool.lease(host(n)).await.expect("the pool has space");
            idle.spawn(async move { lease.run(std::future::pending::<()>()).await });
        }
        assert!(pool.lease(host(1)).await.is_none(), "it has its share");
        let newcomer = pool.lease(host(5)).await;
        assert!(newcomer.is_some());
        assert!(matches!(idle.join_next().await, Some(Ok(None))), "one connection was evicted");
        assert!(pool.lease(host(5)).await.is_none(), "hosts with equal shares do not evict each other");
    }
}
