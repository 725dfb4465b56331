//! The ways in which a request to the engine fails.

use futures_util::{future::BoxFuture, stream::BoxStream};
use http::StatusCode;
use std::{error::Error, time::Duration};
use swarm_backend::{BackendError, BufferedResponse, Endpoint};
use swarm_protocol::ErrorBody;

/// Dropping the future does not cancel a request that the engine has received.
pub type EngineFuture<T> = BoxFuture<'static, Result<T, EngineError>>;
pub type EngineStream<T> = BoxStream<'static, Result<T, EngineError>>;

#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The engine has responded with the status of an error. The text is Docker's.
    #[error("{message}")]
    Refused { status: StatusCode, message: String },
    /// A pull or a load has failed after the status 200. The text is Docker's.
    #[error("{0}")]
    Failed(String),
    /// A pull has been silent for this time.
    #[error("no progress for {} s", .0.as_secs())]
    Stalled(Duration),
    /// The response is no JSON, or does not fit the model.
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
    /// An argument does not fit into a URI or a header.
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    /// This request has got no complete response.
    #[error(transparent)]
    Transport(#[from] BackendError),
    /// A ping or a negotiation has failed, or a negotiated connection is lost.
    #[error("cannot reach the container engine at {endpoint}")]
    Unreachable {
        endpoint: Endpoint,
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
}

impl EngineError {
    /// Returns the status of a refusal.
    #[must_use]
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(status.as_u16()),
            _ => None,
        }
    }

    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.status() == Some(404)
    }

    /// Whether a retry of the unchanged request may succeed.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        match self {
            // These come from a proxy, or from an engine that is shutting down.
            Self::Refused { status, .. } => matches!(status.as_u16(), 502..=504),
            Self::Failed(_) | Self::InvalidRequest(_) => false,
            // A model may only lack a state that the container soon leaves.
            Self::Malformed(_) => true,
            Self::Stalled(_) | Self::Transport(_) | Self::Unreachable { .. } => true,
        }
    }

    /// Whether the engine may have stopped or been replaced.
    pub(crate) fn ends_connection(&self) -> bool {
        match self {
            // "client version 1.53 is too new" means that the engine was replaced.
            Self::Refused { status, message } => {
                *status == StatusCode::BAD_REQUEST && message.contains("API version")
            }
            // The response is truncated.
            Self::Malformed(error) => error.is_eof(),
            Self::Transport(error) => !matches!(error, BackendError::Timeout { .. }),
            Self::Failed(_) | Self::Stalled(_) | Self::InvalidRequest(_) => false,
            // The connection has ended already.
            Self::Unreachable { .. } => false,
        }
    }

    pub(crate) fn refusal(response: &BufferedResponse) -> Self {
        let message = match serde_json::from_slice::<ErrorBody>(&response.body) {
            Ok(body) => body.message,
            Err(_) if response.body.is_empty() => response.status.to_string(),
            // A proxy in front of the engine responds with plain text.
            Err(_) => String::from_utf8_lossy(&response.body).into_owned(),
        };

        Self::Refused { status: response.status, message }
    }

    pub(crate) fn unreachable(
        endpoint: &Endpoint,
        source: impl Error + Send + Sync + 'static,
    ) -> Self {
        Self::Unreachable { endpoint: endpoint.clone(), source: Box::new(source) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[test]
    fn errors_are_classified() {
        let refused = |status, message: &str| EngineError::Refused {
            status: StatusCode::from_u16(status).unwrap(),
            message: message.into(),
        };
        let too_new = "client version 1.53 is too new. Maximum supported API version is 1.41";
        let endpoint = Endpoint::Unix("/run/docker.sock".into());
        let reset =
            BackendError::broken(&endpoint, io::Error::from(io::ErrorKind::ConnectionReset));
        let timed_out = BackendError::Timeout { endpoint, after: Duration::ZERO };

        for (error, is_temporary) in [
            (refused(404, "No such image: x"), false),
            (refused(500, "port is already allocated"), false),
            (refused(503, ""), true),
            (timed_out.into(), true),
        ] {
            assert_eq!(error.is_temporary(), is_temporary, "{error:?}");
            assert!(!error.ends_connection(), "{error:?}");
        }
        assert!(refused(400, too_new).ends_connection());
        assert!(EngineError::from(reset).ends_connection());
    }
}
