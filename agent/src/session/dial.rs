//! Opens the bidirectional frame stream of a session.

use super::machine::End;
use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, ready},
    stream::BoxStream,
};
use http::{Method, StatusCode};
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Frame;
use std::{convert::Infallible, sync::Arc};
use swarm_pki::{LiveIdentity, RootBundle};
use swarm_protocol::{ErrorCode, headers, paths};
use swarm_rpc::{ConnectOptions, Connection, RpcError};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

/// In frames.
const SEND_QUEUE: usize = 16;

/// The transport of sessions: TLS in the daemon, a virtual network in the simulation.
pub trait Dial: Send + Sync + 'static {
    /// Opens a stream whose request body starts with `first`. The caller sets the timeout.
    fn open<'a>(&'a self, addr: &'a str, first: Bytes) -> BoxFuture<'a, Result<Opened, End>>;
}

/// Dropping `outgoing` closes the agent's half of the stream.
pub struct Opened {
    pub outgoing: mpsc::Sender<Bytes>,
    /// An error ends the stream.
    pub incoming: BoxStream<'static, Result<Bytes, String>>,
}

pub struct TlsDialer {
    pub identity: Arc<LiveIdentity>,
    pub roots: watch::Receiver<RootBundle>,
}

impl Dial for TlsDialer {
    fn open<'a>(&'a self, addr: &'a str, first: Bytes) -> BoxFuture<'a, Result<Opened, End>> {
        Box::pin(async move {
            let failed = |error: RpcError| end_of(&error, addr);
            let config = swarm_pki::client_config(Arc::clone(&self.identity), &self.roots.borrow().clone());
            let connected = Connection::open(addr, config.into(), swarm_pki::manager_server_name(), ConnectOptions::AGENT).await;
            let mut connection = connected.map_err(|error| match failed(error) {
                End::Elsewhere(why) => End::Unreached(why),
                other => other,
            })?;
            let (outgoing, queue) = mpsc::channel(SEND_QUEUE);
            outgoing.try_send(first).expect("the queue is new");
            let frames = ReceiverStream::new(queue).map(|piece| Ok::<_, Infallible>(Frame::data(piece)));
            let sent = connection.send(Method::POST, paths::SESSION, headers::MSGPACK, StreamBody::new(frames));
            let response = sent.await.map_err(failed)?;
            let incoming = BodyStream::new(response.into_body()).filter_map(move |frame| {
                // Keeps the connection open as long as the stream exists.
                let _open = &connection;
                ready(frame.map_err(|error| error.to_string()).map(|frame| frame.into_data().ok()).transpose())
            });
            Ok(Opened { outgoing, incoming: incoming.boxed() })
        })
    }
}

fn end_of(error: &RpcError, addr: &str) -> End {
    match error {
        RpcError::Status { code: Some(ErrorCode::NodeRemoved), .. } => End::Removed,
        RpcError::Status { status: StatusCode::FORBIDDEN, message, .. } => End::Refused(message.clone()),
        RpcError::Clock(fault) => End::Clock(*fault),
        other => End::Elsewhere(format!("no session with {addr}: {other}")),
    }
}
