//! Commits the plans for the certificates, and runs their orders and checks as jobs.

use crate::{
    compile::compile_routes,
    demand::{RoutedNames, SecretIndex, routed_names},
    plan::{CertificatePlan, CertificatePut, PlanInput, needs_acme, plan_certificates},
    served::affects_certificates,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};
use swarm_acme::{
    checks::{checked_result, run_check},
    client::{AcmeClient, AcmeError, ProxyBarrier},
    dns::records::RecordWriter,
    order::run_order,
    settings::directory_url,
    writes::to_stored,
};
use swarm_pki::{IssueError, ServerCertificate};
use swarm_routing::has_routing_labels;
use swarm_state::{Change, Cluster, Event, Key, Object, State, Table};
use swarm_store::{ProposeError, Store};
use swarm_types::{AcmeSpec, Actor, ProxySpec, Timestamp};
use tokio::{task::JoinSet, time::Instant};

/// Bounds the effect of a step of the wall clock.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The delay after a conflict, and after an order that could not store its progress.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Further checks wait for the end of one.
const RUNNING_CHECKS_MAX: usize = 4;
/// The name in the certificate for unknown names. No host can have it.
const FALLBACK_NAME: &str = "swarm-proxy.invalid";

/// Dropping it ends all jobs.
pub struct Issuer {
    store: Store,
    pub settings: AcmeSpec,
    client: Arc<AcmeClient>,
    inputs: CachedInputs,
    jobs: Jobs,
}

/// The inputs that are expensive to derive, each with the log index of its tables.
#[derive(Default)]
struct CachedInputs {
    names: RoutedNames,
    names_index: Option<u64>,
    secrets: SecretIndex,
    secrets_index: Option<u64>,
}

impl CachedInputs {
    fn refresh(&mut self, state: &State) {
        let policies = state.changed(Table::StackPolicies);
        let index = state.changed(Table::Services).max(state.changed(Table::Cluster)).max(policies);
        if self.names_index.replace(index) != Some(index) {
            self.names = routed_names(state, &compile_routes(state).routes);
        }

        let index = state.changed(Table::Secrets).max(state.changed(Table::Cluster)).max(policies);
        if self.secrets_index.replace(index) != Some(index) {
            self.secrets = SecretIndex::new(state);
        }
    }
}

/// A name and its [`checked_result`].
type CheckKey = (String, Timestamp);

#[derive(Default)]
struct Jobs {
    orders: JoinSet<String>,
    ordering_names: BTreeSet<String>,
    checks: JoinSet<(CheckKey, Duration)>,
    /// `None` while the check runs.
    next_checks: BTreeMap<CheckKey, Option<Instant>>,
}

impl Issuer {
    pub fn new(
        store: Store,
        settings: AcmeSpec,
        wait_for_proxies: ProxyBarrier,
        records: Arc<RecordWriter>,
    ) -> Self {
        let client =
            Arc::new(AcmeClient::new(store.clone(), settings.clone(), wait_for_proxies, records));
        Self { store, settings, client, inputs: CachedInputs::default(), jobs: Jobs::default() }
    }

    pub fn is_ordering(&self, name: &str) -> bool {
        self.jobs.ordering_names.contains(name)
    }

    /// Returns when an order or a check has ended. It is cancel-safe.
    pub async fn wait_for_job(&mut self) {
        tokio::select! {
            Some(ended) = self.jobs.orders.join_next() => {
                self.jobs.ordering_names.remove(&ended.expect("an order does not panic"));
            }
            Some(ended) = self.jobs.checks.join_next() => {
                let (key, delay) = ended.expect("a check does not panic");
                self.jobs.next_checks.insert(key, Some(Instant::now() + delay));
            }
            else => std::future::pending().await,
        }
    }

    /// Returns the time until the next pass.
    pub async fn run_pass(
        &mut self,
    ) -> Result<Duration, impl std::error::Error + Send + Sync + use<>> {
        match self.plan_and_commit().await {
            // The conflicting change may be one that causes no pass.
            Err(AcmeError::Store(ProposeError::Conflict(_))) => Ok(RETRY_DELAY),
            result => result,
        }
    }

