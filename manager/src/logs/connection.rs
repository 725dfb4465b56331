//! Serves one node's log connection: sends read commands and credit, and forwards entries to the client.

use super::{
    form::Form,
    task_log::{LogOfTask, LogsOfNode, rests},
};
use axum::body::BodyDataStream;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use std::{collections::HashMap, convert::Infallible, sync::Arc, time::Duration};
use swarm_protocol::{
    FrameDecoder, LogCommand, LogMessage, encode,
    logs::{LOG_MESSAGE_BYTES_MAX, cost},
};
use swarm_types::{NodeId, TaskId};
use tokio::sync::{Notify, mpsc};

/// Feeds the response body to the node.
type Orders = mpsc::Sender<Result<Bytes, Infallible>>;

pub(super) struct Arrival {
    pub(super) node: NodeId,
    /// The connection closes when the node's certificate expires.
    pub(super) valid_for: Duration,
    pub(super) news: BodyDataStream,
    pub(super) orders: Orders,
}

pub(super) struct Connection {
    pub(super) form: Form,
    pub(super) logs: Arc<LogsOfNode>,
    pub(super) out: mpsc::Sender<Bytes>,
    /// Notified when a log fails or the node's last log ends.
    pub(super) changed: Arc<Notify>,
    /// The bytes that the node may send before the client reads any.
    pub(super) allowance: u32,
}

#[derive(Debug, thiserror::Error)]
enum End {
    #[error("the client is gone")]
    NoClient,
    #[error("the node closed it")]
    Closed,
    #[error("its certificate has expired")]
    Expired,
    #[error("{0}")]
    Broken(String),
    #[error("the node sent what it was not asked for")]
    Unasked,
}

impl Connection {
    /// Serves the connection until it closes. Returns whether the node sent anything.
    pub(super) async fn run(self, arrival: Arrival) -> bool {
        let (node, valid_for) = (arrival.node, arrival.valid_for);
        let mut came = false;
        let end = tokio::time::timeout(valid_for, self.serve(arrival, &mut came)).await.unwrap_or(End::Expired);
        tracing::debug!(%node, reason = %end, "a connection for logs is over");
        came
    }

    async fn serve(&self, mut arrival: Arrival, came: &mut bool) -> End {
        let mut decoder = FrameDecoder::with_max(LOG_MESSAGE_BYTES_MAX);
        let mut asked: HashMap<TaskId, Arc<LogOfTask>> = HashMap::new();
        let mut all = self.logs.watch();
        all.mark_changed();
        if let Err(end) = order(&arrival.orders, &LogCommand::Credit(self.allowance)).await {
            return end;
        }
        loop {
            // Both branches are cancel-safe: a partial frame stays in the decoder.
            let done = tokio::select! {
                Ok(()) = all.changed() => {
                    let new = all.borrow_and_update()[asked.len()..].to_vec();
                    let rests = rests(&new);
                    asked.extend(new.into_iter().map(|log| (log.task, log)));
                    if rests.is_empty() { Ok(()) } else { order(&arrival.orders, &LogCommand::Read(rests)).await }
                }
                news = next(&mut decoder, &mut arrival.news) => match news {
                    Ok(news) => self.take(news, &asked, &arrival.orders, came).await,
                    Err(end) => Err(end),
                },
            };
            if let Err(end) = done {
                return end;
            }
        }
    }

    async fn take(&self, news: LogMessage, asked: &HashMap<TaskId, Arc<LogOfTask>>, orders: &Orders, came: &mut bool) -> Result<(), End> {
        match news {
            LogMessage::Entries { task, entries } => {
                let log = asked.get(&task).ok_or(End::Unasked)?;
                let mut out = BytesMut::with_capacity(entries.len());
                let last = self.form.write(&entries, &log.origin, &mut out).map_err(|error| End::Broken(error.to_string()))?;
                // Backpressure: the node gets new credit only after the client's queue accepts the chunk.
                self.out.send(out.freeze()).await.map_err(|_| End::NoClient)?;
                log.came_to(last);
                *came = true;
                // Ignore the error: frames from a disconnected node may still be buffered.
                let _ = order(orders, &LogCommand::Credit(cost(entries.len()))).await;
                Ok(())
            }
            LogMessage::Ended { task, error } => {
                if self.logs.end(asked.get(&task).ok_or(End::Unasked)?, error) {
                    self.changed.notify_one();
                }
                *came = true;
                Ok(())
            }
        }
    }
}

async fn order(orders: &Orders, order: &LogCommand) -> Result<(), End> {
    let frame = encode(order).map_err(|error| End::Broken(crate::chain(&error)))?;
    orders.send(Ok(frame)).await.map_err(|_| End::Closed)
}

async fn next(decoder: &mut FrameDecoder, news: &mut BodyDataStream) -> Result<LogMessage, End> {
    loop {
        if let Some(news) = decoder.next_value().map_err(|error| End::Broken(crate::chain(&error)))? {
            return Ok(news);
        }
        match news.next().await {
            Some(Ok(piece)) => decoder.extend(&piece),
            Some(Err(error)) => return Err(End::Broken(error.to_string())),
            None => return Err(End::Closed),
        }
    }
}
