//! The HTTP server of the metrics. It has no authentication, so it serves nothing else and limits
//! what a client can consume.

use super::Metrics;
use crate::listener::Listener;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{convert::Infallible, path::PathBuf, sync::Arc, time::Duration};
use swarm_backend::{ByteStream, Endpoint};
use swarm_host::manager_socket;
use swarm_protocol::calls;
use swarm_types::error_chain::chain;
use tokio::{sync::Semaphore, task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;

/// Further clients wait in the kernel's queue.
const CONNECTIONS_MAX: usize = 32;
/// Idle connections must not keep Prometheus waiting beyond its default timeout of ten seconds.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection serves one request, and is closed after this time.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
const MANAGER_TIMEOUT: Duration = Duration::from_secs(30);
/// The metrics of 10,000 services take about 3 MB.
const MANAGER_BYTES_MAX: usize = 64 << 20;

struct MetricsServer {
    metrics: Arc<Metrics>,
    manager: Endpoint,
    /// Only one scrape of the agent runs at a time, so that clients can occupy at most one core.
    scrape_permit: Arc<Semaphore>,
}

/// Serves until `stop` is cancelled.
pub async fn serve(
    listener: Listener,
    metrics: Arc<Metrics>,
    manager_socket: PathBuf,
    stop: CancellationToken,
) {
    let server = Arc::new(MetricsServer {
        metrics,
        manager: Endpoint::Unix(manager_socket),
        scrape_permit: Arc::new(Semaphore::new(1)),
    });

    let mut connections = JoinSet::new();
    while let Some(stream) = listener.accept_plain(&stop).await {
        connections.spawn(Arc::clone(&server).serve_connection(stream));
        if connections.len() >= CONNECTIONS_MAX {
            // Returns at once unless all these connections are still open.
            stop.run_until_cancelled(connections.join_next()).await;
        }
    }
}

impl MetricsServer {
    async fn serve_connection(self: Arc<Self>, stream: Box<dyn ByteStream>) {
        let service = service_fn(|request| async {
            let (status, content_type, body) = match self.handle(request).await {
                Ok(body) => (StatusCode::OK, swarm_metrics::CONTENT_TYPE, body),
                Err((status, message)) => {
                    (status, "text/plain; charset=utf-8", (message + "\n").into())
                }
            };

            let response = Response::builder()
                .status(status)
                .header(header::CONTENT_TYPE, content_type)
                .body(Full::new(body));
            Ok::<_, Infallible>(response.expect("the header is valid"))
        });

        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).keep_alive(false);
        match timeout(CONNECTION_TIMEOUT, builder.serve_connection(TokioIo::new(stream), service))
            .await
        {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "a connection to the metrics broke"),
            Err(_) => tracing::debug!("a connection to the metrics timed out"),
        }
    }

    async fn handle(&self, request: Request<Incoming>) -> Result<Bytes, (StatusCode, String)> {
        match (request.method(), request.uri().path()) {
            (&Method::GET, "/metrics") => {
                let permit = Arc::clone(&self.scrape_permit)
                    .acquire_owned()
                    .await
                    .expect("the semaphore is never closed");
                let metrics = Arc::clone(&self.metrics);

                // The thread holds the permit, because it continues after the client has
                // disconnected.
                let scrape = tokio::task::spawn_blocking(move || {
                    let _permit = permit;
                    metrics.scrape()
                });
                scrape
                    .await
                    .map(Bytes::from)
                    .map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
            }
            (&Method::GET, "/metrics/manager") => self.scrape_manager().await.map_err(|reason| {
                (
                    StatusCode::SERVICE_UNAVAILABLE,
                    format!("this host runs no unlocked manager that serves metrics: {reason}"),
                )
            }),
            _ => {
                Err((StatusCode::NOT_FOUND, "use GET /metrics or GET /metrics/manager".to_owned()))
            }
        }
    }

    async fn scrape_manager(&self) -> Result<Bytes, String> {
        manager_socket::call::<calls::GetMetrics>(
            &self.manager,
            &(),
            MANAGER_TIMEOUT,
            MANAGER_BYTES_MAX,
        )
        .await
        .map_err(|error| chain(&error))
    }
}
