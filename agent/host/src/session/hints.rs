//! Receives [`ManagerHint`] datagrams, through which a node finds a cluster whose managers all have
//! new addresses.
//!
//! A hint reaches the session only if TLS verifies its manager, so a forged hint cannot disturb the
//! session. The known managers must also have failed, so a restored copy of a live cluster cannot
//! take its nodes. [`super::EpochGuard`] protects the hosts of managers.
//!
//! A clone of a manager sends hints too. The node never follows those, and reports their address.

use super::SessionState;
use crate::{identity::manager_requests, watch_ext::send_if_changed};
use futures_util::future::{OptionFuture, join_all};
use std::{collections::BTreeMap, io, sync::Arc, time::Duration};
use swarm_pki::{LiveIdentity, RootBundle};
use swarm_protocol::{ErrorCode, ManagerHint, history::HistoryMarks};
use swarm_rpc::RpcError;
use swarm_types::{Backoff, NodeId, RemoteManager};
use tokio::{
    net::UdpSocket,
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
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
/// The hints of a refused copy are ignored for this long, so that they cannot hide the original's.
const COPY_RECHECK_DELAY: Duration = Duration::from_secs(8);
/// A copy sends a hint every five seconds. It counts as gone this long after its last refusal.
const COPY_EXPIRY: Duration = Duration::from_secs(30);

/// The time of the last refusal, by the address of the copy.
type RefusedCopies = BTreeMap<String, Instant>;

pub struct HintListener {
    pub listen_addr: String,
    pub node_id: NodeId,
    pub identity: Arc<LiveIdentity>,
    pub roots: watch::Receiver<RootBundle>,
    pub managers: watch::Receiver<Vec<RemoteManager>>,
    pub session: watch::Receiver<SessionState>,
    pub hint_tx: watch::Sender<String>,
    pub history_rx: watch::Receiver<HistoryMarks>,
    /// The addresses of the copies of managers that send hints.
    pub manager_copies_tx: watch::Sender<Vec<String>>,
}

impl HintListener {
    /// Runs until it is dropped.
    pub async fn run(mut self) {
        let mut backoff = BIND_BACKOFF;
        let mut copies = RefusedCopies::new();

        loop {
            copies.retain(|_, refused_at| refused_at.elapsed() < COPY_EXPIRY);
            send_if_changed(&self.manager_copies_tx, copies.keys().cloned().collect());

            let next_expiry = copies.values().min().map(|refused_at| *refused_at + COPY_EXPIRY);
            // Both are cancel-safe.
            let received = tokio::select! {
                received = self.receive(&copies) => received,
                Some(()) = OptionFuture::from(next_expiry.map(sleep_until)) => continue,
            };

            match received {
                Ok(addr) => {
                    self.handle_hint(addr, &mut copies).await;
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
    async fn receive(&self, copies: &RefusedCopies) -> io::Result<String> {
        let socket = UdpSocket::bind(&self.listen_addr).await?;
        let mut datagram = [0; HINT_BYTES_MAX];

        loop {
            let length = socket.recv(&mut datagram).await?;
            if let Ok(hint) = serde_json::from_slice::<ManagerHint>(&datagram[..length])
                && hint.node_id == self.node_id
                && self.managers.borrow().iter().all(|manager| manager.addr != hint.addr)
                && copies.get(&hint.addr).is_none_or(|at| at.elapsed() >= COPY_RECHECK_DELAY)
            {
                return Ok(hint.addr);
            }
        }
    }

    async fn handle_hint(&mut self, addr: String, copies: &mut RefusedCopies) {
        match self.verify_manager(&addr).await {
            Ok(()) => {}
            Err(RpcError::Status { code: Some(ErrorCode::IncompleteHistory), message, .. }) => {
                if copies.insert(addr, Instant::now()).is_none() {
                    tracing::warn!("{message}");
                }
                return;
            }
            // The manager repeats its hint.
            Err(error) => {
                tracing::debug!(addr, %error, "could not verify the manager of a hint");
                return;
            }
        }

        // The operator may have forced a former copy.
        copies.remove(&addr);
        if self.have_known_managers_failed().await {
            tracing::info!(
                addr,
                "the known managers failed, and a manager of this swarm announces a new address"
            );
            self.hint_tx.send_replace(addr);
        }
    }

    async fn verify_manager(&self, addr: &str) -> Result<(), RpcError> {
        let roots = self.roots.borrow().clone();
        let history = self.history_rx.borrow().clone();

        let check =
            manager_requests::verify_history(addr, Arc::clone(&self.identity), &roots, &history);
        let checked = timeout(PROBE_TIMEOUT, check).await;
        checked.unwrap_or_else(|_| Err(RpcError::Timeout { addr: addr.to_owned() }))
    }

    async fn have_known_managers_failed(&mut self) -> bool {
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
