//! Opens a dedicated connection to a manager, for logs, a stream or an image.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use std::{convert::Infallible, sync::Arc};
use swarm_pki::{LiveIdentity, RootBundle};
use swarm_rpc::{ConnectOptions, Connection, RpcError};
use swarm_types::{NodeId, RemoteManager};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

pub type ChunkBody = StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;

/// Returns a request body that ends when the channel closes.
pub fn chunk_body(chunks_rx: mpsc::Receiver<Bytes>) -> ChunkBody {
    StreamBody::new(ReceiverStream::new(chunks_rx).map(|chunk| Ok(Frame::data(chunk))).boxed())
}

#[derive(Clone)]
pub struct ManagerDialer {
    pub node_id: NodeId,
    pub identity: Arc<LiveIdentity>,
    pub roots: watch::Receiver<RootBundle>,
    /// In order of preference.
    pub local_manager_addrs: watch::Receiver<Vec<String>>,
    /// Includes alternate addresses.
    pub managers: watch::Receiver<Vec<RemoteManager>>,
}

impl ManagerDialer {
    pub async fn connect(
        &self,
        manager: &RemoteManager,
        options: ConnectOptions,
    ) -> Result<Connection<ChunkBody>, RpcError> {
        let is_local = manager.node_id == self.node_id;
        let mut addrs =
            if is_local { self.local_manager_addrs.borrow().clone() } else { Vec::new() };
        addrs.extend(
            self.managers
                .borrow()
                .iter()
                .filter(|known| known.node_id == manager.node_id)
                .map(|known| known.addr.clone()),
        );
        addrs.retain(|addr| *addr != manager.addr);
        addrs.push(manager.addr.clone());

        let mut last_error = None;
        for addr in addrs {
            match self.connect_to(&addr, options).await {
                Ok(connection) => return Ok(connection),
                Err(error) => last_error = Some(error),
            }
        }
        Err(last_error.expect("there is at least one address"))
    }

    pub async fn connect_to<B>(
        &self,
        addr: &str,
        options: ConnectOptions,
    ) -> Result<Connection<B>, RpcError>
    where
        B: hyper::body::Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
    {
        let config =
            swarm_pki::client_config(Arc::clone(&self.identity), &self.roots.borrow().clone());
        Connection::open(addr, config.into(), swarm_pki::manager_server_name(), options).await
    }
}
