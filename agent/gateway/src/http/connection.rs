//! Serves the HTTP requests of one connection.

use super::{
    reply::Body,
    request_reader::{ResponseProgress, normalize_requests},
};
use http::{Method, Request, Response, StatusCode};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::time::Duration;
use swarm_backend::ByteStream;
use swarm_types::limits::{REQUEST_HEAD_BYTES_MAX, REQUEST_HEADERS_MAX};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Limits the idle time between requests and the time to send a request head. Same as in dockerd.
const HEAD_TIMEOUT: Duration = Duration::from_secs(300);

/// Completes the open request when `stop` is cancelled.
pub(crate) async fn serve_connection<F: Future<Output = Response<Body>>>(
    stream: Box<dyn ByteStream>,
    handle: impl Fn(Request<Incoming>) -> F,
    stop: CancellationToken,
) {
    let (responses_tx, responses_rx) = watch::channel(ResponseProgress::default());
    let stop = stop.child_token();
    let (input, output) = tokio::io::split(stream);
    let stream = tokio::io::join(normalize_requests(input, responses_rx, stop.clone()), output);

    let service = service_fn(|request: Request<_>| async {
        let is_connect = request.method() == Method::CONNECT;
        let response = handle(request).await;
        let is_upgraded = response.status() == StatusCode::SWITCHING_PROTOCOLS
            || (is_connect && response.status().is_success());
        responses_tx.send_modify(|responses| {
            *responses = ResponseProgress { count: responses.count + 1, is_upgraded }
        });
        Ok::<_, std::convert::Infallible>(response)
    });

    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(REQUEST_HEAD_BYTES_MAX)
        .max_headers(REQUEST_HEADERS_MAX)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();

    let mut connection = std::pin::pin!(connection);
    let served = tokio::select! {
        served = connection.as_mut() => served,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = served {
        tracing::trace!(%error, "a connection to the API broke");
    }
}
