//! Counts the requests of a route.

use crate::locks::Mutex;
use std::{collections::BTreeMap, ops::RangeBounds, time::Duration};
use swarm_metrics::{Exposition, Histogram, LabelSet, duration_histogram};

/// A task chooses the status, and each one is a series. A further status counts as the first of its
/// class, such as 400.
const STATUSES_MAX: usize = 24;

pub(crate) struct RouteMetrics {
    pub route: String,
    pub service: String,
    requests_by_status: Mutex<BTreeMap<u16, u64>>,
    durations: Histogram,
}

impl RouteMetrics {
    pub(crate) fn new(route: &str, service: &str) -> Self {
        let durations = duration_histogram(Duration::from_millis(2));
        Self {
            route: route.into(),
            service: service.into(),
            requests_by_status: Mutex::default(),
            durations,
        }
    }

    pub(crate) fn count_requests(&self, statuses: impl RangeBounds<u16>) -> u64 {
        self.requests_by_status.lock().range(statuses).map(|(_, count)| count).sum()
    }

    pub(crate) fn record(&self, status: u16, duration: Duration) {
        self.durations.observe(duration.as_secs_f64());

        let mut counts = self.requests_by_status.lock();
        let status = if counts.len() < STATUSES_MAX || counts.contains_key(&status) {
            status
        } else {
            status / 100 * 100
        };
        *counts.entry(status).or_default() += 1;
    }
}

/// A route has no series before its first request.
pub(crate) fn add_routes<'a>(
    exposition: &mut Exposition,
    routes: impl Iterator<Item = &'a RouteMetrics>,
) {
    let mut requests = Vec::new();
    let mut durations = Vec::new();
    for metrics in routes.filter(|metrics| !metrics.requests_by_status.lock().is_empty()) {
        let route = ("route", metrics.route.as_str());
        let service = ("service", metrics.service.as_str());
        let counts = metrics.requests_by_status.lock().clone();
        requests.extend(counts.into_iter().map(|(status, count)| {
            (LabelSet::new(&[route, service, ("code", &status.to_string())]), count)
        }));
        durations.push((LabelSet::new(&[route, service]), metrics.durations.clone()));
    }

    exposition.add_counters("proxy_requests", "Requests by route and status", requests);
    exposition.add_histograms(
        "proxy_request_duration_seconds",
        "Time from a request's head to its response's head",
        durations,
    );
}
