//! Passes the requests of clients to the engine. The gateway's own requests are methods of
//! [`Engine`].

#![expect(clippy::disallowed_methods, reason = "this is the pass-through")]

use crate::http::{proxy, reply::Body, status::ApiError, target::Target};
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, header};
use http_body_util::Full;
use hyper::body::Incoming;
use serde_json::Value;
use std::sync::Arc;
use swarm_backend::BufferedResponse;
use swarm_engine::{API_VERSION, Engine, EngineError, PassThroughSocket, Patience};
use swarm_protocol::images::ImageName;
use swarm_types::RegistryAuth;

const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The path of `target` is the client's. A handler may have edited the query and the body.
pub(crate) trait PassThrough {
    /// Streams the request and its response.
    async fn forward(
        &self,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError>;

    /// Buffers the response.
    async fn fetch(
        &self,
        method: Method,
        target: &Target,
        bytes: Bytes,
    ) -> Result<BufferedResponse, ApiError>;
}

impl PassThrough for Engine {
    async fn forward(
        &self,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let PassThroughSocket { endpoint, stream, prefix } =
            self.open_pass_through(target.version).await?;
        let uri = target.engine_uri(&prefix)?;

        let response = proxy::forward_on(&endpoint, stream, request, uri).await;
        let response = response.map_err(EngineError::Transport)?;

        self.monitor().detect_replacement(response.headers());
        Ok(response)
    }

    async fn fetch(
        &self,
        method: Method,
        target: &Target,
        bytes: Bytes,
    ) -> Result<BufferedResponse, ApiError> {
        let PassThroughSocket { endpoint, stream, prefix } =
            self.open_pass_through(target.version).await?;
        let mut request = Request::builder()
            .method(method)
            .header(header::HOST, "docker")
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(bytes))
            .expect("the parts are valid");
        target.engine_uri(&prefix)?.apply(&mut request);

        let call = async {
            let response = swarm_backend::send_on(&endpoint, stream, request).await?;
            swarm_backend::collect(&endpoint, response, RESPONSE_BYTES_MAX).await
        };
        let response = call.await.map_err(EngineError::Transport)?;

        self.monitor().detect_replacement(&response.headers);
        Ok(response)
    }
}

/// Returns the response of `/distribution`, or the status and the message of the engine.
pub(crate) async fn query_registry(
    engine: &Engine,
    name: &ImageName,
    auth: Option<Arc<RegistryAuth>>,
) -> Result<Value, ApiError> {
    let auth = auth.as_deref().map(|auth| auth.header().as_bytes());
    let lookup = engine.with_patience(Patience::WhileResponsive).inspect_distribution(name, auth);

    Ok(lookup.json().await?)
}

/// Removes the headers that describe a manager or another node, so that clients see one consistent
/// server.
pub(crate) fn remove_server_headers(headers: &mut HeaderMap) {
    headers.remove(API_VERSION);
    headers.remove(header::SERVER);
}
