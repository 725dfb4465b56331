//! Streams the logs of this host's tasks to the managers that subscribe to them. [`swarm_protocol::logs`] describes the protocol.
//!
//! Invariants:
//! - Each subscription has its own connections to the manager and to the engine. A slow client blocks only its own subscription.
//! - Reading stops when the connection to the manager closes.
//! - Only the logs of the worker's tasks can be read.

use crate::{
    error_chain::chain,
    executor::{ContainerId, Executor, ExecutorError},
    worker::WorkerHandle,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use http::Method;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use std::{collections::HashMap, convert::Infallible, sync::Arc};
use swarm_pki::{LiveIdentity, RootBundle};
use swarm_protocol::{FrameDecoder, FrameError, LogCommand, LogMessage, LogSubscription, TaskLog, encode, headers, logs::cost, paths};
use swarm_rpc::{ConnectOptions, Connection, RpcError};
use swarm_types::{NodeId, ReadingId, RemoteManager, TaskId};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    task::{Id as LoopId, JoinError, JoinSet},
};
use tokio_stream::wrappers::ReceiverStream;

/// Further subscriptions are ignored. The manager resends them for a few seconds.
const READINGS_MAX: usize = 1024;
/// Per subscription; followed logs do not count. More would not be faster.
const LOGS_AT_ONCE_MAX: usize = 8;
/// In chunks.
const SEND_QUEUE: usize = 4;

pub(crate) struct LogReader {
    pub(crate) node_id: NodeId,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) worker: WorkerHandle,
    pub(crate) identity: Arc<LiveIdentity>,
    pub(crate) roots: watch::Receiver<RootBundle>,
    /// In order of preference.
    pub(crate) own: watch::Receiver<Vec<String>>,
}

