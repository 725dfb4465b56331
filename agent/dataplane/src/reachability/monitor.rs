//! Runs the failure detectors on a thread of their own, so that neither a pass nor a busy runtime
//! delays the probes.

use std::collections::{BTreeMap, BTreeSet, HashMap, btree_map::Entry};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::thread;

use tokio::sync::watch;

use super::arp::ArpSocket;
use super::avoidance::{AvoidedPaths, DataPath, Reachability};
use super::detector::{FailureDetector, Observation, ProbeKind, TICK};
use crate::desired::{DesiredState, Family, TransitRole};
use crate::devices::netns::Netns;
use crate::error::{Error, chain};
use crate::names::{Prefix, transit_address, tunnel_address};
use crate::netfilter::peer_usage::UsageReader;

/// A repeated probe uses up to this many networks, because the other node may have left one.
const NETWORKS_MAX: usize = 3;

/// A node with tasks that this node may send traffic to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProbeTarget {
    /// The ids of the networks that both nodes have, the most certain first.
    pub networks: Vec<String>,
    /// Whether a task of the node is in service. Only then is an avoided node probed without
    /// traffic.
    pub has_backends: bool,
    /// Probes the node even without traffic, because idle connections may depend on it.
    pub is_watched: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerStatus {
    pub avoided: AvoidedPaths,
    /// How often a path has begun to be avoided.
    pub avoidances: u64,
    /// Why some nodes cannot be probed. They are not avoided.
    pub error: Option<String>,
}

/// Probes the nodes that this node sends traffic to. Its thread runs only while there are targets,
/// and ends after a drop.
#[derive(Debug)]
pub struct PeerMonitor {
    prefix: Prefix,
    host: Netns,
    status_tx: watch::Sender<PeerStatus>,
    running: Option<(watch::Sender<ProbePlan>, thread::JoinHandle<()>)>,
}

impl PeerMonitor {
    pub(crate) fn new(prefix: Prefix, host: Netns) -> Self {
        Self { prefix, host, status_tx: watch::Sender::default(), running: None }
    }

    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<PeerStatus> {
        self.status_tx.subscribe()
    }

    /// Replaces the targets. Call it after each pass, with the state of that pass. Blocks briefly.
    pub fn set_targets(
        &mut self,
        desired: &DesiredState,
        targets: BTreeMap<DataPath, ProbeTarget>,
    ) -> Result<(), Error> {
        let plan = ProbePlan::new(desired, targets);
        if plan.targets.is_empty() {
            self.stop();
            return Ok(());
        }

        match &self.running {
            Some((plan_tx, thread)) if !thread.is_finished() => drop(plan_tx.send_replace(plan)),
            _ => {
                let (plan_tx, plan_rx) = watch::channel(plan);
                let prober = Prober::new(self.prefix);
                let status_tx = self.status_tx.clone();
                let run = move || prober.run(plan_rx, &status_tx);

                // A thread inherits the namespace of its parent.
                let thread = self.host.enter(|| {
                    thread::Builder::new()
                        .name("peer-monitor".into())
                        .spawn(run)
                        .map_err(Error::Probe)
                })?;
                self.running = Some((plan_tx, thread));
            }
        }
        Ok(())
    }

    /// Closes the sockets, which keep namespaces alive, and avoids no node any more. Blocks
    /// briefly.
    pub fn stop(&mut self) {
        let Some((plan_tx, thread)) = self.running.take() else { return };

        drop(plan_tx);
        thread.thread().unpark();
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));

        publish(&self.status_tx, AvoidedPaths::new(), None);
    }
}

fn publish(status_tx: &watch::Sender<PeerStatus>, avoided: AvoidedPaths, error: Option<String>) {
    status_tx.send_if_modified(|status| {
        let added = avoided.keys().filter(|path| !status.avoided.contains_key(path)).count();
        let new = PeerStatus { avoided, avoidances: status.avoidances + added as u64, error };
        std::mem::replace(status, new) != *status
    });
}

#[derive(Debug, Clone)]
struct ProbePlan {
    node: u16,
    vtep: IpAddr,
    data_port: u16,
    targets: BTreeMap<DataPath, ProbeTarget>,
    /// The indexes of the targets by the destination of their VXLAN packets, for plain and for
    /// encrypted networks.
    nodes_by_vtep: BTreeMap<bool, HashMap<IpAddr, u16>>,
    /// By network id. `None` for a transit network, where each node has its own address.
    gateways: BTreeMap<String, Option<Ipv4Addr>>,
}

