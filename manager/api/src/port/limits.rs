//! Limits the connections and the memory of clients, and counts the attempts of each address.

use std::{
    collections::{HashMap, VecDeque},
    hash::Hash,
    net::{IpAddr, Ipv6Addr},
    sync::Mutex,
    time::Duration,
};
use swarm_access::ClientGroup;
use swarm_admission::{ApiError, status::ApiResult};
use swarm_protocol::{Caller, Subject};
use swarm_store::connection_limits::{Quota, Reservation};
use swarm_types::limits::REQUEST_BYTES_MAX;
use tokio::time::Instant;

/// The limits of one credential or task. Further requests get status 429.
const CONNECTIONS_MAX: usize = 256;
const PENDING_BYTES_MAX: usize = 32 << 20;
/// The cost of a request without its body. It limits a client to 512 requests, including streams.
const OVERHEAD_BYTES: usize = 64 << 10;
/// A group gets this many times the limit of a client, and the manager this many times that of a
/// group.
const TIER_FACTOR: usize = 4;
/// The unfinished requests of single sign-on from one client. Its address and the manager get the
/// higher tiers. A client behind the proxy thus leaves space for the others.
const LOGINS_MAX: usize = 32;
/// A full counter forgets its oldest key.
const KEYS_MAX: usize = 16 << 10;

pub(super) struct Limits {
    connections: TieredQuota,
    bytes: TieredQuota,
    logins_by_caller: Quota<String>,
    logins_by_source: Quota<IpAddr>,
    logins: Quota<()>,
    /// The requests of single sign-on, per minute.
    pub(super) login_reads: PeriodCounter<IpAddr>,
    /// Per minute.
    pub(super) failures: PeriodCounter<IpAddr>,
    /// The links and sessions that this manager did not know, per minute.
    pub(super) unknown_sessions: PeriodCounter<IpAddr>,
    /// Per hour.
    pub(super) uses: PeriodCounter<(Subject, IpAddr)>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: TieredQuota::new(CONNECTIONS_MAX),
            bytes: TieredQuota::new(PENDING_BYTES_MAX),
            logins_by_caller: Quota::new(LOGINS_MAX),
            logins_by_source: Quota::new(LOGINS_MAX * TIER_FACTOR),
            logins: Quota::new(LOGINS_MAX * TIER_FACTOR.pow(2)),
            login_reads: PeriodCounter::new(Duration::from_secs(60)),
            failures: PeriodCounter::new(Duration::from_secs(60)),
            unknown_sessions: PeriodCounter::new(Duration::from_secs(60)),
            uses: PeriodCounter::new(Duration::from_secs(3600)),
        }
    }
}

impl Limits {
    pub(super) fn reserve_connection(
        &self,
        subject: Subject,
        group: &ClientGroup,
    ) -> ApiResult<Share> {
        self.connections.reserve(subject, group, 1).ok_or(ApiError::TooMany("open connections"))
    }

    /// The request counts until the result is dropped.
    pub(super) fn reserve_login(
        &self,
        source: IpAddr,
        caller: &Caller,
    ) -> ApiResult<impl Send + use<>> {
        let too_many = || ApiError::TooMany("unfinished logins");
        let of_caller =
            self.logins_by_caller.reserve(caller.name().to_owned(), 1).ok_or_else(too_many)?;
        let of_source = self.logins_by_source.reserve(source, 1).ok_or_else(too_many)?;
        let of_total = self.logins.reserve((), 1).ok_or_else(too_many)?;
        Ok((of_caller, of_source, of_total))
    }

    /// A body of unknown length counts as the largest that a handler buffers.
    pub(super) fn reserve_request(
        &self,
        subject: Subject,
        group: &ClientGroup,
        body_bytes: Option<u64>,
    ) -> ApiResult<Share> {
        let bytes = body_bytes
            .and_then(|bytes| usize::try_from(bytes).ok())
            .unwrap_or(usize::MAX)
            .min(REQUEST_BYTES_MAX);

        self.bytes
            .reserve(subject, group, OVERHEAD_BYTES + bytes)
            .ok_or(ApiError::TooMany("unfinished requests"))
    }
}

