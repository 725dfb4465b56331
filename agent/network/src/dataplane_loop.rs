//! Decides when to reconcile the kernel with the [`NetworkConfig`], and serializes all dataplane
//! operations on a blocking thread.
//!
//! A change of the config or of the avoided nodes ([`PeerMonitor`]) triggers an incremental pass
//! over the changed networks ([`Dataplane::update`]). A full pass ([`Dataplane::ensure`]) runs:
//! - every 15 s;
//! - immediately when the kernel reports an external change ([`KernelWatch`]);
//! - within 5 s of the agent's own changes, whose events hide those of external changes;
//! - before a container is connected to a network that does not exist yet.
//!
//! Each pass also starts the resets that the [`ResetPlanner`] names. Its timers and a new session
//! trigger an incremental pass.
//!
//! Between the passes the loop polls the host's forwarding and the occupied published ports
//! ([`Dataplane::poll`]). While another process holds any other needed resource, the retries back
//! off to 30 s.
//!
//! Without a config or a cluster, a pass only maintains the rules that keep the host from routing
//! ([`Dataplane::maintain_forwarding`]).

use super::{
    avoidance::{AvoidedPeer, AvoidedPeers, probe_targets},
    config::{MemberConfig, NetworkConfig},
    dns::DnsService,
    host_network::observe_underlay,
    link_repair::{LinkSpec, restore_links},
    plan::{LocalTunnel, Plan, PlanError, data_path_identity, needs_tunnel, plan, port_handovers},
    resets::ResetPlanner,
    routes::{ContainerRoutes, container_routes},
    tunnel_key::KeyFile,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use swarm_dataplane::{
    AvoidedPaths, Comparison, ConnectionResetter, Dataplane, KernelWatch, PeerMonitor, PeerStatus,
    Report, Underlay, transit_id,
};
use swarm_protocol::{Generation, NetworkView};
use swarm_types::{
    Backoff, NetworkId, NodeId, PortHandover, causes::TakenPort, error_chain::chain,
};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};

const RECONCILE_INTERVAL: Duration = Duration::from_secs(15);
/// Leaves most of a second for the pass that publishes a freed port.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Delay after an external change, so that one pass handles related changes.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Limits the CPU that a stream of external changes can consume.
const RECONCILE_INTERVAL_MIN: Duration = Duration::from_millis(500);
const RECONCILE_AFTER_OWN_CHANGE: Duration = Duration::from_secs(5);
/// Delay after a pass with errors, and the initial back-off after a pass with warnings.
const RETRY_AFTER: Duration = Duration::from_secs(2);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// The underlay MTU if no device has this node's address.
const MTU_DEFAULT: u32 = 1500;

/// The result of the latest pass.
#[derive(Debug, Clone, Default)]
pub struct NetworkStatus {
    pub generation: Generation,
    /// The ids of the networks that exist on this node. Those that are also in `refused` reach no
    /// other node.
    pub present: BTreeSet<String>,
    /// The networks that this node cannot provide, by id, with the reason.
    pub refused: BTreeMap<String, String>,
    /// Why the encrypted networks have no tunnel.
    pub tunnel_error: Option<String>,
    /// Failures after which traffic may still reach a task that is out of service.
    pub errors: Vec<String>,
    /// Resources that are unavailable on this host. They misdirect no traffic.
    pub warnings: Vec<String>,
    /// The published ports that stay with another program. Each has one of the `warnings`.
    pub taken_ports: Vec<TakenPort>,
    /// Externally changed entries that were repaired since the agent started.
    pub repaired: u64,
    /// Conntrack entries deleted since the agent started.
    pub purged: u64,
    /// The handovers that the kernel has, by the name of the service. Empty after a pass with
    /// errors.
    pub port_handovers: BTreeMap<String, PortHandover>,
    /// The host is in no cluster, and all kernel objects of this agent are removed.
    pub is_clear: bool,
}

