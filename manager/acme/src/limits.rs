//! Keeps the orders within the rate limits of Let's Encrypt. It counts only stored orders, so a new
//! leader has the same counts.

use crate::{schedule::issued_by, settings::LETS_ENCRYPT};
use std::{collections::BTreeMap, time::Duration};
use swarm_state::{Certificate, State};
use swarm_types::Timestamp;

pub(crate) const HOUR: Duration = Duration::from_secs(3600);
pub const WEEK: Duration = Duration::from_secs(7 * 86_400);

const FAILURES_PER_NAME: Limit =
    Limit { count: 5, period: HOUR, text: "5 failed orders per name and hour" };
const ORDERS: Limit =
    Limit { count: 300, period: Duration::from_secs(3 * 3600), text: "300 orders in 3 hours" };
/// Names that have only failed leave the rest to new names and to renewals.
const ORDERS_FOR_RETRIES: Limit = Limit { count: 200, ..ORDERS };
const CERTIFICATES_PER_NAME: Limit =
    Limit { count: 5, period: WEEK, text: "5 certificates per name and week" };
const CERTIFICATES_PER_DOMAIN: Limit =
    Limit { count: 50, period: WEEK, text: "50 new certificates per domain and week" };

struct Limit {
    count: usize,
    period: Duration,
    text: &'static str,
}

impl Limit {
    /// `times` is sorted.
    fn next_free(&self, times: &[Timestamp]) -> (Timestamp, &'static str) {
        let oldest_counted = times.iter().nth_back(self.count - 1);
        let free_at = oldest_counted.map(|time| time.after(self.period)).unwrap_or_default();
        (free_at, self.text)
    }
}

/// The orders at one directory. An order in progress counts as a certificate of this moment. The
/// lists are sorted.
pub struct RateLimits<'a> {
    directory: &'a str,
    orders: Vec<Timestamp>,
    new_certificates: BTreeMap<&'a str, Vec<Timestamp>>,
}

impl<'a> RateLimits<'a> {
    pub fn new(state: &'a State, directory: &'a str, now: Timestamp) -> Self {
        let mut limits = Self { directory, orders: Vec::new(), new_certificates: BTreeMap::new() };
        for certificate in state.certificates() {
            for order in
                certificate.ended_orders.iter().filter(|order| order.directory == directory)
            {
                let is_new_certificate = order.is_issued && !order.is_renewal;
                limits.count_order(&certificate.name, order.ended_at, is_new_certificate);
            }

            if let Some(order) =
                certificate.order.as_ref().filter(|order| order.directory == directory)
            {
                limits.count_order(&certificate.name, now, !order.is_renewal);
            }
        }
        limits
    }

    pub fn count_order(&mut self, name: &'a str, at: Timestamp, is_new_certificate: bool) {
        let insert = |times: &mut Vec<Timestamp>| {
            times.insert(times.partition_point(|time| *time <= at), at)
        };

        insert(&mut self.orders);
        if is_new_certificate {
            insert(self.new_certificates.entry(registered_domain(name)).or_default());
        }
    }

    /// Returns the time from which the name may order, and the limit that decides it. An order in
    /// progress may always continue.
    pub fn earliest_order(&self, certificate: &Certificate) -> (Timestamp, &'static str) {
        if certificate.order.is_some() {
            return Default::default();
        }

        let of_name = |is_issued: bool| -> Vec<_> {
            let orders = certificate
                .ended_orders
                .iter()
                .filter(|order| order.directory == self.directory && order.is_issued == is_issued);
            orders.map(|order| order.ended_at).collect()
        };
        let is_renewal = issued_by(certificate, self.directory).is_some();
        let orders =
            if certificate.failure.is_some() && !is_renewal { ORDERS_FOR_RETRIES } else { ORDERS };
        let hourly =
            FAILURES_PER_NAME.next_free(&of_name(false)).max(orders.next_free(&self.orders));

        // The weekly limits would let the one-day certificates of a private CA expire.
        if self.directory != LETS_ENCRYPT {
            return hourly;
        }

        // A renewal is no new certificate of its domain.
        let of_domain = if is_renewal {
            None
        } else {
            self.new_certificates.get(registered_domain(&certificate.name))
        };
        let per_domain = CERTIFICATES_PER_DOMAIN.next_free(of_domain.map_or(&[], Vec::as_slice));
        hourly.max(per_domain).max(CERTIFICATES_PER_NAME.next_free(&of_name(true)))
    }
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