    async fn plan_and_commit(&mut self) -> Result<Duration, AcmeError> {
        let state = self.store.state();
        let Some(cluster) = state.cluster() else { return Ok(IDLE_MAX) };
        // With other settings, the caller is about to drop this issuer.
        let Some(proxy) = state.proxy().filter(|proxy| proxy.acme == self.settings) else {
            return Ok(IDLE_MAX);
        };

        self.inputs.refresh(&state);
        let now = crate::now();
        let CachedInputs { names, secrets, .. } = &self.inputs;
        let input = PlanInput {
            state: &state,
            proxy,
            names,
            secrets,
            running: &self.jobs.ordering_names,
            now,
        };
        let plan = plan_certificates(&input, &mut rand::random::<[u8; 16]>);

        let changes = sign_changes(cluster, &plan, now)?;
        if !changes.is_empty() {
            self.store.propose_in_parts(Actor::Planner, changes).await?;
        }

        for (name, spec_version) in plan.orders {
            self.jobs.ordering_names.insert(name.clone());
            let client = Arc::clone(&self.client);
            self.jobs.orders.spawn(async move {
                if let Err(error) = run_order(&client, &name, spec_version).await {
                    tracing::warn!(
                        name,
                        error = crate::chain(&error),
                        "could not store the progress of a certificate order"
                    );
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                name
            });
        }

        let until_check = self.start_checks(&state, proxy);
        let until_wake = plan.wake_at.map_or(IDLE_MAX, |time| time.since(now));
        Ok(until_check.min(until_wake))
    }

    /// Returns the time until the next check, at most [`IDLE_MAX`].
    fn start_checks(&mut self, state: &State, proxy: &ProxySpec) -> Duration {
        let now = Instant::now();
        let previous = std::mem::take(&mut self.jobs.next_checks);
        let certificates = state
            .certificates()
            .filter(|certificate| needs_acme(state, proxy, &self.inputs.names, certificate));
        let checks = certificates.filter_map(|certificate| {
            let key = (
                certificate.name.clone(),
                checked_result(certificate, directory_url(&proxy.acme))?,
            );
            let due = previous.get(&key).copied().unwrap_or(Some(now));
            Some((due, key, Arc::clone(certificate)))
        });
        let mut checks: Vec<_> = checks.collect();
        checks.sort_by_key(|(due, ..)| *due);

        for (mut due, key, certificate) in checks {
            let is_due = due.is_some_and(|due| due <= now);
            if is_due && self.jobs.checks.len() < RUNNING_CHECKS_MAX {
                due = None;
                let client = Arc::clone(&self.client);
                let key = key.clone();
                self.jobs
                    .checks
                    .spawn(async move { (key, run_check(&client, &certificate).await) });
            }
            self.jobs.next_checks.insert(key, due);
        }

        self.jobs
            .next_checks
            .values()
            .flatten()
            .filter(|due| **due > now)
            .map(|due| *due - now)
            .fold(IDLE_MAX, Duration::min)
    }
}

/// Turns a plan into changes, and creates the cluster's CA for routes if it has none.
pub(crate) fn sign_changes(
    cluster: &Cluster,
    plan: &CertificatePlan,
    now: Timestamp,
) -> Result<Vec<Change>, IssueError> {
    let time = UNIX_EPOCH + now.since(Timestamp::default());
    let mut changes = Vec::new();
    let root = match &cluster.route_ca {
        Some(root) => root.clone(),
        None => {
            let root = to_stored(ServerCertificate::create_root(cluster.id().as_str(), time)?, now);
            let updated = Cluster { route_ca: Some(root.clone()), ..cluster.clone() };
            changes.push(Change::update(Object::Cluster(Arc::new(updated))));
            root
        }
    };

    for CertificatePut { certificate, needs_signature } in &plan.puts {
        let mut certificate = certificate.clone();
        if *needs_signature {
            let name = if certificate.name.is_empty() { FALLBACK_NAME } else { &certificate.name };
            let issued = ServerCertificate::issue(name, &root.chain, &root.key.0, time)?;
            certificate.cluster_signed = Some(to_stored(issued, now));
        }
        changes.push(Change::update(Object::Certificate(Arc::new(certificate))));
    }

    changes.extend(
        plan.deletions
            .iter()
            .map(|certificate| Change::delete(&Object::Certificate(Arc::clone(certificate)))),
    );
    Ok(changes)
}

/// Whether the change may need another certificate.
pub fn needs_pass(event: &Event) -> bool {
    let mut services = event.old.iter().chain(&event.new).filter_map(Object::as_service);
    matches!(event.key, Key::Cluster | Key::Node(_))
        || affects_certificates(event)
        || crate::compile::changes_restriction(event)
        || services.any(|service| has_routing_labels(&service.current.spec.labels))
}
