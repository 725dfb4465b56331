//! Negotiates the API version and sends requests over pooled connections.

use std::fmt;
use std::io;
use std::sync::Arc;

use futures_util::TryFutureExt as _;
use http::header::{HeaderName, HeaderValue, USER_AGENT};
use http::{HeaderMap, Method, Request, Uri};
use hyper_util::client::legacy::connect::{Connected, Connection as PoolConnection};
use hyper_util::client::legacy::{self, Client as PoolClient};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::sync::OnceCell;
use tower::util::BoxCloneSyncService;

use crate::connect::{Connection, LastAddress, dial, dial_again, find_tls_error, tls_reason};
use crate::endpoint::Endpoint;
use crate::error::{ClientError, ConnectError};
use crate::request::{RequestBody, RequestBuilder};
use crate::response::Response;
use swarm_engine_api::ApiRange;
use swarm_types::ApiVersion;

/// The newest API version that this client supports.
pub const NEWEST_API_VERSION: ApiVersion = ApiVersion::new(1, 51);

#[derive(Clone, Debug, Default)]
pub struct ClientOptions {
    /// Disables version negotiation (`DOCKER_API_VERSION`).
    pub version: Option<ApiVersion>,
    /// Headers to send with every request, such as those of `config.json`.
    pub headers: Vec<(String, String)>,
}

/// A client of one endpoint. Clones share its connections.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    endpoint: Endpoint,
    headers: HeaderMap,
    pinned: Option<ApiVersion>,
    negotiated: OnceCell<ApiVersion>,
    pool: PoolClient<Connector, RequestBody>,
}

type Connector = BoxCloneSyncService<Uri, TokioIo<Connection>, ConnectError>;

/// The response headers of `/_ping`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ping {
    /// The newest API version that the daemon supports.
    pub api_version: Option<ApiVersion>,
    /// `inactive`, `pending`, `error`, `locked`, `active/manager` or `active/worker`. Empty if the
    /// header is absent.
    pub swarm: String,
}

impl Client {
    /// Creates a client. The first request opens the connection.
    pub fn new(endpoint: Endpoint) -> Client {
        Client::with_options(endpoint, ClientOptions::default())
    }

    /// Like [`Client::new`]. Invalid headers are skipped, as in Docker.
    pub fn with_options(endpoint: Endpoint, options: ClientOptions) -> Client {
        let target = endpoint.clone();
        let last = LastAddress::default();
        Client::with_dialer(endpoint, options, move || {
            let (target, last) = (target.clone(), last.clone());
            async move { dial_again(&target, &last).await }
        })
    }

    /// Creates a client whose requests use the connections that `dial` opens.
    pub fn with_dialer<F>(
        endpoint: Endpoint,
        options: ClientOptions,
        dial: impl Fn() -> F + Clone + Send + Sync + 'static,
    ) -> Client
    where
        F: Future<Output = Result<Connection, ConnectError>> + Send + 'static,
    {
        let connector = tower::service_fn(move |_: Uri| dial().map_ok(TokioIo::new));

        let mut headers: HeaderMap = options
            .headers
            .iter()
            .filter_map(|(name, value)| {
                let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
                Some((name, HeaderValue::from_str(value).ok()?))
            })
            .collect();
        headers.insert(
            USER_AGENT,
            HeaderValue::from_static(concat!("swarm/", env!("CARGO_PKG_VERSION"))),
        );

        let pool =
            PoolClient::builder(TokioExecutor::new()).build(BoxCloneSyncService::new(connector));
        Client {
            inner: Arc::new(Inner {
                endpoint,
                headers,
                pinned: options.version,
                negotiated: OnceCell::new(),
                pool,
            }),
        }
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.inner.endpoint
    }

    /// Returns the pinned API version, or else the daemon's version that is closest to
    /// [`NEWEST_API_VERSION`]. A successful negotiation is cached.
    pub async fn version(&self) -> Result<ApiVersion, ClientError> {
        if let Some(pinned) = self.inner.pinned {
            return Ok(pinned);
        }

        self.inner.negotiated.get_or_try_init(|| self.negotiate()).await.copied()
    }

