//! The errors of a request to a manager, and the parser of error responses.

use http::{HeaderMap, StatusCode};
use std::{error::Error, io};
use swarm_pki::ClockFault;
use swarm_protocol::{ErrorBody, ErrorCode, headers};

/// An error body that is not JSON is truncated to this length.
const PLAIN_MESSAGE_BYTES_MAX: usize = 1000;

/// Causes are stored as text, so that all requests that wait for one connection can share its
/// error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RpcError {
    /// The text is Docker's.
    #[error("dial tcp {addr}: {reason}")]
    Connect { addr: String, reason: String },
    /// The peer is not a manager of this cluster, or one side rejected the certificate of the
    /// other.
    #[error("TLS with {addr} failed: {reason}")]
    Tls { addr: String, reason: String },
    /// The manager's certificate has expired according to this host's clock.
    #[error("{0}")]
    Clock(ClockFault),
    /// The connection closed, or the peer does not support HTTP/2.
    #[error("the connection to {addr} failed: {reason}")]
    Broken { addr: String, reason: String },
    #[error("{addr} did not respond in time")]
    Timeout { addr: String },
    /// An error response. `leader` is the address at which to retry.
    #[error("{message}")]
    Status { status: StatusCode, message: String, code: Option<ErrorCode>, leader: Option<String> },
    #[error("invalid message to or from {addr}: {reason}")]
    Codec { addr: String, reason: String },
}

impl RpcError {
    pub fn connect(addr: &str, cause: impl Into<io::Error>) -> Self {
        Self::Connect { addr: addr.to_owned(), reason: go_dial_text(&cause.into()) }
    }

    /// Keeps only the innermost source of `cause`: hyper's own messages are generic.
    #[must_use]
    pub fn broken(addr: &str, mut cause: &dyn Error) -> Self {
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self::Broken { addr: addr.to_owned(), reason: cause.to_string() }
    }

    pub fn codec(addr: &str, cause: impl ToString) -> Self {
        Self::Codec { addr: addr.to_owned(), reason: cause.to_string() }
    }

    #[must_use]
    pub fn from_response(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        let message = match serde_json::from_slice::<ErrorBody>(body) {
            Ok(body) => body.message,
            Err(_) if body.is_empty() => status.to_string(),
            Err(_) => {
                let start = &body[..body.len().min(PLAIN_MESSAGE_BYTES_MAX)];
                String::from_utf8_lossy(start).trim().to_owned()
            }
        };

        let header = |name: &str| headers.get(name)?.to_str().ok();
        let code = header(headers::ERROR_CODE).and_then(ErrorCode::parse);
        Self::Status { status, message, code, leader: header(headers::LEADER).map(str::to_owned) }
    }

    /// Returns whether the request was never sent, and so had no effect.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Connect { .. } | Self::Tls { .. } | Self::Clock(_))
    }
}

/// Formats a connect error as Go does.
fn go_dial_text(cause: &io::Error) -> String {
    if cause.kind() == io::ErrorKind::TimedOut {
        return "i/o timeout".to_owned();
    }

    let text = cause.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    if cause.raw_os_error().is_some() {
        format!("connect: {}", text.to_lowercase())
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_responses_keep_the_managers_message() {
        let message = |body: &[u8]| {
            RpcError::from_response(StatusCode::FORBIDDEN, &HeaderMap::new(), body).to_string()
        };
        assert_eq!(message(br#"{"message":"no"}"#), "no");
        assert_eq!(message(b"plain\n"), "plain");
        assert_eq!(message(b""), "403 Forbidden");
    }

    #[test]
    fn connect_errors_have_gos_text() {
        assert_eq!(go_dial_text(&io::Error::from_raw_os_error(111)), "connect: connection refused");
        assert_eq!(go_dial_text(&io::ErrorKind::TimedOut.into()), "i/o timeout");
    }
}
