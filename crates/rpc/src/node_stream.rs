//! One end of a byte stream between two nodes. [`swarm_protocol::node_stream`] describes the
//! protocol.
//!
//! Invariant: a read returns the end of the data only after the other end has shut down its sending
//! half. Every other end is an error.

use crate::FrameCodec;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};
use swarm_protocol::node_stream::{CHUNK_BYTES_MAX, CHUNK_FRAMING};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
};
use tokio_util::{codec::FramedRead, io::StreamReader, sync::PollSender};

/// A writer waits while this many chunks are queued.
pub const QUEUED_CHUNKS_MAX: usize = 2;

pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Decodes `incoming` and encodes into `outgoing_tx`. Calls `on_break` before a read returns an
/// error.
pub fn node_stream(
    incoming: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    outgoing_tx: mpsc::Sender<Bytes>,
    on_break: impl FnOnce(&io::Error) + Send + 'static,
) -> Box<dyn ByteStream> {
    let chunks = FramedRead::new(StreamReader::new(incoming.boxed()), FrameCodec(CHUNK_FRAMING));
    let chunks = stream::try_unfold((chunks, on_break), |(mut chunks, on_break)| async move {
        match chunks.next().await.unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into())) {
            // An empty chunk is a half-close.
            Ok(chunk) if chunk.is_empty() => Ok(None),
            Ok(chunk) => Ok(Some((chunk, (chunks, on_break)))),
            Err(error) => {
                on_break(&error);
                Err(error)
            }
        }
    });

    let writer = ChunkWriter { chunks_tx: PollSender::new(outgoing_tx), is_shut_down: false };
    Box::new(tokio::io::join(StreamReader::new(chunks.boxed()), writer))
}

struct ChunkWriter {
    chunks_tx: PollSender<Bytes>,
    is_shut_down: bool,
}

impl ChunkWriter {
    fn poll_send(&mut self, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<()>> {
        ready!(self.chunks_tx.poll_reserve(context)).map_err(|_| io::ErrorKind::BrokenPipe)?;

        let chunk = CHUNK_FRAMING.encode(&[data]).expect("chunks are bounded");
        Poll::Ready(self.chunks_tx.send_item(chunk).map_err(|_| io::ErrorKind::BrokenPipe.into()))
    }
}

impl AsyncWrite for ChunkWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let data = &data[..data.len().min(CHUNK_BYTES_MAX)];
        // An empty chunk would be a half-close.
        if !data.is_empty() {
            ready!(self.poll_send(context, data))?;
        }
        Poll::Ready(Ok(data.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_shut_down {
            ready!(self.poll_send(context, &[]))?;
            self.is_shut_down = true;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn only_a_shutdown_is_the_end_of_the_data() {
        for shuts_down in [true, false] {
            let (chunks_tx, mut chunks_rx) = mpsc::channel(8);
            let (broken_tx, mut broken_rx) = tokio::sync::oneshot::channel();
            let mut near = node_stream(stream::pending(), chunks_tx, |_| ());
            let mut far = node_stream(
                stream::poll_fn(move |context| chunks_rx.poll_recv(context)).map(Ok),
                mpsc::channel(1).0,
                |_| broken_tx.send(()).unwrap(),
            );
            let sent = vec![7; 2 * CHUNK_BYTES_MAX + 1];
            let mut received = Vec::new();
            near.write_all(&sent).await.unwrap();
            if shuts_down {
                near.shutdown().await.unwrap();
            }
            drop(near);
            let end = far.read_to_end(&mut received).await;
            assert_eq!(
                (received == sent, end.is_ok(), broken_rx.try_recv().is_err()),
                (true, shuts_down, shuts_down)
            );
        }
    }
}
