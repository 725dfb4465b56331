//! Decides how long the agent waits for the engine: as long as the engine answers pings, or its
//! process visibly works.
//!
//! A slow host needs minutes for one container. The engine continues a request that its client has
//! given up, so a repetition only adds load. A ping takes no lock and starts no process.

use futures_util::future::BoxFuture;
use http::Method;
use std::{path::PathBuf, time::Duration};
use swarm_backend::{BackendError, Endpoint, fetch, read_work, waits_for_cpu_or_disk};

/// Ends only a request that the engine has lost.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3600);
const PING_INTERVAL: Duration = Duration::from_secs(5);
pub const PING_TIMEOUT: Duration = Duration::from_secs(15);
const PING_BYTES_MAX: usize = 4096;
pub(crate) const PING_PATH: &str = "/_ping";

/// How long a request waits for its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// Until the engine leaves a ping unanswered, and at most an hour.
    WhileResponsive,
    /// An hour, even if the engine hangs. It may still carry out the request.
    UntilLost,
    AtMost(Duration),
    /// For the work of a client, which gives up by itself.
    Unlimited,
}

impl Patience {
    /// Completes when the caller gives up its request.
    pub(crate) fn run_out(self, engine: &Endpoint) -> BoxFuture<'_, BackendError> {
        Box::pin(async move {
            match self {
                Self::WhileResponsive => tokio::select! {
                    biased;
                    error = time_out(engine, REQUEST_TIMEOUT) => error,
                    error = until_hanging(engine) => error,
                },
                Self::UntilLost => time_out(engine, REQUEST_TIMEOUT).await,
                Self::AtMost(time_limit) => time_out(engine, time_limit).await,
                Self::Unlimited => std::future::pending().await,
            }
        })
    }
}

async fn time_out(engine: &Endpoint, after: Duration) -> BackendError {
    tokio::time::sleep(after).await;
    BackendError::Timeout { endpoint: engine.clone(), after }
}

/// Times out only after a period of `time_limit` in which the engine has made no progress.
pub(crate) async fn ping_engine(
    engine: &Endpoint,
    time_limit: Duration,
) -> Result<(), BackendError> {
    let mut ping =
        std::pin::pin!(fetch(engine, Method::GET, PING_PATH, REQUEST_TIMEOUT, PING_BYTES_MAX));
    let process = find_process(engine);
    let observe_work = || read_work(process.as_ref()?);

    loop {
        let work_before = observe_work();
        if let Ok(response) = tokio::time::timeout(time_limit, &mut ping).await {
            return response.map(drop);
        }

        let is_busy =
            observe_work() != work_before && process.as_deref().is_some_and(waits_for_cpu_or_disk);
        if !is_busy {
            return Err(BackendError::Timeout { endpoint: engine.clone(), after: time_limit });
        }
    }
}

/// Returns the engine's directory in `/proc`. The peer of the socket may be systemd, so this reads
/// dockerd's default PID file.
fn find_process(engine: &Endpoint) -> Option<PathBuf> {
    let Endpoint::Unix(socket) = engine else { return None };

    let pid = swarm_engine_settings::read_pid_file(socket)?;
    Some(format!("/proc/{pid}").into())
}

/// Runs `request` to its end, unless the engine leaves a ping unanswered.
pub(crate) async fn unless_engine_hangs<T>(
    engine: &Endpoint,
    request: impl Future<Output = T>,
) -> Result<T, BackendError> {
    tokio::select! {
        biased;
        response = request => Ok(response),
        error = until_hanging(engine) => Err(error),
    }
}

fn until_hanging(engine: &Endpoint) -> BoxFuture<'_, BackendError> {
    Box::pin(async move {
        loop {
            tokio::time::sleep(PING_INTERVAL).await;
            if let Err(error @ BackendError::Timeout { .. }) =
                ping_engine(engine, PING_TIMEOUT).await
            {
                return error;
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::path::Path;

    /// This process stands in for the engine.
    #[tokio::test(start_paused = true)]
    async fn a_ping_waits_for_a_silent_engine_only_while_it_works() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("docker.sock");
        let _listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let engine = Endpoint::Unix(socket);
        assert!(matches!(
            ping_engine(&engine, PING_TIMEOUT).await,
            Err(BackendError::Timeout { .. })
        ));

        let own = Path::new("/proc/self");
        std::fs::write(
            dir.path().join("docker.pid"),
            std::fs::read_link(own).unwrap().to_str().unwrap(),
        )
        .unwrap();
        let mut ping = std::pin::pin!(ping_engine(&engine, PING_TIMEOUT));
        for _ in 0..4 {
            assert!(ping.as_mut().now_or_never().is_none());
            let before = read_work(own).unwrap();
            while read_work(own).unwrap() == before {}
            tokio::time::advance(2 * PING_TIMEOUT).await;
        }
    }
}
