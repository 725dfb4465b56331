//! Reads response bodies and decodes error responses.

use std::io;

use bytes::Bytes;
use futures_util::stream::{BoxStream, TryStreamExt};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::{ApiError, ClientError};

/// The raw byte stream after an HTTP upgrade.
pub type Upgraded = TokioIo<hyper::upgrade::Upgraded>;

/// The chunks of a response body, without its trailers.
pub type BodyStream = BoxStream<'static, Result<Bytes, ClientError>>;

/// Far above any real error message. A larger error body fails with [`ClientError::Body`].
const ERROR_BYTES_MAX: usize = 1 << 20;

/// A response whose body has not been read yet.
#[derive(Debug)]
pub struct Response {
    response: http::Response<Incoming>,
    url: String,
}

#[derive(Deserialize)]
struct ErrorBody {
    #[serde(default)]
    message: String,
}

impl Response {
    pub(crate) fn new(response: http::Response<Incoming>, url: String) -> Response {
        Response { response, url }
    }

    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    pub fn headers(&self) -> &HeaderMap {
        self.response.headers()
    }

    /// Reads the whole body.
    pub async fn bytes(self) -> Result<Bytes, ClientError> {
        let body = self.response.into_body().collect().await.map_err(|error| body_error(&error))?;
        Ok(body.to_bytes())
    }

    /// Reads the whole body as text.
    pub async fn text(self) -> Result<String, ClientError> {
        Ok(String::from_utf8_lossy(&self.bytes().await?).into_owned())
    }

    /// Reads the whole body as JSON.
    pub async fn json<T: DeserializeOwned>(self) -> Result<T, ClientError> {
        serde_json::from_slice(&self.bytes().await?).map_err(ClientError::Json)
    }

    /// Streams the body, for logs and events. Dropping the stream closes the connection.
    pub fn stream(self) -> BodyStream {
        Box::pin(self.response.into_body().into_data_stream().map_err(|error| body_error(&error)))
    }

    /// Converts an error status into an error with the daemon's message.
    pub(crate) async fn error_for_status(self) -> Result<Response, ClientError> {
        let status = self.status();
        if status.is_success() || status.is_redirection() || status.is_informational() {
            return Ok(self);
        }

        let is_json = self
            .headers()
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .is_some_and(|value| value.starts_with("application/json"));
        let url = self.url;
        let body = Limited::new(self.response.into_body(), ERROR_BYTES_MAX)
            .collect()
            .await
            .map_err(|error| ClientError::Body { reason: error.to_string() })?
            .to_bytes();
        if body.is_empty() {
            return Err(ClientError::NoMessage { status, url });
        }

        let message = if is_json {
            serde_json::from_slice::<ErrorBody>(&body).map_err(ClientError::Json)?.message
        } else {
            String::from_utf8_lossy(&body).into_owned()
        };
        let message = match message.trim() {
            "" => format!(
                "API returned a {} ({}) but provided no error-message",
                status.as_u16(),
                status.canonical_reason().unwrap_or("unknown status")
            ),
            message => message.to_string(),
        };

        Err(ApiError { status, message }.into())
    }

    pub(crate) async fn into_upgraded(self) -> Result<Upgraded, ClientError> {
        let upgraded = hyper::upgrade::on(self.response).await;
        upgraded.map(TokioIo::new).map_err(|error| body_error(&error))
    }
}

fn body_error(error: &hyper::Error) -> ClientError {
    let source = std::error::Error::source(error);
    let io_error = source.and_then(|source| source.downcast_ref::<io::Error>());
    let has_ended = io_error.is_some_and(|error| error.kind() == io::ErrorKind::UnexpectedEof);
    if error.is_incomplete_message() || has_ended {
        return ClientError::Truncated;
    }

    ClientError::Body { reason: source.map_or_else(|| error.to_string(), ToString::to_string) }
}
