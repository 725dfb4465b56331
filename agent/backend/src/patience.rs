//! Decides how long the agent waits for the engine: as long as the engine answers pings, or its
//! process visibly works.
//!
//! A slow host needs minutes for one container. The engine continues a request that its client has
//! given up, so a repetition only adds load. A ping takes no lock and starts no process.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's or the engine's")]

use super::{BackendError, BufferedResponse, Endpoint, fetch};
use http::Method;
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// Ends only a request that the engine has lost.
pub const ENGINE_REQUEST_TIMEOUT: Duration = Duration::from_secs(3600);
const PING_INTERVAL: Duration = Duration::from_secs(5);
pub const PING_TIMEOUT: Duration = Duration::from_secs(15);
const PING_BYTES_MAX: usize = 4096;

/// Times out only after a period of `time_limit` in which the engine has made no progress.
pub async fn ping_engine(engine: &Endpoint, time_limit: Duration) -> Result<(), BackendError> {
    let mut ping = std::pin::pin!(fetch(
        engine,
        Method::GET,
        "/_ping",
        ENGINE_REQUEST_TIMEOUT,
        PING_BYTES_MAX
    ));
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

    let pid_text = fs::read_to_string(socket.with_file_name("docker.pid")).ok()?;
    let pid: u32 = pid_text.trim().parse().ok()?;
    Some(format!("/proc/{pid}").into())
}

/// Returns the fields that follow the name of the command. The first one is the state.
fn read_stat(process: &Path) -> Option<Vec<String>> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    let (_, fields) = stat.rsplit_once(") ")?;
    Some(fields.split(' ').map(str::to_owned).collect())
}

/// Returns the counters of page faults and of CPU time.
fn read_work(process: &Path) -> Option<Vec<String>> {
    Some(read_stat(process)?.get(7..15)?.to_vec())
}

/// The timers of an engine that hangs also use some CPU time, but its threads sleep.
pub fn waits_for_cpu_or_disk(process: &Path) -> bool {
    let threads = fs::read_dir(process.join("task")).into_iter().flatten().flatten();
    threads
        .filter_map(|thread| read_stat(&thread.path()))
        .any(|stat| matches!(stat[0].as_str(), "R" | "D"))
}

/// Runs `request` to its end, unless the engine leaves a ping unanswered.
pub async fn unless_engine_hangs<T>(
    engine: &Endpoint,
    request: impl Future<Output = T>,
) -> Result<T, BackendError> {
    let hangs = async {
        loop {
            tokio::time::sleep(PING_INTERVAL).await;
            if let Err(error @ BackendError::Timeout { .. }) =
                ping_engine(engine, PING_TIMEOUT).await
            {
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
pub async fn fetch_from_engine(
    engine: &Endpoint,
    method: Method,
    path: &str,
    bytes_max: usize,
) -> Result<BufferedResponse, BackendError> {
    unless_engine_hangs(engine, fetch(engine, method, path, ENGINE_REQUEST_TIMEOUT, bytes_max))
        .await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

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
        fs::write(dir.path().join("docker.pid"), fs::read_link(own).unwrap().to_str().unwrap())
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
