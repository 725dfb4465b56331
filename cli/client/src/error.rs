//! Errors of requests and connections. The messages follow Docker's, but name the agent.

use std::io;
use std::sync::Arc;

use http::StatusCode;

use crate::tls::TlsError;

/// An error response from the daemon.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Error response from daemon: {message}")]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
}

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// An error status with an empty body. Most likely the daemon does not know the path.
    #[error(
        "request returned {status} for API route and version {url}, check if the server supports \
         the requested API version"
    )]
    NoMessage { status: StatusCode, url: String },
    /// The connection failed before the response head arrived.
    #[error("error during connect: {method} \"{url}\": {reason}")]
    Transport { method: String, url: String, reason: String },
    /// The connection closed inside the response body, for example because the daemon was killed.
    #[error("unexpected EOF")]
    Truncated,
    #[error("could not read the response of the daemon: {reason}")]
    Body { reason: String },
    #[error("Error reading JSON: {0}")]
    Json(#[source] serde_json::Error),
    #[error("could not write the request as JSON: {0}")]
    RequestJson(#[source] serde_json::Error),
    #[error("invalid request: {0}")]
    Invalid(#[from] http::Error),
    #[error("unable to upgrade to {protocol}, received {status}")]
    NotUpgraded { protocol: String, status: StatusCode },
}

impl ClientError {
    /// Returns the HTTP status if the daemon responded with one.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            ClientError::Api(error) => Some(error.status),
            ClientError::NoMessage { status, .. } | ClientError::NotUpgraded { status, .. } => {
                Some(*status)
            }
            ClientError::Connect(_)
            | ClientError::Transport { .. }
            | ClientError::Truncated
            | ClientError::Body { .. }
            | ClientError::Json(_)
            | ClientError::RequestJson(_)
            | ClientError::Invalid(_) => None,
        }
    }

    pub fn is_not_found(&self) -> bool {
        self.status() == Some(StatusCode::NOT_FOUND)
    }
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// No daemon listens at the address, or connecting timed out.
    #[error("Cannot connect to swarm-agent at {endpoint}. {}", unreachable_advice(endpoint))]
    Unreachable {
        endpoint: String,
        #[source]
        source: Arc<io::Error>,
    },
    #[error("permission denied while trying to connect to swarm-agent at {endpoint}: {source}")]
    Permission {
        endpoint: String,
        #[source]
        source: Arc<io::Error>,
    },
    /// For example a failed DNS lookup or an unreachable network.
    #[error("error during connect: dial {endpoint}: {source}")]
    Dial {
        endpoint: String,
        #[source]
        source: Arc<io::Error>,
    },
    #[error("error during connect: {endpoint}: {reason}")]
    Handshake { endpoint: String, reason: String },
    #[error(transparent)]
    Tls(Arc<TlsError>),
    #[error("could not run ssh for {endpoint}: {source}")]
    Ssh {
        endpoint: String,
        #[source]
        source: Arc<io::Error>,
    },
}

fn unreachable_advice(endpoint: &str) -> &'static str {
    if endpoint.starts_with("tcp://") {
        "Check that the host is up, that a firewall allows the port, and that the port is on \
         (`swarm update --api=on`)."
    } else {
        "Is swarm-agent running? Check `systemctl status swarm-agent`."
    }
}
