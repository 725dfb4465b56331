//! Serves the metrics of this host to Prometheus, and relays those of its manager.
//! `docs/reference/metrics.md` lists them. `sampler` measures the usage that the managers request.
//!
//! Invariants:
//! - A scrape never calls dockerd, so it is cheap and works while dockerd hangs.
//! - No label has the id of a task or a container, so a restart creates no series.
//! - A source that cannot be read is logged and counted. The scrape returns all other metrics.

mod sampler;
mod server;
mod storage;
mod tasks;

pub use sampler::UsageSampler;
pub use server::serve;

use crate::doctor::MemberChecks;
use std::{
    error::Error,
    sync::{Arc, Weak},
    time::SystemTime,
};
use swarm_host::session::SessionState;
use swarm_metrics::{Counter, Exposition, LabelSet};
use swarm_network::Networks;
use swarm_pki::{LiveIdentity, RootBundle};
use swarm_tasks::{executor::docker::PullMetrics, worker::WorkerHandle};
use swarm_types::error_chain::chain;
use tokio::sync::watch;

const SECONDS_PER_DAY: f64 = 86_400.0;

pub struct Metrics {
    pulls: PullMetrics,
    networks: Networks,
    member: watch::Sender<Weak<MemberSources>>,
    read_errors: Counter,
}

/// The sources of metrics that exist only while the host is in a swarm.
pub struct MemberSources {
    pub worker: WorkerHandle,
    pub checks: Arc<MemberChecks>,
    pub identity: Arc<LiveIdentity>,
    pub roots: watch::Receiver<RootBundle>,
    pub session: watch::Receiver<SessionState>,
}

impl Metrics {
    pub fn new(pulls: PullMetrics, networks: Networks) -> Self {
        Self { pulls, networks, member: watch::Sender::default(), read_errors: Counter::default() }
    }

    /// Includes the metrics of a swarm member until the result is dropped.
    pub fn add_member(&self, sources: MemberSources) -> Arc<MemberSources> {
        let sources = Arc::new(sources);
        self.member.send_replace(Arc::downgrade(&sources));
        sources
    }

    /// Blocks on the kernel and on the worker.
    fn scrape(&self) -> String {
        let mut out = Exposition::default();
        let version = LabelSet::new(&[("version", env!("CARGO_PKG_VERSION"))]);
        out.add_gauges("agent_info", "The version of the agent", [(version, 1_u64)]);

        let member = self.member.borrow().upgrade();
        let has_session =
            member.as_ref().is_some_and(|member| member.session.borrow().manager.is_some());
        out.add_gauge(
            "agent_has_session",
            "Whether the agent has a session with a manager",
            u64::from(has_session),
        );
        if let Some(member) = member {
            member.add_metrics(&mut out);
            let running = tokio::runtime::Handle::current().block_on(member.worker.running_tasks());
            if let Err(error) = tasks::add_metrics(&mut out, &running) {
                self.report_read_error("the usage of a task", &error);
            }
        }

        out.add_histogram(
            "image_pull_seconds",
            "The duration of successful image pulls",
            &self.pulls.durations,
        );
        out.add_counter(
            "image_pull_failures",
            "Image pulls that failed or stalled",
            self.pulls.failures.get(),
        );

        self.add_network_metrics(&mut out);
        let proxy_metrics = self.read_proxy_metrics(&mut out);

        // This counter comes last, so that it includes the errors of this scrape.
        out.add_counter(
            "metrics_read_errors",
            "Sources of metrics that the agent could not read",
            self.read_errors.get(),
        );
        proxy_metrics + &out.encode()
    }

    fn read_proxy_metrics(&self, out: &mut Exposition) -> String {
        let Some(lines) =
            tokio::runtime::Handle::current().block_on(self.networks.proxy.read_metrics())
        else {
            return String::new();
        };

        out.add_gauge(
            "proxy_up",
            "Whether the proxy of this node responds",
            u64::from(lines.is_ok()),
        );
        lines
            .inspect_err(|error| self.report_read_error("the metrics of the proxy", error))
            .unwrap_or_default()
    }

    fn add_network_metrics(&self, out: &mut Exposition) {
        let status = self.networks.status().borrow().clone();
        out.add_counter(
            "dataplane_repairs",
            "Kernel entries that the agent restored after an external change",
            status.repaired,
        );
        out.add_gauge(
            "dataplane_problems",
            "Networks and ports that the agent cannot configure",
            status.problems().count(),
        );

        let avoided = self.networks.avoided_peers();
        let avoided = avoided.iter().map(|avoided| {
            let transport = if avoided.is_encrypted { "wireguard" } else { "vxlan" };
            let labels = LabelSet::new(&[
                ("peer", &avoided.peer.vtep.to_string()),
                ("transport", transport),
                ("peer_id", avoided.peer.node.as_str()),
            ]);
            (labels, 1_u64)
        });
        out.add_gauges(
            "peer_avoided",
            "The nodes whose tasks this node avoids, because it could not reach them",
            avoided,
        );
        out.add_counter(
            "peer_avoidances",
            "How often this node began to avoid another",
            self.networks.peers_rx.borrow().avoidances,
        );

        match self.networks.observe_port_connections() {
            Ok(ports) => {
                let series = ports.into_iter().map(|((protocol, port), (service, count))| {
                    let labels = LabelSet::new(&[
                        ("service", &service),
                        ("protocol", &protocol.to_string()),
                        ("port", &port.to_string()),
                    ]);
                    (labels, count)
                });
                out.add_counters(
                    "published_port_connections",
                    "Connections that this host forwarded from a published port",
                    series,
                );
            }
            Err(error) => self.report_read_error("the counters of published ports", &error),
        }
    }

    fn report_read_error(&self, source: &str, error: &(dyn Error + 'static)) {
        self.read_errors.inc();
        tracing::warn!(error = chain(error), "could not read {source}; the metrics are incomplete");
    }
}

impl MemberSources {
    fn add_metrics(&self, out: &mut Exposition) {
        let days_until = |end: SystemTime| {
            end.duration_since(SystemTime::now()).unwrap_or_default().as_secs_f64()
                / SECONDS_PER_DAY
        };
        let ends = [
            ("node", self.identity.current().identity().not_after),
            ("root", self.roots.borrow().not_after()),
        ];
        let days = ends.map(|(certificate, end)| {
            (LabelSet::new(&[("certificate", certificate)]), days_until(end))
        });
        out.add_gauges("certificate_days_left", "Days until a certificate expires", days);

        let failed = self
            .checks
            .count_failed_paths()
            .map(|(transport, count)| (LabelSet::new(&[("transport", transport)]), count));
        out.add_gauges(
            "failed_paths",
            "Connected nodes that do not reply to the probes of this node",
            failed,
        );
    }
}
