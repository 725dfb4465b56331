//! Accepts WebSockets (RFC 6455).

use super::{open_request::OpenRequest, request::PortRequest};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use axum::{body::Body, response::Response};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, HeaderName, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use swarm_admission::{ApiError, status::ApiResult};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::protocol::{Role, WebSocketConfig},
};

pub(super) type WebSocket = WebSocketStream<TokioIo<Upgraded>>;

const PROTOCOL: &str = "swarm";
const ACCEPT_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// A larger message of a client ends the connection.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
const BUFFER_BYTES: usize = 8 << 10;
/// Bounds the pongs for a client that does not read. It also bounds a message of the manager.
const UNSENT_BYTES_MAX: usize = 8 << 20;

/// A valid request for a WebSocket.
pub(super) struct WebSocketUpgrade {
    upgrade: OnUpgrade,
    open: OpenRequest,
    response: Response,
}

impl WebSocketUpgrade {
    pub(super) fn new(request: &mut PortRequest) -> ApiResult<Self> {
        let upgrade = request.http.extensions_mut().remove().ok_or(ApiError::NoWebSocket)?;
        let headers = request.http.headers();
        let has = |name, expected| {
            list_values(headers, name, ',').any(|value| value.eq_ignore_ascii_case(expected))
        };
        let is_valid =
            has(header::UPGRADE, "websocket") && has(header::SEC_WEBSOCKET_VERSION, "13");
        if !is_valid {
            return Err(ApiError::NoWebSocket);
        }

        let key = headers.get(header::SEC_WEBSOCKET_KEY).ok_or(ApiError::NoWebSocket)?;
        let key_digest =
            digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), ACCEPT_SUFFIX].concat());
        let mut response = Response::builder()
            .status(StatusCode::SWITCHING_PROTOCOLS)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_ACCEPT, STANDARD.encode(key_digest));
        if has(header::SEC_WEBSOCKET_PROTOCOL, PROTOCOL) {
            response = response.header(header::SEC_WEBSOCKET_PROTOCOL, PROTOCOL);
        }

        Ok(Self {
            upgrade,
            open: request.open.clone(),
            response: response.body(Body::empty()).expect("the headers are ASCII"),
        })
    }

    /// Returns the response of the handler. `serve` runs after it, and is dropped when the request
    /// is revoked.
    pub(super) fn accept<F: Future<Output = ()> + Send>(
        self,
        serve: impl FnOnce(WebSocket) -> F + Send + 'static,
    ) -> Response {
        let config = WebSocketConfig::default()
            .read_buffer_size(BUFFER_BYTES)
            .write_buffer_size(BUFFER_BYTES)
            .max_write_buffer_size(UNSENT_BYTES_MAX)
            .max_frame_size(Some(MESSAGE_BYTES_MAX))
            .max_message_size(Some(MESSAGE_BYTES_MAX));

        self.open.spawn(async move {
            match self.upgrade.await {
                Ok(stream) => {
                    let stream = TokioIo::new(stream);
                    let socket =
                        WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;
                    serve(socket).await
                }
                Err(error) => tracing::debug!(%error, "a client left before its WebSocket opened"),
            }
        });
        self.response
    }
}

/// Returns the items of a header that is a list. One item with invalid text does not hide the
/// others.
pub(super) fn list_values(
    headers: &HeaderMap,
    name: HeaderName,
    separator: char,
) -> impl Iterator<Item = &str> {
    let items = headers
        .get_all(name)
        .into_iter()
        .flat_map(move |value| value.as_bytes().split(move |byte| char::from(*byte) == separator));
    items.filter_map(|item| str::from_utf8(item.trim_ascii()).ok())
}