impl NetworkStatus {
    pub fn problems(&self) -> impl Iterator<Item = &String> {
        self.errors.iter().chain(&self.warnings)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ContainerLink {
    /// The container's end of the veth pair, still in the host namespace.
    pub(super) name: String,
    pub(super) routes: ContainerRoutes,
    pub(super) internal: bool,
    pub(super) ingress: bool,
}

/// A request to the loop. It takes effect even if the caller stops waiting.
#[derive(Debug)]
pub(super) enum Request {
    CreateLink(LinkSpec, oneshot::Sender<Result<ContainerLink, String>>),
    RemoveLink(NetworkId, Ipv4Addr, oneshot::Sender<Result<(), String>>),
    /// Compares the kernel with the desired state of one network or all, without changing it.
    Compare(Option<NetworkId>, oneshot::Sender<BTreeMap<String, Comparison>>),
}

enum PassScope {
    /// Also restores these links.
    Full(Vec<LinkSpec>),
    Incremental,
}

pub(super) struct DataplaneLoop {
    dataplane: Arc<Mutex<Dataplane>>,
    watch: Arc<Mutex<KernelWatch>>,
    monitor: Arc<Mutex<PeerMonitor>>,
    pub(super) peers_rx: watch::Receiver<PeerStatus>,
    /// Those of the last pass.
    avoided: AvoidedPeers,
    resets: Arc<Mutex<Resets>>,
    /// Only a pass with a plan sets it, so that a node without one does not spin.
    resets_due_at: Option<Instant>,
    pub(super) session_opened: Arc<Notify>,
    last_pass_at: Instant,
    next_full_pass_at: Instant,
    /// The last pass repaired external changes. More may have happened unnoticed during that pass.
    has_repaired: bool,
    config: watch::Receiver<NetworkConfig>,
    requests: mpsc::Receiver<Request>,
    status: watch::Sender<NetworkStatus>,
    applied_generation: watch::Sender<Generation>,
    /// The input of the last pass, whatever its result. It changes after `applied_generation`.
    pub(super) reconciled_tx: watch::Sender<NetworkConfig>,
    /// The addresses of this node that an interface has or had. Each pass reads them.
    pub(super) once_local_tx: watch::Sender<BTreeSet<IpAddr>>,
    /// The addresses that this host had lost when the agent started. Each pass reads them.
    pub(super) replaced_addresses_tx: watch::Sender<BTreeSet<IpAddr>>,
    /// The lowest MTU towards another node, if it is below that of the interface.
    pub(super) path_mtu_tx: watch::Sender<Option<u16>>,
    dns: Arc<DnsService>,
    tunnel: TunnelSettings,
    /// The links that were created and not removed, oldest first. The driver's state also has those
    /// whose requests are still queued.
    links: Vec<LinkSpec>,
    plan: Option<Plan>,
    /// The input of the last pass, if that pass had no errors.
    applied_view: Option<(NodeId, NetworkView)>,
    is_clear: bool,
    /// Spaces out the passes that end with warnings.
    backoff: Backoff,
}

struct Resets {
    planner: ResetPlanner,
    resetter: ConnectionResetter,
}

impl DataplaneLoop {
    pub(super) fn new(
        dataplane: Dataplane,
        config: watch::Receiver<NetworkConfig>,
        requests: mpsc::Receiver<Request>,
        status: watch::Sender<NetworkStatus>,
        applied_generation: watch::Sender<Generation>,
        dns: Arc<DnsService>,
        tunnel: TunnelSettings,
    ) -> Self {
        let monitor = dataplane.peer_monitor();
        let resets =
            Resets { planner: ResetPlanner::default(), resetter: dataplane.connection_resetter() };
        Self {
            peers_rx: monitor.subscribe(),
            monitor: Arc::new(Mutex::new(monitor)),
            avoided: AvoidedPeers::default(),
            watch: Arc::new(Mutex::new(dataplane.watch())),
            dataplane: Arc::new(Mutex::new(dataplane)),
            resets: Arc::new(Mutex::new(resets)),
            resets_due_at: None,
            session_opened: Arc::default(),
            last_pass_at: Instant::now(),
            next_full_pass_at: Instant::now(),
            has_repaired: false,
            config,
            requests,
            status,
            applied_generation,
            reconciled_tx: watch::Sender::default(),
            once_local_tx: watch::Sender::default(),
            replaced_addresses_tx: watch::Sender::default(),
            path_mtu_tx: watch::Sender::default(),
            dns,
            tunnel,
            links: Vec::new(),
            plan: None,
            applied_view: None,
            is_clear: false,
            backoff: Backoff::new(RETRY_AFTER, RETRY_AFTER_MAX),
        }
    }

    /// Adopts the links of a previous agent.
    pub(super) fn with_links(self, links: Vec<LinkSpec>) -> Self {
        Self { links, ..self }
    }

    /// Runs until a channel closes, and leaves the kernel state in place.
    pub(super) async fn run(mut self) {
        let mut path_mtu_rx = self.path_mtu_tx.subscribe();
        let session_opened = Arc::clone(&self.session_opened);
        let mut poll_timer = interval(POLL_INTERVAL);
        poll_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            let external_change = lock(&self.watch).changed();
            let has_mesh = self.plan.as_ref().is_some_and(|plan| plan.desired.mesh.is_some());
            let resets_due = sleep_until(self.resets_due_at.unwrap_or(self.next_full_pass_at));
            tokio::select! {
                // Unbiased, so that a stream of config changes cannot starve link requests.
                // `create_link` reconciles by itself if needed.
                changed = self.config.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    if !self.confirm_if_unchanged() {
                        self.apply_change().await;
                    }
                }
                Ok(()) = self.peers_rx.changed() => {
                    let (_, avoided) = self.observe_avoided();
                    if avoided != self.avoided {
                        self.apply_change().await;
                    }
                }
                Ok(()) = path_mtu_rx.changed() => self.apply_change().await,
                () = session_opened.notified() => {
                    lock(&self.resets).planner.record_session(Instant::now());
                    self.apply_change().await;
                }
                () = resets_due, if self.resets_due_at.is_some() => self.apply_change().await,
                request = self.requests.recv() => match request {
                    Some(request) => self.serve(request).await,
                    None => return,
                },
                () = external_change => {
                    let earliest = self.last_pass_at + RECONCILE_INTERVAL_MIN;
                    self.schedule_full_pass((Instant::now() + DEBOUNCE).max(earliest));
                }
                () = sleep_until(self.next_full_pass_at) => self.full_pass().await,
                _ = poll_timer.tick(), if has_mesh => self.poll().await,
            }
        }
    }

