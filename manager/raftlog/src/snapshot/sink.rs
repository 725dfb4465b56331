//! Writes a snapshot from asynchronous code.

use std::path::PathBuf;

use bytes::Bytes;
use openraft::type_config::alias::SnapshotMetaOf;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::{CHUNKS_QUEUED_MAX, SnapshotError, SnapshotStore, StoredSnapshot};
use crate::LogTypes;

enum Message {
    Chunk(Bytes),
    Commit,
}

type Outcome<C> = Result<Option<StoredSnapshot<C>>, SnapshotError>;

/// A snapshot that a background thread writes. Dropping the sink before [`commit`](Self::commit)
/// removes the file.
#[derive(Debug)]
pub struct SnapshotSink<C: LogTypes> {
    messages: mpsc::Sender<Message>,
    /// `None` after the thread was joined.
    thread: Option<JoinHandle<Outcome<C>>>,
    dir: PathBuf,
}

impl<C: LogTypes> SnapshotSink<C> {
    pub(super) fn start(store: SnapshotStore<C>, meta: SnapshotMetaOf<C>) -> Self {
        let (messages, received) = mpsc::channel(CHUNKS_QUEUED_MAX);
        let dir = store.dir().to_path_buf();
        let thread = tokio::task::spawn_blocking(move || write(&store, meta, received));
        SnapshotSink { messages, thread: Some(thread), dir }
    }

    /// Adds a chunk of any size, ideally a few hundred kilobytes. Waits while the queue is full.
    /// Abandon the snapshot after an error, or after dropping this future.
    pub async fn push(&mut self, chunk: Bytes) -> Result<(), SnapshotError> {
        match self.messages.send(Message::Chunk(chunk)).await {
            Ok(()) => Ok(()),
            Err(_) => Err(self.failure().await),
        }
    }

    /// Finishes the snapshot; see [`SnapshotWriter::commit`](super::SnapshotWriter::commit).
    pub async fn commit(mut self) -> Result<StoredSnapshot<C>, SnapshotError> {
        if self.messages.send(Message::Commit).await.is_err() {
            return Err(self.failure().await);
        }

        self.outcome().await?.ok_or_else(|| SnapshotError::stopped(&self.dir))
    }

    async fn failure(&mut self) -> SnapshotError {
        self.outcome().await.err().unwrap_or_else(|| SnapshotError::stopped(&self.dir))
    }

    async fn outcome(&mut self) -> Outcome<C> {
        let Some(thread) = self.thread.as_mut() else {
            return Err(SnapshotError::stopped(&self.dir));
        };

        let joined = thread.await;
        self.thread = None;

        match joined.map_err(|failed| failed.try_into_panic()) {
            Ok(outcome) => outcome,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_)) => Err(SnapshotError::stopped(&self.dir)),
        }
    }
}

/// Runs on the background thread until the snapshot is committed or abandoned.
fn write<C: LogTypes>(
    store: &SnapshotStore<C>,
    meta: SnapshotMetaOf<C>,
    mut messages: mpsc::Receiver<Message>,
) -> Outcome<C> {
    let mut writer = store.create(meta)?;
    while let Some(message) = messages.blocking_recv() {
        match message {
            Message::Chunk(chunk) => writer.append(&chunk)?,
            Message::Commit => return writer.commit().map(Some),
        }
    }
    Ok(None)
}
