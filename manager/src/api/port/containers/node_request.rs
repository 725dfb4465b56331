//! Sends one request to the gateway of a node, and filters the response, because the node may be
//! compromised.

use crate::{
    api::{ApiError, Context, port::request::PortRequest, status::ApiResult},
    connection_limits::Quota,
    node_streams::{NodeReport, NodeStreams},
};
use axum::body::{Body, to_bytes};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use std::{io, time::Duration};
use swarm_access::{ClientGroup, View, proofs::TaskProof};
use swarm_engine_api::percent_encode;
use swarm_protocol::ErrorBody;
use swarm_rpc::{exec_stream::BrokenExecs, node_stream::ByteStream};
use swarm_types::{NodeId, limits::truncate_status_text};
use tokio::time::timeout;

/// The engine may wait for the lock of a container, or for a registry.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// An upload has its response only at its end.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
const JSON_BYTES_MAX: usize = 1 << 20;
/// A quarter of the streams that a node serves. Further requests get status 429.
const STACK_STREAMS_MAX: usize = 128;
/// Each list takes a stream of every node. Further lists of a group get status 429.
const VOLUME_LISTS_MAX: usize = 4;

const JSON: &str = "application/json";
const TAR: &str = "application/x-tar";
/// A browser runs none of these.
const CONTENT_TYPES: [&str; 4] =
    [JSON, TAR, "application/vnd.docker.raw-stream", "application/vnd.docker.multiplexed-stream"];
const PATH_STAT: &str = "x-docker-container-path-stat";

/// A break of the stream fails the given `exec`.
pub(super) async fn enter_task(
    context: &Context,
    view: &View,
    proof: &TaskProof,
    exec: Option<String>,
) -> ApiResult<Box<dyn ByteStream>> {
    let access = context.node_access.as_ref().ok_or(ApiError::NotReady)?;
    let on_break = access.reserve_stream(view, proof.node(), exec)?;
    Ok(access.streams.enter_task(proof, on_break).await?)
}

/// Returns the stream, and the path of the report.
pub(super) async fn open_report(
    context: &Context,
    view: &View,
    node: NodeId,
    report: NodeReport<'_>,
) -> ApiResult<(Box<dyn ByteStream>, String)> {
    let access = context.node_access.as_ref().ok_or(ApiError::NotReady)?;
    let on_break = access.reserve_stream(view, node, None)?;
    Ok(access.streams.open_report(node, report, on_break).await?)
}

pub(super) async fn connect_own_node(
    context: &Context,
    view: &View,
) -> ApiResult<Box<dyn ByteStream>> {
    let access = context.node_access.as_ref().ok_or(ApiError::NotReady)?;
    let on_break = access.reserve_stream(view, context.node_id, None)?;
    Ok(access.streams.connect_own_node(context.node_id, on_break).await?)
}

#[derive(Clone)]
pub(in crate::api) struct NodeAccess {
    pub(in crate::api) streams: NodeStreams,
    open_streams: Quota<(NodeId, ClientGroup)>,
    pub(in crate::api) volume_lists: Quota<ClientGroup>,
    pub(super) broken_execs: BrokenExecs,
}

impl NodeAccess {
    pub(in crate::api) fn new(streams: NodeStreams) -> Self {
        Self {
            streams,
            open_streams: Quota::new(STACK_STREAMS_MAX),
            volume_lists: Quota::new(VOLUME_LISTS_MAX),
            broken_execs: BrokenExecs::default(),
        }
    }

    /// Returns the handler for a break of the stream. It holds the reservation, because it lives as
    /// long as the node may send.
    fn reserve_stream(
        &self,
        view: &View,
        node: NodeId,
        exec: Option<String>,
    ) -> ApiResult<impl FnOnce(&io::Error) + use<>> {
        let group = ClientGroup::of(&view.state, &view.principal);
        let reservation = self
            .open_streams
            .reserve((node, group), 1)
            .ok_or(ApiError::TooMany("open requests to one node"))?;

        let broken_execs = self.broken_execs.clone();
        Ok(move |_: &io::Error| {
            drop(reservation);
            if let Some(id) = exec {
                broken_execs.insert(id);
            }
        })
    }
}

