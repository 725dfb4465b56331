//! Looks at the first bytes of a connection, and reads a header of the PROXY protocol.

use bytes::{Buf as _, BytesMut};
use ppp::{v1, v2};
use std::{
    io,
    net::IpAddr,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    net::TcpStream,
};

const V1_HEADER_BYTES_MAX: usize = 107;
/// The last two of these bytes are the length of the rest.
const V2_FIXED_BYTES: usize = 16;

pub(super) struct Addresses {
    pub source: IpAddr,
    pub destination: IpAddr,
}

impl Addresses {
    fn new<A: Into<IpAddr>>(source: A, destination: A) -> Self {
        Self {
            source: source.into().to_canonical(),
            destination: destination.into().to_canonical(),
        }
    }
}

pub(super) struct ClientSocket {
    stream: TcpStream,
    /// A read returns these bytes first.
    peeked: BytesMut,
}

impl ClientSocket {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream, peeked: BytesMut::new() }
    }

    /// Waits for no byte after the first that differs.
    pub(super) async fn starts_with(&mut self, prefix: &[u8]) -> io::Result<bool> {
        while self.peeked.len() < prefix.len() && prefix.starts_with(&self.peeked) {
            self.peek(self.peeked.len() + 1).await?;
        }
        Ok(self.peeked.starts_with(prefix))
    }

    /// Returns `None` without a header, and for a header without addresses, which a load balancer
    /// sends for its health checks.
    pub(super) async fn read_proxy_header(&mut self) -> io::Result<Option<Addresses>> {
        if self.starts_with(b"PROXY ").await? {
            let mut length = 1;
            while length < V1_HEADER_BYTES_MAX && !self.peek(length).await?.ends_with(b"\n") {
                length += 1;
            }
            self.peek(length).await?;

            let bytes = self.peeked.split_to(length);
            let header = v1::Header::try_from(&bytes[..]).map_err(io::Error::other)?;
            return Ok(match header.addresses {
                v1::Addresses::Tcp4(pair) => {
                    Some(Addresses::new(pair.source_address, pair.destination_address))
                }
                v1::Addresses::Tcp6(pair) => {
                    Some(Addresses::new(pair.source_address, pair.destination_address))
                }
                v1::Addresses::Unknown => None,
            });
        }

        if !self.starts_with(v2::PROTOCOL_PREFIX).await? {
            return Ok(None);
        }

        let mut length_field = &self.peek(V2_FIXED_BYTES).await?[V2_FIXED_BYTES - 2..];
        let length = V2_FIXED_BYTES + usize::from(length_field.get_u16());
        self.peek(length).await?;

        let bytes = self.peeked.split_to(length);
        let header = v2::Header::try_from(&bytes[..]).map_err(io::Error::other)?;
        Ok(match (header.command, header.addresses) {
            (v2::Command::Proxy, v2::Addresses::IPv4(pair)) => {
                Some(Addresses::new(pair.source_address, pair.destination_address))
            }
            (v2::Command::Proxy, v2::Addresses::IPv6(pair)) => {
                Some(Addresses::new(pair.source_address, pair.destination_address))
            }
            _ => None,
        })
    }

    async fn peek(&mut self, length: usize) -> io::Result<&[u8]> {
        while self.peeked.len() < length {
            if self.stream.read_buf(&mut self.peeked).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(&self.peeked[..length])
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        output: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.peeked.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, output);
        }

        let length = self.peeked.len().min(output.remaining());
        output.put_slice(&self.peeked.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientSocket {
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
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
