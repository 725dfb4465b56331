//! Serves the build of an image for a stack. `swarm_types::deploy` describes the request and the
//! response.

use crate::http::{
    reply::{self, Body},
    status::{ApiError, page_not_found},
    target::{Target, parameter},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::json;
use std::{io, time::Duration};
use swarm_protocol::images::ImageName;
use swarm_tasks::images::{Images, build_and_pin};
use swarm_types::{deploy::BuildEvent, error_chain::chain, limits::REQUEST_BYTES_MAX};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _},
    sync::mpsc,
    time::timeout,
};
use tokio_util::{
    io::{ReaderStream, StreamReader},
    task::AbortOnDropHandle,
};

const CHUNK_BYTES: usize = 256 << 10;
/// The build waits for a client that lags by this many events.
const QUEUED_EVENTS_MAX: usize = 64;
/// Only a write reveals that the client of a silent build is gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Responds before the context has arrived. Dropping the response cancels the build.
pub(crate) async fn build_image(
    images: Option<Images>,
    request: Request<Incoming>,
    target: &Target,
) -> Result<Response<Body>, ApiError> {
    let images = images.ok_or_else(page_not_found)?;
    let tags = parameter(target, "images")
        .unwrap_or_default()
        .split_terminator(',')
        .map(parse_tag)
        .collect::<Result<Vec<_>, _>>()?;
    if tags.is_empty() {
        return Ok(reply::status(StatusCode::NO_CONTENT));
    }

    // The first line describes the build, and the rest of the body is its context.
    let mut body =
        StreamReader::new(request.into_body().into_data_stream().map_err(io::Error::other));
    let mut line = Vec::new();
    (&mut body)
        .take(REQUEST_BYTES_MAX as u64)
        .read_until(b'\n', &mut line)
        .await
        .map_err(invalid_request)?;
    let build = serde_json::from_slice(&line).map_err(invalid_request)?;

    let (events_tx, events_rx) = mpsc::channel(QUEUED_EVENTS_MAX);
    let building = AbortOnDropHandle::new(tokio::spawn(async move {
        let (context_tx, context_rx) = mpsc::channel(1);
        let (result, ()) = tokio::join!(
            build_and_pin(&images, &tags, build, context_rx, &events_tx),
            receive_context(body, context_tx)
        );
        let last_event = match result {
            Ok(built) => BuildEvent::Built(built),
            Err(error) => BuildEvent::Error(chain(&error)),
        };
        events_tx.send(last_event).await
    }));

    let events = stream::unfold((events_rx, building), async |(mut events_rx, building)| {
        let event = timeout(KEEPALIVE_INTERVAL, events_rx.recv())
            .await
            .unwrap_or(Some(BuildEvent::Log(String::new())))?;
        Some((event, (events_rx, building)))
    });

    let mut response = Response::new(
        StreamBody::new(events.map(|event| Ok(Frame::data(format!("{}\n", json!(event)).into()))))
            .boxed_unsync(),
    );
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Reads to the end even after the build has failed, because a client whose upload breaks may not
/// read the reason.
async fn receive_context(
    body: impl AsyncRead + Unpin,
    context_tx: mpsc::Sender<io::Result<Bytes>>,
) {
    let mut chunks = ReaderStream::with_capacity(body, CHUNK_BYTES);
    while let Some(chunk) = chunks.next().await {
        drop(context_tx.send(chunk).await);
    }
}

/// The nodes would look for a digest under the name of a registry only in that registry.
fn parse_tag(text: &str) -> Result<ImageName, ApiError> {
    let is_usable = |name: &ImageName| {
        name.digest().is_none() && !name.has_registry() && ImageName::from_agent_tag(text).is_none()
    };
    ImageName::parse(text).filter(is_usable).ok_or_else(|| {
        invalid_request(format!(
            "{text:?} must be the name of an image without a registry, a digest or a tag that the \
             agents use"
        ))
    })
}

fn invalid_request(reason: impl std::fmt::Display) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, format!("invalid build request: {reason}"))
}
