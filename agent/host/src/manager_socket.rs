//! Sends a [`Call`] to the manager of this host, on its private socket.

use http::{Request, header};
use http_body_util::Full;
use std::time::Duration;
use swarm_backend::{BackendError, BufferedResponse, Endpoint};
use swarm_protocol::{Call, CodecError};

#[derive(Debug, thiserror::Error)]
pub enum ManagerCallError {
    #[error(transparent)]
    NoResponse(#[from] BackendError),
    #[error("the manager responded with {}", .0.status)]
    Refused(Box<BufferedResponse>),
    #[error(transparent)]
    Codec(#[from] CodecError),
}

/// Opens a connection for this call. Both limits apply to the whole response.
pub async fn call<C: Call>(
    socket: &Endpoint,
    request: &C::Request,
    time_limit: Duration,
    bytes_max: usize,
) -> Result<C::Response, ManagerCallError> {
    let body = Full::from(C::encode_request(request)?);
    let mut head =
        Request::builder().method(C::METHOD).uri(C::PATH).header(header::HOST, "localhost");
    if let Some(content_type) = C::CONTENT_TYPE {
        head = head.header(header::CONTENT_TYPE, content_type);
    }
    let request = head.body(body).expect("paths and content types are constants");

    let response = swarm_backend::exchange(socket, request, time_limit, bytes_max).await?;
    if !response.status.is_success() {
        return Err(ManagerCallError::Refused(Box::new(response)));
    }

    Ok(C::decode_response(&response.body)?)
}
