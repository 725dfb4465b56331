//! Serves the control socket, on which the agent sends the configuration and reads the metrics.

use super::frames::{FrameStream, accept};
use crate::proxy::Proxy;
use futures_util::{
    FutureExt as _, StreamExt as _,
    stream::{FuturesOrdered, FuturesUnordered},
};
use std::{convert::Infallible, io};
use swarm_protocol::proxy::{FromProxy, ProxyConfig, ToProxy};
use swarm_types::error_chain::chain;
use tokio::net::UnixListener;

/// Further connections wait in the listener's queue.
const CONNECTIONS_MAX: usize = 64;
/// Further updates wait in the socket.
const PENDING_ACKS_MAX: usize = 4096;

/// Dropping the future closes all control connections.
pub(super) async fn serve(proxy: &Proxy, listener: &UnixListener, launch_id: &str) -> Infallible {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            stream = accept(listener), if connections.len() < CONNECTIONS_MAX => {
                connections.push(serve_connection(proxy, FrameStream::new(stream), launch_id));
            }
            Some(result) = connections.next() => {
                if let Err(error) = result {
                    tracing::warn!("a control connection failed: {}", chain(&error));
                }
            }
        }
    }
}

async fn serve_connection(
    proxy: &Proxy,
    mut frames: FrameStream,
    launch_id: &str,
) -> io::Result<()> {
    frames.send(&FromProxy::Hello { launch_id: launch_id.into() }).await?;

    let mut config = ProxyConfig::default();
    let mut acks = FuturesOrdered::new();
    loop {
        tokio::select! {
                    message = frames.receive(), if acks.len() < PENDING_ACKS_MAX => match message? {
                        Some(ToProxy::Update { seq, delta }) => {
                            config.apply(delta);
                            proxy.configure(&config);
                            acks.push_back(proxy.upstream.tasks.wait_for_retired().map(move |()| seq));
                        }
                        Some(ToProxy::RequestCounts) => {
                            frames.send(&FromProxy::RequestCounts(proxy.count_requests())).await?;
                        }
                        Some(ToProxy::CanaryCounts) => {
                            let counts = proxy.upstream.tasks.canary_counts();
                            frames.send(&FromProxy::CanaryCounts(counts)).await?;
                        }
                        Some(ToProxy::Metrics) => {
                            frames.send(&FromProxy::Metrics(proxy.encode_metrics())).await?;
                        }
                        Some(ToProxy::Avoid(tasks)) => proxy.upstream.tasks.mark_unreachable(&tasks),
                        None => return Ok(()),
                    },
                    Some(seq) = acks.next() => {
                        let port_refusals = proxy.list_port_refusals();
        let problems = proxy.list_problems(&port_refusals);
                        frames.send(&FromProxy::Applied { seq, problems, port_refusals }).await?;
                    }
                }
    }
}