    async fn negotiate(&self) -> Result<ApiVersion, ClientError> {
        let newest = self.ping().await?.api_version.unwrap_or(ApiVersion::OLDEST);
        let mut versions = ApiRange::up_to(newest);

        // `host add` and `adopt` also call dockerd. A later one may have dropped this client's
        // version, and a ping does not tell.
        if newest > ApiVersion::NEWEST {
            let response = self
                .exchange(Method::GET, "/version", HeaderMap::new(), RequestBody::default())
                .await?;
            if response.status().is_success() {
                versions = ApiRange::of_engine(&response.json().await?).unwrap_or(versions);
            }
        }

        Ok(versions.closest(NEWEST_API_VERSION))
    }

    /// Pings the daemon. A response with an error status still counts as success.
    pub async fn ping(&self) -> Result<Ping, ClientError> {
        let ping =
            |method| self.exchange(method, "/_ping", HeaderMap::new(), RequestBody::default());

        let head = ping(Method::HEAD).await?;
        if head.status().is_success() {
            return Ok(Ping::from_headers(head.headers()));
        }

        // A proxy may block HEAD.
        Ok(Ping::from_headers(ping(Method::GET).await?.headers()))
    }

    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        RequestBuilder::new(self.clone(), method, path)
    }

    /// `path` starts with a slash and has no API version.
    pub fn get(&self, path: &str) -> RequestBuilder {
        self.request(Method::GET, path)
    }

    pub fn head(&self, path: &str) -> RequestBuilder {
        self.request(Method::HEAD, path)
    }

    pub fn post(&self, path: &str) -> RequestBuilder {
        self.request(Method::POST, path)
    }

    pub fn put(&self, path: &str) -> RequestBuilder {
        self.request(Method::PUT, path)
    }

    pub fn delete(&self, path: &str) -> RequestBuilder {
        self.request(Method::DELETE, path)
    }

    /// Opens a raw connection outside the pool, for `dial-stdio`.
    pub async fn dial(&self) -> Result<Connection, ConnectError> {
        dial(&self.inner.endpoint).await
    }

    /// Sends a request and waits for the response head.
    pub(crate) async fn exchange(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: RequestBody,
    ) -> Result<Response, ClientError> {
        let endpoint = &self.inner.endpoint;
        let url =
            format!("{}://{}{}{path}", endpoint.scheme(), endpoint.authority(), endpoint.base_path);

        let mut request = Request::builder().method(&method).uri(&url).body(body)?;
        *request.headers_mut() = self.inner.headers.clone();
        // The request's own headers override the configured ones.
        request.headers_mut().extend(headers);

        let response = self.inner.pool.request(request).await;
        match response {
            Ok(response) => Ok(Response::new(response, url)),
            Err(error) => Err(self.transport_error(&method, url, &error)),
        }
    }

    fn transport_error(&self, method: &Method, url: String, error: &legacy::Error) -> ClientError {
        let source = std::error::Error::source(error);
        if let Some(error) = source.and_then(|source| source.downcast_ref::<ConnectError>()) {
            return error.clone().into();
        }

        let reason = match source {
            Some(source) => transport_reason(source, self.inner.endpoint.scheme()),
            None => error.to_string(),
        };
        ClientError::Transport { method: go_method(method), url, reason }
    }
}

/// Describes a transport error like Go's HTTP client.
fn transport_reason(error: &(dyn std::error::Error + 'static), scheme: &str) -> String {
    if find_tls_error(error).is_some() {
        return tls_reason(error);
    }

    let http = error.downcast_ref::<hyper::Error>();
    if http.is_some_and(hyper::Error::is_parse) && scheme == "http" {
        return "malformed HTTP response.\n\
                * Are you trying to connect to a TLS-enabled daemon without TLS?"
            .into();
    }
    if http.is_some_and(hyper::Error::is_incomplete_message) {
        return "EOF".into();
    }

    let mut deepest = error;
    while let Some(source) = deepest.source() {
        deepest = source;
    }
    match deepest.downcast_ref::<io::Error>() {
        Some(io) if io.kind() == io::ErrorKind::UnexpectedEof => "EOF".into(),
        _ => deepest.to_string(),
    }
}

/// Spells a method as Go's errors do: `Get`.
fn go_method(method: &Method) -> String {
    let name = method.as_str();
    let (first, rest) = name.split_at(1);
    format!("{first}{}", rest.to_ascii_lowercase())
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("endpoint", &self.inner.endpoint).finish_non_exhaustive()
    }
}

impl Ping {
    fn from_headers(headers: &HeaderMap) -> Ping {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        Ping {
            api_version: text("Api-Version").and_then(|version| version.parse().ok()),
            swarm: text("Swarm").unwrap_or_default().into(),
        }
    }
}

impl PoolConnection for Connection {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
