//! Sends a query that is too long for a `Uri`. `docker build` puts all build arguments into the
//! query.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};

/// A request extension with the encoded query and its question mark. The request's URI must have no
/// query.
#[derive(Clone)]
pub struct LongQuery(pub String);

impl LongQuery {
    /// Writes the method and path in `line_start`, then the query. The returned stream drops
    /// hyper's copy of `line_start`.
    pub(super) async fn write_after(
        self,
        line_start: String,
        stream: impl AsyncRead + AsyncWrite,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Unpin> {
        let (input, mut output) = tokio::io::split(stream);
        output.write_all([line_start.as_str(), &self.0].concat().as_bytes()).await?;
        Ok(tokio::io::join(input, SkippingWriter { output, skip_bytes: line_start.len() }))
    }
}

struct SkippingWriter<W> {
    output: W,
    skip_bytes: usize,
}

impl<W: AsyncWrite + Unpin> AsyncWrite for SkippingWriter<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let skipped = self.skip_bytes.min(bytes.len());
        self.skip_bytes -= skipped;

        if skipped > 0 {
            Poll::Ready(Ok(skipped))
        } else {
            Pin::new(&mut self.output).poll_write(context, bytes)
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_shutdown(context)
    }
}
