//! Keeps the orders within the rate limits of Let's Encrypt. It counts only stored orders, so a new
//! leader has the same counts.
//!
//! Each limit is a token bucket. For example, a domain gets 50 certificates at once, and then one
//! every 202 minutes. The server may count more than we know, such as the certificates of another
//! cluster. It then responds with `Retry-After`.

use crate::{schedule::issued_by, settings::LETS_ENCRYPT};
use std::{collections::BTreeMap, time::Duration};
use swarm_state::{Certificate, EndedOrder, State};
use swarm_types::Timestamp;

pub(crate) const HOUR: Duration = Duration::from_secs(3600);
pub(crate) const DAY: Duration = Duration::from_secs(86_400);
pub const WEEK: Duration = Duration::from_secs(7 * 86_400);

const FAILURES_PER_NAME: Limit = Limit::new(5, HOUR, "5 failed orders per name and hour");
const ORDERS: Limit = Limit::new(300, Duration::from_secs(3 * 3600), "300 orders in 3 hours");
/// Names that have only failed leave the last 100 tokens to new names and to renewals.
const ORDERS_FOR_RETRIES: Limit = Limit { capacity: 200, ..ORDERS };
const CERTIFICATES_PER_NAME: Limit = Limit::new(5, WEEK, "5 certificates per name and week");
const CERTIFICATES_PER_DOMAIN: Limit =
    Limit::new(50, WEEK, "50 new certificates per domain and week");

/// The state of a bucket is the time at which it is full again.
struct Limit {
    capacity: u32,
    /// The time in which one token returns.
    refill: Duration,
    text: &'static str,
}

impl Limit {
    /// An empty bucket fills within `period`.
    const fn new(capacity: u32, period: Duration, text: &'static str) -> Self {
        let refill = period.checked_div(capacity).expect("a bucket has a token");
        Self { capacity, refill, text }
    }

    /// Returns when the bucket is full, after it has given a token `at` that time.
    fn spend(&self, full_at: Timestamp, at: Timestamp) -> Timestamp {
        full_at.max(at).after(self.refill)
    }

    /// `orders` has the oldest first.
    fn replay<'a>(&self, orders: impl Iterator<Item = &'a EndedOrder>) -> Timestamp {
        orders.fold(Timestamp::default(), |full_at, order| self.spend(full_at, order.ended_at))
    }

    fn next_token(&self, full_at: Timestamp) -> (Timestamp, &'static str) {
        (before(full_at, self.refill * (self.capacity - 1)), self.text)
    }
}

fn before(time: Timestamp, span: Duration) -> Timestamp {
    let epoch = Timestamp::default();
    epoch.after(time.since(epoch).saturating_sub(span))
}

/// The buckets that the names share at one directory. An order in progress counts as a certificate
/// of this moment.
pub struct RateLimits<'a> {
    directory: &'a str,
    orders_full_at: Timestamp,
    domains_full_at: BTreeMap<&'a str, Timestamp>,
}

/// What the shared buckets know of an order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CountedOrder<'a> {
    at: Timestamp,
    name: &'a str,
    is_renewal: bool,
    may_be_issued: bool,
}

impl<'a> RateLimits<'a> {
    pub fn new(state: &'a State, directory: &'a str, now: Timestamp) -> Self {
        let mut orders = Vec::new();
        for certificate in state.certificates() {
            let name = certificate.name.as_str();
            for order in &certificate.ended_orders {
                if order.directory == directory {
                    let EndedOrder { ended_at: at, is_renewal, is_issued, .. } = *order;
                    orders.push(CountedOrder { at, name, is_renewal, may_be_issued: is_issued });
                }
            }

            if let Some(order) = &certificate.order
                && order.directory == directory
            {
                let is_renewal = order.is_renewal;
                orders.push(CountedOrder { at: now, name, is_renewal, may_be_issued: true });
            }
        }
        orders.sort_unstable();

        let mut limits = Self {
            directory,
            orders_full_at: Timestamp::default(),
            domains_full_at: BTreeMap::new(),
        };
        for order in orders {
            limits.spend(order);
        }
        limits
    }

