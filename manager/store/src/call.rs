//! The request extractors and the error response that all handlers of port 2377 share.

use crate::blocking;
use axum::{
    body::Bytes,
    extract::{FromRequest, Request},
    response::{IntoResponse, Response},
};
use http::{HeaderValue, StatusCode, header};
use serde::{Serialize, de::DeserializeOwned};
use std::net::SocketAddr;
use swarm_pki::{NodeIdentity, Peer, PermissionDenied};
use swarm_protocol::{ErrorBody, ErrorCode, headers};
use swarm_types::{
    NodeId,
    limits::{RAFT_MESSAGE_BYTES_MAX, truncate_status_text},
};

/// A larger message is decoded on a blocking thread, so that it does not delay heartbeats.
pub const INLINE_DECODE_BYTES_MAX: usize = 128 << 10;

/// The source address of the connection.
#[derive(Debug, Clone, Copy)]
pub struct PeerAddr(pub SocketAddr);

/// An error response. The client receives it as [`swarm_rpc::RpcError::Status`].
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct CallError {
    pub status: StatusCode,
    pub message: String,
    /// The leader's address, if the caller should retry there.
    pub leader: Option<String>,
    pub code: Option<ErrorCode>,
}

impl CallError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), leader: None, code: None }
    }
}

impl From<PermissionDenied> for CallError {
    fn from(denied: PermissionDenied) -> Self {
        let code =
            matches!(denied, PermissionDenied::Removed { .. }).then_some(ErrorCode::NodeRemoved);
        Self { code, ..Self::new(StatusCode::FORBIDDEN, denied.to_string()) }
    }
}

impl IntoResponse for CallError {
    fn into_response(mut self) -> Response {
        // The message may quote a large request.
        truncate_status_text(&mut self.message);
        let mut response =
            (self.status, axum::Json(ErrorBody { message: self.message })).into_response();
        if let Some(leader) = self.leader.and_then(|l| HeaderValue::from_str(&l).ok()) {
            response.headers_mut().insert(headers::LEADER, leader);
        }
        if let Some(code) = self.code {
            response
                .headers_mut()
                .insert(headers::ERROR_CODE, HeaderValue::from_static(code.as_str()));
        }
        response
    }
}

/// A response in the format of another program.
pub struct TextBody {
    pub content_type: &'static str,
    pub text: Bytes,
}

impl IntoResponse for TextBody {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, self.content_type)], self.text).into_response()
    }
}

/// A MessagePack request or response body.
pub struct Msgpack<T>(pub T);

impl<T: Serialize> IntoResponse for Msgpack<T> {
    fn into_response(self) -> Response {
        match swarm_types::msgpack::to_vec(&self.0) {
            Ok(bytes) => ([(header::CONTENT_TYPE, headers::MSGPACK)], bytes).into_response(),
            Err(error) => {
                CallError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response()
            }
        }
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Send + 'static> FromRequest<S> for Msgpack<T> {
    type Rejection = CallError;

    async fn from_request(request: Request, _state: &S) -> Result<Self, CallError> {
        let bad =
            |e: &dyn std::fmt::Display| CallError::new(StatusCode::BAD_REQUEST, e.to_string());
        let bytes: Bytes = axum::body::to_bytes(request.into_body(), RAFT_MESSAGE_BYTES_MAX)
            .await
            .map_err(|e| bad(&e))?;
        let read = if bytes.len() > INLINE_DECODE_BYTES_MAX {
            blocking::run(move || rmp_serde::from_slice(&bytes)).await.map_err(|e| bad(&e))?
        } else {
            rmp_serde::from_slice(&bytes)
        };
        read.map(Self).map_err(|e| bad(&e))
    }
}

/// Returns the identity in the caller's certificate, or 403.
pub fn caller(peer: &Peer) -> Result<&NodeIdentity, CallError> {
    peer.identity().ok_or_else(|| CallError::new(StatusCode::FORBIDDEN, "a certificate is needed"))
}

pub fn node_of(identity: &NodeIdentity) -> Result<NodeId, CallError> {
    NodeId::parse(&identity.node_id)
        .map_err(|e| CallError::new(StatusCode::FORBIDDEN, e.to_string()))
}
