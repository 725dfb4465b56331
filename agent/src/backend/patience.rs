//! Decides how long the agent waits for the engine: as long as the engine answers pings.
//!
//! A slow host needs minutes for one container. The engine continues a request that its client has given up, so a repetition only adds
//! load. A ping takes no lock and starts no process.

use super::{BackendError, BufferedResponse, Endpoint, fetch};
use http::Method;
use std::time::Duration;

/// Ends only a request that the engine has lost.
pub(crate) const ENGINE_REQUEST_TIMEOUT: Duration = Duration::from_secs(3600);
const PING_INTERVAL: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
const PING_BYTES_MAX: usize = 4096;

pub(crate) async fn ping_engine(engine: &Endpoint, time_limit: Duration) -> Result<(), BackendError> {
    fetch(engine, Method::GET, "/_ping", time_limit, PING_BYTES_MAX).await.map(drop)
}

/// Runs `request` to its end, unless the engine leaves a ping unanswered.
pub(crate) async fn unless_engine_hangs<T>(engine: &Endpoint, request: impl Future<Output = T>) -> Result<T, BackendError> {
    let hangs = async {
        loop {
            tokio::time::sleep(PING_INTERVAL).await;
            if let Err(error @ BackendError::Timeout { .. }) = ping_engine(engine, PING_TIMEOUT).await {
                return error;
            }
        }
    };
    tokio::select! {
        biased;
        response = request => Ok(response),
        error = hangs => Err(error),
    }
}

/// Sends a request without a body and buffers the response.
pub(crate) async fn fetch_from_engine(
    engine: &Endpoint,
    method: Method,
    path: &str,
    bytes_max: usize,
) -> Result<BufferedResponse, BackendError> {
    unless_engine_hangs(engine, fetch(engine, method, path, ENGINE_REQUEST_TIMEOUT, bytes_max)).await?
}
