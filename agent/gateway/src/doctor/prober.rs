//! Sends probes, collects their replies, and replies to the probes of other nodes.

use super::paths::{PeerPath, ReplySizes, Transport};
use std::{
    collections::HashMap,
    convert::Infallible,
    hash::{BuildHasher as _, RandomState},
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use swarm_dataplane::{Prefix, Probe, ProbeReceiver, TunnelPinger};
use swarm_network::{NetworkConfig, vxlan_port};
use swarm_protocol::NetworkView;
use swarm_types::{Backoff, NodeId};
use tokio::{
    sync::{broadcast, watch},
    time::{sleep, timeout},
};

/// The size of a probe that tests only whether a port is open.
pub(super) const SMALL_BYTES: u16 = 128;
/// The MTUs of common tunnels and clouds.
const COMMON_MTUS: [u16; 10] = [576, 1000, 1280, 1350, 1400, 1420, 1450, 1460, 1492, 1500];
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// A pause follows this many paths, so that their replies fit into the receive buffer.
const BURST_PATHS: usize = 16;
const BURST_PAUSE: Duration = Duration::from_millis(1);
/// Further replies are lost, and the next attempt repeats their probes.
const REPLIES_QUEUED_MAX: usize = 256;
const OPEN_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));

pub(super) struct Prober {
    prefix: Prefix,
    /// Derives an unpredictable id from a path. The id is constant, so a late reply still counts.
    ids: RandomState,
    replies_tx: broadcast::Sender<Probe>,
}

impl Prober {
    pub(super) fn new(prefix: Prefix) -> Self {
        Self {
            prefix,
            ids: RandomState::new(),
            replies_tx: broadcast::Sender::new(REPLIES_QUEUED_MAX),
        }
    }

