//! Passes a byte stream from one thread to another without copying it.

use bytes::{Buf as _, Bytes};
use std::io::{self, BufRead, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// Limits the queue to a few megabytes. The sender blocks while the queue is full.
const CHUNKS_MAX: usize = 32;

/// Reads the chunks of a channel. The stream ends when the sender is dropped.
pub(super) struct ChunkReader {
    chunks_rx: Receiver<io::Result<Bytes>>,
    chunk: Bytes,
}

impl ChunkReader {
    pub(super) fn channel() -> (SyncSender<io::Result<Bytes>>, Self) {
        let (chunks_tx, chunks_rx) = sync_channel(CHUNKS_MAX);
        (chunks_tx, Self { chunks_rx, chunk: Bytes::new() })
    }
}

impl BufRead for ChunkReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.chunk.is_empty()
            && let Ok(chunk) = self.chunks_rx.recv()
        {
            self.chunk = chunk?;
        }
        Ok(&self.chunk)
    }

    fn consume(&mut self, length: usize) {
        self.chunk.advance(length);
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}
