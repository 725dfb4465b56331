//! The loop that owns the kernel side of this host's networks.
//!
//! It makes the kernel what the managers said last: when they say something else, when others change what is there, at every look,
//! and before a container is linked. One thing is done at a time, on a thread where it may block.

use super::{
    config::{MemberConfig, NetworkConfig},
    dns::DnsService,
    plan::{LocalTunnel, Plan, PlanError, data_path_identity, needs_tunnel, plan},
    routes::{ContainerRoutes, container_routes},
    tunnel_key::KeyFile,
};
use crate::error_chain::chain;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, Ipv6Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use swarm_dataplane::{Comparison, Dataplane, DesiredState, KernelWatch, Report};
use swarm_protocol::{Generation, NetworkView};
use swarm_types::{Backoff, NetworkId, NodeId};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};

/// How often the kernel is compared with what it should hold, when nothing changes.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(15);
/// How soon it is compared when others changed something: what belongs together comes within this time.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Between two comparisons for that reason, at least: who keeps changing it does not keep this host busy.
const RECONCILE_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// How soon it is compared after this agent changed something: what others did meanwhile was not told apart from that.
const RECONCILE_AFTER_OWN_CHANGE: Duration = Duration::from_secs(5);
/// How soon a pass with faults is tried again, and at first one that met what somebody else has.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How seldom it becomes when somebody else keeps it.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// Bytes of the largest packet towards other nodes, where no device has this node's address.
const MTU_DEFAULT: u32 = 1500;

/// What was done last.
#[derive(Debug, Clone, Default)]
pub struct NetworkStatus {
    /// The state that the kernel is made after.
    pub generation: Generation,
    /// Ids of the networks that there are on this node; of these, those refused reach no other node.
    pub carried: BTreeSet<String>,
    /// Networks that this node does not carry, by id, and why.
    pub refused: BTreeMap<String, String>,
    /// What could not be done in the last pass, for operators.
    pub errors: Vec<String>,
    /// What this host cannot have, which sends no traffic to a task that is leaving.
    pub warnings: Vec<String>,
    /// Entries that others had changed and that were put right, since the agent started.
    pub repaired: u64,
    /// Tracked connections that were forgotten since the agent started.
    pub purged: u64,
    /// The host is in no cluster, and nothing of this agent is left in the kernel.
    pub is_clear: bool,
}

impl NetworkStatus {
    /// Everything that is not as it should be.
    pub(super) fn problems(&self) -> impl Iterator<Item = &String> {
        self.errors.iter().chain(&self.warnings)
    }
}

/// A container's link, made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ContainerLink {
    /// Name of the container's end, in the host's namespace.
    pub(super) name: String,
    /// Who routes for it, and what is behind him.
    pub(super) routes: ContainerRoutes,
    /// The network has no way out of the cluster.
    pub(super) internal: bool,
    /// The network carries the routing mesh.
    pub(super) ingress: bool,
}

/// A container's place on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LinkSpec {
    pub(super) network: NetworkId,
    pub(super) address: Ipv4Addr,
    pub(super) ipv6: Option<Ipv6Addr>,
    pub(super) mac: [u8; 6],
    /// The engine's name for it, unlike that of any other.
    pub(super) endpoint: String,
}

/// What others ask of the loop. An answer that nobody waits for any more changes nothing about what was done.
#[derive(Debug)]
pub(super) enum Request {
    /// Make a container's link.
    CreateLink(LinkSpec, oneshot::Sender<Result<ContainerLink, String>>),
    /// Take the link of this address away.
    RemoveLink(NetworkId, Ipv4Addr, oneshot::Sender<Result<(), String>>),
    /// Compare the kernel with what it should hold, of this network or of all, and leave it as it is.
    Compare(Option<NetworkId>, oneshot::Sender<BTreeMap<String, Comparison>>),
}

/// How a pass makes the kernel what is desired.
type PassFn = fn(&mut Dataplane, &DesiredState) -> Report;

/// Owns the kernel side.
pub(super) struct DataplaneLoop {
    dataplane: Arc<Mutex<Dataplane>>,
    watch: Arc<Mutex<KernelWatch>>,
    last_pass_at: Instant,
    /// When everything is looked at next, at the latest.
    next_full_pass_at: Instant,
    /// The last look put right what others had changed: they may have gone on meanwhile, unheard.
    has_repaired: bool,
    config: watch::Receiver<NetworkConfig>,
    requests: mpsc::Receiver<Request>,
    status: watch::Sender<NetworkStatus>,
    /// Up to which generation everything is in place.
    applied_generation: watch::Sender<Generation>,
    dns: Arc<DnsService>,
    tunnel: TunnelSettings,
    plan: Option<Plan>,
    /// What is in place.
    applied_view: Option<(NodeId, NetworkView)>,
    is_clear: bool,
    /// How long the last pass that met limits waits for the next.
    backoff: Backoff,
}

