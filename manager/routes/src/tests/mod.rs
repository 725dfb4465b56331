//! Runs the decisions on virtual time. A pass has only the state, like the first pass of a new
//! leader.

mod orders;
mod problems;
mod sources;
mod wildcards;

use super::{
    demand::{SecretIndex, routed_names},
    issuer::sign_changes,
    plan::{CertificatePlan, PlanInput, plan_certificates},
    status::list_routes,
    *,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use swarm_acme::{
    dns,
    schedule::{FailureKind, OrderFailure, record_failure, record_success},
};
use swarm_state::{Batch, Certificate, Change, Cluster, KeyedChain, Object, PrivateKey, State};
use swarm_types::{
    Actor, ClusterId, NodeId, ProxySpec, ROUTE_LABEL, ServiceSpec, Timestamp, Version,
    routes::RouteStatus,
};

const START: Timestamp = Timestamp::from_nanos(1_800_000_000_000_000_000);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);
const SHOP: &str = "shop.example.com";

struct World {
    state: State,
    now: Timestamp,
    /// The name and the time since [`START`] of each attempt.
    attempts: Vec<(String, Duration)>,
}

/// The result of an attempt.
#[derive(Clone)]
enum Outcome {
    Issued(Duration),
    Failed(FailureKind),
    RateLimited(Duration),
    LeaderLost,
}

const ISSUED: Outcome = Outcome::Issued(Duration::from_secs(90 * 86_400));

fn wrong_dns() -> Outcome {
    Outcome::Failed(FailureKind::Validation([[203, 0, 113, 9].into()].into()))
}

impl World {
    /// The proxy is on and uses Let's Encrypt.
    fn with_routes(routes: &str) -> Self {
        let mut world = Self { state: State::default(), now: START, attempts: Vec::new() };
        let cluster = Cluster::new(
            swarm_fixtures::swarm(ClusterId::from_random([1; 16]), START),
            String::new(),
        );
        let node = swarm_fixtures::ready_node(NodeId::from_random([1; 16]), "h1", START);
        world.commit(vec![
            Change::create(Object::Cluster(cluster.into())),
            Change::create(Object::Node(node.into())),
        ]);
        world.configure(|proxy| proxy.enabled = true);
        world.configure(|proxy| proxy.acme.email = "ops@example.com".into());
        world.deploy("shop", routes);
        world
    }

    fn commit(&mut self, changes: Vec<Change>) {
        self.state
            .apply(
                self.state.applied() + 1,
                vec![Batch { by: Actor::Planner, guards: vec![], changes }],
            )
            .results
            .remove(0)
            .unwrap();
    }

    fn configure(&mut self, edit: impl FnOnce(&mut ProxySpec)) {
        let mut cluster = Cluster {
            spec_version: Version::default(),
            ..Cluster::clone(self.state.cluster().unwrap())
        };
        let mut proxy = cluster.api.spec.proxy.as_deref().cloned().unwrap_or_default();
        edit(&mut proxy);
        cluster.api.spec.proxy = Some(proxy.into());
        self.commit(vec![Change::update(Object::Cluster(cluster.into()))]);
    }

    fn deploy(&mut self, name: &str, routes: &str) {
        let spec = ServiceSpec {
            name: name.into(),
            labels: [(ROUTE_LABEL.into(), routes.into())].into(),
            ..ServiceSpec::default()
        };
        self.commit(
            swarm_planner::commands::new_service(spec, self.now, &mut rand::random::<[u8; 16]>).1,
        );
    }

    fn remove(&mut self, name: &str) {
        self.commit(vec![Change::delete(&Object::Service(Arc::clone(
            self.state.service_named(name).unwrap(),
        )))]);
    }

    fn edit(&mut self, name: &str, edit: impl FnOnce(&mut Certificate)) {
        let mut certificate = Certificate::clone(self.state.certificate_named(name).unwrap());
        edit(&mut certificate);
        self.commit(vec![Change::update(Object::Certificate(certificate.into()))]);
    }