    /// Receives the probes of one address family until it is dropped.
    pub(super) async fn serve(&self, is_ipv4: bool, config: &watch::Receiver<NetworkConfig>) {
        let mut backoff = OPEN_BACKOFF;
        loop {
            let Err(error) = self.receive(is_ipv4, config).await;
            if error.raw_os_error() != Some(libc::EAFNOSUPPORT) {
                tracing::warn!(
                    %error,
                    "could not receive probes, so the paths to this node appear closed; the agent \
                     needs CAP_NET_RAW"
                );
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn receive(
        &self,
        is_ipv4: bool,
        config: &watch::Receiver<NetworkConfig>,
    ) -> io::Result<Infallible> {
        let receiver = ProbeReceiver::open(is_ipv4)?;
        loop {
            let (probe, from, port) = receiver.receive().await?;
            if probe.reply_port.is_none() {
                // An error means that no check waits for the reply.
                let _ = self.replies_tx.send(probe);
                continue;
            }

            let route = config
                .borrow()
                .member()
                .and_then(|member| route_reply(member.node, &member.view, &probe, from, port));
            if let Some((local, to)) = route {
                send(Probe { reply_port: None, ..probe }, local, to);
            }
        }
    }

    /// Probes each path until a packet of its size gets a reply, or the attempts are used up. It
    /// counts attempts instead of time, so a pause of this process causes no loss.
    pub(super) async fn probe(&self, paths: &[(PeerPath, u16)], attempts: u32) -> ReplySizes {
        self.exchange(paths, attempts, RETRY_INTERVAL).await
    }

    pub(super) async fn exchange(
        &self,
        paths: &[(PeerPath, u16)],
        attempts: u32,
        interval: Duration,
    ) -> ReplySizes {
        let mut replies_rx = self.replies_tx.subscribe();
        // The order of a hash map differs between nodes, so they do not all probe the same node at
        // once.
        let mut pending: HashMap<_, _> =
            paths.iter().map(|entry| (self.ids.hash_one(entry.0), *entry)).collect();
        let mut sizes = ReplySizes::new();
        let mut pinger = None;

        for attempt in 0..attempts {
            // The tunnel of a new node may start between two attempts.
            if pinger.is_none() && paths.iter().any(|(path, _)| path.tunnel_peer.is_some()) {
                pinger = TunnelPinger::open(self.prefix)
                    .inspect_err(|error| tracing::debug!(%error, "could not probe in the tunnel"))
                    .ok();
            }

            let requests: Vec<_> = pending
                .iter()
                .map(|(id, (path, bytes))| {
                    (*id, *path, probe_sizes(attempt, sizes.get(path).copied(), *bytes))
                })
                .collect();
            let collect = async {
                while !pending.is_empty() {
                    let reply = match &pinger {
                        Some(pinger) => pinger.receive().await.ok(),
                        None => {
                            replies_rx.recv().await.ok().map(|reply| (reply.id, reply.packet_bytes))
                        }
                    };
                    if let Some((id, passed)) = reply
                        && let Some(&(path, bytes)) = pending.get(&id)
                    {
                        let largest = sizes.entry(path).or_default();
                        *largest = passed.max(*largest);
                        if *largest >= bytes {
                            pending.remove(&id);
                        }
                    }
                }
            };

            let ((), collected) =
                tokio::join!(send_requests(&requests, pinger.as_ref()), timeout(interval, collect));
            if collected.is_ok() {
                break;
            }
        }
        sizes
    }
}

/// Smaller probes distinguish a closed port from a low MTU, and then estimate that MTU.
fn probe_sizes(attempt: u32, passed: Option<u16>, full: u16) -> Vec<u16> {
    let smaller: &[u16] = match passed {
        Some(_) => &COMMON_MTUS,
        None if attempt > 0 => &[SMALL_BYTES],
        None => &[],
    };

    smaller
        .iter()
        .copied()
        .filter(|bytes| Some(*bytes) > passed && *bytes < full)
        .chain([full])
        .collect()
}

async fn send_requests(requests: &[(u64, PeerPath, Vec<u16>)], pinger: Option<&TunnelPinger>) {
    for (index, (id, path, sizes)) in requests.iter().enumerate() {
        for &packet_bytes in sizes {
            let Some(peer) = path.tunnel_peer else {
                let reply_port = Some(path.local.port());
                let probe = Probe { node: path.node, id: *id, packet_bytes, reply_port };
                send(probe, path.local.ip(), path.remote);
                continue;
            };
            if let Some(pinger) = pinger
                && let Err(error) = pinger.send(peer, *id, packet_bytes).await
            {
                tracing::debug!(%error, to = %path.remote, "could not send a probe");
            }
        }

        if index % BURST_PATHS == BURST_PATHS - 1 {
            sleep(BURST_PAUSE).await;
        }
    }
}

/// A probe that the local firewall or routing table rejects counts as lost.
fn send(probe: Probe, from: IpAddr, to: SocketAddr) {
    if let Err(error) = probe.send(from, to) {
        tracing::debug!(%error, %to, "could not send a probe");
    }
}

/// Returns the source and the destination of the reply to a request that arrived on `port`.
///
/// The sender may be unknown, because a new node probes before this node has its address. Only the
/// registered WireGuard port of a known node may differ from `port`, so a forged request cannot
/// direct a packet at another service.
fn route_reply(
    node: NodeId,
    view: &NetworkView,
    request: &Probe,
    from: IpAddr,
    port: u16,
) -> Option<(IpAddr, SocketAddr)> {
    if request.node != node {
        return None;
    }

    let own = view.nodes.get(&node)?;
    let to = SocketAddr::new(from, request.reply_port?);

    let is_own_port =
        port == vxlan_port(view) || own.tunnel.is_some_and(|tunnel| tunnel.port == port);
    let is_registered =
        || view.nodes.values().any(|peer| Transport::Wireguard.endpoint(view, peer) == Some(to));
    (is_own_port && (to.port() == port || is_registered())).then_some((own.vtep, to))
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_protocol::DataPathNode;
    use swarm_types::TunnelEndpoint;

    #[test]
    fn replies_go_only_to_the_ports_of_the_data_path() {
        let id = |n: u8| NodeId::from_random([n; 16]);
        let node = |n: u8| {
            let tunnel = Some(TunnelEndpoint { public_key: [n; 32], port: 51_820 + u16::from(n) });
            (
                id(n),
                DataPathNode {
                    tunnel,
                    ..DataPathNode::new(id(n), n.into(), [192, 0, 2, n].into())
                },
            )
        };
        let view = NetworkView {
            nodes: std::sync::Arc::new([node(1), node(2)].into()),
            ..NetworkView::default()
        };
        let replies = |(from, to, port, reply_port): (u8, u8, u16, u16)| {
            let request =
                Probe { node: id(to), id: 0, packet_bytes: 0, reply_port: Some(reply_port) };
            route_reply(id(1), &view, &request, [192, 0, 2, from].into(), port).is_some()
        };
        assert_eq!(
            [(2, 1, 4789, 4789), (9, 1, 4789, 4789), (2, 1, 51_821, 51_822)].map(replies),
            [true; 3]
        );
        assert_eq!(
            [(2, 3, 4789, 4789), (2, 1, 53, 53), (2, 1, 4789, 53), (9, 1, 51_821, 51_822)]
                .map(replies),
            [false; 4]
        );
    }
}
