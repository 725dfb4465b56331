//! Passes the entries of a subscription to its client.

use super::{format::LogFormat, line::LogLine, task_log::TaskLogCursor};
use bytes::{Bytes, BytesMut};
use swarm_protocol::logs::InvalidEntry;
use swarm_types::Timestamp;
use tokio::sync::mpsc;

#[derive(Clone)]
pub(super) enum LogOutput {
    Docker(LogFormat, mpsc::Sender<Bytes>),
    Lines(mpsc::Sender<Vec<LogLine>>),
}

impl LogOutput {
    /// Waits until the client's queue accepts the entries. Returns the time of the last one, or
    /// `None` if the client has disconnected.
    pub(super) async fn send_entries(
        &self,
        entries: &[u8],
        log: &TaskLogCursor,
    ) -> Result<Option<Timestamp>, InvalidEntry> {
        match self {
            Self::Docker(format, chunks_tx) => {
                let mut chunk = BytesMut::with_capacity(entries.len());
                let last = format.write(entries, &log.origin, &mut chunk)?;
                Ok(chunks_tx.send(chunk.freeze()).await.is_ok().then_some(last))
            }
            Self::Lines(lines_tx) => {
                let lines = LogLine::parse_entries(entries, &log.names)?;
                let last = lines.last().ok_or(InvalidEntry)?.time;
                Ok(lines_tx.send(lines).await.is_ok().then_some(last))
            }
        }
    }

    /// Waits until the client disconnects.
    pub(super) async fn closed(&self) {
        match self {
            Self::Docker(_, chunks_tx) => chunks_tx.closed().await,
            Self::Lines(lines_tx) => lines_tx.closed().await,
        }
    }
}
