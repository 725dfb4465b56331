//! The loop that owns the kernel side of this host's networks.
//!
//! It makes the kernel what the managers said last: when they say something else, when others change what is there, at every look,
//! and before a container is linked. One thing is done at a time, on a thread where it may block.

use super::{
    config::{Member, Told},
    dns::Names,
    plan::{OwnEnd, Plan, PlanError, needs_tunnel, place, plan},
    routes::{Ways, ways},
    tunnel_key::KeyFile,
};
use crate::error_chain::chain;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, Ipv6Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use swarm_dataplane::{Comparison, Dataplane, Desired, Report, Watch};
use swarm_protocol::{Generation, NetworkView};
use swarm_types::{Backoff, NetworkId, NodeId};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};

/// How often the kernel is compared with what it should hold, when nothing changes.
const LOOK_EVERY: Duration = Duration::from_secs(15);
/// How soon it is compared when others changed something: what belongs together comes within this time.
const SETTLE: Duration = Duration::from_millis(50);
/// Between two comparisons for that reason, at least: who keeps changing it does not keep this host busy.
const HURRY_EVERY: Duration = Duration::from_millis(500);
/// How soon it is compared after this agent changed something: what others did meanwhile was not told apart from that.
const LOOK_AFTER_OWN: Duration = Duration::from_secs(5);
/// How soon a pass with faults is tried again, and at first one that met what somebody else has.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How seldom it becomes when somebody else keeps it.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// Bytes of the largest packet towards other nodes, where no device has this node's address.
const MTU_DEFAULT: u32 = 1500;

/// What was done last.
#[derive(Debug, Clone, Default)]
pub struct Applied {
    /// The state that the kernel is made after.
    pub generation: Generation,
    /// Ids of the networks that there are on this node; of these, those refused reach no other node.
    pub carried: BTreeSet<String>,
    /// Networks that this node does not carry, by id, and why.
    pub refused: BTreeMap<String, String>,
    /// What could not be done in the last pass, for operators.
    pub faults: Vec<String>,
    /// What this host cannot have, which sends no traffic to a task that is leaving.
    pub limits: Vec<String>,
    /// Entries that others had changed and that were put right, since the agent started.
    pub repaired: u64,
    /// Tracked connections that were forgotten since the agent started.
    pub purged: u64,
    /// The host is in no cluster, and nothing of this agent is left in the kernel.
    pub is_clear: bool,
}

impl Applied {
    /// Everything that is not as it should be.
    pub(super) fn complaints(&self) -> impl Iterator<Item = &String> {
        self.faults.iter().chain(&self.limits)
    }
}

/// A container's link, made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plugged {
    /// Name of the container's end, in the host's namespace.
    pub(super) link: String,
    /// Who routes for it, and what is behind him.
    pub(super) ways: Ways,
    /// The network has no way out of the cluster.
    pub(super) internal: bool,
    /// The network carries the routing mesh.
    pub(super) ingress: bool,
}

/// A container's place on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Place {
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
    Plug(Place, oneshot::Sender<Result<Plugged, String>>),
    /// Take the link of this address away.
    Unplug(NetworkId, Ipv4Addr, oneshot::Sender<Result<(), String>>),
    /// Compare the kernel with what it should hold, of this network or of all, and leave it as it is.
    Compare(Option<NetworkId>, oneshot::Sender<BTreeMap<String, Comparison>>),
}

/// How a pass makes the kernel what is desired.
type Means = fn(&mut Dataplane, &Desired) -> Report;

/// Owns the kernel side.
pub(super) struct PlaneLoop {
    dataplane: Arc<Mutex<Dataplane>>,
    watch: Arc<Mutex<Watch>>,
    looked_at: Instant,
    /// When everything is looked at next, at the latest.
    look_at: Instant,
    /// The last look put right what others had changed: they may have gone on meanwhile, unheard.
    was_disturbed: bool,
    told: watch::Receiver<Told>,
    requests: mpsc::Receiver<Request>,
    applied: watch::Sender<Applied>,
    /// Up to which generation everything is in place.
    in_place: watch::Sender<Generation>,
    names: Arc<Names>,
    tunnel: TunnelEnds,
    plan: Option<Plan>,
    /// What is in place.
    done: Option<(NodeId, NetworkView)>,
    is_clear: bool,
    /// How long the last pass that met limits waits for the next.
    backoff: Backoff,
}

