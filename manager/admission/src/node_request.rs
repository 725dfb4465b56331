//! Sends one request to the gateway of a node, and turns a failure into an error of the API. The
//! node may be compromised, so its response has limits.

use crate::{ApiError, status::ApiResult};
use axum::body::{Body, to_bytes};
use futures_util::future::BoxFuture;
use http::{Method, Request, Response, StatusCode, header};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use std::time::Duration;
use swarm_protocol::ErrorBody;
use swarm_rpc::node_stream::ByteStream;
use swarm_types::limits::truncate_status_text;
use tokio::time::timeout;

/// The engine may wait for the lock of a container, or for a registry.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// An upload has its response only at its end.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
const JSON_BYTES_MAX: usize = 1 << 20;

/// Returns a success, or the upgrade that the request has asked for. Every other response becomes
/// an error.
pub fn send(stream: Box<dyn ByteStream>, request: Request<Body>) -> BoxFuture<'static, ApiResult> {
    Box::pin(async move {
        let may_upgrade = request.headers().contains_key(header::UPGRADE);
        let time_limit =
            if request.method() == Method::PUT { UPLOAD_TIMEOUT } else { RESPONSE_TIMEOUT };

        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|_| ApiError::NodeLost)?;
        // The loop ends when the request or its response is dropped. They also report its error.
        tokio::spawn(connection.with_upgrades());

        let response = timeout(time_limit, sender.send_request(request))
            .await
            .map_err(|_| ApiError::Deadline)?;
        let response = response.map_err(|_| ApiError::NodeLost)?.map(Body::new);

        let status = response.status();
        match status.as_u16() {
            101 if may_upgrade => Ok(response),
            200 | 201 | 204 => Ok(response),
            // A 401 comes from a registry. The client must not take it for a verdict on its own
            // credential.
            400..600 => {
                let mut message = read_json::<ErrorBody>(response)
                    .await
                    .map_or_else(|_| status.to_string(), |body| body.message);
                truncate_status_text(&mut message);
                let status =
                    if status == StatusCode::UNAUTHORIZED { StatusCode::FORBIDDEN } else { status };
                Err(ApiError::with_status(status, message.replace(char::is_control, " ")))
            }
            _ => Err(ApiError::NodeResponse),
        }
    })
}

pub async fn read_json<T: DeserializeOwned>(response: Response<Body>) -> ApiResult<T> {
    let bytes = timeout(RESPONSE_TIMEOUT, to_bytes(response.into_body(), JSON_BYTES_MAX))
        .await
        .map_err(|_| ApiError::Deadline)?;
    bytes.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).ok_or(ApiError::NodeResponse)
}
