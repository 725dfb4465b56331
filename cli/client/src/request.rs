//! Builds and sends requests.

use std::fmt::Write as _;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use http::header::{CONNECTION, CONTENT_TYPE, HeaderName, HeaderValue, UPGRADE};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::BoxBody};
use hyper::body::Frame;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_engine_api::percent_encode;

use crate::client::Client;
use crate::error::ClientError;
use crate::response::{Response, Upgraded};

pub(crate) type RequestBody = BoxBody<Bytes, std::io::Error>;

/// A request under construction. Invalid parts are reported when it is sent.
#[derive(Debug)]
#[must_use = "a request does nothing until it is sent"]
pub struct RequestBuilder {
    client: Client,
    method: Method,
    path: String,
    query: String,
    headers: HeaderMap,
    body: RequestBody,
    unversioned: bool,
    build_error: Option<ClientError>,
}

impl RequestBuilder {
    pub(crate) fn new(client: Client, method: Method, path: &str) -> RequestBuilder {
        RequestBuilder {
            client,
            method,
            path: path.into(),
            query: String::new(),
            headers: HeaderMap::new(),
            body: RequestBody::default(),
            unversioned: false,
            build_error: None,
        }
    }

    /// Adds a query parameter.
    pub fn query(mut self, name: &str, value: impl AsRef<str>) -> RequestBuilder {
        if !self.query.is_empty() {
            self.query.push('&');
        }
        let _ = write!(self.query, "{}={}", percent_encode(name), percent_encode(value.as_ref()));
        self
    }

    pub fn queries<N, V>(self, parameters: impl IntoIterator<Item = (N, V)>) -> RequestBuilder
    where
        N: AsRef<str>,
        V: AsRef<str>,
    {
        parameters
            .into_iter()
            .fold(self, |request, (name, value)| request.query(name.as_ref(), value))
    }

    /// Sets a header, such as `X-Registry-Auth`.
    pub fn header(mut self, name: &str, value: &str) -> RequestBuilder {
        let parsed = HeaderName::from_bytes(name.as_bytes())
            .map_err(http::Error::from)
            .and_then(|name| Ok((name, HeaderValue::from_str(value)?)));

        match parsed {
            Ok((name, value)) => {
                self.headers.insert(name, value);
            }
            Err(error) => self.build_error = Some(error.into()),
        }
        self
    }

    /// Sets the body to `value` as JSON.
    pub fn json(mut self, value: &impl Serialize) -> RequestBuilder {
        match serde_json::to_vec(value) {
            Ok(text) => self.body("application/json", text),
            Err(error) => {
                self.build_error = Some(ClientError::RequestJson(error));
                self
            }
        }
    }

    pub fn body(mut self, content_type: &'static str, body: impl Into<Bytes>) -> RequestBuilder {
        self.headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        self.body = Full::new(body.into()).map_err(|never| match never {}).boxed();
        self
    }

    /// Sets a body of unknown length.
    pub fn body_stream(
        mut self,
        content_type: &'static str,
        chunks: impl Stream<Item = std::io::Result<Bytes>> + Send + Sync + 'static,
    ) -> RequestBuilder {
        self.headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        self.body = StreamBody::new(chunks.map_ok(Frame::data)).boxed();
        self
    }

    /// Omits the API version from the path, as `/_ping` requires.
    pub fn unversioned(mut self) -> RequestBuilder {
        self.unversioned = true;
        self
    }

    /// Sends the request and waits for the response head. An error response becomes
    /// [`ClientError::Api`].
    pub async fn send(mut self) -> Result<Response, ClientError> {
        if let Some(build_error) = self.build_error.take() {
            return Err(build_error);
        }

        let mut path = String::new();
        if !self.unversioned {
            let _ = write!(path, "/v{}", self.client.version().await?);
        }
        path.push_str(&self.path);
        if !self.query.is_empty() {
            path.push('?');
            path.push_str(&self.query);
        }

        let takes_body = matches!(self.method, Method::POST | Method::PUT);
        if takes_body && !self.headers.contains_key(CONTENT_TYPE) {
            // The docker CLI sends this type for an empty body.
            self.headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        }

        let response = self.client.exchange(self.method, &path, self.headers, self.body).await?;
        response.error_for_status().await
    }

    /// Sends the request and decodes the JSON response.
    pub async fn fetch<T: DeserializeOwned>(self) -> Result<T, ClientError> {
        self.send().await?.json().await
    }

    /// Sends the request and discards the response body.
    pub async fn finish(self) -> Result<(), ClientError> {
        self.send().await?.bytes().await.map(|_| ())
    }

    /// Upgrades the connection to `protocol`, such as `tcp`. Fails with
    /// [`ClientError::NotUpgraded`] if the daemon does not switch.
    pub async fn upgrade(self, protocol: &str) -> Result<Upgraded, ClientError> {
        let request =
            self.header(CONNECTION.as_str(), "Upgrade").header(UPGRADE.as_str(), protocol);
        let response = request.send().await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(ClientError::NotUpgraded {
                protocol: protocol.into(),
                status: response.status(),
            });
        }

        response.into_upgraded().await
    }
}