impl ProbePlan {
    fn new(desired: &DesiredState, mut targets: BTreeMap<DataPath, ProbeTarget>) -> Self {
        let mut holders = HashMap::<IpAddr, usize>::new();
        for peer in desired.nodes.values() {
            *holders.entry(peer.vtep).or_default() += 1;
        }

        let mut nodes_by_vtep = BTreeMap::<_, HashMap<_, _>>::new();
        targets.retain(|path, target| {
            target.networks.retain(|id| desired.networks.contains_key(id));
            target.networks.truncate(NETWORKS_MAX);
            if target.networks.is_empty() {
                return false;
            }
            let Some(peer) = desired.nodes.get(&path.node) else { return false };

            // A host that joins again is a new node at the same address. Its traffic says nothing
            // about the former node.
            if holders[&peer.vtep] > 1 && !target.has_backends {
                return false;
            }

            let vtep = if path.is_encrypted { tunnel_address(path.node).into() } else { peer.vtep };
            nodes_by_vtep.entry(path.is_encrypted).or_default().insert(vtep, path.node);
            true
        });

        let gateways = desired.networks.iter().map(|(id, network)| {
            if matches!(network.transit, TransitRole::Transit(_)) {
                return (id.clone(), None);
            }

            let gateway = network.subnets.iter().find_map(|subnet| {
                if let IpAddr::V4(gateway) = subnet.gateway { Some(gateway) } else { None }
            });
            (id.clone(), gateway)
        });

        Self {
            node: desired.node,
            vtep: desired.vtep,
            data_port: desired.data_port,
            targets,
            nodes_by_vtep,
            gateways: gateways.collect(),
        }
    }
}

/// Runs in the host namespace.
struct Prober {
    prefix: Prefix,
    detectors: BTreeMap<DataPath, FailureDetector>,
    /// By whether the paths are encrypted.
    readers: BTreeMap<bool, UsageReader>,
    /// By network id, with whether the network is encrypted.
    sockets: BTreeMap<String, (ArpSocket, bool)>,
    /// The paths on which the previous tick could send no probe.
    unprobed: BTreeSet<DataPath>,
    ticks: usize,
    /// The latest error since the previous pass.
    error: Option<String>,
}

impl Prober {
    fn new(prefix: Prefix) -> Self {
        Self {
            prefix,
            detectors: BTreeMap::new(),
            readers: BTreeMap::new(),
            sockets: BTreeMap::new(),
            unprobed: BTreeSet::new(),
            ticks: 0,
            error: None,
        }
    }

    fn run(
        mut self,
        mut plan_rx: watch::Receiver<ProbePlan>,
        status_tx: &watch::Sender<PeerStatus>,
    ) {
        let mut plan = plan_rx.borrow_and_update().clone();
        while let Ok(has_changed) = plan_rx.has_changed() {
            if has_changed {
                plan = plan_rx.borrow_and_update().clone();
                self.detectors.retain(|path, _| plan.targets.contains_key(path));
                self.sockets.retain(|id, _| plan.gateways.contains_key(id));
                // The pass may have replaced the namespace of the tunnel.
                self.readers.clear();
                self.error = None;
            }

            self.tick(&plan);
            let states =
                self.detectors.iter().map(|(path, detector)| (*path, detector.reachability));
            let avoided = states.filter(|(_, state)| *state != Reachability::Reachable).collect();
            publish(status_tx, avoided, self.error.clone());

            // A late tick is never made up for, so each probe has a whole tick for its reply.
            thread::park_timeout(TICK);
        }
    }

