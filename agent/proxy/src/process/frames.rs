//! Sends and receives frames on a Unix socket.

use serde::de::DeserializeOwned;
use std::{io, time::Duration};
use swarm_protocol::frame::{self, FrameDecoder};
use swarm_types::msgpack::MessagePack;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
};

/// The time for another local process to read a frame, or to take its step of a handover.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct FrameStream {
    stream: UnixStream,
    decoder: FrameDecoder,
}

impl FrameStream {
    pub(super) fn new(stream: UnixStream) -> Self {
        Self { stream, decoder: FrameDecoder::with_max(frame::LARGE_FRAME_BYTES_MAX) }
    }

    pub(super) async fn send(&mut self, message: &impl MessagePack) -> io::Result<()> {
        let bytes = frame::encode(message).map_err(io::Error::other)?;
        tokio::time::timeout(PEER_TIMEOUT, self.stream.write_all(&bytes)).await?
    }

    /// Returns `None` when the peer has closed. Dropping the future loses no frame.
    pub(super) async fn receive<T: MessagePack + DeserializeOwned>(
        &mut self,
    ) -> io::Result<Option<T>> {
        loop {
            if let Some(message) = self.decoder.next_value().map_err(io::Error::other)? {
                return Ok(Some(message));
            }

            let mut bytes = Vec::with_capacity(16 << 10);
            if self.stream.read_buf(&mut bytes).await? == 0 {
                return Ok(None);
            }
            self.decoder.extend(&bytes);
        }
    }
}

pub(super) async fn accept(listener: &UnixListener) -> UnixStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(error) => tracing::warn!("could not accept a local connection: {error}"),
        }
        tokio::time::sleep(crate::server::ACCEPT_PAUSE).await;
    }
}
