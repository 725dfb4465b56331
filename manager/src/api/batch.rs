//! Serves the concurrent writes that the agent passes on in one request.

use super::{ApiError, Context, serve::respond};
use crate::call::Msgpack;
use axum::{Router, body::Body, extract::State, response::IntoResponse, routing::post};
use futures_util::future::join_all;
use http::{HeaderName, Request, header};
use std::sync::Arc;
use swarm_protocol::{
    api_batch::{BatchedRequest, BatchedResponse},
    headers, paths,
};

/// Returns the route for the private socket.
pub fn batch_router(context: Context) -> Router {
    let serve = async |State(context): State<Arc<Context>>, Msgpack(requests): Msgpack<Vec<BatchedRequest>>| {
        Msgpack(join_all(requests.into_iter().map(|request| serve_request(&context, request))).await)
    };
    Router::new().route(paths::INTERNAL_API_BATCH, post(serve)).with_state(Arc::new(context))
}

async fn serve_request(context: &Context, request: BatchedRequest) -> BatchedResponse {
    let response = match to_request(request) {
        Ok(request) => respond(context, request).await,
        Err(_) => ApiError::PageNotFound.into_response(),
    };
    let (head, body) = response.into_parts();
    let (head, body) = match axum::body::to_bytes(body, usize::MAX).await {
        Ok(body) => (head, body),
        // Only a response of the leader can break.
        Err(error) => {
            let (head, body) = ApiError::LeaderLost(error.to_string()).into_response().into_parts();
            (head, axum::body::to_bytes(body, usize::MAX).await.expect("an error is in memory"))
        }
    };
    let headers =
        head.headers.iter().map(|(name, value)| (name.as_str().to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned()));
    BatchedResponse { status: head.status.as_u16(), headers: headers.collect(), body: body.into() }
}

fn to_request(request: BatchedRequest) -> http::Result<Request<Body>> {
    let headers = [
        (const { HeaderName::from_static(headers::API_VERSION) }, request.api_version),
        (header::CONTENT_TYPE, request.content_type),
        (const { HeaderName::from_static(headers::REGISTRY_AUTH) }, request.registry_auth),
    ];
    let mut builder = Request::builder().method(request.method.as_str()).uri(request.uri);
    for (name, value) in headers.into_iter().filter(|(_, value)| !value.is_empty()) {
        builder = builder.header(name, value);
    }
    builder.body(request.body.into())
}
