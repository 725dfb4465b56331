//! Opens the bidirectional frame stream of a session.

use super::machine::SessionEnd;
use crate::{
    identity::{manager_dir::ManagerDir, manager_requests::verify_history},
    streams::manager_dialer::chunk_body,
};
use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, ready},
    stream::BoxStream,
};
use http::{Method, StatusCode};
use http_body_util::BodyStream;
use std::sync::Arc;
use swarm_pki::{LiveIdentity, RootBundle};
use swarm_protocol::{ErrorCode, headers, history::HistoryMarks, paths};
use swarm_rpc::{ConnectOptions, Connection, RpcError};
use swarm_types::RemoteManager;
use tokio::sync::{mpsc, watch};

/// In frames.
const SEND_QUEUE: usize = 16;

/// The transport of sessions: TLS in the daemon, a virtual network in the simulation.
pub trait Dialer: Send + Sync + 'static {
    /// Opens a stream whose request body starts with `first`. The caller sets the timeout.
    fn open<'a>(
        &'a self,
        addr: &'a str,
        first: Bytes,
    ) -> BoxFuture<'a, Result<SessionStream, SessionEnd>>;
}

/// Dropping `outgoing` closes the agent's half of the stream.
pub struct SessionStream {
    pub outgoing: mpsc::Sender<Bytes>,
    /// An error ends the stream.
    pub incoming: BoxStream<'static, Result<Bytes, String>>,
}

pub struct TlsDialer {
    pub identity: Arc<LiveIdentity>,
    pub roots: watch::Receiver<RootBundle>,
    /// `None` if no manager can run on this host.
    pub epoch_guard: Option<EpochGuard>,
}

/// Keeps a host with a manager's state out of a newer epoch that only a hint or a fallback address
/// leads to. That epoch may come from an old backup. Also keeps a node from believing a copy of its
/// managers that calls it removed.
pub struct EpochGuard {
    pub manager_dir: ManagerDir,
    /// Includes the address that the operator gave to `swarm reconnect`.
    pub managers: watch::Receiver<Vec<RemoteManager>>,
    pub history_rx: watch::Receiver<HistoryMarks>,
}

impl EpochGuard {
    fn permits(&self, addr: &str, epoch: u64) -> bool {
        let is_known = self.managers.borrow().iter().any(|known| known.addr == addr);
        is_known || !self.manager_dir.is_older_than(epoch)
    }
}

impl Dialer for TlsDialer {
    fn open<'a>(
        &'a self,
        addr: &'a str,
        first: Bytes,
    ) -> BoxFuture<'a, Result<SessionStream, SessionEnd>> {
        Box::pin(async move {
            let failed = |error: RpcError| session_end(&error, addr);
            let config =
                swarm_pki::client_config(Arc::clone(&self.identity), &self.roots.borrow().clone());
            let connected = Connection::open(
                addr,
                config.into(),
                swarm_pki::manager_server_name(),
                ConnectOptions::AGENT,
            )
            .await;
            let mut connection = connected.map_err(|error| match failed(error) {
                SessionEnd::TryAnotherManager(reason) => SessionEnd::Unreachable(reason),
                other => other,
            })?;

            let epoch = connection.peer_identity().map_or(0, |manager| manager.epoch());
            if self.epoch_guard.as_ref().is_some_and(|guard| !guard.permits(addr, epoch)) {
                return Err(SessionEnd::TryAnotherManager(format!(
                    "the swarm at {addr} was restored or forced without this host's manager; to \
                     join it, run `swarm reconnect {addr}`"
                )));
            }

            let (outgoing, queue) = mpsc::channel(SEND_QUEUE);
            outgoing.try_send(first).expect("the queue is new");
            let sent =
                connection.send(Method::POST, paths::SESSION, headers::MSGPACK, chunk_body(queue));
            let response = sent.await.map_err(failed);

            // A manager rejects a removed node before it reads the marks in the Hello.
            if matches!(response, Err(SessionEnd::Removed))
                && let Some(guard) = &self.epoch_guard
            {
                let history = guard.history_rx.borrow().clone();
                let roots = self.roots.borrow().clone();
                verify_history(addr, Arc::clone(&self.identity), &roots, &history)
                    .await
                    .map_err(failed)?;
            }
            let response = response?;

            let incoming = BodyStream::new(response.into_body()).filter_map(move |frame| {
                // Keeps the connection open as long as the stream exists.
                let _open = &connection;
                let frame = frame.map_err(|error| error.to_string());
                ready(frame.map(|frame| frame.into_data().ok()).transpose())
            });
            Ok(SessionStream { outgoing, incoming: incoming.boxed() })
        })
    }
}

fn session_end(error: &RpcError, addr: &str) -> SessionEnd {
    match error {
        RpcError::Status { code: Some(ErrorCode::NodeRemoved), .. } => SessionEnd::Removed,
        RpcError::Status { status: StatusCode::FORBIDDEN, message, .. } => {
            SessionEnd::Refused(message.clone())
        }
        RpcError::Clock(fault) => SessionEnd::Clock(*fault),
        other => SessionEnd::TryAnotherManager(format!("no session with {addr}: {other}")),
    }
}