impl PlaneLoop {
    /// For this host's networks, which nobody else changes.
    pub(super) fn new(
        dataplane: Dataplane,
        told: watch::Receiver<Told>,
        requests: mpsc::Receiver<Request>,
        applied: watch::Sender<Applied>,
        in_place: watch::Sender<Generation>,
        names: Arc<Names>,
        tunnel: TunnelEnds,
    ) -> Self {
        Self {
            watch: Arc::new(Mutex::new(dataplane.watch())),
            dataplane: Arc::new(Mutex::new(dataplane)),
            looked_at: Instant::now(),
            look_at: Instant::now(),
            was_disturbed: false,
            told,
            requests,
            applied,
            in_place,
            names,
            tunnel,
            plan: None,
            done: None,
            is_clear: false,
            backoff: Backoff::new(RETRY_AFTER, RETRY_AFTER_MAX),
        }
    }

    /// Runs until nobody can ask or tell any more. Everything in the kernel stays: containers go on.
    pub(super) async fn run(mut self) {
        loop {
            let changed_by_others = lock(&self.watch).changed();
            tokio::select! {
                // In no order: news that keep coming do not keep containers waiting, and a link asks for news itself.
                changed = self.told.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    if !self.skip() {
                        // To change the kernel drowns what others did to it before.
                        let is_disturbed = lock(&self.watch).heard();
                        if is_disturbed { self.look_at_everything().await } else { self.look_at_news().await }
                    }
                }
                request = self.requests.recv() => match request {
                    Some(request) => self.serve(request).await,
                    None => return,
                },
                () = changed_by_others => self.look_by((Instant::now() + SETTLE).max(self.looked_at + HURRY_EVERY)),
                () = sleep_until(self.look_at) => self.look_at_everything().await,
            }
        }
    }

    /// Whether what was told last says nothing new of networks, and everything is in place.
    fn skip(&mut self) -> bool {
        let told = self.told.borrow_and_update().clone();
        let (Told::Member(member), Some((node, view))) = (told, &self.done) else { return false };
        if *node != member.node || !is_same(view, &member.view) {
            return false;
        }
        self.names.publish(&self.told);
        self.in_place.send_replace(member.generation);
        self.applied.send_modify(|applied| applied.generation = member.generation);
        true
    }

    async fn look_at_everything(&mut self) {
        self.look_at = self.look(Dataplane::ensure).await;
    }

    async fn look_at_news(&mut self) {
        let next = self.look(Dataplane::update).await;
        self.look_by(next.min(self.looked_at + LOOK_AFTER_OWN));
    }

    /// Looks at everything at this time at the latest: whatever comes does not put that off.
    fn look_by(&mut self, at: Instant) {
        self.look_at = self.look_at.min(at);
    }

    /// To be called when this agent has changed something outside of a look.
    fn forget(&mut self) {
        lock(&self.watch).forget();
        self.look_by(Instant::now() + LOOK_AFTER_OWN);
    }

    /// Makes the kernel what was told last, by looking at everything or at the news. When to look again.
    async fn look(&mut self, by: Means) -> Instant {
        let told = self.told.borrow_and_update().clone();
        self.was_disturbed = false;
        // Who is no longer in service loses its names before its place in the kernel, and before anybody hears that it lost both.
        self.names.publish(&self.told);
        let is_well = match told {
            Told::Unknown => true,
            Told::Outside => self.clear().await,
            Told::Member(member) => self.ensure(member, by).await,
        };
        self.looked_at = Instant::now();
        let pause = self.pause_after(is_well);
        self.looked_at + if self.was_disturbed { HURRY_EVERY } else { pause }
    }

    fn pause_after(&mut self, is_well: bool) -> Duration {
        let is_limited = !self.applied.borrow().limits.is_empty();
        if is_well && is_limited {
            return self.backoff.next_delay();
        }
        self.backoff.reset();
        if is_well { LOOK_EVERY } else { RETRY_AFTER }
    }

    async fn clear(&mut self) -> bool {
        self.plan = None;
        self.done = None;
        if !self.is_clear {
            // Its sockets would keep the namespaces.
            self.names.close();
            lock(&self.watch).close();
            let cleared = self.blocking(Dataplane::clear).await;
            self.is_clear = cleared.is_ok();
            let faults = cleared.err().unwrap_or_default();
            self.publish(Applied { faults, is_clear: self.is_clear, ..Applied::default() });
        }
        self.is_clear
    }

    async fn ensure(&mut self, member: Member, by: Means) -> bool {
        self.is_clear = false;
        self.applied.send_modify(|applied| applied.is_clear = false);
        let generation = member.generation;
        let wanted = (member.node, member.view.clone());
        let (names, tunnel, watch) = (Arc::clone(&self.names), self.tunnel.clone(), Arc::clone(&self.watch));
        let done = self.blocking(move |dataplane| {
            let done = pass(dataplane, by, &names, &tunnel, &member);
            let networks: Vec<_> = member.view.tables.keys().map(ToString::to_string).collect();
            if let Err(error) = lock(&watch).follow(networks.iter().map(String::as_str)) {
                tracing::debug!(error = %chain(&error), "changes by others are noticed later");
            }
            done
        });
        let done = done.await;
        let mut applied = self.applied.borrow().clone();
        let is_well = match done {
            Ok(Pass { plan, report }) => {
                self.was_disturbed = report.repaired > 0;
                if self.was_disturbed {
                    tracing::warn!(entries = report.repaired, "entries of cluster networks had been changed by others and were put right");
                }
                let is_well = report.faults.is_empty();
                applied.generation = generation;
                applied.refused = refused(&plan, &report);
                applied.carried = plan.desired.networks.keys().cloned().collect();
                applied.faults = report.faults;
                applied.limits = plan.refused.values().chain(&plan.no_key).chain(&plan.apart).cloned().chain(report.limits).collect();
                applied.repaired += u64::try_from(report.repaired).unwrap_or(u64::MAX);
                applied.purged += u64::try_from(report.purged).unwrap_or(u64::MAX);
                self.plan = Some(plan);
                is_well
            }
            // A node without a place in the data path carries nothing, unless it had one before.
            Err(Unplanned::NoPlace(error)) if self.plan.is_none() => {
                applied.faults.clear();
                applied.limits = vec![error.to_string()];
                true
            }
            Err(unplanned) => {
                applied.faults = vec![chain(&unplanned)];
                false
            }
        };
        // With faults a task may still get new connections: managers then wait their longest before they stop one.
        self.done = is_well.then_some(wanted);
        if is_well {
            self.in_place.send_replace(generation);
        }
        self.publish(applied);
        is_well
    }

    /// Tells what was done; faults go to the log once.
    fn publish(&self, applied: Applied) {
        let known = self.applied.borrow().clone();
        for fault in applied.complaints().filter(|fault| !known.complaints().any(|known| known == *fault)) {
            tracing::warn!(fault, "cluster networks are not as they should be");
        }
        self.applied.send_replace(applied);
    }

    async fn serve(&mut self, request: Request) {
        match request {
            Request::Plug(place, reply) => drop(reply.send(self.plug(place).await)),
            Request::Compare(network, reply) => drop(reply.send(self.compare(network).await)),
            Request::Unplug(network, address, reply) => {
                let unplugged = self.blocking(move |dataplane| dataplane.unplug(&network.to_string(), address)).await;
                self.forget();
                drop(reply.send(unplugged.map_err(|error| chain(&error))));
            }
        }
    }

    async fn compare(&self, network: Option<NetworkId>) -> BTreeMap<String, Comparison> {
        let Some(plan) = &self.plan else { return BTreeMap::new() };
        let mut desired = plan.desired.clone();
        desired.networks.retain(|id, _| network.is_none_or(|network| network.as_str() == id));
        self.blocking(move |dataplane| dataplane.compare(&desired)).await
    }

    async fn plug(&mut self, place: Place) -> Result<Plugged, String> {
        let id = place.network.to_string();
        let is_carried = |plan: &Option<Plan>| plan.as_ref().is_some_and(|plan| plan.desired.networks.contains_key(&id));
        let is_there = self.blocking({
            let id = id.clone();
            move |dataplane| dataplane.namespace(&id).is_ok()
        });
        // After a boot nothing is there yet.
        if !is_there.await || !is_carried(&self.plan) {
            self.look_at_everything().await;
        }
        // Its tasks would reach nobody, and a task that cannot do its work is to run somewhere else.
        if let Some(why) = self.applied.borrow().refused.get(&id) {
            return Err(why.clone());
        }
        let Some(network) = self.plan.as_ref().and_then(|plan| plan.desired.networks.get(&id)) else {
            let faults = self.applied.borrow().complaints().cloned().collect::<Vec<_>>().join("; ");
            return Err(format!("this node does not carry network {id} {faults}").trim_end().to_owned());
        };
        let ways = ways(network, place.address, place.ipv6).map_err(|address| format!("address {address} is not one of network {id}"))?;
        let (mtu, addresses) = (network.mtu, ways.addresses(place.address, place.ipv6));
        let (internal, ingress) = self.traits_of(place.network);
        let plugged = self.blocking(move |dataplane| {
            let Place { network, mac, endpoint, .. } = place;
            dataplane.plug(&network.to_string(), addresses, &endpoint, Some(mac), mtu)
        });
        let plugged = plugged.await;
        self.forget();
        let link = plugged.map_err(|error| chain(&error))?;
        Ok(Plugged { link, ways, internal, ingress })
    }

    /// Whether a network is internal, and whether it carries the mesh.
    fn traits_of(&self, network: NetworkId) -> (bool, bool) {
        let told = self.told.borrow();
        let table = told.member().and_then(|member| member.view.tables.get(&network));
        table.map_or((false, false), |table| (table.network.internal, table.network.ingress))
    }

    /// Runs what blocks on a thread for it.
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce(&mut Dataplane) -> T + Send + 'static) -> T {
        let dataplane = Arc::clone(&self.dataplane);
        let done = tokio::task::spawn_blocking(move || {
            // A pass that panicked has not spoilt what the next one starts from: it compares with the kernel.
            work(&mut lock(&dataplane))
        });
        match done.await {
            Ok(done) => done,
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
pub(super) struct TunnelEnds {
    pub(super) key: KeyFile,
    pub(super) port: u16,
}

impl TunnelEnds {
    fn own(&self) -> Result<OwnEnd, String> {
        let cannot = |why: String| format!("encrypted networks cannot be carried: {why}");
        let key = self.key.load().map_err(|error| cannot(error.to_string()))?;
        let key = key.ok_or_else(|| cannot("this node has no key yet".into()))?;
        Ok(OwnEnd { key, port: self.port })
    }
}

/// Networks that this node does not carry, and why: those that cannot be planned, and encrypted ones without a sealed way.
fn refused(plan: &Plan, report: &Report) -> BTreeMap<String, String> {
    let mut refused = plan.refused.clone();
    if let Some(why) = report.no_tunnel.as_ref().or(plan.no_key.as_ref()) {
        let sealed = plan.desired.networks.iter().filter(|(_, network)| network.encrypted);
        refused.extend(sealed.map(|(id, _)| (id.clone(), why.clone())));
    }
    refused
}

struct Pass {
    plan: Plan,
    report: Report,
}

/// Why there was no pass.
#[derive(Debug, thiserror::Error)]
enum Unplanned {
    #[error(transparent)]
    NoPlace(#[from] PlanError),
    #[error("the kernel cannot be looked at")]
    Kernel(#[from] swarm_dataplane::Error),
}

fn pass(dataplane: &mut Dataplane, by: Means, names: &Names, tunnel: &TunnelEnds, member: &Member) -> Result<Pass, Unplanned> {
    // Where the network is there already, as after the agent's start, its tasks wait for answers.
    for fault in names.listen(&member.view) {
        tracing::debug!(fault, "names cannot be answered yet");
    }
    let (_, vtep) = place(member.node, &member.view)?;
    let underlay = dataplane.underlay_mtu(vtep)?;
    let tunnel = if needs_tunnel(&member.view) { tunnel.own() } else { Err(String::new()) };
    let plan = plan(member.node, &member.view, underlay.unwrap_or(MTU_DEFAULT), tunnel)?;
    let mut report = by(dataplane, &plan.desired);
    report.limits.extend(names.listen(&member.view));
    Ok(Pass { plan, report })
}

#[cfg(test)]
mod tests;
