//! Turns the request of a manager into the stream of an operation on a volume.

use crate::http::reply::{self, Body};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use swarm_tasks::volumes::Volumes;

pub(crate) fn accept_volume_stream(volumes: Volumes, request: Request<Incoming>) -> Response<Body> {
    tokio::spawn(async move {
        match hyper::upgrade::on(request).await {
            Ok(stream) => volumes.serve(TokioIo::new(stream)).await,
            Err(error) => {
                tracing::debug!(%error, "the stream for a volume broke before its request")
            }
        }
    });

    reply::status(StatusCode::SWITCHING_PROTOCOLS)
}
