//! Limits the connections and requests, per client and in all, and chooses the connection that
//! makes way for a new one.
//!
//! An admitted connection may always have one request. Only the further streams of HTTP/2 count
//! against the limits on requests, so the streams of one client cannot exclude another client.

use crate::client::limit_key;
use crate::locks::Mutex;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio_util::sync::CancellationToken;

/// The concurrent streams of one HTTP/2 connection. Browsers assume at least 100.
pub(crate) const STREAMS_MAX: u32 = 128;
/// With the default limits, large windows add at most half to the memory that all small windows can
/// hold.
const CONNECTIONS_PER_LARGE_WINDOW: usize = 64;
/// A connection that has been idle for less is probably in its handshake or between two requests.
const EVICTION_IDLE_MIN: Duration = Duration::from_secs(1);
/// Bounds the work that a new connection causes while the table is full.
const EVICTION_CANDIDATES_MAX: usize = 256;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub total: usize,
    pub per_client: usize,
}

/// The client and a serial number.
type ConnectionKey = (IpAddr, u64);

#[derive(Default)]
pub(crate) struct ConnectionTable {
    entries: Mutex<Entries>,
    extra_streams: AtomicUsize,
    large_windows: AtomicUsize,
    pub rejections: AtomicUsize,
    pub evictions: AtomicUsize,
}

#[derive(Default)]
struct Entries {
    connections: BTreeMap<ConnectionKey, Arc<ConnectionUsage>>,
    serial: u64,
    /// The next search for a connection to evict starts after this key.
    cursor: Option<ConnectionKey>,
}

#[derive(Default)]
struct ClientUsage {
    connections: AtomicUsize,
    extra_streams: AtomicUsize,
    large_windows: AtomicUsize,
}

struct ConnectionUsage {
    client: Arc<ClientUsage>,
    activity: Mutex<Activity>,
    evicted: CancellationToken,
}

struct Activity {
    requests: usize,
    /// The requests that do not wait for the client to read their response.
    busy_requests: usize,
    last_busy_at: Instant,
}

impl ConnectionUsage {
    fn idle_time(&self, now: Instant) -> Duration {
        let activity = self.activity.lock();
        if activity.busy_requests > 0 {
            Duration::ZERO
        } else {
            now.saturating_duration_since(activity.last_busy_at)
        }
    }
}

impl ConnectionTable {
    /// Returns `None` if a limit is reached and no connection can be evicted.
    pub(crate) fn admit(
        self: &Arc<Self>,
        ip: IpAddr,
        limits: Limits,
        now: Instant,
    ) -> Option<ConnectionPermit> {
        let ip = limit_key(ip);
        let mut entries = self.entries.lock();
        let client = entries
            .of_client(ip)
            .next()
            .map(|(_, usage)| Arc::clone(&usage.client))
            .unwrap_or_default();
        let count = client.connections.load(Relaxed);

        let is_client_full = count >= limits.per_client;
        if is_client_full || entries.connections.len() >= limits.total {
            // A client at its own limit may replace only one of its own connections.
            let victim = if is_client_full {
                longest_idle(entries.of_client(ip), now)
            } else {
                entries.choose_victim(count, now)
            };
            let Some(victim) = victim.and_then(|key| entries.remove(key)) else {
                self.rejections.fetch_add(1, Relaxed);
                return None;
            };

            self.evictions.fetch_add(1, Relaxed);
            victim.evicted.cancel();
        }

        client.connections.fetch_add(1, Relaxed);
        entries.serial += 1;
        let key = (ip, entries.serial);
        let activity = Mutex::new(Activity { requests: 0, busy_requests: 0, last_busy_at: now });
        let usage =
            Arc::new(ConnectionUsage { client, activity, evicted: CancellationToken::new() });
        entries.connections.insert(key, Arc::clone(&usage));

        Some(ConnectionPermit { table: Arc::clone(self), key, usage, limits })
    }

    pub(crate) fn count(&self) -> usize {
        self.entries.lock().connections.len()
    }

    /// Returns whether a connection has made way for a stream of `client`.
    fn evict_for_stream(&self, client: &ClientUsage) -> bool {
        let mut entries = self.entries.lock();
        let victim = entries.choose_stream_victim(client.extra_streams.load(Relaxed));
        let Some(victim) = victim.and_then(|key| entries.remove(key)) else { return false };

        self.evictions.fetch_add(1, Relaxed);
        victim.evicted.cancel();
        true
    }
}

