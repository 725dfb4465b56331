//! The client of the proxy's control socket. The proxy faces the internet, so its frames are
//! untrusted input.

use std::{io, path::Path, time::Duration};
use swarm_protocol::{
    FrameDecoder, FrameError, LARGE_FRAME_BYTES_MAX, encode_with_max,
    proxy::{FromProxy, RequestCount, ToProxy},
};
use swarm_types::{ServiceId, canary::CanaryCounts};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    time::timeout,
};

/// The agent kills a proxy that is silent for this long, unless the proxy only waits for the CPU or
/// the disk.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Leaves half of Prometheus' default timeout for the other metrics.
const METRICS_TIMEOUT: Duration = Duration::from_secs(5);
const READ_BYTES: usize = 16 << 10;

#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// No proxy runs, or it has just handed over to its successor.
    #[error("the control socket of the proxy is closed")]
    Closed(#[from] io::Error),
    #[error("could not exchange a frame with the proxy")]
    Frame(#[from] FrameError),
    #[error("the proxy sent an unexpected message")]
    Unexpected,
    #[error("the proxy does not respond")]
    Timeout,
}

pub(super) struct ControlClient {
    stream: UnixStream,
    decoder: FrameDecoder,
}

impl ControlClient {
    /// Also returns the launch id of the proxy.
    pub(super) async fn connect(socket: &Path) -> Result<(Self, String), ControlError> {
        let mut client =
            Self { stream: UnixStream::connect(socket).await?, decoder: FrameDecoder::default() };

        let greeting = timeout(RESPONSE_TIMEOUT, client.receive()).await;
        match greeting.map_err(|_| ControlError::Timeout)?? {
            FromProxy::Hello { launch_id } => Ok((client, launch_id)),
            _ => Err(ControlError::Unexpected),
        }
    }

    pub(super) async fn send(&mut self, message: &ToProxy) -> Result<(), ControlError> {
        let frame = encode_with_max(message, LARGE_FRAME_BYTES_MAX)?;
        let written = timeout(RESPONSE_TIMEOUT, self.stream.write_all(&frame)).await;
        Ok(written.map_err(|_| ControlError::Timeout)??)
    }

    /// Cancel-safe.
    pub(super) async fn receive(&mut self) -> Result<FromProxy, ControlError> {
        loop {
            if let Some(message) = self.decoder.next_value()? {
                return Ok(message);
            }

            let mut bytes = Vec::with_capacity(READ_BYTES);
            if self.stream.read_buf(&mut bytes).await? == 0 {
                return Err(ControlError::Closed(io::ErrorKind::UnexpectedEof.into()));
            }
            self.decoder.extend(&bytes);
        }
    }
}

/// Returns the proxy's metrics without their end marker, so that the agent's own can follow.
pub(super) async fn read_metrics(socket: &Path) -> Result<String, ControlError> {
    let FromProxy::Metrics(text) = query(socket, &ToProxy::Metrics).await? else {
        return Err(ControlError::Unexpected);
    };
    Ok(keep_proxy_lines(&text))
}

pub(super) async fn count_requests(socket: &Path) -> Result<Vec<RequestCount>, ControlError> {
    let FromProxy::RequestCounts(counts) = query(socket, &ToProxy::RequestCounts).await? else {
        return Err(ControlError::Unexpected);
    };
    Ok(counts)
}

pub(super) async fn count_canary_requests(
    socket: &Path,
) -> Result<Vec<(ServiceId, CanaryCounts)>, ControlError> {
    let FromProxy::CanaryCounts(counts) = query(socket, &ToProxy::CanaryCounts).await? else {
        return Err(ControlError::Unexpected);
    };
    Ok(counts)
}

async fn query(socket: &Path, request: &ToProxy) -> Result<FromProxy, ControlError> {
    let exchange = async {
        let (mut client, _) = ControlClient::connect(socket).await?;
        client.send(request).await?;
        client.receive().await
    };
    timeout(METRICS_TIMEOUT, exchange).await.map_err(|_| ControlError::Timeout)?
}

fn keep_proxy_lines(text: &str) -> String {
    let is_own = |line: &&str| {
        let described = line.strip_prefix("# HELP ").or(line.strip_prefix("# TYPE "));
        described.unwrap_or(line).starts_with("swarm_proxy_")
    };
    text.lines().filter(is_own).flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_proxy_cannot_report_the_metrics_of_the_agent() {
        let own = "# TYPE swarm_proxy_a gauge\nswarm_proxy_a 1\n";
        assert_eq!(
            super::keep_proxy_lines(&format!("{own}swarm_agent_has_session 1\n# EOF\n")),
            own
        );
    }
}
