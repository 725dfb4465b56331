//! Sends the leader's address to nodes that may know no current manager, as [`ManagerHint`] datagrams.
//!
//! An agent learns the managers' addresses through its session. That fails after a restore on another host, and when the only manager moves.
//! So the leader sends hints to all nodes that existed when it started or moved, and afterwards to the nodes that are not ready.

use crate::{epochs, store::Store};
use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    sync::Arc,
    time::Duration,
};
use swarm_pki::LiveIdentity;
use swarm_protocol::{CLUSTER_PORT, ManagerAddresses, ManagerHint};
use swarm_state::Node;
use swarm_types::NodeState;
use tokio::{sync::watch, time::sleep};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// These rounds cover the time after a restore in which a node without a session still counts as ready.
const ROUNDS_TO_ALL_NODES: u64 = 200;
/// Most nodes receive one of these first hints. Later hints are sparser.
const ROUNDS_WITHOUT_PAUSE: u64 = 5;
const ROUNDS_PER_REMINDER: u64 = 5;

pub(crate) async fn run(store: Store, identity: Arc<LiveIdentity>, addresses_rx: watch::Receiver<ManagerAddresses>) {
    let mut addr = String::new();
    let mut round = 0;
    let mut initial_nodes = BTreeSet::new();
    loop {
        if addr != addresses_rx.borrow().advertise {
            (addr, round) = (addresses_rx.borrow().advertise.clone(), 0);
        }
        if store.leadership().borrow().is_own() && epochs::superseded(&store.state()).is_none() {
            match round {
                0 => initial_nodes = store.state().nodes().map(|node| node.id()).collect(),
                ROUNDS_TO_ALL_NODES => initial_nodes.clear(),
                _ => {}
            }
            let is_active_round = round < ROUNDS_WITHOUT_PAUSE || round % ROUNDS_PER_REMINDER == 0;
            let is_due = |node: &Node| is_active_round && (initial_nodes.contains(&node.id()) || node.api.status.state != NodeState::Ready);
            let state = store.state();
            // A former manager's agent recognizes the new epoch by this manager's certificate, so its hint waits for the renewal.
            let unproved = state.cluster().filter(|cluster| cluster.epoch != identity.current().identity().epoch());
            let must_wait = |node: &Node| unproved.is_some_and(|cluster| cluster.former_managers.iter().any(|m| m.node_id == node.id()));
            for node in state.nodes().filter(|node| is_due(node) && !must_wait(node)) {
                if let Err(error) = send_hint(node, &addr) {
                    tracing::debug!(node = %node.id(), %error, "could not send this manager's address to a node");
                }
                tokio::task::coop::consume_budget().await;
            }
            round += 1;
        }
        sleep(ROUND_INTERVAL).await;
    }
}

/// Uses a new socket for each address. Datagrams to dead hosts wait for ARP, and would fill the buffer of a shared socket.
fn send_hint(node: &Node, addr: &str) -> io::Result<()> {
    let hint = serde_json::to_vec(&ManagerHint { node_id: node.id(), addr: addr.to_owned() })?;
    // The state does not record the port of a worker. It is normally the default, or the same on all nodes.
    let ports: BTreeSet<u16> = addr.rsplit(':').next().and_then(|port| port.parse().ok()).into_iter().chain([CLUSTER_PORT]).collect();
    for ip in node.api.status.addr.parse().into_iter().chain(node.data_path_addr).collect::<BTreeSet<IpAddr>>() {
        let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        ports.iter().try_for_each(|port| socket.send_to(&hint, (ip, *port)).map(drop))?;
    }
    Ok(())
}
