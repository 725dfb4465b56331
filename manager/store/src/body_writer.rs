//! Streams the output of a blocking encoder as an HTTP body.

use axum::body::Body;
use bytes::Bytes;
use std::io::{self, BufWriter, Write};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

pub const CHUNK_BYTES: usize = 256 << 10;
/// Limits the chunks between the codec thread and the connection.
pub const CHUNKS_QUEUED_MAX: usize = 4;

/// Runs `encode` on a blocking thread. Its writes fail once the body is dropped.
pub fn write_body(
    encode: impl FnOnce(&mut BufWriter<ChunkWriter>) -> io::Result<()> + Send + 'static,
) -> Body {
    let (chunks_tx, chunks_rx) = mpsc::channel(CHUNKS_QUEUED_MAX);
    tokio::task::spawn_blocking(move || {
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(chunks_tx));
        if let Err(error) = encode(&mut out).and_then(|()| out.flush()) {
            tracing::debug!(%error, "a stream of the state ended early");
            // The receiver must not mistake a truncated stream for a complete one.
            drop(out.get_ref().0.blocking_send(Err(error)));
        }
    });

    Body::from_stream(ReceiverStream::new(chunks_rx))
}

pub struct ChunkWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(Ok(Bytes::copy_from_slice(bytes)))
            .map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
