//! Streams the logs of this host's tasks to the managers that subscribe to them.
//! [`swarm_protocol::logs`] describes the protocol.
//!
//! Invariants:
//! - Each subscription has its own connections to the manager and to the engine. A slow client
//!   blocks only its own subscription.
//! - Reading stops when the connection to the manager closes.
//! - Only the logs of the worker's tasks and the kept logs can be read.

use crate::{
    executor::{ContainerId, Executor, ExecutorError},
    log_files::LogArchive,
    worker::WorkerHandle,
};
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_host::streams::manager_dialer::{ManagerDialer, chunk_body};
use swarm_protocol::{
    FrameDecoder, FrameError, LogCommand, LogMessage, LogSubscription, TaskLog, encode, headers,
    logs::{Entry, KeptLog, KeptLogSelector, cost},
    paths,
};
use swarm_rpc::{ConnectOptions, RpcError};
use swarm_types::{SubscriptionId, TaskId, Timestamp, error_chain::chain};
use tokio::{
    sync::{Semaphore, mpsc},
    task::{Id as LoopId, JoinError, JoinSet},
};

/// Further subscriptions are ignored. The manager resends them for a few seconds.
const SUBSCRIPTIONS_MAX: usize = 1024;
/// Per subscription; followed logs do not count. More would not be faster.
const CONCURRENT_LOGS_MAX: usize = 8;
/// In chunks.
const SEND_QUEUE: usize = 4;

pub struct LogReader {
    dialer: ManagerDialer,
    sources: LogSources,
}

#[derive(Clone)]
struct LogSources {
    executor: Arc<dyn Executor>,
    archive: LogArchive,
    worker: WorkerHandle,
}

