//! Receives [`ManagerHint`] datagrams, through which a node finds a cluster whose managers all have new addresses.

use std::{io, time::Duration};
use swarm_protocol::ManagerHint;
use swarm_types::{Backoff, NodeId};
use tokio::{net::UdpSocket, sync::watch, time::sleep};

/// A node id, the longest host name and a port take 330 bytes. A longer datagram is truncated and then ignored.
const HINT_BYTES_MAX: usize = 1024;
/// Pauses between attempts to bind a port that another program holds.
const BIND_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));

/// Publishes each address that arrives for this node on the UDP port of `listen_addr`. Runs until it is dropped.
pub(crate) async fn receive_hints(listen_addr: &str, node_id: NodeId, hint_tx: &watch::Sender<String>) {
    let mut backoff = BIND_BACKOFF;
    loop {
        if let Err(error) = listen(listen_addr, node_id, hint_tx).await {
            tracing::info!(listen_addr, %error, "could not listen on UDP; if all managers move, this node needs `swarm reconnect`");
        }
        sleep(backoff.next_delay()).await;
    }
}

async fn listen(listen_addr: &str, node_id: NodeId, hint_tx: &watch::Sender<String>) -> io::Result<()> {
    let socket = UdpSocket::bind(listen_addr).await?;
    let mut datagram = [0; HINT_BYTES_MAX];
    loop {
        let length = socket.recv(&mut datagram).await?;
        // The address appears in the log, so it must not contain control characters.
        if let Ok(hint) = serde_json::from_slice::<ManagerHint>(&datagram[..length])
            && hint.node_id == node_id
            && hint.addr.bytes().all(|byte| byte.is_ascii_graphic())
        {
            hint_tx.send_replace(hint.addr);
        }
    }
}