#[derive(Debug, thiserror::Error)]
enum ReadingError {
    #[error("no connection to the manager")]
    Call(#[from] RpcError),
    #[error("the connection to the manager broke")]
    Broken(#[from] hyper::Error),
    #[error("the manager's order is not readable")]
    Order(#[from] FrameError),
    /// The manager subscribes again and resumes after the last entry that it received.
    #[error("a log cannot be read now")]
    Engine(#[from] ExecutorError),
    #[error("the loop that reads a log panicked")]
    Panicked(#[from] JoinError),
}

type Outgoing = StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;

impl LogReader {
    /// Serves subscriptions until the channel closes.
    pub(crate) async fn run(self, mut calls: mpsc::Receiver<LogSubscription>) {
        let reader = Arc::new(self);
        let mut readings = JoinSet::new();
        let mut open: HashMap<LoopId, ReadingId> = HashMap::new();
        loop {
            tokio::select! {
                call = calls.recv() => match call {
                    None => return,
                    // The manager resends a subscription until the node has connected.
                    Some(call) if open.values().any(|reading| *reading == call.reading) => {}
                    Some(call) if open.len() >= READINGS_MAX => {
                        tracing::warn!(reading = %call.reading, "too many clients read logs of this node; another one has to wait");
                    }
                    Some(call) => {
                        let reader = Arc::clone(&reader);
                        let reading = call.reading;
                        let id = readings.spawn(async move {
                            if let Err(error) = reader.answer(&call).await {
                                tracing::debug!(reading = %call.reading, error = %chain(&error), "a reading of logs broke off");
                            }
                        });
                        open.insert(id.id(), reading);
                    }
                },
                Some(ended) = readings.join_next_with_id() => {
                    open.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
                }
            }
        }
    }

    /// Serves one subscription until the manager ends it.
    async fn answer(&self, call: &LogSubscription) -> Result<(), ReadingError> {
        let mut connection = self.connect(&call.manager).await?;
        let (news, queue) = mpsc::channel::<Bytes>(SEND_QUEUE);
        let frames = ReceiverStream::new(queue).map(|piece| Ok(Frame::data(piece))).boxed();
        let path = format!("{}?reading={}", paths::LOGS, call.reading);
        let mut orders = connection.send(Method::POST, &path, headers::MSGPACK, StreamBody::new(frames)).await?.into_body();
        let mut decoder = FrameDecoder::default();
        let out = Out { news, allowed: Arc::new(Semaphore::new(0)), turns: Arc::new(Semaphore::new(LOGS_AT_ONCE_MAX)) };
        let mut logs: JoinSet<Result<(), ExecutorError>> = JoinSet::new();
        loop {
            // Both are cancel-safe: a partial frame stays in the decoder.
            let order = tokio::select! {
                order = next(&mut decoder, &mut orders) => order?,
                Some(read) = logs.join_next() => {
                    read??;
                    continue;
                }
            };
            match order {
                None => return Ok(()),
                Some(LogCommand::Credit(bytes)) => out.allowed.add_permits(bytes as usize),
                Some(LogCommand::Read(wanted)) => {
                    let mut containers = self.worker.containers(wanted.iter().map(|log| log.task).collect()).await;
                    for log in wanted {
                        let container = containers.remove(&log.task);
                        logs.spawn(copy(Arc::clone(&self.executor), log, container, out.clone()));
                    }
                }
            }
        }
    }

    async fn connect(&self, manager: &RemoteManager) -> Result<Connection<Outgoing>, RpcError> {
        let is_own = manager.node_id == self.node_id;
        let mut addrs = if is_own { self.own.borrow().clone() } else { Vec::new() };
        addrs.retain(|addr| *addr != manager.addr);
        addrs.push(manager.addr.clone());
        let mut failed = None;
        for addr in addrs {
            let config = swarm_pki::client_config(Arc::clone(&self.identity), &self.roots.borrow().clone());
            match Connection::open(&addr, config.into(), swarm_pki::manager_server_name(), ConnectOptions::AGENT).await {
                Ok(connection) => return Ok(connection),
                Err(error) => failed = Some(error),
            }
        }
        Err(failed.expect("there is at least one address"))
    }
}

/// The flow-controlled sender that all logs of one subscription share.
#[derive(Clone)]
struct Out {
    news: mpsc::Sender<Bytes>,
    /// One permit per byte that the manager accepts.
    allowed: Arc<Semaphore>,
    /// Limits the logs that are read concurrently.
    turns: Arc<Semaphore>,
}

impl Out {
    /// Waits for credit, then sends the chunk. Returns `false` if the connection has closed.
    async fn entries(&self, task: TaskId, piece: &Bytes) -> bool {
        let Ok(allowed) = self.allowed.acquire_many(cost(piece.len())).await else { return false };
        allowed.forget();
        self.say(&LogMessage::Entries { task, entries: piece.to_vec() }).await
    }

    async fn say(&self, news: &LogMessage) -> bool {
        let frame = encode(news).expect("pieces are smaller than a frame may be");
        self.news.send(frame).await.is_ok()
    }
}

/// Sends the log of one task. Returns temporary engine errors, which the client must not see. Other errors go to the manager.
async fn copy(executor: Arc<dyn Executor>, log: TaskLog, container: Option<ContainerId>, out: Out) -> Result<(), ExecutorError> {
    let _turn = if log.options.follow { None } else { out.turns.acquire().await.ok() };
    let error = match container {
        Some(container) => match send_pieces(&*executor, &log, &container, &out).await {
            Ok(()) => String::new(),
            Err(error) if error.is_temporary() => return Err(error),
            Err(error) => chain(&error),
        },
        // The container was removed.
        None => String::new(),
    };
    out.say(&LogMessage::Ended { task: log.task, error }).await;
    Ok(())
}

async fn send_pieces(executor: &dyn Executor, log: &TaskLog, container: &ContainerId, out: &Out) -> Result<(), ExecutorError> {
    let mut pieces = executor.logs(container, &log.options).await?;
    while let Some(piece) = pieces.next().await {
        if !out.entries(log.task, &piece?).await {
            break;
        }
    }
    Ok(())
}

/// Returns `None` when the manager has ended the subscription.
async fn next(decoder: &mut FrameDecoder, orders: &mut Incoming) -> Result<Option<LogCommand>, ReadingError> {
    loop {
        if let Some(order) = decoder.next_value()? {
            return Ok(Some(order));
        }
        match orders.frame().await {
            Some(frame) => {
                if let Ok(data) = frame?.into_data() {
                    decoder.extend(&data);
                }
            }
            None => return Ok(None),
        }
    }
}
