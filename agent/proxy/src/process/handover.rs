//! Passes the listeners and the configuration from a running proxy to its successor.
//!
//! 1. The successor connects to the handover socket, and receives the listeners. It binds the ports
//!    that changed, and drops root.
//! 2. The predecessor sends its configuration and `Ready`. The successor applies it and responds
//!    with `Ready`.
//! 3. The predecessor stops accepting. It sends the changes since step 2, and `Ready`. The
//!    successor starts accepting.
//! 4. The successor sends each later change back, because the predecessor still serves its open
//!    connections.
//!
//! The listeners never close, so clients wait in their queues during step 3. A successor that fails
//! earlier changes nothing. Consecutive releases must agree on these steps.

use super::frames::{FrameStream, PEER_TIMEOUT, accept};
use crate::proxy::Proxy;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use serde::{Deserialize, Serialize};
use std::{
    io::{self, ErrorKind, IoSlice, IoSliceMut},
    os::{
        fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd},
        unix::net::UnixStream as BlockingStream,
    },
    path::Path,
};
use swarm_protocol::proxy::{ProxyConfig, ProxyDelta};
use swarm_types::error_chain::chain;
use tokio::{
    net::{UnixListener, UnixStream},
    time::timeout,
};

/// The listeners for control, handover, HTTP and HTTPS, in this order.
pub(super) type ListenerFds<Fd> = [Fd; 4];

#[derive(Serialize, Deserialize)]
enum HandoverMessage {
    Update(ProxyDelta),
    Ready,
    /// The successor was told to stop, and that applies to its predecessor too.
    Stop,
}

swarm_types::impl_msgpack!(HandoverMessage);

/// Returns `None` if no proxy runs. The caller is root, so this reads only descriptors.
pub(super) fn receive_listeners(
    path: &Path,
) -> io::Result<Option<(BlockingStream, ListenerFds<OwnedFd>)>> {
    let stream = match BlockingStream::connect(path) {
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) =>
        {
            return Ok(None);
        }
        stream => stream?,
    };
    stream.set_read_timeout(Some(PEER_TIMEOUT))?;

    let mut byte = [0];
    let mut data = [IoSliceMut::new(&mut byte)];
    let mut space = nix::cmsg_space!(ListenerFds<RawFd>);
    let message = match recvmsg::<()>(
        stream.as_raw_fd(),
        &mut data,
        Some(&mut space),
        MsgFlags::MSG_CMSG_CLOEXEC,
    ) {
        Err(nix::Error::ECONNRESET) => return Ok(None),
        Err(nix::Error::EAGAIN) => return Err(ErrorKind::TimedOut.into()),
        message => message?,
    };
    let Some(ControlMessageOwned::ScmRights(fds)) = message.cmsgs()?.next() else {
        return Ok(None);
    };

    // SAFETY: the kernel has just created these descriptors for this process, so they have no other
    // owner.
    let fds: Vec<_> = fds.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }).collect();
    let listeners: ListenerFds<OwnedFd> =
        fds.try_into().map_err(|_| io::Error::other("it sent too few listeners"))?;
    Ok(Some((stream, listeners)))
}

/// The connection to the predecessor or to the successor.
pub(super) struct Handover {
    proxy: &'static Proxy,
    frames: FrameStream,
    /// The configuration that both ends know.
    shared: ProxyConfig,
}

impl Handover {
    fn new(proxy: &'static Proxy, stream: UnixStream) -> Self {
        Self { proxy, frames: FrameStream::new(stream), shared: ProxyConfig::default() }
    }

    /// Runs the successor's steps 2 and 3.
    pub(super) async fn take_over(
        proxy: &'static Proxy,
        stream: BlockingStream,
    ) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        let mut handover = Self::new(proxy, UnixStream::from_std(stream)?);

        handover.wait_for_ready().await?;
        handover.frames.send(&HandoverMessage::Ready).await?;
        handover.wait_for_ready().await?;
        Ok(handover)
    }

    /// Runs the successor's step 4 until the predecessor exits or this proxy stops.
    pub(super) async fn update_predecessor(mut self) -> io::Result<()> {
        let mut updates_rx = self.proxy.is_configured.subscribe();
        loop {
            self.send_changes().await?;
            tokio::select! {
                _ = updates_rx.changed() => {}
                _ = self.frames.receive::<HandoverMessage>() => return Ok(()),
                () = self.proxy.stopping.cancelled() => {
                    return self.frames.send(&HandoverMessage::Stop).await;
                }
            }
        }
    }

    /// Runs the predecessor's steps 1 and 2 with each candidate until one is ready.
    pub(super) async fn wait_for_successor(
        proxy: &'static Proxy,
        listener: &UnixListener,
        fds: ListenerFds<RawFd>,
    ) -> Self {
        loop {
            match Self::offer(proxy, accept(listener).await, fds).await {
                Ok(handover) => return handover,
                // Both proxies share a log, and the error of the new one must stay its last line.
                Err(error) => tracing::debug!("a new proxy did not take over: {}", chain(&error)),
            }
        }
    }

    async fn offer(
        proxy: &'static Proxy,
        stream: UnixStream,
        fds: ListenerFds<RawFd>,
    ) -> io::Result<Self> {
        sendmsg::<()>(
            stream.as_raw_fd(),
            &[IoSlice::new(&[0])],
            &[ControlMessage::ScmRights(&fds)],
            MsgFlags::MSG_NOSIGNAL,
            None,
        )?;

        let mut handover = Self::new(proxy, stream);
        handover.send_changes_and_ready().await?;
        handover.wait_for_ready().await?;
        Ok(handover)
    }

    pub(super) async fn send_changes_and_ready(&mut self) -> io::Result<()> {
        self.send_changes().await?;
        self.frames.send(&HandoverMessage::Ready).await
    }

    async fn send_changes(&mut self) -> io::Result<()> {
        if !*self.proxy.is_configured.borrow() {
            return Ok(());
        }

        let previous =
            std::mem::replace(&mut self.shared, self.proxy.snapshot.load().config.clone());
        self.frames.send(&HandoverMessage::Update(self.shared.changes_since(&previous))).await
    }

    async fn wait_for_ready(&mut self) -> io::Result<()> {
        timeout(PEER_TIMEOUT, self.follow()).await?
    }

    /// Applies the messages of the other proxy up to its next `Ready`.
    pub(super) async fn follow(&mut self) -> io::Result<()> {
        loop {
            let Some(message) = self.frames.receive::<HandoverMessage>().await? else {
                return Err(io::Error::other("the other proxy closed the connection"));
            };

            match message {
                HandoverMessage::Update(delta) => {
                    self.shared.apply(delta);
                    self.proxy.configure(&self.shared);
                }
                HandoverMessage::Ready => return Ok(()),
                HandoverMessage::Stop => self.proxy.stopping.cancel(),
            }
        }
    }
}