    fn tick(&mut self, plan: &ProbePlan) {
        self.ticks = self.ticks.wrapping_add(1);
        let mut in_use = self.observe_usage(plan);
        in_use.extend(self.find_unrouted(plan));
        let watched = plan.targets.iter().filter(|(_, target)| target.is_watched);
        in_use.extend(watched.map(|(path, _)| *path));
        for path in &in_use {
            self.detectors.entry(*path).or_default();
        }

        let replied = self.receive_replies();
        let mut due = Vec::new();
        self.detectors.retain(|path, detector| {
            let ProbeTarget { networks, has_backends, .. } = &plan.targets[path];
            let observed = Observation {
                is_in_use: in_use.contains(path),
                has_replied: replied.contains(path),
                has_backends: *has_backends,
            };
            match detector.tick(observed) {
                Some(ProbeKind::Regular) => due.push((*path, &networks[..1])),
                // The other node may have left the first network.
                Some(ProbeKind::Repeated) => due.push((*path, networks.as_slice())),
                None => {}
            }
            !detector.is_idle()
        });

        for (path, networks) in due {
            for network in networks {
                if let Err(error) = self.send_probe(plan, path, network) {
                    // The next probe opens a new socket, because a pass may have replaced the
                    // device.
                    self.sockets.remove(network);
                    if *network == networks[0] {
                        self.unprobed.insert(path);
                    }
                    self.error = Some(chain(&format!("network {network}"), &error));
                }
            }
        }
    }

    fn observe_usage(&mut self, plan: &ProbePlan) -> BTreeSet<DataPath> {
        let mut in_use = Vec::new();
        for (&is_encrypted, nodes) in &plan.nodes_by_vtep {
            match self.read_vteps(plan, is_encrypted) {
                Ok(vteps) => {
                    in_use.extend(vteps.iter().filter_map(|vtep| {
                        Some(DataPath { node: *nodes.get(vtep)?, is_encrypted })
                    }))
                }
                Err(error) => {
                    self.readers.remove(&is_encrypted);
                    self.error = Some(chain("the list of the nodes in use", &error));
                }
            }
        }
        in_use.into_iter().collect()
    }

    fn read_vteps(&mut self, plan: &ProbePlan, is_encrypted: bool) -> Result<Vec<IpAddr>, Error> {
        let prefix = self.prefix;
        let open = |family| UsageReader::open(prefix, family).map_err(Error::Probe);
        let reader = match self.readers.entry(is_encrypted) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) if is_encrypted => match Netns::find(&prefix.tunnel())? {
                Some(tunnel) => entry.insert(tunnel.enter(|| open(Family::V4))?),
                None => return Ok(Vec::new()),
            },
            Entry::Vacant(entry) => entry.insert(open(Family::of(plan.vtep))?),
        };

        reader.read().map_err(Error::Probe)
    }

    /// Looks up the route to one node per tick, which sends nothing. VXLAN drops a packet without a
    /// route before nftables can record it.
    fn find_unrouted(&self, plan: &ProbePlan) -> Option<DataPath> {
        let nodes = plan.nodes_by_vtep.get(&false)?;
        let (vtep, node) = nodes.iter().nth(self.ticks % nodes.len())?;
        let path = DataPath { node: *node, is_encrypted: false };

        let connect =
            || UdpSocket::bind((plan.vtep, 0))?.connect(SocketAddr::new(*vtep, plan.data_port));
        let is_unrouted = plan.targets[&path].has_backends && connect().is_err();
        is_unrouted.then_some(path)
    }

    /// A probe that could not be sent counts as answered.
    fn receive_replies(&mut self) -> BTreeSet<DataPath> {
        let mut replied = std::mem::take(&mut self.unprobed);
        self.sockets.retain(|_, (socket, is_encrypted)| match socket.receive_replies() {
            Ok(nodes) => {
                for node in nodes {
                    replied.insert(DataPath { node, is_encrypted: *is_encrypted });
                }
                true
            }
            Err(error) => {
                tracing::debug!(%error, "the monitor reopens its socket");
                false
            }
        });
        replied
    }

    fn send_probe(&mut self, plan: &ProbePlan, path: DataPath, network: &str) -> Result<(), Error> {
        let needs_socket = self
            .sockets
            .get(network)
            .is_none_or(|(_, is_encrypted)| *is_encrypted != path.is_encrypted);
        if needs_socket {
            let socket = ArpSocket::on_network(self.prefix, network)?;
            self.sockets.insert(network.to_owned(), (socket, path.is_encrypted));
        }

        let gateway = plan.gateways[network].unwrap_or_else(|| transit_address(path.node));
        self.sockets[network].0.send_request(plan.node, path.node, gateway).map_err(Error::Probe)
    }
}