    /// Runs passes until one starts orders or changes nothing.
    fn settle(&mut self, running: &BTreeSet<String>) -> CertificatePlan {
        let names = routed_names(&self.state, &compile_routes(&self.state).routes);
        let secrets = SecretIndex::new(&self.state);
        loop {
            let Self { ref state, now, .. } = *self;
            let input = PlanInput {
                state,
                proxy: state.proxy().unwrap(),
                names: &names,
                secrets: &secrets,
                running,
                now,
            };
            let plan = plan_certificates(&input, &mut rand::random::<[u8; 16]>);
            let changes = sign_changes(state.cluster().unwrap(), &plan, now).unwrap();
            let is_last = changes.is_empty() || !plan.orders.is_empty();
            self.commit(changes);
            if is_last {
                return plan;
            }
        }
    }

    fn run(&mut self, span: Duration, outcome: &Outcome) {
        let end = self.now.after(span);
        while self.now < end {
            let plan = self.settle(&BTreeSet::new());
            if plan.orders.is_empty() {
                self.now = plan.wake_at.map_or(end, |time| time.min(end));
            }
            for (name, spec_version) in plan.orders {
                self.attempt(&name, spec_version, outcome.clone());
            }
        }
        let mut snapshot = Vec::new();
        self.state.write_to(&mut snapshot).unwrap();
        self.state = State::read_from(&mut &snapshot[..]).unwrap();
    }

    fn attempt(&mut self, name: &str, spec_version: Version, outcome: Outcome) {
        let now = self.now;
        self.attempts.push((name.to_owned(), now.since(START)));
        let has_zone = dns::zones::validating_zone(&self.state, name).is_some();
        let failure = |kind, retry_after| OrderFailure {
            kind,
            message: "refused".into(),
            retry_after,
            has_zone,
        };
        self.edit(name, |certificate| match outcome {
            Outcome::Issued(lifetime) => {
                let key = PrivateKey("key".into());
                record_success(
                    certificate,
                    KeyedChain {
                        chain: "chain".into(),
                        key,
                        issued_at: now,
                        expires_at: now.after(lifetime),
                    },
                );
            }
            Outcome::Failed(kind) => {
                record_failure(certificate, failure(kind, Timestamp::default()), spec_version, now)
            }
            Outcome::RateLimited(delay) => record_failure(
                certificate,
                failure(FailureKind::Rejected, now.after(delay)),
                spec_version,
                now,
            ),
            Outcome::LeaderLost => {}
        });
    }

    fn attempt_times(&self, unit: Duration) -> Vec<u64> {
        self.attempts.iter().map(|(_, time)| time.as_secs() / unit.as_secs()).collect()
    }

    /// Whether a server that refills `capacity` tokens per `period` has one for each attempt.
    fn fits_bucket(&self, capacity: u32, period: Duration) -> bool {
        // The tokens are counted by the time in which they return.
        let (mut tokens, mut previous) = (period, Duration::ZERO);
        for (_, time) in &self.attempts {
            let refilled = period.min(tokens + (*time - previous));
            let Some(left) = refilled.checked_sub(period / capacity) else { return false };
            (tokens, previous) = (left, *time);
        }
        true
    }

    fn route(&self, host: &str) -> RouteStatus {
        list_routes(&self.state, self.now)
            .routes
            .into_iter()
            .find(|route| route.host == host)
            .unwrap()
    }

    /// Returns the source of a host's certificate, and its problems.
    fn describe(&self, host: &str) -> String {
        let RouteStatus { certificates, problems, .. } = self.route(host);
        let source =
            format!("{} {}", certificates[0].source, certificates[0].secret).trim().to_owned();
        let problems = problems.iter().filter(|problem| problem.check == status::CERTIFICATE_CHECK);
        problems.fold(source, |text, problem| {
            format!("{text}, {}: {}", problem.severity, problem.message)
        })
    }
}
