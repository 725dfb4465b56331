//! HTTP/1.1 client for the two local servers: dockerd and the manager's private socket.
//!
//! For example, the supervisor asks the local manager for its status. [`fetch`] connects to the
//! manager's [`Endpoint`], sends one request, and buffers the response within limits of time and
//! size.
//!
//! The crate knows no path. Each request to dockerd is a method of `swarm-engine`.

mod long_query;
mod process;

pub use long_query::LongQuery;
pub use process::{read_work, waits_for_cpu_or_disk};
pub use swarm_rpc::node_stream::ByteStream;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{
    body::{Body, Incoming},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use std::{
    error::Error,
    fmt, io,
    path::{Path, PathBuf},
    time::Duration,
};
use swarm_protocol::ErrorBody;
use tokio::{
    net::{TcpStream, UnixStream},
    time::timeout,
};

/// Applies to TCP only. A Unix socket connects or fails at once.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The address of a server or a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    Unix(PathBuf),
    /// Holds `HOST:PORT`.
    Tcp(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidEndpoint {
    #[error("expected unix://PATH or tcp://IP:PORT")]
    Scheme,
    #[error("the path of a unix socket must be absolute")]
    Path,
    #[error("expected IP:PORT after tcp://")]
    Authority,
}

impl Endpoint {
    /// Parses `unix://PATH` or `tcp://HOST[:PORT]`. An empty host means `0.0.0.0`.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, InvalidEndpoint> {
        if let Some(path) = text.strip_prefix("unix://") {
            let path = Path::new(path);
            return if path.is_absolute() {
                Ok(Self::Unix(path.to_owned()))
            } else {
                Err(InvalidEndpoint::Path)
            };
        }

        let authority =
            text.strip_prefix("tcp://").ok_or(InvalidEndpoint::Scheme)?.trim_end_matches('/');
        let (host, port) = split_authority(authority).ok_or(InvalidEndpoint::Authority)?;
        let host = if host.is_empty() { "0.0.0.0" } else { host };
        Ok(Self::Tcp(format!("{host}:{}", port.unwrap_or(default_port))))
    }
}

/// Splits `HOST[:PORT]` or `[IPV6][:PORT]`. The host keeps its brackets.
fn split_authority(authority: &str) -> Option<(&str, Option<u16>)> {
    if authority.contains(['/', '@', '?', '#', ' ']) {
        return None;
    }

    let host_end = if authority.starts_with('[') {
        authority.find(']')? + 1
    } else {
        authority.find(':').unwrap_or(authority.len())
    };
    let (host, port) = authority.split_at(host_end);

    match port.strip_prefix(':') {
        Some(port) => Some((host, Some(port.parse().ok()?))),
        None if port.is_empty() => Some((host, None)),
        None => None,
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp(authority) => write!(f, "tcp://{authority}"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    #[error("could not connect to {endpoint}")]
    Connect {
        endpoint: Endpoint,
        #[source]
        source: io::Error,
    },
    /// Also covers a response that is not HTTP.
    #[error("the connection to {endpoint} broke")]
    Broken {
        endpoint: Endpoint,
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
    #[error("{endpoint} did not respond within {} ms", .after.as_millis())]
    Timeout { endpoint: Endpoint, after: Duration },
    #[error("the response of {endpoint} is longer than {bytes_max} bytes")]
    TooLong { endpoint: Endpoint, bytes_max: usize },
}

impl BackendError {
    pub fn broken(endpoint: &Endpoint, source: impl Error + Send + Sync + 'static) -> Self {
        Self::Broken { endpoint: endpoint.clone(), source: Box::new(source) }
    }
}

pub async fn connect(endpoint: &Endpoint) -> Result<Box<dyn ByteStream>, BackendError> {
    let failed = |source| BackendError::Connect { endpoint: endpoint.clone(), source };
    Ok(match endpoint {
        Endpoint::Unix(path) => Box::new(UnixStream::connect(path).await.map_err(failed)?),
        Endpoint::Tcp(authority) => {
            let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(authority))
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            Box::new(connected.map_err(failed)?)
        }
    })
}

/// A body that hyper can send on a spawned connection.
pub trait RequestBody:
    Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static
{
}

impl<B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static> RequestBody
    for B
{
}

/// Opens a connection and spawns its driver. Calls `on_close` when the connection closes.
pub async fn open<B: RequestBody>(
    endpoint: &Endpoint,
    on_close: impl FnOnce() + Send + 'static,
) -> Result<http1::SendRequest<B>, BackendError> {
    handshake(endpoint, connect(endpoint).await?, on_close).await
}

async fn handshake<B: RequestBody>(
    endpoint: &Endpoint,
    stream: Box<dyn ByteStream>,
    on_close: impl FnOnce() + Send + 'static,
) -> Result<http1::SendRequest<B>, BackendError> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|source| BackendError::broken(endpoint, source))?;

    tokio::spawn(async move {
        if let Err(error) = connection.with_upgrades().await {
            // The caller receives the same error through the response or its body.
            tracing::trace!(%error, "connection to a local server broke");
        }
        on_close();
    });

    Ok(sender)
}

/// Sends one request on a new connection.
pub async fn send<B: RequestBody>(
    endpoint: &Endpoint,
    request: Request<B>,
) -> Result<Response<Incoming>, BackendError> {
    send_on(endpoint, connect(endpoint).await?, request).await
}

/// Sends one request on `stream`. Errors name `endpoint`.
pub async fn send_on<B: RequestBody>(
    endpoint: &Endpoint,
    mut stream: Box<dyn ByteStream>,
    request: Request<B>,
) -> Result<Response<Incoming>, BackendError> {
    if let Some(query) = request.extensions().get::<LongQuery>().cloned() {
        let line_start = format!("{} {}", request.method(), request.uri());
        let written = query.write_after(line_start, stream).await;
        stream = Box::new(written.map_err(|source| BackendError::broken(endpoint, source))?);
    }

    let mut sender = handshake(endpoint, stream, || ()).await?;
    sender.send_request(request).await.map_err(|source| BackendError::broken(endpoint, source))
}

#[derive(Debug)]
pub struct BufferedResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl BufferedResponse {
    /// Falls back on the status if the body is not Docker's error.
    pub fn error_message(&self) -> String {
        serde_json::from_slice::<ErrorBody>(&self.body)
            .map_or_else(|_| self.status.to_string(), |body| body.message)
    }
}

/// Sends a request without a body and buffers the response.
pub async fn fetch(
    endpoint: &Endpoint,
    method: Method,
    path: &str,
    time_limit: Duration,
    bytes_max: usize,
) -> Result<BufferedResponse, BackendError> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, "localhost")
        .body(Full::<Bytes>::default())
        .expect("callers pass valid paths");
    exchange(endpoint, request, time_limit, bytes_max).await
}

