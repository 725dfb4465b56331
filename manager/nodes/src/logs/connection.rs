//! Serves one node's log connection: sends read commands and credit, and forwards entries to the
//! client.

use super::{
    output::LogOutput,
    task_log::{NodeLogs, TaskLogCursor, remainders},
};
use axum::body::BodyDataStream;
use bytes::Bytes;
use futures_util::StreamExt as _;
use std::{collections::HashMap, convert::Infallible, sync::Arc, time::Duration};
use swarm_protocol::{
    FrameDecoder, LogCommand, LogMessage, encode,
    logs::{KEPT_LOGS_MAX, LOG_MESSAGE_BYTES_MAX, cost},
};
use swarm_types::{NodeId, TaskId};
use tokio::sync::{Notify, mpsc};

/// Feeds the response body to the node.
type CommandSender = mpsc::Sender<Result<Bytes, Infallible>>;

pub(super) struct IncomingConnection {
    pub(super) node: NodeId,
    /// The connection closes when the node's certificate expires.
    pub(super) valid_for: Duration,
    pub(super) frames: BodyDataStream,
    pub(super) commands: CommandSender,
}

pub(super) struct Connection {
    pub(super) logs: Arc<NodeLogs>,
    pub(super) out: LogOutput,
    /// Notified when a log fails, the node's last log ends, or its list of kept logs arrives.
    pub(super) changed: Arc<Notify>,
    /// The bytes that the node may send before the client reads any.
    pub(super) credit: u32,
}

#[derive(Debug, thiserror::Error)]
enum CloseReason {
    #[error("the client disconnected")]
    ClientDisconnected,
    #[error("the node closed the connection")]
    Closed,
    #[error("the node's certificate has expired")]
    Expired,
    #[error("{0}")]
    Broken(String),
    #[error("the node sent a log that was not requested")]
    UnrequestedLog,
}

impl Connection {
    /// Serves the connection until it closes. Returns whether the node sent anything.
    pub(super) async fn run(self, incoming: IncomingConnection) -> bool {
        let node = incoming.node;
        let valid_for = incoming.valid_for;
        let mut received_data = false;
        let Err(end) = tokio::time::timeout(valid_for, self.serve(incoming, &mut received_data))
            .await
            .unwrap_or(Err(CloseReason::Expired));

        tracing::debug!(%node, reason = %end, "a log connection closed");
        received_data
    }

    async fn serve(
        &self,
        mut incoming: IncomingConnection,
        received_data: &mut bool,
    ) -> Result<Infallible, CloseReason> {
        let mut decoder = FrameDecoder::with_max(LOG_MESSAGE_BYTES_MAX);
        let mut requested: HashMap<TaskId, Arc<TaskLogCursor>> = HashMap::new();
        let mut all = self.logs.watch();
        all.mark_changed();

        send_command(&incoming.commands, &LogCommand::Credit(self.credit)).await?;
        if let Some(selector) = self.logs.requested_listing() {
            send_command(&incoming.commands, &LogCommand::ListKept(selector)).await?;
        }

        loop {
            // Both branches are cancel-safe: a partial frame stays in the decoder.
            tokio::select! {
                Ok(()) = all.changed() => {
                    let new = all.borrow_and_update()[requested.len()..].to_vec();
                    let remainders = remainders(&new);
                    requested.extend(new.into_iter().map(|log| (log.task, log)));
                    if !remainders.is_empty() {
                        send_command(&incoming.commands, &LogCommand::Read(remainders)).await?;
                    }
                }
                frame = next_frame(&mut decoder, &mut incoming.frames) => {
                    self.handle_frame(frame?, &requested, &incoming.commands, received_data).await?;
                }
            }
        }
    }

    async fn handle_frame(
        &self,
        frame: LogMessage,
        requested: &HashMap<TaskId, Arc<TaskLogCursor>>,
        commands: &CommandSender,
        received_data: &mut bool,
    ) -> Result<(), CloseReason> {
        match frame {
            LogMessage::Entries { task, entries } => {
                let log = requested.get(&task).ok_or(CloseReason::UnrequestedLog)?;
                // Backpressure: the node gets new credit only after the client's queue accepts the
                // chunk.
                let last = self
                    .out
                    .send_entries(&entries, log)
                    .await
                    .map_err(|error| CloseReason::Broken(error.to_string()))?;
                log.advance_to(last.ok_or(CloseReason::ClientDisconnected)?);
                *received_data = true;

                // Ignore the error: frames from a disconnected node may still be buffered.
                let _ = send_command(commands, &LogCommand::Credit(cost(entries.len()))).await;
                Ok(())
            }
            LogMessage::Ended { task, error } => {
                let log = requested.get(&task).ok_or(CloseReason::UnrequestedLog)?;
                if self.logs.end(log, error) {
                    self.changed.notify_one();
                }
                *received_data = true;
                Ok(())
            }
            LogMessage::Kept(mut logs) => {
                // The list also has the containers of the node.
                logs.truncate(2 * KEPT_LOGS_MAX);
                let is_requested = self.logs.receive_listing(logs);
                if !is_requested {
                    return Err(CloseReason::UnrequestedLog);
                }

                self.changed.notify_one();
                *received_data = true;
                Ok(())
            }
        }
    }
}

async fn send_command(commands: &CommandSender, command: &LogCommand) -> Result<(), CloseReason> {
    let frame = encode(command).map_err(|error| CloseReason::Broken(crate::chain(&error)))?;
    commands.send(Ok(frame)).await.map_err(|_| CloseReason::Closed)
}

async fn next_frame(
    decoder: &mut FrameDecoder,
    frames: &mut BodyDataStream,
) -> Result<LogMessage, CloseReason> {
    loop {
        if let Some(frame) =
            decoder.next_value().map_err(|error| CloseReason::Broken(crate::chain(&error)))?
        {
            return Ok(frame);
        }

        match frames.next().await {
            Some(Ok(chunk)) => decoder.extend(&chunk),
            Some(Err(error)) => return Err(CloseReason::Broken(error.to_string())),
            None => return Err(CloseReason::Closed),
        }
    }
}
