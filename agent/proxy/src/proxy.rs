//! Holds the state that all connections share, and applies a new configuration to it.

use crate::{
    access_log::AccessLog,
    admission::{ConnectionPermit, ConnectionTable, Limits},
    fairness::StackShare,
    metrics::{self, RouteMetrics},
    routes::ServedRoutes,
    tls::Certificates,
    upstream::Upstream,
};
use arc_swap::ArcSwap;
use http::HeaderValue;
use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};
use swarm_metrics::Exposition;
use swarm_protocol::proxy::ProxyConfig;
use swarm_types::causes::PortRefusal;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// One configuration with the values that derive from it.
#[derive(Clone)]
pub(crate) struct Snapshot {
    pub config: ProxyConfig,
    pub routes: Arc<ServedRoutes>,
    pub certificates: Arc<Certificates>,
}

impl Snapshot {
    pub(crate) fn trusts(&self, ip: IpAddr) -> bool {
        self.config.spec.trusted_proxies.iter().any(|network| network.contains(&ip))
    }
}

pub(crate) struct HostInfo {
    pub name: HeaderValue,
    pub open_files_max: usize,
}

pub(crate) struct Proxy {
    pub host: HostInfo,
    pub snapshot: ArcSwap<Snapshot>,
    /// Notifies of each new snapshot. Its lock serializes the updates.
    pub is_configured: watch::Sender<bool>,
    pub upstream: Upstream,
    pub access_log: AccessLog,
    /// Counts the requests without a route.
    pub unrouted: RouteMetrics,
    /// Serves the costly requests for hosts without a route.
    pub unrouted_share: Arc<StackShare>,
    pub connection_loops: TaskTracker,
    /// Cancelled when this process accepts no more connections.
    pub draining: CancellationToken,
    /// Cancelled when no successor serves the clients, so that idle connections need no grace.
    pub stopping: CancellationToken,
    connections: Arc<ConnectionTable>,
}

impl Proxy {
    pub(crate) fn new(
        host: HostInfo,
        certificates: Certificates,
        upstream: Upstream,
        access_log: AccessLog,
    ) -> Self {
        let snapshot = Snapshot {
            config: ProxyConfig::default(),
            routes: Arc::default(),
            certificates: Arc::new(certificates),
        };
        let stopping = CancellationToken::new();

        Self {
            host,
            snapshot: ArcSwap::from_pointee(snapshot),
            is_configured: watch::Sender::new(false),
            upstream,
            access_log,
            unrouted: RouteMetrics::new("", ""),
            unrouted_share: Arc::default(),
            connection_loops: TaskTracker::new(),
            draining: stopping.child_token(),
            stopping,
            connections: Arc::default(),
        }
    }

    /// Rebuilds only the parts that differ from the current configuration.
    pub(crate) fn configure(&self, config: &ProxyConfig) {
        self.is_configured.send_modify(|is_configured| {
            let mut next = Snapshot::clone(&self.snapshot.load());
            let delta = config.changes_since(&next.config);
            next.config = config.clone();

            if !delta.routes.is_empty() {
                next.routes = Arc::new(next.routes.rebuild(config.routes.values()));
            }
            if !delta.certificates.is_empty() || !delta.challenges.is_empty() {
                Arc::make_mut(&mut next.certificates).apply(&delta);
            }

            self.upstream.tasks.apply(delta.tasks, delta.canaries, delta.holds, || {
                self.snapshot.store(Arc::new(next))
            });
            *is_configured = true;
        });
    }

    pub(crate) fn admit(&self, ip: IpAddr) -> Option<ConnectionPermit> {
        let snapshot = self.snapshot.load();
        let spec = &snapshot.config.spec;

        // A connection needs a socket for its client, one for its request, and one for its share of
        // the further streams.
        let total = (spec.max_connections as usize).min(self.host.open_files_max / 3);
        let per_client =
            if snapshot.trusts(ip) { usize::MAX } else { spec.max_connections_per_client as usize };

        self.connections.admit(ip, Limits { total, per_client }, Instant::now())
    }

    pub(crate) fn list_port_refusals(&self) -> Vec<PortRefusal> {
        let snapshot = self.snapshot.load();
        let now = Instant::now();

        let mut refusals = BTreeSet::new();
        for route in snapshot.config.routes.values() {
            let refusing = route
                .all_backends()
                .filter(|backend| self.upstream.tasks.is_refusing(*backend, now));
            refusals.extend(refusing.map(|backend| route.refusal(backend)));
        }
        refusals.into_iter().collect()
    }

    pub(crate) fn list_problems(&self, refusals: &[PortRefusal]) -> Vec<String> {
        let snapshot = self.snapshot.load();
        let config_problems =
            snapshot.routes.problems.iter().chain(&snapshot.certificates.problems);
        config_problems.cloned().chain(refusals.iter().map(PortRefusal::describe)).collect()
    }

    pub(crate) fn count_requests(&self) -> Vec<swarm_protocol::proxy::RequestCount> {
        self.snapshot.load().routes.count_requests()
    }

    pub(crate) fn encode_metrics(&self) -> String {
        let mut exposition = Exposition::default();
        metrics::add_routes(
            &mut exposition,
            self.snapshot.load().routes.metrics().chain([&self.unrouted]),
        );

        let table = &self.connections;
        exposition.add_gauge("proxy_connections", "Open connections of clients", table.count());
        exposition.add_counter(
            "proxy_rejected_connections",
            "New connections closed at a limit",
            table.rejections.load(Relaxed),
        );
        exposition.add_counter(
            "proxy_evicted_connections",
            "Connections closed to admit a new one",
            table.evictions.load(Relaxed),
        );

        exposition.add_counter(
            "proxy_retries",
            "Repeated attempts to reach a task",
            self.upstream.retries.get(),
        );
        exposition.add_counter(
            "proxy_access_log_dropped_lines",
            "Lines that could not be written",
            self.access_log.dropped_lines.get(),
        );

        exposition.encode()
    }
}