/// Sends a request and buffers the response.
pub async fn exchange(
    endpoint: &Endpoint,
    request: Request<Full<Bytes>>,
    time_limit: Duration,
    bytes_max: usize,
) -> Result<BufferedResponse, BackendError> {
    let round_trip = async {
        let response = send(endpoint, request).await?;
        collect(endpoint, response, bytes_max).await
    };

    let timed_out = |_| BackendError::Timeout { endpoint: endpoint.clone(), after: time_limit };
    timeout(time_limit, round_trip).await.map_err(timed_out)?
}

pub async fn collect(
    endpoint: &Endpoint,
    response: Response<impl Body<Error = hyper::Error>>,
    bytes_max: usize,
) -> Result<BufferedResponse, BackendError> {
    let (head, body) = response.into_parts();
    match Limited::new(body, bytes_max).collect().await {
        Ok(body) => Ok(BufferedResponse {
            status: head.status,
            headers: head.headers,
            body: body.to_bytes(),
        }),
        Err(error) => match error.downcast::<hyper::Error>() {
            Ok(source) => Err(BackendError::broken(endpoint, *source)),
            // A limited body has no third kind of error.
            Err(_) => Err(BackendError::TooLong { endpoint: endpoint.clone(), bytes_max }),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_read_as_dockerd_reads_hosts() {
        let read = |text| Endpoint::parse(text, 2375).map(|e| e.to_string());
        assert_eq!(read("unix:///run/x.sock").as_deref(), Ok("unix:///run/x.sock"));
        assert_eq!(read("tcp://1.2.3.4:99").as_deref(), Ok("tcp://1.2.3.4:99"));
        assert_eq!(read("tcp://1.2.3.4").as_deref(), Ok("tcp://1.2.3.4:2375"));
        assert_eq!(read("tcp://").as_deref(), Ok("tcp://0.0.0.0:2375"));
        assert_eq!(read("tcp://:99/").as_deref(), Ok("tcp://0.0.0.0:99"));
        assert_eq!(read("tcp://[::1]:99").as_deref(), Ok("tcp://[::1]:99"));
        assert_eq!(read("tcp://[::1]").as_deref(), Ok("tcp://[::1]:2375"));
        assert_eq!(read("unix://run/x"), Err(InvalidEndpoint::Path));
        assert_eq!(read("/run/x"), Err(InvalidEndpoint::Scheme));
        for bad in [
            "tcp://a:b",
            "tcp://a:99999",
            "tcp://::1:99",
            "tcp://[::1",
            "tcp://a/b",
            "tcp://[::1]99",
        ] {
            assert_eq!(read(bad), Err(InvalidEndpoint::Authority), "{bad}");
        }
    }
}
