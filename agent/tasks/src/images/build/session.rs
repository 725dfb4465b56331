//! Serves the gRPC calls with which BuildKit asks its client for credentials and secrets.
//!
//! BuildKit ignores the credentials in the headers of a build. Without a session it fails at each
//! registry that asks for authentication.

use super::messages::CredentialsResponse;
use crate::images::ImageError;
use bytes::{Bytes, BytesMut};
use futures_util::stream;
use http::{HeaderMap, HeaderName, Request, Response, header};
use http_body_util::{BodyExt as _, Limited, StreamBody};
use hyper::{
    body::{Body, Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::TokioExecutor;
use prost::Message as _;
use std::{convert::Infallible, io, sync::Arc};
use swarm_engine::{Engine, EngineError};
use swarm_types::{deploy::BuildRequest, framing::Framing};
use tokio_util::task::AbortOnDropHandle;

const CHECK_HEALTH: &str = "/grpc.health.v1.Health/Check";
const GET_CREDENTIALS: &str = "/moby.filesync.v1.Auth/Credentials";
const GET_SECRET: &str = "/moby.buildkit.secrets.v1.Secrets/GetSecret";

/// A call holds a host name or an id.
const CALL_BYTES_MAX: usize = 64 << 10;
/// A flag for compression and the length precede each message.
const PREFIX_BYTES: usize = 5;
/// The health status `SERVING`.
const SERVING: u32 = 1;

#[derive(Clone, Copy)]
enum GrpcStatus {
    Ok = 0,
    NotFound = 5,
    /// BuildKit then fetches the tokens of registries itself.
    Unimplemented = 12,
}

/// The session lasts until the handle is dropped.
pub(super) async fn open(
    engine: &Engine,
    id: &str,
    build: BuildRequest,
) -> Result<AbortOnDropHandle<()>, ImageError> {
    let opened = engine.open_build_session(id, &[CHECK_HEALTH, GET_CREDENTIALS, GET_SECRET]).await;
    let connection = opened.map_err(|error| match error {
        EngineError::Refused { status, .. } => ImageError::Engine(format!(
            "the engine refuses a BuildKit session with status {status}"
        )),
        error => error.into(),
    })?;

    let build = Arc::new(build);
    let service = service_fn(move |call| serve_call(call, Arc::clone(&build)));
    let served = http2::Builder::new(TokioExecutor::new()).serve_connection(connection, service);
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        if let Err(error) = served.await {
            // The build reports the failure if it needs the session.
            tracing::debug!(%error, "the session of a build broke");
        }
    })))
}

async fn serve_call(
    call: Request<Incoming>,
    build: Arc<BuildRequest>,
) -> io::Result<Response<impl Body<Data = Bytes, Error = Infallible>>> {
    let (head, body) = call.into_parts();
    let body =
        Limited::new(body, CALL_BYTES_MAX).collect().await.map_err(io::Error::other)?.to_bytes();
    let name = Vec::decode(body.get(PREFIX_BYTES..).unwrap_or_default())?;
    let result = respond(head.uri.path(), &String::from_utf8_lossy(&name), &build);

    let mut frames = Vec::new();
    if let Ok(message) = &result {
        // In gRPC, a flag for compression precedes the frame.
        let mut data = BytesMut::from(&[0][..]);
        Framing::UNLIMITED.append(&[message], &mut data)?;
        frames.push(Ok(Frame::data(data.freeze())));
    }
    let status = result.err().unwrap_or(GrpcStatus::Ok) as u16;
    let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), status.into())]);
    frames.push(Ok(Frame::trailers(trailers)));

    Response::builder()
        .header(header::CONTENT_TYPE, "application/grpc")
        .body(StreamBody::new(stream::iter(frames)))
        .map_err(io::Error::other)
}

/// prost treats a plain value as a message with the single field 1.
fn respond(method: &str, name: &str, build: &BuildRequest) -> Result<Vec<u8>, GrpcStatus> {
    match method {
        CHECK_HEALTH => Ok(SERVING.encode_to_vec()),
        GET_CREDENTIALS => {
            // The host of the default registry is a subdomain of its name.
            let domain = if name.ends_with(".docker.io") { "docker.io" } else { name };
            let login = build.logins.get(domain).cloned().unwrap_or_default();
            Ok(CredentialsResponse {
                secret: login.secret.bytes().to_vec(),
                username: login.username,
            }
            .encode_to_vec())
        }
        GET_SECRET => build
            .secrets
            .get(name)
            .map(|secret| secret.bytes().to_vec().encode_to_vec())
            .ok_or(GrpcStatus::NotFound),
        _ => Err(GrpcStatus::Unimplemented),
    }
}
