//! One node's connection for a reading: what it is to read goes out, what it has read comes in.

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

/// The body of the answer to a node.
type Orders = mpsc::Sender<Result<Bytes, Infallible>>;

/// A node has come for a reading.
pub(super) struct Arrival {
    pub(super) node: NodeId,
    /// When its certificate ends, the connection does.
    pub(super) valid_for: Duration,
    /// What it says.
    pub(super) news: BodyDataStream,
    /// What it is told.
    pub(super) orders: Orders,
}

/// What a connection has of its reading.
pub(super) struct Connection {
    pub(super) form: Form,
    pub(super) logs: Arc<LogsOfNode>,
    /// To the client.
    pub(super) out: mpsc::Sender<Bytes>,
    /// Woken when there is something to tell of the logs.
    pub(super) changed: Arc<Notify>,
    /// Bytes that the node may send before the client has taken any.
    pub(super) allowance: u32,
}

/// Why a connection is over.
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
    /// Serves until the connection is over. Whether anything came over it.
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
            // Both are cancel-safe: what has come in part stays in the decoder.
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
                // Here a slow client holds up the node: it is allowed no more before this went on.
                self.out.send(out.freeze()).await.map_err(|_| End::NoClient)?;
                log.came_to(last);
                *came = true;
                // One that hears nothing any more may have said more before it went.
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