/// Takes only the API version and the named `parameters` from the client's request. The body is a
/// tar for `PUT`, and otherwise JSON.
pub(super) fn new_request(
    call: &PortRequest,
    method: Method,
    path: &str,
    parameters: &[&str],
    body: Body,
) -> ApiResult<Request<Body>> {
    let version = call.version.map(|version| format!("/v{version}")).unwrap_or_default();
    let pairs = parameters
        .iter()
        .map(|name| (name, call.query.get(name)))
        .filter(|(_, value)| !value.is_empty());
    let query = pairs
        .map(|(name, value)| format!("{name}={}", percent_encode(value)))
        .collect::<Vec<_>>()
        .join("&");
    let separator = if query.is_empty() { "" } else { "?" };

    let content_type = if method == Method::PUT { TAR } else { JSON };
    let request =
        Request::builder().method(method).uri(format!("{version}{path}{separator}{query}"));
    request
        .header(header::HOST, "docker")
        .header(header::CONTENT_TYPE, content_type)
        .body(body)
        .map_err(ApiError::NodeRequest)
}

/// Returns a success, or the upgrade that the request has asked for. Every other response becomes
/// an error.
pub(in crate::api) async fn send(stream: Box<dyn ByteStream>, request: Request<Body>) -> ApiResult {
    let may_upgrade = request.headers().contains_key(header::UPGRADE);
    let time_limit =
        if request.method() == Method::PUT { UPLOAD_TIMEOUT } else { RESPONSE_TIMEOUT };

    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|_| ApiError::NodeLost)?;
    // The loop ends when the request or its response is dropped. They also report its error.
    tokio::spawn(connection.with_upgrades());

    let response =
        timeout(time_limit, sender.send_request(request)).await.map_err(|_| ApiError::Deadline)?;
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
}

pub(in crate::api) async fn read_json<T: DeserializeOwned>(
    response: Response<Body>,
) -> ApiResult<T> {
    let bytes = timeout(RESPONSE_TIMEOUT, to_bytes(response.into_body(), JSON_BYTES_MAX))
        .await
        .map_err(|_| ApiError::Deadline)?;
    bytes.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).ok_or(ApiError::NodeResponse)
}

/// Keeps the status, the data, and the two headers that clients need.
pub(super) fn to_client(response: Response<Body>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    let content_type = CONTENT_TYPES
        .into_iter()
        .find(|known| head.headers.get(header::CONTENT_TYPE).is_some_and(|given| given == known));

    let mut response = Response::new(Body::from_stream(body.into_data_stream()));
    *response.status_mut() = head.status;
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static(content_type.unwrap_or("application/octet-stream")),
    );
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if let Some(stat) = head.headers.remove(PATH_STAT) {
        headers.insert(PATH_STAT, stat);
    }

    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    async fn relay(head: &str) -> ApiResult {
        let (near, mut node) = tokio::io::duplex(4096);
        let respond = async {
            node.read_u8().await.unwrap();
            node.write_all(format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n").as_bytes())
                .await
                .unwrap();
        };
        tokio::join!(send(Box::new(near), Request::default()), respond).0.map(to_client)
    }

    #[tokio::test]
    async fn a_node_chooses_no_header_redirect_or_upgrade() {
        let response = relay("200 OK\r\nContent-Type: text/html\r\nSet-Cookie: a=b").await.unwrap();
        assert_eq!(
            response.headers().values().collect::<Vec<_>>(),
            ["application/octet-stream", "nosniff"]
        );
        for head in [
            "307 Temporary Redirect\r\nLocation: /info",
            "101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp",
        ] {
            assert_eq!(relay(head).await.unwrap_err().status(), StatusCode::BAD_GATEWAY, "{head}");
        }
    }
}
