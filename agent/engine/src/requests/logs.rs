//! Requests the log of a container over HTTP/1.0.
//!
//! In HTTP/1.1 the engine sends each line as one HTTP chunk, and handling those would dominate the
//! cost. HTTP/1.0 lets one read return many lines.

use crate::{Engine, EngineError, EngineFuture};
use bytes::BytesMut;
use http::StatusCode;
use std::{io, time::Duration};
use swarm_backend::ByteStream;
use swarm_engine_api::encode_path;
use swarm_protocol::{ErrorBody, LogOptions};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

/// Also limits an error body.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Bounds the wait of a client, which can repeat its command.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The body of a log. It ends with the socket, so a truncated body looks like a complete one.
pub struct LogSocket {
    pub socket: Box<dyn ByteStream>,
    /// The start of the body, which arrived with the head.
    pub raw: BytesMut,
}

impl Engine {
    /// Returns `None` if the container is removed or being removed. Uses the negotiated version,
    /// and waits a minute for the response.
    pub fn open_log(&self, id: &str, options: &LogOptions) -> EngineFuture<Option<LogSocket>> {
        let engine = self.clone();
        let target = format!("/containers/{}/logs?{}", encode_path(id), query(options));

        Box::pin(async move {
            let connection = engine.connect().await?;
            let lost = |error: io::Error| engine.disconnect(connection, error);
            let mut socket = swarm_backend::connect(&engine.endpoint)
                .await
                .map_err(|error| engine.disconnect(connection, error))?;

            let request =
                format!("GET /v{}{target} HTTP/1.0\r\nHost: docker\r\n\r\n", connection.api);
            socket.write_all(request.as_bytes()).await.map_err(lost)?;

            let mut raw = BytesMut::new();
            let head = timeout(RESPONSE_TIMEOUT, head(&mut socket, &mut raw))
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            match head.map_err(lost)? {
                StatusCode::OK => Ok(Some(LogSocket { socket, raw })),
                StatusCode::NOT_FOUND | StatusCode::CONFLICT => Ok(None),
                status => Err(read_error(status, &mut socket, raw).await),
            }
        })
    }
}

fn query(options: &LogOptions) -> String {
    let follow = u8::from(options.follow);
    let stdout = u8::from(options.stdout);
    let stderr = u8::from(options.stderr);
    let details = u8::from(options.details);
    let tail = options.tail.map_or_else(|| "all".to_owned(), |tail| tail.to_string());
    let nanos = options.since.as_nanos();
    let since = if nanos <= 0 {
        String::new()
    } else {
        format!("&since={}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000)
    };

    format!(
        "timestamps=1&follow={follow}&stdout={stdout}&stderr={stderr}&details={details}\
         &tail={tail}{since}"
    )
}

/// Reads the response head and returns its status. The start of the body stays in `raw`.
async fn head(socket: &mut Box<dyn ByteStream>, raw: &mut BytesMut) -> io::Result<StatusCode> {
    loop {
        if let Some(end) = raw.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
            let head = raw.split_to(end + 4);
            let status = head[..]
                .split(|byte| *byte == b' ')
                .nth(1)
                .and_then(|status| std::str::from_utf8(status).ok()?.parse().ok());
            return status.ok_or_else(|| io::ErrorKind::InvalidData.into());
        }

        if raw.len() > HEAD_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        if socket.read_buf(raw).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

async fn read_error(
    status: StatusCode,
    socket: &mut Box<dyn ByteStream>,
    mut text: BytesMut,
) -> EngineError {
    // After the timeout the partial body is used.
    let rest = async {
        while text.len() < HEAD_BYTES_MAX
            && socket.read_buf(&mut text).await.is_ok_and(|read| read > 0)
        {}
    };
    let _ = timeout(RESPONSE_TIMEOUT, rest).await;

    let message = serde_json::from_slice::<ErrorBody>(&text)
        .map_or_else(|_| format!("status {}", status.as_u16()), |refusal| refusal.message);
    EngineError::Refused { status, message }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::Timestamp;

    #[test]
    fn log_options_become_query_parameters() {
        assert_eq!(
            query(&LogOptions { stdout: true, stderr: true, ..LogOptions::default() }),
            "timestamps=1&follow=0&stdout=1&stderr=1&details=0&tail=all"
        );
        let since = Timestamp::from_nanos(12_000_000_034);
        let some = LogOptions {
            follow: true,
            stderr: true,
            details: true,
            tail: Some(7),
            since,
            ..LogOptions::default()
        };
        assert_eq!(
            query(&some),
            "timestamps=1&follow=1&stdout=0&stderr=1&details=1&tail=7&since=12.000000034"
        );
    }
}
