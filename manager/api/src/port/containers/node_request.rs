//! Builds the request to the gateway of a node, and filters the response, because the node may be
//! compromised.

use crate::port::request::PortRequest;
use axum::body::Body;
use http::{HeaderValue, Method, Request, Response, header};
use swarm_admission::{ApiError, status::ApiResult};
use swarm_engine_api::percent_encode;

const JSON: &str = "application/json";
const TAR: &str = "application/x-tar";
/// A browser runs none of these.
const CONTENT_TYPES: [&str; 4] =
    [JSON, TAR, "application/vnd.docker.raw-stream", "application/vnd.docker.multiplexed-stream"];
const PATH_STAT: &str = "x-docker-container-path-stat";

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
    use http::StatusCode;
    use swarm_admission::node_request::send;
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