impl Entries {
    fn of_client(
        &self,
        ip: IpAddr,
    ) -> impl Iterator<Item = (&ConnectionKey, &Arc<ConnectionUsage>)> {
        self.connections.range((ip, 0)..=(ip, u64::MAX)).take(EVICTION_CANDIDATES_MAX)
    }

    /// Prefers an idle connection. Otherwise chooses one of a client that has far more connections
    /// than the new one's client.
    fn choose_victim(&mut self, own_count: usize, now: Instant) -> Option<ConnectionKey> {
        let candidates = self.next_candidates();
        if let Some(idle) = longest_idle(candidates.clone(), now) {
            return Some(idle);
        }

        let (count, key) =
            candidates.map(|(key, usage)| (usage.client.connections.load(Relaxed), *key)).max()?;
        (count > 2 * (own_count + 1)).then_some(key)
    }

    /// Chooses a connection with several streams, of a client that has far more streams than the
    /// new one's client.
    fn choose_stream_victim(&mut self, own_count: usize) -> Option<ConnectionKey> {
        let candidates =
            self.next_candidates().filter(|(_, usage)| usage.activity.lock().requests > 1);
        let (count, key) = candidates
            .map(|(key, usage)| (usage.client.extra_streams.load(Relaxed), *key))
            .max()?;

        (count > 2 * (own_count + 1)).then_some(key)
    }

    fn next_candidates(
        &mut self,
    ) -> impl Iterator<Item = (&ConnectionKey, &Arc<ConnectionUsage>)> + Clone {
        let start = self.cursor.map_or(Bound::Unbounded, Bound::Excluded);
        let after_cursor = self.connections.range((start, Bound::Unbounded));
        let candidates = after_cursor.chain(&self.connections).take(EVICTION_CANDIDATES_MAX);

        self.cursor = candidates.clone().last().map(|(key, _)| *key);
        candidates
    }

    fn remove(&mut self, key: ConnectionKey) -> Option<Arc<ConnectionUsage>> {
        let usage = self.connections.remove(&key)?;
        usage.client.connections.fetch_sub(1, Relaxed);
        Some(usage)
    }
}

fn longest_idle<'a>(
    candidates: impl Iterator<Item = (&'a ConnectionKey, &'a Arc<ConnectionUsage>)>,
    now: Instant,
) -> Option<ConnectionKey> {
    let (idle_time, key) = candidates.map(|(key, usage)| (usage.idle_time(now), *key)).max()?;
    (idle_time >= EVICTION_IDLE_MIN).then_some(key)
}

/// Counts one connection until it is dropped or evicted.
pub(crate) struct ConnectionPermit {
    table: Arc<ConnectionTable>,
    key: ConnectionKey,
    usage: Arc<ConnectionUsage>,
    limits: Limits,
}

impl ConnectionPermit {
    /// The owner closes the connection when this token is cancelled.
    pub(crate) fn evicted(&self) -> &CancellationToken {
        &self.usage.evicted
    }

    /// Returns when the connection has waited only for its client for `limit`.
    pub(crate) async fn wait_until_idle_for(&self, limit: Duration) {
        while let Some(rest) = limit.checked_sub(self.usage.idle_time(Instant::now())) {
            tokio::time::sleep(rest).await;
        }
    }

    /// Counts a request, and returns whether it is within the limits. [`Self::end_request`] must
    /// follow in both cases.
    pub(crate) fn begin_request(&self) -> bool {
        let mut activity = self.usage.activity.lock();
        activity.requests += 1;
        if activity.requests == 1 {
            return true;
        }

        let has_capacity = |streams: &AtomicUsize, limit: usize| {
            streams.fetch_add(1, Relaxed) < limit.max(STREAMS_MAX as usize)
        };
        let client_has_capacity =
            has_capacity(&self.usage.client.extra_streams, self.limits.per_client);
        let table_has_capacity = has_capacity(&self.table.extra_streams, self.limits.total);

        // An eviction locks the activity of each candidate.
        drop(activity);
        client_has_capacity
            && (table_has_capacity || self.table.evict_for_stream(&self.usage.client))
    }