    async fn apply_change(&mut self) {
        // Check first: a pass discards the pending kernel events.
        let has_external_change = lock(&self.watch).take_changed();
        if has_external_change { self.full_pass().await } else { self.incremental_pass().await }
    }

    async fn poll(&mut self) {
        match self.blocking(Dataplane::poll).await {
            Ok((report, needs_pass)) => {
                self.count_repairs(&report);
                if needs_pass {
                    self.apply_change().await;
                }
            }
            // The pass reports the cause in the node's status.
            Err(error) => {
                tracing::debug!(error = %chain(&error), "could not poll the routing mesh");
                self.schedule_full_pass(self.last_pass_at + RETRY_AFTER);
            }
        }
    }

    fn count_repairs(&self, report: &Report) {
        for repair in &report.repairs {
            tracing::warn!(repair, "repaired an external change");
            self.status.send_modify(|status| status.repaired += 1);
        }
    }

    /// Confirms the new generation without a pass if the networks did not change. Returns whether
    /// it did.
    fn confirm_if_unchanged(&mut self) -> bool {
        let config = self.config.borrow_and_update().clone();
        let NetworkConfig::Member(member) = config else { return false };
        let Some((node, view)) = &self.applied_view else { return false };
        if *node != member.node || !is_same(view, &member.view) {
            return false;
        }

        self.dns.publish(&self.config);
        self.applied_generation.send_replace(member.generation);
        self.status.send_modify(|status| status.generation = member.generation);
        self.reconciled_tx.send_replace(NetworkConfig::Member(member));
        true
    }

