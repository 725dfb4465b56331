//! Sends the requests of clients to the engine, and converts its failures to Docker's errors.

use super::engine::Engine;
use crate::gateway::http::{
    proxy,
    reply::{Body, parse_success},
    status::ApiError,
    target::{BackendUri, Target},
    version,
};
use crate::{
    backend::{self, BackendError, BufferedResponse},
    chain,
};
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use swarm_protocol::images::ImageName;

const RESPONSE_BYTES_MAX: usize = 64 << 20;

impl Engine {
    /// Streams a request over a new connection.
    pub(crate) async fn forward(
        self: &Arc<Self>,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let uri = self.uri(target).await?;
        let response = async {
            let stream = backend::connect(self.endpoint()).await?;
            proxy::forward_on(self.endpoint(), stream, request, uri).await
        };
        let response = response.await.map_err(|error| self.failure(&error))?;

        self.detect_replacement(response.headers());
        Ok(response)
    }

    pub(crate) async fn fetch(
        self: &Arc<Self>,
        method: Method,
        target: &Target,
        bytes: Bytes,
    ) -> Result<BufferedResponse, ApiError> {
        let endpoint = self.endpoint();
        let mut request = Request::builder()
            .method(method)
            .header(header::HOST, "docker")
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(bytes))
            .expect("the parts are valid");
        self.uri(target).await?.apply(&mut request);

        let call = async {
            let response = backend::send(endpoint, request).await?;
            backend::collect(endpoint, response, RESPONSE_BYTES_MAX).await
        };
        let response = call.await.map_err(|error| self.failure(&error))?;

        self.detect_replacement(&response.headers);
        Ok(response)
    }

    pub(crate) async fn inspect_container(
        self: &Arc<Self>,
        container: &str,
    ) -> Result<BufferedResponse, ApiError> {
        let target = Target::unversioned(format!("/containers/{container}/json"));
        self.fetch(Method::GET, &target, Bytes::new()).await
    }

    /// Uses the credentials in the headers of the client's request. Returns `None` after any
    /// failure.
    pub(crate) async fn query_registry<T: DeserializeOwned>(
        &self,
        name: &ImageName,
        headers: &HeaderMap,
    ) -> Option<T> {
        let mut lookup =
            Request::get(format!("/distribution/{name}/json")).header(header::HOST, "docker");
        if let Some(auth) = headers.get(swarm_protocol::headers::REGISTRY_AUTH) {
            lookup = lookup.header(swarm_protocol::headers::REGISTRY_AUTH, auth);
        }

        let engine = self.endpoint();
        let request = lookup.body(Full::<Bytes>::default()).expect("the parts are valid");
        let response = backend::send(engine, request);
        let response = backend::unless_engine_hangs(engine, response).await.ok()?.ok()?;
        let response = backend::collect(engine, response, RESPONSE_BYTES_MAX).await.ok()?;
        parse_success(&response)
    }

    /// Fails a request of another node, or one for the cluster, if the engine hangs. No time limit
    /// fits all requests, because a prune may take minutes.
    pub(crate) async fn unless_hanging<T>(
        &self,
        response: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let hangs = |_| {
            ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the node's Docker daemon does not respond",
            )
        };
        backend::unless_engine_hangs(self.endpoint(), response).await.map_err(hangs)?
    }

    /// Clamps the version prefix to the engine's range.
    async fn uri(self: &Arc<Self>, target: &Target) -> Result<BackendUri, ApiError> {
        let prefix = match target.version {
            None => String::new(),
            Some(requested) => {
                let info = self.info().await.map_err(|error| self.failure(&error))?;
                format!("/v{}", version::clamp(requested, info.oldest, info.newest))
            }
        };
        target.engine_uri(&prefix)
    }

    fn failure(&self, error: &BackendError) -> ApiError {
        tracing::warn!(error = %chain(error), "the engine does not respond");

        let endpoint = self.endpoint();
        match error {
            BackendError::Connect { .. } => ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!(
                    "Cannot connect to the Docker daemon at {endpoint}. Is the docker daemon \
                     running?"
                ),
            ),
            _ => ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("the Docker daemon at {endpoint} did not complete the request: {error}"),
            ),
        }
    }
}