    /// Counts an order that starts `now`.
    pub fn count_order(&mut self, name: &'a str, now: Timestamp, is_renewal: bool) {
        self.spend(CountedOrder { at: now, name, is_renewal, may_be_issued: true });
    }

    fn spend(&mut self, CountedOrder { at, name, is_renewal, may_be_issued }: CountedOrder<'a>) {
        if is_renewal && self.directory == LETS_ENCRYPT {
            return;
        }

        self.orders_full_at = ORDERS.spend(self.orders_full_at, at);
        if may_be_issued {
            let full_at = self.domains_full_at.entry(registered_domain(name)).or_default();
            *full_at = CERTIFICATES_PER_DOMAIN.spend(*full_at, at);
        }
    }

    /// Returns the time from which the name may order, and the limit that decides it. An order in
    /// progress may always continue.
    pub fn earliest_order(&self, certificate: &Certificate) -> (Timestamp, &'static str) {
        if certificate.order.is_some() {
            return Default::default();
        }

        let of_name = |limit: &Limit, is_issued: bool| {
            let orders = certificate
                .ended_orders
                .iter()
                .filter(|order| order.directory == self.directory && order.is_issued == is_issued);
            limit.next_token(limit.replay(orders))
        };
        let failures = of_name(&FAILURES_PER_NAME, false);

        let is_renewal = issued_by(certificate, self.directory).is_some();
        let order_limit =
            if certificate.failure.is_some() && !is_renewal { ORDERS_FOR_RETRIES } else { ORDERS };
        let orders = order_limit.next_token(self.orders_full_at);

        // The weekly limits would let the one-day certificates of a private CA expire.
        if self.directory != LETS_ENCRYPT {
            return failures.max(orders);
        }

        // Let's Encrypt exempts a renewal from the limits of the account and of the domain.
        let per_name = failures.max(of_name(&CERTIFICATES_PER_NAME, true));
        if is_renewal {
            return per_name;
        }

        let domain_full_at = self.domains_full_at.get(registered_domain(&certificate.name));
        let per_domain =
            CERTIFICATES_PER_DOMAIN.next_token(domain_full_at.copied().unwrap_or_default());
        per_name.max(orders).max(per_domain)
    }
}

/// Bounds the history of one name, and leaves the buckets of that name as they are.
///
/// A bucket that has never been full since still lacks the tokens of old orders. A few of those
/// stay, with a later time that stands for all of them.
pub(crate) fn compact_history(orders: &mut Vec<EndedOrder>, directory: &str, now: Timestamp) {
    let certificates_period = if directory == LETS_ENCRYPT { WEEK } else { DAY };
    for (limit, is_issued, period) in
        [(FAILURES_PER_NAME, false, DAY), (CERTIFICATES_PER_NAME, true, certificates_period)]
    {
        let cutoff = before(now, period);
        let is_old = |order: &mut EndedOrder| {
            order.directory == directory && order.is_issued == is_issued && order.ended_at < cutoff
        };
        let old: Vec<_> = orders.extract_if(.., is_old).collect();

        let full_at = limit.replay(old.iter());
        let missing_tokens = full_at.since(cutoff).as_nanos().div_ceil(limit.refill.as_nanos());
        let kept_count = u32::try_from(missing_tokens).unwrap_or(u32::MAX).min(limit.capacity);
        let ended_at = before(full_at, limit.refill * kept_count).min(cutoff);
        let kept = old.into_iter().rev().take(kept_count as usize);
        orders.extend(kept.map(|order| EndedOrder { ended_at, ..order }));
    }

    orders.retain(|order| order.directory == directory || now.since(order.ended_at) < WEEK);
    orders.sort_by_key(|order| order.ended_at);
}

/// Approximates the public suffix list. Domains under another suffix with several labels share one
/// count, which is the safe error.
fn registered_domain(name: &str) -> &str {
    let mut labels = name.rsplit('.');
    let is_country = labels.next().is_some_and(|label| label.len() == 2);
    let has_category = labels
        .next()
        .is_some_and(|label| ["ac", "co", "com", "edu", "gov", "net", "org"].contains(&label));

    name.rmatch_indices('.')
        .nth(if is_country && has_category { 2 } else { 1 })
        .map_or(name, |(dot, _)| &name[dot + 1..])
}
