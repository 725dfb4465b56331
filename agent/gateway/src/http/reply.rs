//! Builds the gateway's own responses.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Empty, Full, combinators::UnsyncBoxBody};
use swarm_backend::BufferedResponse;

pub(crate) type Body = UnsyncBoxBody<Bytes, hyper::Error>;

pub(crate) fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

pub(crate) fn json(status: StatusCode, value: &impl serde::Serialize) -> Response<Body> {
    let text = serde_json::to_vec(value).expect("the response serializes as JSON");
    let mut response = Response::new(full(text));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(crate) fn ok() -> Response<Body> {
    Response::new(empty())
}

pub(crate) fn status(status: StatusCode) -> Response<Body> {
    let mut response = ok();
    *response.status_mut() = status;
    response
}

pub(crate) fn error(status: StatusCode, message: &str) -> Response<Body> {
    json(status, &serde_json::json!({ "message": message }))
}

pub(crate) fn relay(response: BufferedResponse) -> Response<Body> {
    let mut relayed = Response::new(full(response.body));
    *relayed.status_mut() = response.status;
    if let Some(kind) = response.headers.get(header::CONTENT_TYPE) {
        relayed.headers_mut().insert(header::CONTENT_TYPE, kind.clone());
    }
    relayed
}

pub(crate) fn parse_success<T: serde::de::DeserializeOwned>(
    response: &BufferedResponse,
) -> Option<T> {
    if !response.status.is_success() {
        return None;
    }

    serde_json::from_slice(&response.body).ok()
}
