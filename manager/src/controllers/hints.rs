//! Sends the leader's address to nodes that may know no current manager, as [`ManagerHint`]
//! datagrams.
//!
//! An agent learns the managers' addresses through its session. That fails after a restore on
//! another host, and when the only manager moves. So the leader sends hints to all nodes that
//! existed when it began to lead or moved, and afterwards to the nodes that are not ready.

use super::driver::{Controller, LeaderTerm, PassResult};
use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    sync::Arc,
    time::Duration,
};
use swarm_protocol::{CLUSTER_PORT, ManagerAddresses, ManagerHint};
use swarm_state::{Event, Node};
use swarm_types::{NodeId, NodeState};
use tokio::sync::watch;

/// These rounds cover the time after a restore in which a node without a session still counts as
/// ready.
const ROUNDS_TO_ALL_NODES: u64 = 200;
/// Most nodes receive one of these first hints. Later hints are sparser.
const ROUNDS_WITHOUT_PAUSE: u64 = 5;
const ROUNDS_PER_REMINDER: u64 = 5;

#[derive(Clone)]
pub struct HintSender {
    pub addresses_rx: watch::Receiver<ManagerAddresses>,
    /// Returns the epoch in this manager's certificate.
    pub certified_epoch: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Sends this manager's address to a node. The simulation has no UDP.
    pub send: fn(&Node, &str) -> io::Result<()>,
}

impl HintSender {
    pub(crate) fn over_udp(
        addresses_rx: watch::Receiver<ManagerAddresses>,
        identity: Arc<swarm_pki::LiveIdentity>,
    ) -> Self {
        Self {
            addresses_rx,
            certified_epoch: Arc::new(move || identity.current().identity().epoch()),
            send: send_hint,
        }
    }
}

pub(super) struct Hints {
    sender: HintSender,
    addr: String,
    round: u64,
    initial_nodes: BTreeSet<NodeId>,
}

impl Hints {
    pub(super) fn new(sender: HintSender) -> Self {
        Self { sender, addr: String::new(), round: 0, initial_nodes: BTreeSet::new() }
    }
}

impl Controller for Hints {
    const NAME: &str = "manager hints";
    /// The time of one round.
    const PAUSE: Duration = Duration::from_secs(1);

    fn wakes_on(&self, _: &Event) -> bool {
        false
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let Self { sender, addr, round, initial_nodes } = self;
        let state = term.store.state();

        // A new address starts the rounds again.
        if *addr != sender.addresses_rx.borrow().advertise {
            addr.clone_from(&sender.addresses_rx.borrow().advertise);
            *round = 0;
        }

        match *round {
            0 => *initial_nodes = state.nodes().map(|node| node.id()).collect(),
            ROUNDS_TO_ALL_NODES => initial_nodes.clear(),
            _ => {}
        }
        let is_active_round =
            *round < ROUNDS_WITHOUT_PAUSE || round.is_multiple_of(ROUNDS_PER_REMINDER);
        *round += 1;

        let lacks_session =
            |node: &Node| node.api.status.state != NodeState::Ready || node.epoch_claim.is_some();
        let is_due = |node: &Node| {
            is_active_round && (initial_nodes.contains(&node.id()) || lacks_session(node))
        };

        // A former manager's agent recognizes the new epoch by this manager's certificate, so its
        // hint waits for the renewal.
        let unproved =
            state.cluster().filter(|cluster| cluster.epoch != (sender.certified_epoch)());
        let must_wait = |node: &Node| {
            unproved.is_some_and(|cluster| {
                cluster.former_managers.iter().any(|m| m.node_id == node.id())
            })
        };

        for node in state.nodes().filter(|node| is_due(node) && !must_wait(node)) {
            if let Err(error) = (sender.send)(node, addr) {
                tracing::debug!(
                    node = %node.id(),
                    %error,
                    "could not send this manager's address to a node"
                );
            }
            tokio::task::coop::consume_budget().await;
        }

        Ok(Some(Duration::ZERO))
    }
}

/// Uses a new socket for each address. Datagrams to dead hosts wait for ARP, and would fill the
/// buffer of a shared socket.
fn send_hint(node: &Node, addr: &str) -> io::Result<()> {
    let hint = serde_json::to_vec(&ManagerHint { node_id: node.id(), addr: addr.to_owned() })?;

    // The state does not record the port of a worker. It is normally the default, or the same on
    // all nodes.
    let own_port = addr.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
    let ports: BTreeSet<u16> = own_port.into_iter().chain([CLUSTER_PORT]).collect();
    let node_ip = node.api.status.addr.parse::<IpAddr>().ok();
    let ips: BTreeSet<IpAddr> = node_ip.into_iter().chain(node.data_path_addr).collect();

    for ip in ips {
        let any: IpAddr =
            if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        ports.iter().try_for_each(|port| socket.send_to(&hint, (ip, *port)).map(drop))?;
    }

    Ok(())
}
