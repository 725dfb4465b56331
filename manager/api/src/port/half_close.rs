//! Lets a client close its sending half before it has the response.
//!
//! hyper's own option for this would never notice that the client of a silent stream is gone.

use std::{
    io,
    pin::Pin,
    sync::Weak,
    task::{Context, Poll, ready},
    time::Duration,
};
use swarm_rpc::node_stream::ByteStream;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

/// A client that has disconnected looks like one that has only stopped sending. Its request is
/// cancelled after this time.
const GRACE: Duration = Duration::from_secs(20);

/// Delays the end of the input while a handler runs.
pub(super) struct DelayedEnd {
    stream: Box<dyn ByteStream>,
    /// The connection has one strong reference, and each running handler has another.
    handlers: Weak<()>,
    grace: Option<Pin<Box<Sleep>>>,
}

impl DelayedEnd {
    pub(super) fn new(stream: Box<dyn ByteStream>, handlers: Weak<()>) -> Self {
        Self { stream, handlers, grace: None }
    }
}

impl AsyncRead for DelayedEnd {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let remaining = buffer.remaining();
        match ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
            Ok(()) if remaining > 0 && buffer.remaining() == remaining => {}
            // Some clients close TCP without a TLS alert.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            result => return Poll::Ready(result),
        }

        // The input has ended.
        if self.handlers.strong_count() > 1 {
            ready!(self.grace.get_or_insert_with(|| Box::pin(sleep(GRACE))).as_mut().poll(context));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for DelayedEnd {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    /// Makes hyper queue the bytes of a response with their guard, instead of copying them.
    fn is_write_vectored(&self) -> bool {
        true
    }
}