    fn observe_avoided(&mut self) -> (AvoidedPaths, AvoidedPeers) {
        let paths = self.peers_rx.borrow_and_update().avoided.clone();
        let peers =
            self.config.borrow().member().map(|member| AvoidedPeers::new(&member.view, &paths));
        (paths, peers.unwrap_or_default())
    }

    fn set_avoided(&mut self, avoided: AvoidedPeers) {
        for AvoidedPeer { peer, is_encrypted, .. } in avoided.without(&self.avoided) {
            tracing::warn!(
                node = %peer.node,
                address = %peer.vtep,
                is_encrypted,
                "a node is unreachable; new connections avoid its tasks"
            );
        }
        for AvoidedPeer { peer, is_encrypted, .. } in self.avoided.without(&avoided) {
            tracing::info!(
                node = %peer.node,
                address = %peer.vtep,
                is_encrypted,
                "a node is no longer avoided"
            );
        }

        self.dns.avoid(avoided.clone());
        self.avoided = avoided;
    }

    async fn full_pass(&mut self) {
        self.next_full_pass_at = self.reconcile(PassScope::Full(self.links.clone())).await;
    }

    async fn incremental_pass(&mut self) {
        let next = self.reconcile(PassScope::Incremental).await;
        self.schedule_full_pass(next.min(self.last_pass_at + RECONCILE_AFTER_OWN_CHANGE));
    }

    /// Moves the next full pass forward to `at`. Never postpones it.
    fn schedule_full_pass(&mut self, at: Instant) {
        self.next_full_pass_at = self.next_full_pass_at.min(at);
    }

    /// Must follow every kernel change that the agent makes outside a pass.
    fn after_own_change(&mut self) {
        lock(&self.watch).discard_events();
        self.schedule_full_pass(Instant::now() + RECONCILE_AFTER_OWN_CHANGE);
    }

    /// Runs one pass and returns when the next is due.
    async fn reconcile(&mut self, scope: PassScope) -> Instant {
        let config = self.config.borrow_and_update().clone();
        self.has_repaired = false;
        self.resets_due_at = None;
        let (avoided_paths, avoided_peers) = self.observe_avoided();
        self.set_avoided(avoided_peers);

        // A task that is out of service leaves DNS first, then the load balancers. Only then is the
        // generation confirmed.
        self.dns.publish(&self.config);
        let succeeded = match config.clone() {
            NetworkConfig::Unknown => true,
            NetworkConfig::NoCluster => self.clear().await,
            NetworkConfig::Member(member) => self.ensure(member, avoided_paths, scope).await,
        };
        if config.member().is_none() {
            self.maintain_forwarding().await;
        }
        self.reconciled_tx.send_replace(config);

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
        if self.is_clear {
            return true;
        }

        lock(&self.resets).planner = ResetPlanner::default();

        // Open sockets would keep the namespaces alive.
        self.dns.close();
        lock(&self.watch).close();
        let monitor = Arc::clone(&self.monitor);
        self.blocking(move |_| lock(&monitor).stop()).await;

        let cleared = self.blocking(Dataplane::clear).await;
        self.is_clear = cleared.is_ok();
        let errors = cleared.err().unwrap_or_default();
        self.publish(NetworkStatus { errors, is_clear: self.is_clear, ..NetworkStatus::default() });
        self.is_clear
    }

