//! Connects to the managers that call this node for a stream, and hands each stream to the gateway.

use crate::streams::manager_dialer::{ChunkBody, ManagerDialer, chunk_body};
use futures_util::StreamExt as _;
use http::Method;
use http_body_util::BodyExt as _;
use std::time::Duration;
use swarm_backend::ByteStream;
use swarm_protocol::{node_stream::StreamCall, paths};
use swarm_rpc::{
    ConnectOptions, Connection, RpcError,
    node_stream::{QUEUED_CHUNKS_MAX, node_stream},
};
use swarm_types::{NodeId, error_chain::chain};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tokio_stream::wrappers::ReceiverStream;

/// Further calls are ignored. The manager repeats them for a few seconds. Its limit on the
/// connections of a node is about twice this.
const STREAMS_MAX: usize = 512;
/// The requests of one command share a TLS handshake. The period is short, because a connection
/// ends when its certificate expires.
const REUSE_PERIOD: Duration = Duration::from_secs(10);

/// Carries the streams that the gateway serves.
pub type StreamSender = mpsc::Sender<Box<dyn ByteStream>>;

struct ManagerConnection {
    connection: Connection<ChunkBody>,
    manager: NodeId,
    reusable_until: Instant,
}

/// Serves calls until the channel closes. Dropping the future breaks all streams.
pub async fn serve_calls(
    dialer: ManagerDialer,
    mut calls_rx: mpsc::Receiver<StreamCall>,
    streams_tx: StreamSender,
) {
    let mut loops = JoinSet::new();
    let mut idle = Vec::<ManagerConnection>::new();

    loop {
        let next_expiry = idle.iter().map(|idle| idle.reusable_until).min();
        let wake_at = next_expiry.unwrap_or_else(Instant::now);

        // All are cancel-safe.
        tokio::select! {
            biased;
            () = sleep_until(wake_at), if next_expiry.is_some() => {
                idle.retain(|idle| Some(idle.reusable_until) > next_expiry);
            }
            Some(ended) = loops.join_next() => match ended {
                Ok(Ok(connection)) => idle.push(connection),
                Ok(Err(error)) => {
                    tracing::debug!(error = %chain(&error), "a stream to a manager failed");
                }
                Err(error) => tracing::error!(%error, "the loop of a stream panicked"),
            },
            call = calls_rx.recv() => match call {
                None => return,
                Some(_) if loops.len() >= STREAMS_MAX => {
                    tracing::warn!(
                        "too many remote clients use this node; another one has to wait"
                    );
                }
                Some(call) => {
                    let reusable = idle.iter().position(|idle| {
                        idle.manager == call.manager.node_id && !idle.connection.is_closed()
                    });
                    let reused = reusable.map(|index| idle.swap_remove(index));
                    loops.spawn(serve_call(dialer.clone(), call, reused, streams_tx.clone()));
                }
            },
        }
    }
}

async fn serve_call(
    dialer: ManagerDialer,
    call: StreamCall,
    idle: Option<ManagerConnection>,
    streams_tx: StreamSender,
) -> Result<ManagerConnection, RpcError> {
    let mut open = match idle {
        Some(idle) => idle,
        None => ManagerConnection {
            connection: dialer.connect(&call.manager, ConnectOptions::NODE_STREAM).await?,
            manager: call.manager.node_id,
            reusable_until: Instant::now() + REUSE_PERIOD,
        },
    };

    let (outgoing_tx, outgoing_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let (incoming_tx, incoming_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let path = format!("{}?id={}", paths::STREAM, call.id);
    let response = open
        .connection
        .send(Method::POST, &path, "application/octet-stream", chunk_body(outgoing_rx))
        .await?;

    // Without a gateway the agent is stopping, and the caller sees a broken stream.
    drop(
        streams_tx
            .send(node_stream(ReceiverStream::new(incoming_rx).map(Ok), outgoing_tx, |_| ()))
            .await,
    );

    let mut incoming = response.into_body().into_data_stream();
    while let Some(bytes) = incoming.next().await {
        match bytes {
            // The gateway may be done with the stream. The connection stays open until the caller
            // has read the response.
            Ok(bytes) => drop(incoming_tx.send(bytes).await),
            // The manager resets the stream when its caller disconnects. After other errors the
            // connection is closed.
            Err(error) => {
                tracing::trace!(%error, "a stream to a manager ended");
                break;
            }
        }
    }
    Ok(open)
}
