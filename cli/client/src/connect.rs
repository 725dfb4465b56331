//! Opens Unix, TCP, TLS and ssh connections.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustls::CertificateError;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::endpoint::{Endpoint, Transport};
use crate::error::ConnectError;
use crate::ssh;
use crate::tls::TlsMaterial;

/// Applies to connecting and to the TLS handshake. Docker uses the same value, and even a distant
/// daemon needs less than a second.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Applies to each address of a name but the last, so two dead managers leave time for a third.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// The transport of a [`Connection`]: a socket, a TLS session or an ssh process.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// A raw connection to a daemon. Shutdown closes only the write half.
pub type Connection = Box<dyn ByteStream>;

/// Keeps the connections of a client on one address of a name, for as long as that accepts them.
///
/// A name may lead to several managers. Only the one on which a command has begun to deploy lets
/// that command outlast the expiry of its login.
#[derive(Clone, Default)]
pub(crate) struct LastAddress(Arc<Mutex<Option<SocketAddr>>>);

impl LastAddress {
    async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let last = *self.0.lock().expect("the lock is not poisoned");

        let connected = with_connect_timeout(async {
            let mut addresses = Vec::from_iter(lookup_host((host, port)).await?);
            addresses.sort_by_key(|address| Some(*address) != last);
            connect_to_any(&addresses).await
        })
        .await;

        let address = connected.as_ref().ok().and_then(|stream| stream.peer_addr().ok());
        *self.0.lock().expect("the lock is not poisoned") = address;
        connected
    }
}

/// Tries the addresses in order, and returns the error of the last one.
async fn connect_to_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let Some((last, others)) = addresses.split_last() else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the name has no address"));
    };

    // A host that is off may drop the packets instead of refusing them.
    for address in others {
        if let Ok(Ok(stream)) = timeout(ADDRESS_TIMEOUT, TcpStream::connect(*address)).await {
            return Ok(stream);
        }
    }
    TcpStream::connect(*last).await
}

/// Connects to `endpoint` without sending a request.
pub async fn dial(endpoint: &Endpoint) -> Result<Connection, ConnectError> {
    dial_again(endpoint, &LastAddress::default()).await
}

pub(crate) async fn dial_again(
    endpoint: &Endpoint,
    last: &LastAddress,
) -> Result<Connection, ConnectError> {
    let name = endpoint.to_string();
    match &endpoint.transport {
        Transport::Unix { path } => unix(path, name).await,
        Transport::Tcp { host, port, tls } => tcp(host, *port, tls.as_ref(), last, name).await,
        Transport::Ssh(target) => {
            let stream = ssh::connect(target)
                .map_err(|source| ConnectError::Ssh { endpoint: name, source: Arc::new(source) })?;
            Ok(Box::new(stream))
        }
    }
}

async fn unix(path: &Path, endpoint: String) -> Result<Connection, ConnectError> {
    with_connect_timeout(UnixStream::connect(path))
        .await
        .map(|stream| Box::new(stream) as Connection)
        .map_err(|source| {
            let source = Arc::new(source);
            match source.kind() {
                io::ErrorKind::PermissionDenied => ConnectError::Permission { endpoint, source },
                _ => ConnectError::Unreachable { endpoint, source },
            }
        })
}

async fn tcp(
    host: &str,
    port: u16,
    tls: Option<&TlsMaterial>,
    last: &LastAddress,
    endpoint: String,
) -> Result<Connection, ConnectError> {
    let config = tls
        .map(|material| material.client_config().map(Arc::new))
        .transpose()
        .map_err(|error| ConnectError::Tls(Arc::new(error)))?;

    let stream = last.connect(host, port).await.map_err(|source| {
        let endpoint = endpoint.clone();
        let source = Arc::new(source);
        match source.kind() {
            io::ErrorKind::ConnectionRefused | io::ErrorKind::TimedOut => {
                ConnectError::Unreachable { endpoint, source }
            }
            _ => ConnectError::Dial { endpoint, source },
        }
    })?;

    // Requests are small, so Nagle's algorithm would delay them.
    let dial_error =
        |source| ConnectError::Dial { endpoint: endpoint.clone(), source: Arc::new(source) };
    stream.set_nodelay(true).map_err(dial_error)?;

    let Some(config) = config else {
        return Ok(Box::new(stream));
    };

    let handshake_error =
        |reason: String| ConnectError::Handshake { endpoint: endpoint.clone(), reason };
    let name = ServerName::try_from(host.to_string())
        .map_err(|error| handshake_error(error.to_string()))?;
    let stream = with_connect_timeout(TlsConnector::from(config).connect(name, stream))
        .await
        .map_err(|error| handshake_error(tls_reason(&error)))?;
    Ok(Box::new(stream))
}

async fn with_connect_timeout<T>(connecting: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(CONNECT_TIMEOUT, connecting)
        .await
        .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "i/o timeout")))
}

/// Describes a TLS error with Docker's messages.
pub(crate) fn tls_reason(error: &(dyn std::error::Error + 'static)) -> String {
    let Some(tls) = find_tls_error(error) else {
        return error.to_string();
    };

    match tls {
        rustls::Error::InvalidMessage(_) => {
            "http: server gave HTTP response to HTTPS client".into()
        }
        rustls::Error::InvalidCertificate(reason) => {
            let reason = match reason {
                CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                    "certificate signed by unknown authority".to_string()
                }
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. } => {
                    "certificate has expired or is not yet valid".to_string()
                }
                other => other.to_string(),
            };
            format!("tls: failed to verify certificate: x509: {reason}")
        }
        rustls::Error::AlertReceived(alert) => format!(
            "the server probably has client authentication (--tlsverify) enabled; \
             check your TLS client certification settings: remote error: tls: {alert:?}"
        ),
        other => format!("tls: {other}"),
    }
}

/// Searches the source chain for a TLS error.
pub(crate) fn find_tls_error<'e>(
    error: &'e (dyn std::error::Error + 'static),
) -> Option<&'e rustls::Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(tls) = error.downcast_ref::<rustls::Error>() {
            return Some(tls);
        }

        // `io::Error::source` skips the wrapped error.
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = match inner {
            Some(inner) => Some(inner as &(dyn std::error::Error + 'static)),
            None => error.source(),
        };
    }

    None
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    #[tokio::test]
    async fn an_address_that_drops_packets_leaves_time_for_the_next() {
        // Linux drops the packets to a listener whose queue is full.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let silent = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let live = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [silent.local_addr().unwrap(), live.local_addr().unwrap()];

        let stream = with_connect_timeout(connect_to_any(&addresses)).await.unwrap();

        assert_eq!(stream.peer_addr().unwrap(), addresses[1]);
    }
}