impl DataplaneLoop {
    /// For this host's networks, which nobody else changes.
    pub(super) fn new(
        dataplane: Dataplane,
        config: watch::Receiver<NetworkConfig>,
        requests: mpsc::Receiver<Request>,
        status: watch::Sender<NetworkStatus>,
        applied_generation: watch::Sender<Generation>,
        dns: Arc<DnsService>,
        tunnel: TunnelSettings,
    ) -> Self {
        Self {
            watch: Arc::new(Mutex::new(dataplane.watch())),
            dataplane: Arc::new(Mutex::new(dataplane)),
            last_pass_at: Instant::now(),
            next_full_pass_at: Instant::now(),
            has_repaired: false,
            config,
            requests,
            status,
            applied_generation,
            dns,
            tunnel,
            plan: None,
            applied_view: None,
            is_clear: false,
            backoff: Backoff::new(RETRY_AFTER, RETRY_AFTER_MAX),
        }
    }

    /// Runs until nobody can ask or tell any more. Everything in the kernel stays: containers go on.
    pub(super) async fn run(mut self) {
        loop {
            let external_change = lock(&self.watch).changed();
            tokio::select! {
                // In no order: news that keep coming do not keep containers waiting, and a link asks for news itself.
                changed = self.config.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    if !self.confirm_if_unchanged() {
                        // To change the kernel drowns what others did to it before.
                        let has_external_change = lock(&self.watch).take_changed();
                        if has_external_change { self.full_pass().await } else { self.incremental_pass().await }
                    }
                }
                request = self.requests.recv() => match request {
                    Some(request) => self.serve(request).await,
                    None => return,
                },
                () = external_change => self.schedule_full_pass((Instant::now() + DEBOUNCE).max(self.last_pass_at + RECONCILE_INTERVAL_MIN)),
                () = sleep_until(self.next_full_pass_at) => self.full_pass().await,
            }
        }
    }

    /// Whether what was told last says nothing new of networks, and everything is in place.
    fn confirm_if_unchanged(&mut self) -> bool {
        let config = self.config.borrow_and_update().clone();
        let (NetworkConfig::Member(member), Some((node, view))) = (config, &self.applied_view) else { return false };
        if *node != member.node || !is_same(view, &member.view) {
            return false;
        }
        self.dns.publish(&self.config);
        self.applied_generation.send_replace(member.generation);
        self.status.send_modify(|status| status.generation = member.generation);
        true
    }

    async fn full_pass(&mut self) {
        self.next_full_pass_at = self.reconcile(Dataplane::ensure).await;
    }

    async fn incremental_pass(&mut self) {
        let next = self.reconcile(Dataplane::update).await;
        self.schedule_full_pass(next.min(self.last_pass_at + RECONCILE_AFTER_OWN_CHANGE));
    }

    /// Looks at everything at this time at the latest: whatever comes does not put that off.
    fn schedule_full_pass(&mut self, at: Instant) {
        self.next_full_pass_at = self.next_full_pass_at.min(at);
    }

    /// To be called when this agent has changed something outside of a look.
    fn after_own_change(&mut self) {
        lock(&self.watch).discard_events();
        self.schedule_full_pass(Instant::now() + RECONCILE_AFTER_OWN_CHANGE);
    }

    /// Makes the kernel what was told last, by looking at everything or at the news. When to look again.
    async fn reconcile(&mut self, pass_fn: PassFn) -> Instant {
        let config = self.config.borrow_and_update().clone();
        self.has_repaired = false;
        // Who is no longer in service loses its names before its place in the kernel, and before anybody hears that it lost both.
        self.dns.publish(&self.config);
        let succeeded = match config {
            NetworkConfig::Unknown => true,
            NetworkConfig::NoCluster => self.clear().await,
            NetworkConfig::Member(member) => self.ensure(member, pass_fn).await,
        };
        self.last_pass_at = Instant::now();
        let delay = self.next_delay(succeeded);
        self.last_pass_at + if self.has_repaired { RECONCILE_INTERVAL_MIN } else { delay }
    }

    fn next_delay(&mut self, succeeded: bool) -> Duration {
        let has_warnings = !self.status.borrow().warnings.is_empty();
        if succeeded && has_warnings {
            return self.backoff.next_delay();
        }
        self.backoff.reset();
        if succeeded { RECONCILE_INTERVAL } else { RETRY_AFTER }
    }

    async fn clear(&mut self) -> bool {
        self.plan = None;
        self.applied_view = None;
        if !self.is_clear {
            // Its sockets would keep the namespaces.
            self.dns.close();
            lock(&self.watch).close();
            let cleared = self.blocking(Dataplane::clear).await;
            self.is_clear = cleared.is_ok();
            let errors = cleared.err().unwrap_or_default();
            self.publish(NetworkStatus { errors, is_clear: self.is_clear, ..NetworkStatus::default() });
        }
        self.is_clear
    }

    async fn ensure(&mut self, member: MemberConfig, pass_fn: PassFn) -> bool {
        self.is_clear = false;
        self.status.send_modify(|status| status.is_clear = false);
        let generation = member.generation;
        let target = (member.node, member.view.clone());
        let (dns, tunnel, watch) = (Arc::clone(&self.dns), self.tunnel.clone(), Arc::clone(&self.watch));
        let result = self.blocking(move |dataplane| {
            let result = pass(dataplane, pass_fn, &dns, &tunnel, &member);
            let networks: Vec<_> = member.view.tables.keys().map(ToString::to_string).collect();
            if let Err(error) = lock(&watch).set_networks(networks.iter().map(String::as_str)) {
                tracing::debug!(error = %chain(&error), "changes by others are noticed later");
            }
            result
        });
        let result = result.await;
        let mut status = self.status.borrow().clone();
        let succeeded = match result {
            Ok(PassOutcome { plan, report }) => {
                self.has_repaired = report.repaired > 0;
                if self.has_repaired {
                    tracing::warn!(entries = report.repaired, "entries of cluster networks had been changed by others and were put right");
                }
                let succeeded = report.errors.is_empty();
                status.generation = generation;
                status.refused = refused(&plan, &report);
                status.carried = plan.desired.networks.keys().cloned().collect();
                status.errors = report.errors;
                status.warnings =
                    plan.refused.values().chain(&plan.key_error).chain(&plan.unreachable_warning).cloned().chain(report.warnings).collect();
                status.repaired += u64::try_from(report.repaired).unwrap_or(u64::MAX);
                status.purged += u64::try_from(report.purged).unwrap_or(u64::MAX);
                self.plan = Some(plan);
                succeeded
            }
            // A node without a place in the data path carries nothing, unless it had one before.
            Err(PassError::Plan(error)) if self.plan.is_none() => {
                status.errors.clear();
                status.warnings = vec![error.to_string()];
                true
            }
            Err(error) => {
                status.errors = vec![chain(&error)];
                false
            }
        };
        // With faults a task may still get new connections: managers then wait their longest before they stop one.
        self.applied_view = succeeded.then_some(target);
        if succeeded {
            self.applied_generation.send_replace(generation);
        }
        self.publish(status);
        succeeded
    }

    /// Tells what was done; faults go to the log once.
    fn publish(&self, status: NetworkStatus) {
        let known = self.status.borrow().clone();
        for problem in status.problems().filter(|problem| !known.problems().any(|known| known == *problem)) {
            tracing::warn!(problem, "cluster networks are not as they should be");
        }
        self.status.send_replace(status);
    }

    async fn serve(&mut self, request: Request) {
        match request {
            Request::CreateLink(spec, reply) => drop(reply.send(self.create_link(spec).await)),
            Request::Compare(network, reply) => drop(reply.send(self.compare(network).await)),
            Request::RemoveLink(network, address, reply) => {
                let removed = self.blocking(move |dataplane| dataplane.remove_link(&network.to_string(), address)).await;
                self.after_own_change();
                drop(reply.send(removed.map_err(|error| chain(&error))));
            }
        }
    }

    async fn compare(&self, network: Option<NetworkId>) -> BTreeMap<String, Comparison> {
        let Some(plan) = &self.plan else { return BTreeMap::new() };
        let mut desired = plan.desired.clone();
        desired.networks.retain(|id, _| network.is_none_or(|network| network.as_str() == id));
        self.blocking(move |dataplane| dataplane.compare(&desired)).await
    }

    async fn create_link(&mut self, spec: LinkSpec) -> Result<ContainerLink, String> {
        let id = spec.network.to_string();
        let is_carried = |plan: &Option<Plan>| plan.as_ref().is_some_and(|plan| plan.desired.networks.contains_key(&id));
        let has_namespace = self.blocking({
            let id = id.clone();
            move |dataplane| dataplane.namespace(&id).is_ok()
        });
        // After a boot nothing is there yet.
        if !has_namespace.await || !is_carried(&self.plan) {
            self.full_pass().await;
        }
        // Its tasks would reach nobody, and a task that cannot do its work is to run somewhere else.
        if let Some(reason) = self.status.borrow().refused.get(&id) {
            return Err(reason.clone());
        }
        let Some(network) = self.plan.as_ref().and_then(|plan| plan.desired.networks.get(&id)) else {
            let errors = self.status.borrow().problems().cloned().collect::<Vec<_>>().join("; ");
            return Err(format!("this node does not carry network {id} {errors}").trim_end().to_owned());
        };
        let routes = container_routes(network, spec.address, spec.ipv6)
            .map_err(|address| format!("address {address} is not one of network {id}"))?;
        let (mtu, addresses) = (network.mtu, routes.addresses(spec.address, spec.ipv6));
        let (internal, ingress) = self.network_flags(spec.network);
        let created = self.blocking(move |dataplane| {
            let LinkSpec { network, mac, endpoint, .. } = spec;
            dataplane.create_link(&network.to_string(), addresses, &endpoint, Some(mac), mtu)
        });
        let created = created.await;
        self.after_own_change();
        let link = created.map_err(|error| chain(&error))?;
        Ok(ContainerLink { name: link, routes, internal, ingress })
    }

    /// Whether a network is internal, and whether it carries the mesh.
    fn network_flags(&self, network: NetworkId) -> (bool, bool) {
        let config = self.config.borrow();
        let table = config.member().and_then(|member| member.view.tables.get(&network));
        table.map_or((false, false), |table| (table.network.internal, table.network.ingress))
    }

    /// Runs what blocks on a thread for it.
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce(&mut Dataplane) -> T + Send + 'static) -> T {
        let dataplane = Arc::clone(&self.dataplane);
        let result = tokio::task::spawn_blocking(move || {
            // A pass that panicked has not spoilt what the next one starts from: it compares with the kernel.
            work(&mut lock(&dataplane))
        });
        match result.await {
            Ok(result) => result,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => std::future::pending().await, // The runtime is going down, and this loop with it.
            },
        }
    }
}

