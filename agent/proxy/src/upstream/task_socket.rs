//! The TCP connection to a task. It detects that the task's host has fallen silent.
//!
//! The kernel of a live host acknowledges segments and probes, however slow the task is.
//! `TCP_USER_TIMEOUT` is not used, because it also ends a connection whose task pauses reading an
//! upload.

use crate::locks::Mutex;
use socket2::{SockRef, TcpKeepalive};
use std::{
    io,
    os::fd::AsRawFd as _,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// The time between probes while a request waits for its response. Linux accepts no less.
pub(super) const FAST_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Ends a quiet stream a minute after its host fell silent.
const SLOW_PROBES: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(5))
    .with_retries(6);
const FAST_PROBES: TcpKeepalive = TcpKeepalive::new()
    .with_time(FAST_PROBE_INTERVAL)
    .with_interval(FAST_PROBE_INTERVAL)
    .with_retries(60);
/// Bounds the kernel's memory for a task that reads slowly.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

#[derive(Clone)]
pub(super) struct TaskSocket(Arc<Mutex<TcpStream>>);

impl TaskSocket {
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&SLOW_PROBES)?;
        SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
        Ok(Self(Arc::new(Mutex::new(stream))))
    }

    pub(super) fn set_fast_probes(&self, is_fast: bool) -> io::Result<()> {
        let probes = if is_fast { &FAST_PROBES } else { &SLOW_PROBES };
        SockRef::from(&*self.0.lock()).set_tcp_keepalive(probes)
    }

    /// Returns the time since the last acknowledgement if several segments or probes are
    /// unanswered, and otherwise zero.
    pub(super) fn observe_silence(&self) -> io::Result<Duration> {
        // SAFETY: `tcp_info` has only integers, for which zero is valid.
        let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
        let mut length = size_of_val(&info) as libc::socklen_t;
        let fd = self.0.lock().as_raw_fd();

        // SAFETY: `self` keeps the descriptor open, and the kernel writes at most `length` bytes to
        // `info`.
        nix::errno::Errno::result(unsafe {
            libc::getsockopt(
                fd,
                libc::IPPROTO_TCP,
                libc::TCP_INFO,
                (&raw mut info).cast(),
                &raw mut length,
            )
        })?;

        let is_unanswered = info.tcpi_retransmits >= 2 || info.tcpi_probes >= 2;
        Ok(if is_unanswered {
            Duration::from_millis(info.tcpi_last_ack_recv.into())
        } else {
            Duration::ZERO
        })
    }

    /// Discards the unacknowledged bytes, so that a host that returns does not receive an abandoned
    /// request.
    pub(super) fn abort(&self) -> io::Result<()> {
        let stream = self.0.lock();
        SockRef::from(&*stream).set_linger(Some(Duration::ZERO))?;
        SockRef::from(&*stream).shutdown(std::net::Shutdown::Both)
    }
}

impl AsyncRead for TaskSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        output: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, output)
    }
}

impl AsyncWrite for TaskSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    /// A task may respond early and close. hyper would drop that response after a failed write, so
    /// the read reports the close instead.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut stream = self.0.lock();
        let result = match slices {
            [bytes] => Pin::new(&mut *stream).poll_write(cx, bytes),
            _ => Pin::new(&mut *stream).poll_write_vectored(cx, slices),
        };

        match result {
            Poll::Ready(Err(error))
                if matches!(
                    error.kind(),
                    io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset
                ) =>
            {
                Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
            }
            result => result,
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}
