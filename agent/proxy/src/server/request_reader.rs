//! Passes the input of an HTTP/1 connection through the scanner, limits the time of a head, and
//! closes without losing a response.

use super::request_scanner::RequestScanner;
use bytes::{Buf as _, Bytes};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

/// Counts from the first byte of a head. hyper's own limit would also end idle connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Closing a socket with unread input resets it, and the client may lose an early response such
/// as 413.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct RequestReader<S> {
    pub stream: S,
    /// Read from `stream`, but not scanned yet.
    pub unscanned: Bytes,
    replacement: &'static [u8],
    scanner: RequestScanner,
    head_timer: Option<Pin<Box<Sleep>>>,
    linger_timer: Option<Pin<Box<Sleep>>>,
}

impl<S> RequestReader<S> {
    pub(super) fn new(stream: S) -> Self {
        Self {
            stream,
            unscanned: Bytes::new(),
            replacement: &[],
            scanner: RequestScanner::default(),
            head_timer: None,
            linger_timer: None,
        }
    }

    /// Returns the number of bytes that pass unchanged, and the number of consumed bytes.
    fn scan(&mut self, input: &[u8]) -> (usize, usize) {
        let (length, replacement) = self.scanner.scan(input);
        self.replacement = replacement.unwrap_or_default();
        if !self.scanner.is_in_head() {
            self.head_timer = None;
        }

        (length, length + usize::from(replacement.is_some()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RequestReader<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        output: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = output.filled().len();
        if self.unscanned.is_empty() && self.replacement.is_empty() {
            if Pin::new(&mut self.stream).poll_read(cx, output)?.is_pending() {
                if !self.scanner.is_in_head() {
                    return Poll::Pending;
                }

                let timer = self.head_timer.get_or_insert_with(|| Box::pin(sleep(HEAD_TIMEOUT)));
                ready!(timer.as_mut().poll(cx));
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }

            let (length, consumed) = self.scan(&output.filled()[start..]);
            self.unscanned = Bytes::copy_from_slice(&output.filled()[start + consumed..]);
            output.set_filled(start + length);
        }

        loop {
            let length = self.replacement.len().min(output.remaining());
            output.put_slice(&self.replacement[..length]);
            self.replacement.advance(length);

            let has_whole_request =
                output.filled().len() > start && self.scanner.is_between_requests();
            if self.unscanned.is_empty() || output.remaining() == 0 || has_whole_request {
                return Poll::Ready(Ok(()));
            }

            let input = self.unscanned.slice(..self.unscanned.len().min(output.remaining()));
            let (length, consumed) = self.scan(&input);
            output.put_slice(&input[..length]);
            self.unscanned.advance(consumed);
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for RequestReader<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger_timer.is_none() {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            if self.scanner.is_between_requests() && self.unscanned.is_empty() {
                return Poll::Ready(Ok(()));
            }
        }

        let mut discarded = [0; 8192];
        while self
            .linger_timer
            .get_or_insert_with(|| Box::pin(sleep(LINGER_TIMEOUT)))
            .as_mut()
            .poll(cx)
            .is_pending()
        {
            let mut input = ReadBuf::new(&mut discarded);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut input))?;
            if input.filled().is_empty() {
                break;
            }
        }

        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test(start_paused = true)]
    async fn the_time_of_a_head_counts_from_its_first_byte() {
        let (mut client, server) = tokio::io::duplex(64);
        let started_at = tokio::time::Instant::now();
        tokio::spawn(async move {
            sleep(HEAD_TIMEOUT * 2).await;
            while client.write_all(b"G").await.is_ok() {
                sleep(Duration::from_secs(7)).await;
            }
        });
        let error = RequestReader::new(server).read_to_end(&mut Vec::new()).await.unwrap_err();
        assert_eq!(
            (error.kind(), started_at.elapsed()),
            (io::ErrorKind::TimedOut, HEAD_TIMEOUT * 3)
        );
    }
}
