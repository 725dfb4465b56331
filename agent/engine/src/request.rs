//! Builds a request and sends it.

use crate::{
    engine::Engine,
    error::{EngineError, EngineFuture, EngineStream},
    negotiation::{Connection, default_prefix},
    response::{EngineResponse, read_any_status, read_value, read_value_lines, read_values},
};
use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream::BoxStream};
use http::{Method, Request, header, request::Builder};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use serde::Serialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, io};
use swarm_backend::BufferedResponse;
use swarm_engine_api::{encode_path, percent_encode};
use swarm_types::ApiVersion;

/// A request whose result is a `T`. Awaiting it sends it.
#[must_use = "a request is sent only when it is awaited"]
pub struct EngineRequest<T> {
    parts: Box<RequestParts>,
    read: Reader<T>,
}

/// One of the functions of `response`. Behind a pointer, it is compiled in this crate.
type Reader<T> = fn(EngineResponse) -> EngineFuture<T>;

impl<T: Send + 'static> EngineRequest<T> {
    /// Returns `None` if the engine responds with 404.
    pub async fn optional(self) -> Result<Option<T>, EngineError> {
        match self.await {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Accepts any JSON in place of the model.
    pub fn json(self) -> EngineRequest<Value> {
        self.read_with(read_value)
    }

    /// Returns the response as it is, also with the status of an error.
    pub fn response(self) -> EngineRequest<BufferedResponse> {
        self.read_with(read_any_status)
    }

    /// Uses the API version of the gateway's client, or the closest one that the engine has.
    pub fn in_version(mut self, of_client: Option<ApiVersion>) -> Self {
        self.parts.version = PathVersion::OfClient(of_client);
        self
    }

    pub(crate) fn read_with<U>(self, read: Reader<U>) -> EngineRequest<U> {
        EngineRequest { parts: self.parts, read }
    }
}

impl EngineRequest<()> {
    /// Also succeeds if the engine responds with 404.
    pub fn if_present(self) -> EngineFuture<()> {
        Box::pin(async move { self.optional().await.map(drop) })
    }
}

impl<T: Send + 'static> EngineRequest<Vec<T>> {
    /// Accepts any JSON for each item of the list.
    pub fn json_items(self) -> EngineRequest<Vec<Value>> {
        self.read_with(read_values)
    }
}

impl<T: Send + 'static> EngineRequest<EngineStream<T>> {
    /// Accepts any JSON for each line of the stream.
    pub fn json_lines(self) -> EngineRequest<EngineStream<Value>> {
        self.read_with(read_value_lines)
    }
}

impl<T: Send + 'static> IntoFuture for EngineRequest<T> {
    type Output = Result<T, EngineError>;
    type IntoFuture = EngineFuture<T>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { parts, read } = self;

        Box::pin(async move {
            let engine = parts.engine.clone();
            let connection = if engine.negotiates { Some(engine.connect().await?) } else { None };

            let round_trip = async move { read(parts.send(connection).await?).await };
            let result = tokio::select! {
                biased;
                result = round_trip => result,
                error = engine.patience.run_out(&engine.endpoint) => Err(error.into()),
            };
            result.map_err(|error| engine.detect_loss(connection, error))
        })
    }
}

/// A body from a model, or the JSON of the gateway's client, which may have further fields.
#[derive(Clone)]
pub struct JsonBody(pub Bytes);

impl JsonBody {
    pub(crate) fn of(model: &impl Serialize) -> Self {
        Self(serde_json::to_vec(model).expect("a model is plain JSON").into())
    }
}

pub(crate) struct RequestParts {
    engine: Engine,
    /// Has the method and the headers.
    head: Builder,
    version: PathVersion,
    /// The encoded path and query.
    target: String,
    body: UnsyncBoxBody<Bytes, io::Error>,
}

enum PathVersion {
    Default,
    Negotiated,
    OfClient(Option<ApiVersion>),
}

/// These take a path that is not encoded.
impl Engine {
    pub(crate) fn get(&self, path: &str) -> RequestParts {
        RequestParts::new(self, Method::GET, path)
    }

    pub(crate) fn post(&self, path: &str) -> RequestParts {
        RequestParts::new(self, Method::POST, path)
    }

    pub(crate) fn delete(&self, path: &str) -> RequestParts {
        RequestParts::new(self, Method::DELETE, path)
    }
}

impl RequestParts {
    fn new(engine: &Engine, method: Method, path: &str) -> Self {
        Self {
            engine: engine.clone(),
            head: Request::builder().method(method).header(header::HOST, "docker"),
            version: PathVersion::Default,
            target: encode_path(path),
            body: sized_body(Bytes::new()),
        }
    }

    pub(crate) fn in_negotiated_version(self) -> Self {
        Self { version: PathVersion::Negotiated, ..self }
    }

    pub(crate) fn query(mut self, name: &str, value: &str) -> Self {
        let separator = if self.target.contains('?') { '&' } else { '?' };
        self.target += &format!("{separator}{name}={}", percent_encode(value));
        self
    }

    pub(crate) fn flag(self, name: &str, is_set: bool) -> Self {
        if is_set { self.query(name, "1") } else { self }
    }

    /// Takes pairs of key and value. A key may occur several times.
    pub(crate) fn filters(self, filters: &[(&str, &str)]) -> Self {
        if filters.is_empty() {
            return self;
        }

        let mut by_key = BTreeMap::<&str, Vec<&str>>::new();
        for &(key, value) in filters {
            by_key.entry(key).or_default().push(value);
        }
        self.query("filters", &json!(by_key).to_string())
    }

    pub(crate) fn header(self, name: &str, value: impl AsRef<[u8]>) -> Self {
        Self { head: self.head.header(name, value.as_ref()), ..self }
    }

    pub(crate) fn registry_auth(self, auth: Option<&[u8]>) -> Self {
        match auth {
            Some(auth) => self.header(swarm_protocol::headers::REGISTRY_AUTH, auth),
            None => self,
        }
    }

    pub(crate) fn upgrade(self, protocol: &str) -> Self {
        self.header("connection", "Upgrade").header("upgrade", protocol)
    }

    pub(crate) fn body(self, JsonBody(bytes): JsonBody) -> Self {
        Self { body: sized_body(bytes), ..self.header("content-type", "application/json") }
    }

    pub(crate) fn archive(self, chunks: BoxStream<'static, io::Result<Bytes>>) -> Self {
        let body = StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync();
        Self { body, ..self.header("content-type", "application/x-tar") }
    }

    pub(crate) fn returns<T>(self, read: Reader<T>) -> EngineRequest<T> {
        EngineRequest { parts: Box::new(self), read }
    }

    fn send(self, connection: Option<Connection>) -> EngineFuture<EngineResponse> {
        let Self { engine, head, version, target, body } = self;

        Box::pin(async move {
            let prefix = match version {
                PathVersion::Default => match connection {
                    Some(Connection { api, .. }) => default_prefix(api),
                    None => engine.monitor().default_prefix(),
                },
                PathVersion::Negotiated => {
                    let Connection { api, .. } = engine.connect().await?;
                    format!("/v{api}")
                }
                PathVersion::OfClient(api) => engine.monitor().prefix_for_client(api).await?,
            };
            let request = head.uri(format!("{prefix}{target}")).body(body)?;

            let http = swarm_backend::send(&engine.endpoint, request).await?;
            engine.monitor().detect_replacement(http.headers());
            Ok(EngineResponse { engine, connection, http })
        })
    }
}

/// The engine refuses to start a container if the request has a chunked body, even an empty one.
fn sized_body(bytes: Bytes) -> UnsyncBoxBody<Bytes, io::Error> {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}