    pub(crate) fn end_request(&self) {
        let mut activity = self.usage.activity.lock();
        activity.requests -= 1;

        if activity.requests > 0 {
            self.usage.client.extra_streams.fetch_sub(1, Relaxed);
            self.table.extra_streams.fetch_sub(1, Relaxed);
        }
    }

    /// Returns `None` if the client or the proxy has its share of HTTP/2 connections with large
    /// windows.
    pub(crate) fn reserve_large_windows(&self) -> Option<LargeWindowPermit<'_>> {
        let has_capacity = |windows: &AtomicUsize, limit: usize| {
            windows.fetch_add(1, Relaxed) < limit.div_ceil(CONNECTIONS_PER_LARGE_WINDOW)
        };
        let client_has_capacity =
            has_capacity(&self.usage.client.large_windows, self.limits.per_client);
        let table_has_capacity = has_capacity(&self.table.large_windows, self.limits.total);

        // Dropping a refused permit undoes both counts.
        let permit = LargeWindowPermit(self);
        (client_has_capacity && table_has_capacity).then_some(permit)
    }

    /// Records that one request became busy, or stopped being busy.
    pub(crate) fn record_busy(&self, is_busy: bool) {
        let mut activity = self.usage.activity.lock();
        if is_busy {
            activity.busy_requests += 1;
        } else {
            activity.busy_requests -= 1;
            activity.last_busy_at = Instant::now();
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.table.entries.lock().remove(self.key);
    }
}

pub(crate) struct LargeWindowPermit<'a>(&'a ConnectionPermit);

impl Drop for LargeWindowPermit<'_> {
    fn drop(&mut self) {
        self.0.usage.client.large_windows.fetch_sub(1, Relaxed);
        self.0.table.large_windows.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { total: 4, per_client: 3 };

    fn admit(table: &Arc<ConnectionTable>, ip: &str, now: Instant) -> Option<ConnectionPermit> {
        table.admit(ip.parse().unwrap(), LIMITS, now)
    }

    #[test]
    fn a_full_client_replaces_only_its_own_idle_connection() {
        let table = Arc::default();
        let now = Instant::now();
        let permits =
            ["fd00::1", "fd00::2", "fd00::3", "fd01::1"].map(|ip| admit(&table, ip, now).unwrap());
        permits[1..3].iter().for_each(|permit| permit.record_busy(true));
        assert!(admit(&table, "fd00::4", now).is_none());
        assert!(admit(&table, "fd00::4", now + EVICTION_IDLE_MIN).is_some());
        assert_eq!(
            permits.map(|permit| permit.evicted().is_cancelled()),
            [true, false, false, false]
        );
        assert_eq!(table.count(), 0);
    }

    #[test]
    fn a_table_full_of_busy_connections_admits_a_new_client_at_the_cost_of_the_largest() {
        let table = Arc::default();
        let now = Instant::now();
        let permits = ["10.0.0.1", "10.0.0.1", "10.0.0.1", "10.0.0.2"]
            .map(|ip| admit(&table, ip, now).unwrap());
        permits.iter().for_each(|permit| permit.record_busy(true));
        assert!(admit(&table, "10.0.0.2", now).is_none());
        assert!(admit(&table, "10.0.0.3", now).is_some());
        assert_eq!(
            permits.map(|permit| permit.evicted().is_cancelled()),
            [false, false, true, false]
        );
    }

    #[test]
    fn a_table_full_of_streams_admits_those_of_a_new_client_at_the_cost_of_the_largest() {
        let table = Arc::default();
        let [large, small] =
            ["10.0.0.1", "10.0.0.2"].map(|ip| admit(&table, ip, Instant::now()).unwrap());
        assert!((0..=STREAMS_MAX).all(|_| large.begin_request()));
        assert!(small.begin_request() && !large.evicted().is_cancelled());
        assert!(small.begin_request() && large.evicted().is_cancelled());
    }

    #[test]
    fn streams_are_limited_but_each_connection_may_have_one() {
        let table = Arc::default();
        let [first, second] = ["10.0.0.1"; 2].map(|ip| admit(&table, ip, Instant::now()).unwrap());
        assert!((0..=STREAMS_MAX).all(|_| first.begin_request()));
        assert_eq!([second.begin_request(), second.begin_request()], [true, false]);
        second.end_request();
        first.end_request();
        assert!(second.begin_request());
    }
}
