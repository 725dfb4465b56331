//! Receives [`ManagerHint`] datagrams, through which a node finds a cluster whose managers all have
//! new addresses.
//!
//! A hint reaches the session only if TLS verifies its manager, so a forged hint cannot disturb the
//! session. The known managers must also have failed, so a restored copy of a live cluster cannot
//! take its nodes. [`super::EpochGuard`] protects the hosts of managers.

use super::SessionState;
use crate::identity::manager_requests;
use futures_util::future::join_all;
use std::{io, time::Duration};
use swarm_pki::RootBundle;
use swarm_protocol::ManagerHint;
use swarm_types::{Backoff, NodeId, RemoteManager};
use tokio::{
    net::UdpSocket,
    sync::watch,
    time::{sleep, timeout},
};

/// A node id, the longest host name and a port take 330 bytes. A longer datagram is truncated and
/// then ignored.
const HINT_BYTES_MAX: usize = 1024;
/// Pauses between attempts to bind a port that another program holds.
const BIND_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Managers that respond but accept no session for this long have lost their quorum. An election
/// takes far less.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits the connections that a flood of hints causes.
const HINT_INTERVAL_MIN: Duration = Duration::from_secs(1);

pub(crate) struct HintListener {
    pub(crate) listen_addr: String,
    pub(crate) node_id: NodeId,
    pub(crate) roots: watch::Receiver<RootBundle>,
    pub(crate) managers: watch::Receiver<Vec<RemoteManager>>,
    pub(crate) session: watch::Receiver<SessionState>,
    pub(crate) hint_tx: watch::Sender<String>,
}

impl HintListener {
    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        let mut backoff = BIND_BACKOFF;

        loop {
            match self.receive().await {
                Ok(addr) => {
                    if self.should_follow(&addr).await {
                        tracing::info!(
                            addr,
                            "the known managers failed, and a manager of this swarm announces a \
                             new address"
                        );
                        self.hint_tx.send_replace(addr);
                    }

                    sleep(HINT_INTERVAL_MIN).await;
                }
                Err(error) => {
                    tracing::info!(
                        self.listen_addr,
                        %error,
                        "could not listen on UDP; if all managers move, run `swarm reconnect` here"
                    );
                    sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    /// Returns the next unknown address. Closing the socket afterwards keeps stale hints from
    /// queueing up.
    async fn receive(&self) -> io::Result<String> {
        let socket = UdpSocket::bind(&self.listen_addr).await?;
        let mut datagram = [0; HINT_BYTES_MAX];

        loop {
            let length = socket.recv(&mut datagram).await?;
            if let Ok(hint) = serde_json::from_slice::<ManagerHint>(&datagram[..length])
                && hint.node_id == self.node_id
                && self.managers.borrow().iter().all(|manager| manager.addr != hint.addr)
            {
                return Ok(hint.addr);
            }
        }
    }

    async fn should_follow(&mut self, addr: &str) -> bool {
        if !self.responds(addr).await {
            return false;
        }

        let known = self.managers.borrow().clone();
        let responses = join_all(known.iter().map(|manager| self.responds(&manager.addr))).await;
        if responses.contains(&true) {
            // A known manager runs. It has failed only if it accepts no session.
            let session_opens = self.session.wait_for(|state| state.manager.is_some());
            return timeout(SESSION_TIMEOUT, session_opens).await.is_err();
        }

        // A new list shows that the session works.
        *self.managers.borrow() == known
    }

    async fn responds(&self, addr: &str) -> bool {
        let roots = self.roots.borrow().clone();
        matches!(timeout(PROBE_TIMEOUT, manager_requests::probe(addr, &roots)).await, Ok(Ok(())))
    }
}
