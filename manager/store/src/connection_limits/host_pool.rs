//! Shares a fixed number of connections among hosts that have not shown a certificate.
//!
//! A new connection in a full pool evicts the oldest connection of the host that has the most. If
//! each host has one, it evicts the oldest of all. No host is refused for the connections that it
//! holds: its containers share its address, and would lock its agent out.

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

/// The only connection of a host is not evicted before this age. Otherwise a thousand nodes that
/// connect at once would evict each other.
const EVICTION_AGE: Duration = Duration::from_secs(2);

/// The start of a connection, and a sender whose drop evicts it.
type Connection = (Instant, oneshot::Sender<()>);

pub struct HostPool {
    free: Arc<Semaphore>,
    size: usize,
    /// The connections of each host, oldest first.
    connections: Mutex<HashMap<IpAddr, VecDeque<Connection>>>,
}

/// The right to keep one connection open.
pub struct Lease {
    eviction_rx: oneshot::Receiver<()>,
    _permit: OwnedSemaphorePermit,
}

impl HostPool {
    pub fn new(size: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(size)), size, connections: Mutex::default() }
    }

    /// Waits if the pool is full and no host has more than one connection.
    pub async fn lease(&self, host: IpAddr) -> Lease {
        let eviction_rx = self.register(host);
        let evict = async {
            loop {
                tokio::time::sleep(self.evict_oldest(host)).await;
            }
        };

        tokio::select! {
            biased;
            permit = Arc::clone(&self.free).acquire_owned() => {
                Lease { eviction_rx, _permit: permit.expect("the semaphore is never closed") }
            }
            never = evict => never,
        }
    }

    /// Evicts the oldest connection if it is old enough. Returns the time until the next attempt.
    /// Skips the `waiting` host, whose new connection has no permit to free.
    fn evict_oldest(&self, waiting: IpAddr) -> Duration {
        let mut hosts = self.connections.lock().expect("the lock is not poisoned");
        let others = hosts.iter_mut().filter(|(host, _)| **host != waiting);
        let ages = others
            .filter_map(|(_, connections)| Some((connections.front()?.0.elapsed(), connections)));

        match ages.max_by_key(|(age, _)| *age) {
            Some((age, _)) if age < EVICTION_AGE => return EVICTION_AGE - age,
            Some((_, connections)) => drop(connections.pop_front()),
            None => {}
        }
        EVICTION_AGE
    }

    fn register(&self, host: IpAddr) -> oneshot::Receiver<()> {
        let mut hosts = self.connections.lock().expect("the lock is not poisoned");
        hosts.retain(|_, connections| {
            connections.retain(|(_, eviction_tx)| !eviction_tx.is_closed());
            !connections.is_empty()
        });

        let (eviction_tx, eviction_rx) = oneshot::channel();
        hosts.entry(host).or_default().push_back((Instant::now(), eviction_tx));

        // Among the hosts with the most connections, that of the new one loses its oldest.
        let is_overfull = hosts.values().map(VecDeque::len).sum::<usize>() > self.size;
        if is_overfull
            && let Some((_, most)) = hosts
                .iter_mut()
                .max_by_key(|(other, connections)| (connections.len(), **other == host))
            && most.len() > 1
        {
            most.pop_front();
        }

        eviction_rx
    }
}

impl Lease {
    /// Runs `work` to its end, or returns `None` when the connection is evicted.
    pub async fn run<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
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
        // Connections of equal age are evicted in the order of a hash map, which differs between
        // pools.
        for _ in 0..100 {
            let pool = HostPool::new(8);
            let start = Instant::now();
            for n in 0..16 {
                let mut lease = pool.lease(IpAddr::from([192, 0, 2, n])).await;
                tokio::spawn(async move { lease.run(std::future::pending::<()>()).await });
            }
            assert_eq!(start.elapsed(), EVICTION_AGE);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_keep_neither_their_own_host_nor_others_out() {
        let pool = HostPool::new(8);
        let host = |n| IpAddr::from([192, 0, 2, n]);
        let start = Instant::now();
        let mut other = pool.lease(host(2)).await;
        let mut idle = tokio::task::JoinSet::new();
        for n in 0..80 {
            let mut lease = pool.lease(host(1)).await;
            idle.spawn(async move {
                lease.run(std::future::pending::<()>()).await.map_or(n, |()| unreachable!())
            });
        }
        let mut agent = pool.lease(host(1)).await;
        let mut newcomer = pool.lease(host(3)).await;
        assert_eq!(start.elapsed(), Duration::ZERO);
        for oldest in 0..75 {
            assert_eq!(idle.join_next().await.expect("is evicted").expect("no panic"), oldest);
        }
        for lease in [&mut other, &mut agent, &mut newcomer] {
            assert!(lease.run(tokio::task::yield_now()).await.is_some());
        }
    }
}