    /// Forwarding stays on after a leave, so the host still needs its drop repaired after a flush
    /// of the firewall.
    async fn maintain_forwarding(&mut self) {
        let watch = Arc::clone(&self.watch);
        let maintain = move |dataplane: &mut Dataplane| {
            let report = dataplane.maintain_forwarding()?;
            if let Err(error) = lock(&watch).set_networks(std::iter::empty()) {
                tracing::debug!(error = %chain(&error), "could not watch for external changes");
            }
            Some(report)
        };
        let Some(report) = self.blocking(maintain).await else { return };

        self.has_repaired = !report.repairs.is_empty();
        self.count_repairs(&report);
        for problem in &report.warnings {
            tracing::warn!(problem, "the host may route for its neighbours");
        }
    }

    async fn ensure(
        &mut self,
        member: MemberConfig,
        avoided: AvoidedPaths,
        scope: PassScope,
    ) -> bool {
        self.is_clear = false;
        self.status.send_modify(|status| status.is_clear = false);

        let generation = member.generation;
        let target = (member.node, member.view.clone());
        let dns = Arc::clone(&self.dns);
        let tunnel = self.tunnel.clone();
        let watch = Arc::clone(&self.watch);
        let monitor = Arc::clone(&self.monitor);
        let resets = Arc::clone(&self.resets);
        let once_local = self.once_local_tx.borrow().clone();
        let replaced = self.replaced_addresses_tx.borrow().clone();
        let path_mtu = *self.path_mtu_tx.borrow();

        let result = self.blocking(move |dataplane| {
            // Listen first: after an agent restart the networks already exist, and their tasks are
            // waiting for DNS.
            for problem in dns.listen(&member.view) {
                tracing::debug!(problem, "cannot serve DNS yet");
            }

            let plan = plan_pass(&member, &tunnel, &once_local, &replaced, path_mtu, &avoided);
            let result = plan.map(|plan| {
                let input = PassInput { plan, scope, member: &member, avoided: &avoided };
                apply_plan(dataplane, input, &dns, &mut lock(&monitor), &mut lock(&resets))
            });

            let networks: Vec<_> = member.view.tables.keys().map(ToString::to_string).collect();
            let watched = networks.iter().map(String::as_str).chain([false, true].map(transit_id));
            if let Err(error) = lock(&watch).set_networks(watched) {
                tracing::debug!(error = %chain(&error), "could not watch for external changes");
            }
            result
        });
        let result = result.await;

        let mut status = self.status.borrow().clone();
        let succeeded = match result {
            Ok(PassOutcome { plan, report, taken_ports }) => {
                self.resets_due_at = lock(&self.resets).planner.next_due();
                self.has_repaired = !report.repairs.is_empty();
                for repair in &report.repairs {
                    tracing::warn!(repair, "repaired an external change");
                }

                let succeeded = report.errors.is_empty();
                status.generation = generation;
                status.tunnel_error = report.tunnel_error.or_else(|| plan.key_error.clone());
                status.refused = refused(&plan, status.tunnel_error.as_ref());
                status.present = plan.desired.networks.keys().cloned().collect();
                status.errors = report.errors;
                status.taken_ports = taken_ports;
                status.warnings = plan
                    .refused
                    .values()
                    .chain(&plan.key_error)
                    .chain(&plan.unreachable_warning)
                    .cloned()
                    .chain(report.warnings)
                    .collect();

                status.repaired += u64::try_from(report.repairs.len()).unwrap_or(u64::MAX);
                status.purged += u64::try_from(report.purged).unwrap_or(u64::MAX);
                self.plan = Some(plan);
                succeeded
            }
            // A node that was never in the data path has no networks, so it cannot misdirect
            // traffic.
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

        // After an error a task may still receive connections. Without a confirmation the managers
        // wait the full drain timeout.
        self.applied_view = succeeded.then_some(target);
        status.port_handovers = match &self.applied_view {
            Some((_, view)) if self.plan.is_some() => port_handovers(view),
            _ => BTreeMap::new(),
        };
        if succeeded {
            self.applied_generation.send_replace(generation);
        }

        self.publish(status);
        succeeded
    }

    /// Publishes the status and logs each new problem once.
    fn publish(&self, status: NetworkStatus) {
        let known = self.status.borrow().clone();
        for problem in status.problems() {
            let is_known = known.problems().any(|known| known == problem);
            if !is_known {
                tracing::warn!(problem, "could not fully configure the cluster networks");
            }
        }

        self.status.send_replace(status);
    }

    async fn serve(&mut self, request: Request) {
        match request {
            Request::CreateLink(spec, reply) => drop(reply.send(self.create_link(spec).await)),
            Request::Compare(network, reply) => drop(reply.send(self.compare(network).await)),
            Request::RemoveLink(network, address, reply) => {
                self.links.retain(|link| (link.network, link.address) != (network, address));
                let removed = self
                    .blocking(move |dataplane| dataplane.remove_link(&network.to_string(), address))
                    .await;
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
        self.links.retain(|link| (link.network, link.address) != (spec.network, spec.address));

        let is_planned = |plan: &Option<Plan>| {
            plan.as_ref().is_some_and(|plan| plan.desired.networks.contains_key(&id))
        };
        let has_namespace = self.blocking({
            let id = id.clone();
            move |dataplane| dataplane.namespace(&id).is_ok()
        });
        // After a reboot the network does not exist yet.
        if !has_namespace.await || !is_planned(&self.plan) {
            self.full_pass().await;
        }

        // The task could reach no other node. Fail it, so that it is scheduled elsewhere.
        if let Some(reason) = self.status.borrow().refused.get(&id) {
            return Err(reason.clone());
        }
        let Some(network) = self.plan.as_ref().and_then(|plan| plan.desired.networks.get(&id))
        else {
            let errors = self.status.borrow().problems().cloned().collect::<Vec<_>>().join("; ");
            let reason = format!("this node does not have network {id} {errors}");
            return Err(reason.trim_end().to_owned());
        };

        let routes = container_routes(network, spec.address, spec.ipv6)
            .map_err(|address| format!("address {address} is outside network {id}"))?;
        let mtu = network.mtu;
        let addresses = routes.addresses(spec.address, spec.ipv6);
        let (internal, ingress) = self.network_flags(spec.network);

        let endpoint = spec.endpoint.clone();
        let mac = spec.mac;
        let created = self
            .blocking(move |dataplane| {
                dataplane.create_link(&id, addresses, &endpoint, Some(mac), mtu)
            })
            .await;
        self.after_own_change();

        let link = created.map_err(|error| chain(&error))?;
        self.links.push(spec);
        Ok(ContainerLink { name: link, routes, internal, ingress })
    }

    /// Returns `(internal, ingress)`.
    fn network_flags(&self, network: NetworkId) -> (bool, bool) {
        let config = self.config.borrow();
        let table = config.member().and_then(|member| member.view.tables.get(&network));
        table.map_or((false, false), |table| (table.network.internal, table.network.ingress))
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Dataplane) -> T + Send + 'static,
    ) -> T {
        let dataplane = Arc::clone(&self.dataplane);
        swarm_host::blocking::run_blocking(move || work(&mut lock(&dataplane))).await
    }
}

/// Ignores poisoning: the next pass compares with the kernel, so the state after a panic is still
/// usable.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Compares by pointer, because the unchanged parts of a view keep their allocation.
fn is_same(a: &NetworkView, b: &NetworkView) -> bool {
    let tables = |view: &NetworkView| view.tables.values().map(Arc::as_ptr).collect::<Vec<_>>();
    tables(a) == tables(b)
        && Arc::ptr_eq(&a.nodes, &b.nodes)
        && a.data_path_port == b.data_path_port
        && a.hosts.is_empty() == b.hosts.is_empty()
        && a.proxy.tasks.ptr_eq(&b.proxy.tasks)
}

#[derive(Debug, Clone)]
pub(super) struct TunnelSettings {
    pub(super) key: KeyFile,
    pub(super) port: u16,
}

impl TunnelSettings {
    fn load(&self) -> Result<LocalTunnel, String> {
        let cannot = |reason: String| format!("encrypted networks are unavailable: {reason}");
        let key = self.key.load().map_err(|error| cannot(error.to_string()))?;
        let key = key.ok_or_else(|| cannot("this node has no key yet".into()))?;
        Ok(LocalTunnel { key, port: self.port })
    }
}

/// Returns the networks that the plan refused, plus the encrypted ones if there is no tunnel.
fn refused(plan: &Plan, tunnel_error: Option<&String>) -> BTreeMap<String, String> {
    let mut refused = plan.refused.clone();
    if let Some(reason) = tunnel_error {
        let encrypted = plan.desired.networks.iter().filter(|(_, network)| network.encrypted);
        refused.extend(encrypted.map(|(id, _)| (id.clone(), reason.clone())));
    }
    refused
}

struct PassInput<'a> {
    plan: Plan,
    scope: PassScope,
    member: &'a MemberConfig,
    avoided: &'a AvoidedPaths,
}

struct PassOutcome {
    plan: Plan,
    report: Report,
    taken_ports: Vec<TakenPort>,
}

#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error("could not read the kernel state")]
    Kernel(#[from] swarm_dataplane::Error),
}

fn plan_pass(
    member: &MemberConfig,
    tunnel: &TunnelSettings,
    once_local: &BTreeSet<IpAddr>,
    replaced: &BTreeSet<IpAddr>,
    path_mtu: Option<u16>,
    avoided: &AvoidedPaths,
) -> Result<Plan, PassError> {
    let (_, address) = data_path_identity(member.node, &member.view)?;
    let underlay = observe_underlay(address, &member.view, once_local)?
        .unwrap_or(Underlay { address, mtu: MTU_DEFAULT });
    let tunnel = if needs_tunnel(&member.view) { tunnel.load() } else { Err(String::new()) };

    let mut plan = plan(member.node, &member.view, underlay, path_mtu, tunnel)?;
    plan.desired.avoid(avoided);

    // This host may be a copy. A handshake with the original's key would draw its traffic here.
    if replaced.contains(&address)
        && let Some(tunnel) = &mut plan.desired.tunnel
    {
        tunnel.peers.clear();
    }
    Ok(plan)
}

fn apply_plan(
    dataplane: &mut Dataplane,
    PassInput { plan, scope, member, avoided }: PassInput<'_>,
    dns: &DnsService,
    monitor: &mut PeerMonitor,
    Resets { planner, resetter }: &mut Resets,
) -> PassOutcome {
    let mut targets = probe_targets(&member.view);
    let resets = planner.plan(member.node, &member.view, &targets, avoided, Instant::now());
    for (path, target) in &mut targets {
        target.is_watched = resets.watched.contains(&path.node);
    }

    let mut reset_report = Report::default();
    if let Some(applied) = dataplane.applied() {
        resetter.reset(applied, &resets.departed, &mut reset_report);
    }

    let mut report = match scope {
        PassScope::Incremental => dataplane.update(&plan.desired),
        PassScope::Full(links) => {
            let mut report = dataplane.ensure(&plan.desired);
            restore_links(dataplane, &plan.desired, member, &links, &mut report);
            report
        }
    };

    report.warnings.extend(dns.listen(&member.view));
    if let Err(error) = monitor.set_targets(&plan.desired, targets) {
        report.warnings.push(chain(&error));
    }

    resetter.reset(&plan.desired, &resets.lost, &mut reset_report);
    resetter.verify(&plan.desired, &resets.doubtful, &mut reset_report);
    if !reset_report.warnings.is_empty() {
        planner.record_failure();
    }
    if !report.errors.is_empty() {
        planner.record_failed_pass();
    }

    report.warnings.extend(reset_report.warnings);
    PassOutcome { plan, report, taken_ports: dataplane.taken_ports() }
}

#[cfg(test)]
mod tests;
