//! Pulls an image with credentials, without bollard.
//!
//! bollard encodes `X-Registry-Auth` in standard base64, but the engine accepts only the URL-safe
//! alphabet. The engine would ignore some passwords that contain `?` or `~`.

use super::{
    client::{Engine, EngineClient},
    images::{PullError, PullResult, time_limit_after},
};
use crate::backend;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use http::{Method, Request, header};
use http_body_util::{BodyExt as _, Empty};
use serde::Deserialize;
use std::{error::Error, sync::Arc, time::Duration};
use swarm_protocol::ErrorBody;
use swarm_types::RegistryAuth;
use tokio::time::timeout;

/// Also limits an error body.
const LINE_BYTES_MAX: usize = 64 << 10;

#[derive(Default, Deserialize)]
struct ProgressLine {
    status: Option<String>,
    error: Option<String>,
}

pub(super) async fn pull(
    client: &EngineClient,
    engine: &Engine,
    image: &str,
    auth: &RegistryAuth,
    idle_timeout: Duration,
) -> PullResult {
    let lost = |error: Box<dyn Error + Send + Sync>| {
        PullError::EngineLost(Arc::new(client.connection_lost(engine, error)))
    };

    // `:` and `@` are the only characters of an image reference that need escaping.
    let name = image.replace(':', "%3A").replace('@', "%40");
    let request = Request::builder()
        .method(Method::POST)
        .uri(format!("/v{}/images/create?fromImage={name}", engine.api))
        .header(header::HOST, "docker")
        .header(swarm_protocol::headers::REGISTRY_AUTH, auth.header())
        .body(Empty::<Bytes>::new())
        .map_err(|error| PullError::Rejected(error.to_string()))?;

    let stalled = |_| PullError::Stalled(idle_timeout);
    let sent =
        timeout(idle_timeout, backend::send(&client.endpoint, request)).await.map_err(stalled)?;
    let (head, body) = sent.map_err(|error| lost(Box::new(error)))?.into_parts();

    let mut body = body.into_data_stream();
    let mut rest = BytesMut::new();
    let mut time_limit = idle_timeout;
    while let Some(frame) = timeout(time_limit, body.next()).await.map_err(stalled)? {
        rest.extend_from_slice(&frame.map_err(|error| lost(Box::new(error)))?);

        // The body of a refusal is one message, which stays in `rest`.
        while head.status.is_success()
            && let Some(end) = rest.iter().position(|byte| *byte == b'\n')
        {
            let line: ProgressLine =
                serde_json::from_slice(&rest.split_to(end + 1)).unwrap_or_default();
            time_limit =
                time_limit_after(line.status.as_deref(), idle_timeout).unwrap_or(time_limit);
            // The engine reports a failed download inside the progress stream.
            if let Some(error) = line.error {
                return Err(PullError::Rejected(error));
            }
        }

        if rest.len() > LINE_BYTES_MAX {
            return Err(PullError::Rejected("the engine's response is malformed".to_owned()));
        }
    }

    if head.status.is_success() {
        return Ok(());
    }

    let message = serde_json::from_slice::<ErrorBody>(&rest)
        .map_or_else(|_| head.status.to_string(), |refusal| refusal.message);
    Err(PullError::Rejected(message))
}