/// Returns the key under which the limits count an address. One IPv6 host can use a whole /64.
pub(super) fn source_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

struct TieredQuota {
    subjects: Quota<Subject>,
    groups: Quota<ClientGroup>,
    /// The admins of the cluster count apart, so that they can always remove a user.
    totals: Quota<bool>,
}

/// Counts against the limits until it is dropped.
pub(super) struct Share {
    _reservations: (Reservation<Subject>, Reservation<ClientGroup>, Reservation<bool>),
}

impl TieredQuota {
    fn new(limit: usize) -> Self {
        Self {
            subjects: Quota::new(limit),
            groups: Quota::new(limit * TIER_FACTOR),
            totals: Quota::new(limit * TIER_FACTOR.pow(2)),
        }
    }

    fn reserve(&self, subject: Subject, group: &ClientGroup, amount: usize) -> Option<Share> {
        let is_admin = *group == ClientGroup::ClusterAdmins;
        let of_subject = self.subjects.reserve(subject, amount)?;
        let of_group = self.groups.reserve(group.clone(), amount)?;
        let of_total = self.totals.reserve(is_admin, amount)?;
        Some(Share { _reservations: (of_subject, of_group, of_total) })
    }
}

/// Counts events per key. The period of a key begins with its first event.
pub(super) struct PeriodCounter<K> {
    period: Duration,
    periods: Mutex<Periods<K>>,
}

struct Periods<K> {
    counts: HashMap<K, u64>,
    /// Oldest first.
    starts: VecDeque<(Instant, K)>,
}

impl<K: Copy + Eq + Hash> PeriodCounter<K> {
    fn new(period: Duration) -> Self {
        Self {
            period,
            periods: Mutex::new(Periods { counts: HashMap::new(), starts: VecDeque::new() }),
        }
    }

    /// Returns the new count.
    pub(super) fn add(&self, key: K, events: u64) -> u64 {
        let Periods { counts, starts } =
            &mut *self.periods.lock().expect("the lock is not poisoned");

        while let Some((start, oldest)) = starts.front()
            && (start.elapsed() >= self.period || starts.len() > KEYS_MAX)
        {
            counts.remove(oldest);
            starts.pop_front();
        }

        let count = counts.entry(key).or_insert_with(|| {
            starts.push_back((Instant::now(), key));
            0
        });
        *count += events;
        *count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::TaskId;

    #[tokio::test(start_paused = true)]
    async fn a_counter_forgets_after_its_period_and_when_it_is_full() {
        let counter = PeriodCounter::new(Duration::from_secs(60));
        let add = |address: &str| counter.add(source_of(address.parse().unwrap()), 1);
        assert_eq!(["2001:db8::1", "2001:db8::2", "2001:db8:0:1::1"].map(add), [1, 2, 1]);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(add("2001:db8::1"), 1);
        for bits in (0..).take(KEYS_MAX) {
            counter.add(std::net::Ipv4Addr::from_bits(bits).into(), 1);
        }
        assert_eq!(add("2001:db8::1"), 1);
    }

    #[test]
    fn one_stack_leaves_capacity_for_others_and_all_stacks_for_the_admins() {
        let quota = TieredQuota::new(1);
        let fill = |stack: u8| {
            let group = ClientGroup::StackTasks(stack.to_string());
            Vec::from_iter((0..10).filter_map(|n| {
                quota.reserve(Subject::Task(TaskId::from_random([stack * 10 + n; 16])), &group, 1)
            }))
        };
        let shares = [1, 2, 3, 4, 5].map(fill);
        assert_eq!(shares.each_ref().map(Vec::len), [4, 4, 4, 4, 0]);
        assert!(quota.reserve(Subject::Local, &ClientGroup::ClusterAdmins, 1).is_some());
    }
}