#[derive(Debug, thiserror::Error)]
enum SubscriptionError {
    #[error("no connection to the manager")]
    Call(#[from] RpcError),
    #[error("the connection to the manager broke")]
    Broken(#[from] hyper::Error),
    #[error("could not decode the manager's command")]
    Decode(#[from] FrameError),
    /// The manager subscribes again and resumes after the last entry that it received.
    #[error("a log cannot be read now")]
    Engine(#[from] ExecutorError),
    #[error("could not list the kept logs")]
    List(#[source] std::io::Error),
    #[error("the loop that reads a log panicked")]
    Panicked(#[from] JoinError),
}

impl LogReader {
    pub fn new(
        executor: Arc<dyn Executor>,
        archive: LogArchive,
        dialer: ManagerDialer,
        worker: WorkerHandle,
    ) -> Self {
        Self { dialer, sources: LogSources { executor, archive, worker } }
    }

    /// Serves subscriptions and removes old kept logs, until the channel closes.
    pub async fn run(self, mut subscriptions_rx: mpsc::Receiver<LogSubscription>) {
        let mut expiry = std::pin::pin!(self.sources.archive.clone().run_expiry());
        let reader = Arc::new(self);
        let mut loops = JoinSet::new();
        let mut open: HashMap<LoopId, SubscriptionId> = HashMap::new();

        loop {
            tokio::select! {
                subscription = subscriptions_rx.recv() => match subscription {
                    None => return,
                    // The manager resends a subscription until the node has connected.
                    Some(subscription) if open.values().any(|id| *id == subscription.id) => {}
                    Some(subscription) if open.len() >= SUBSCRIPTIONS_MAX => {
                        tracing::warn!(
                            subscription_id = %subscription.id,
                            "too many clients read logs of this node; another one has to wait"
                        );
                    }
                    Some(subscription) => {
                        let reader = Arc::clone(&reader);
                        let subscription_id = subscription.id;
                        let id = loops.spawn(async move {
                            if let Err(error) = reader.serve(&subscription).await {
                                tracing::debug!(
                                    subscription_id = %subscription.id,
                                    error = %chain(&error),
                                    "a log subscription failed"
                                );
                            }
                        });
                        open.insert(id.id(), subscription_id);
                    }
                },
                () = &mut expiry => return,
                Some(ended) = loops.join_next_with_id() => {
                    let loop_id = ended.map_or_else(|error| error.id(), |(id, ())| id);
                    open.remove(&loop_id);
                }
            }
        }
    }

    /// Serves one subscription until the manager ends it.
    async fn serve(&self, subscription: &LogSubscription) -> Result<(), SubscriptionError> {
        let mut connection =
            self.dialer.connect(&subscription.manager, ConnectOptions::AGENT).await?;
        let (frames_tx, frames_rx) = mpsc::channel::<Bytes>(SEND_QUEUE);
        let path = format!("{}?id={}", paths::LOGS, subscription.id);
        let mut commands = connection
            .send(Method::POST, &path, headers::MSGPACK, chunk_body(frames_rx))
            .await?
            .into_body();

        let mut decoder = FrameDecoder::default();
        let sender = LogSender {
            frames_tx,
            credit: Arc::new(Semaphore::new(0)),
            concurrency: Arc::new(Semaphore::new(CONCURRENT_LOGS_MAX)),
        };
        let mut logs: JoinSet<Result<(), ExecutorError>> = JoinSet::new();

        loop {
            // Both are cancel-safe: a partial frame stays in the decoder.
            let command = tokio::select! {
                command = next_command(&mut decoder, &mut commands) => command?,
                Some(read) = logs.join_next() => {
                    read??;
                    continue;
                }
            };

            match command {
                None => return Ok(()),
                Some(LogCommand::Credit(bytes)) => sender.credit.add_permits(bytes as usize),
                Some(LogCommand::Read(requested)) => {
                    let tasks = requested.iter().map(|log| log.task).collect();
                    let mut containers = self.sources.worker.containers(tasks).await;

                    let mut removed = Vec::new();
                    for log in requested {
                        let container = containers.remove(&log.task);
                        let has_container = container.is_some();
                        let sending =
                            send_log(self.sources.clone(), log, container, sender.clone());
                        if has_container {
                            logs.spawn(sending);
                        } else {
                            removed.push(sending);
                        }
                    }

                    // One after the other, so that the first task of a crash loop comes first.
                    logs.spawn(async move {
                        for log in removed {
                            log.await?;
                        }
                        Ok(())
                    });
                }
                Some(LogCommand::ListKept(selector)) => {
                    let kept = self.list_kept(selector).await?;
                    sender.send(&LogMessage::Kept(kept)).await;
                }
            }
        }
    }

    /// Includes the containers, because a task leaves the state before its log is kept. They are
    /// listed first, so that none is missed.
    async fn list_kept(
        &self,
        selector: KeptLogSelector,
    ) -> Result<Vec<KeptLog>, SubscriptionError> {
        let node = self.dialer.node_id;
        let mut of_containers = self.sources.executor.list_logs(node).await?;
        of_containers.retain(|log| selector.matches(log));

        let mut logs =
            self.sources.archive.list(node, selector).await.map_err(SubscriptionError::List)?;
        logs.append(&mut of_containers);
        Ok(logs)
    }
}

/// The flow-controlled sender that all logs of one subscription share.
#[derive(Clone)]
struct LogSender {
    frames_tx: mpsc::Sender<Bytes>,
    /// One permit per byte that the manager accepts.
    credit: Arc<Semaphore>,
    /// Limits the logs that are read concurrently.
    concurrency: Arc<Semaphore>,
}

impl LogSender {
    /// Waits for credit, then sends the chunk. Returns `false` if the connection has closed.
    async fn send_entries(&self, task: TaskId, chunk: &Bytes) -> bool {
        let Ok(credit) = self.credit.acquire_many(cost(chunk.len())).await else { return false };
        credit.forget();
        self.send(&LogMessage::Entries { task, entries: chunk.to_vec() }).await
    }

    async fn send(&self, message: &LogMessage) -> bool {
        let frame = encode(message).expect("a chunk fits into a frame");
        self.frames_tx.send(frame).await.is_ok()
    }
}

/// Sends the log of one task. Returns temporary engine errors, which the client must not see. Other
/// errors go to the manager.
async fn send_log(
    sources: LogSources,
    log: TaskLog,
    container: Option<ContainerId>,
    sender: LogSender,
) -> Result<(), ExecutorError> {
    let _permit = if log.options.follow { None } else { sender.concurrency.acquire().await.ok() };
    let error = match send_runs(&sources, log.clone(), container, &sender).await {
        Ok(()) => String::new(),
        Err(error) if error.is_temporary() => return Err(error),
        Err(error) => chain(&error),
    };

    sender.send(&LogMessage::Ended { task: log.task, error }).await;
    Ok(())
}

/// The engine ends a followed log at each exit. It continues here after a restart in place.
async fn send_runs(
    sources: &LogSources,
    mut log: TaskLog,
    container: Option<ContainerId>,
    sender: &LogSender,
) -> Result<(), ExecutorError> {
    let is_endless = log.options.follow && log.options.until.is_zero() && container.is_some();
    let runs_rx = if is_endless { sources.worker.watch_runs(log.task).await } else { None };
    let Some(mut runs_rx) = runs_rx else {
        return send_chunks(sources, &log, container, sender).await.map(drop);
    };

    loop {
        let restarts = runs_rx.borrow().restarts;
        let opened_at = Timestamp::from_system(SystemTime::now());
        let last_entry_at = send_chunks(sources, &log, container.clone(), sender).await?;

        let has_restarted = runs_rx
            .wait_for(|runs| runs.restarts != restarts || runs.has_task_ended)
            .await
            .is_ok_and(|runs| runs.restarts != restarts);
        if !has_restarted {
            return Ok(());
        }

        let next_entry_at = last_entry_at.map_or(opened_at, |at| at.after(Duration::from_nanos(1)));
        log.options.since = log.options.since.max(next_entry_at);
        log.options.tail = None;
    }
}

/// Returns the time of the last entry.
async fn send_chunks(
    sources: &LogSources,
    log: &TaskLog,
    container: Option<ContainerId>,
    sender: &LogSender,
) -> Result<Option<Timestamp>, ExecutorError> {
    // A container with a kept log is being removed.
    let mut chunks = match container {
        Some(container) if !sources.archive.contains(log.task).await => {
            sources.executor.logs(&container, &log.options).await?
        }
        _ => sources.archive.read(log.task, &log.options).await?,
    };

    let mut last_entry_at = None;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        if !sender.send_entries(log.task, &chunk).await {
            break;
        }
        last_entry_at = last_entry_time(&chunk).or(last_entry_at);
    }
    Ok(last_entry_at)
}

/// Each entry starts with its time and a space.
fn last_entry_time(mut chunk: &[u8]) -> Option<Timestamp> {
    let mut last = None;
    while let Ok(Some(entry)) = Entry::take(&mut chunk) {
        last = Some(entry);
    }

    let time = last?.text.split(|byte| *byte == b' ').next()?;
    Timestamp::parse(std::str::from_utf8(time).ok()?).ok()
}

/// Returns `None` when the manager has ended the subscription.
async fn next_command(
    decoder: &mut FrameDecoder,
    commands: &mut Incoming,
) -> Result<Option<LogCommand>, SubscriptionError> {
    loop {
        if let Some(command) = decoder.next_value()? {
            return Ok(Some(command));
        }

        let Some(frame) = commands.frame().await else { return Ok(None) };
        if let Ok(data) = frame?.into_data() {
            decoder.extend(&data);
        }
    }
}