/// What a panic left is good for going on: it is compared with the kernel.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether both were told the same: what did not change stays the same allocation.
fn is_same(a: &NetworkView, b: &NetworkView) -> bool {
    let tables = |view: &NetworkView| view.tables.values().map(Arc::as_ptr).collect::<Vec<_>>();
    tables(a) == tables(b) && Arc::ptr_eq(&a.nodes, &b.nodes) && a.data_path_port == b.data_path_port
}

/// Where this node's end of the sealed way comes from.
#[derive(Debug, Clone)]
pub(super) struct TunnelSettings {
    pub(super) key: KeyFile,
    pub(super) port: u16,
}

impl TunnelSettings {
    fn load(&self) -> Result<LocalTunnel, String> {
        let cannot = |reason: String| format!("encrypted networks cannot be carried: {reason}");
        let key = self.key.load().map_err(|error| cannot(error.to_string()))?;
        let key = key.ok_or_else(|| cannot("this node has no key yet".into()))?;
        Ok(LocalTunnel { key, port: self.port })
    }
}

/// Networks that this node does not carry, and why: those that cannot be planned, and encrypted ones without a sealed way.
fn refused(plan: &Plan, report: &Report) -> BTreeMap<String, String> {
    let mut refused = plan.refused.clone();
    if let Some(reason) = report.tunnel_error.as_ref().or(plan.key_error.as_ref()) {
        let encrypted = plan.desired.networks.iter().filter(|(_, network)| network.encrypted);
        refused.extend(encrypted.map(|(id, _)| (id.clone(), reason.clone())));
    }
    refused
}

struct PassOutcome {
    plan: Plan,
    report: Report,
}

/// Why there was no pass.
#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error("the kernel cannot be looked at")]
    Kernel(#[from] swarm_dataplane::Error),
}

fn pass(
    dataplane: &mut Dataplane,
    pass_fn: PassFn,
    dns: &DnsService,
    tunnel: &TunnelSettings,
    member: &MemberConfig,
) -> Result<PassOutcome, PassError> {
    // Where the network is there already, as after the agent's start, its tasks wait for answers.
    for problem in dns.listen(&member.view) {
        tracing::debug!(problem, "names cannot be answered yet");
    }
    let (_, vtep) = data_path_identity(member.node, &member.view)?;
    let underlay = dataplane.underlay_mtu(vtep)?;
    let tunnel = if needs_tunnel(&member.view) { tunnel.load() } else { Err(String::new()) };
    let plan = plan(member.node, &member.view, underlay.unwrap_or(MTU_DEFAULT), tunnel)?;
    let mut report = pass_fn(dataplane, &plan.desired);
    report.warnings.extend(dns.listen(&member.view));
    Ok(PassOutcome { plan, report })
}

#[cfg(test)]
mod tests;
