//! Relays the raw stream of an exec or an attach.

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

const INPUT_BUFFER_BYTES: usize = 32 << 10;
/// How long a client may keep sending after the output has ended. Its connection is then reset.
const LINGER_TIMEOUT: Duration = Duration::from_secs(10);
/// The oldest is forgotten first. A client inspects its exec right after the stream ends.
const BROKEN_EXECS_MAX: usize = 4096;

/// Copies bytes in both directions until both are closed. Propagates a half-close.
pub async fn splice(client: OnUpgrade, server: OnUpgrade) {
    match tokio::try_join!(client, server) {
        Ok((client, server)) => relay(TokioIo::new(client), TokioIo::new(server)).await,
        Err(error) => tracing::debug!(%error, "a connection broke during its upgrade"),
    }
}

async fn relay(client: impl AsyncRead + AsyncWrite, server: impl AsyncRead + AsyncWrite) {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_server, mut to_server) = tokio::io::split(server);

    let input = async {
        let mut buffer = vec![0; INPUT_BUFFER_BYTES];
        loop {
            let length = from_client.read(&mut buffer).await?;
            let written = if length == 0 {
                to_server.shutdown().await
            } else {
                to_server.write_all(&buffer[..length]).await
            };
            // A process may exit without reading its input. The rest of its output must still
            // arrive.
            if length == 0 || written.is_err() {
                return Ok(());
            }
        }
    };

    let output = async {
        let copied = tokio::io::copy(&mut from_server, &mut to_client).await;
        // Unread input makes the engine's close a reset, which is not a failure of the stream to
        // the client.
        to_client.shutdown().await.and(copied)
    };

    if let Err(error) = tokio::try_join!(input, output) {
        tracing::trace!(%error, "an upgraded connection broke");
    }
    drop((from_server, to_server));

    // Closing a socket with unread input resets it. A client that has not yet read the end of the
    // output would report a failure.
    let discarded = tokio::time::timeout(
        LINGER_TIMEOUT,
        tokio::io::copy(&mut from_client, &mut tokio::io::sink()),
    )
    .await;
    tracing::trace!(?discarded, "an upgraded connection ended");
}

/// The ids of the execs whose stream broke. The docker CLI would take the end of such a stream for
/// success.
#[derive(Clone, Default)]
pub struct BrokenExecs(Arc<Mutex<VecDeque<String>>>);

impl BrokenExecs {
    pub fn insert(&self, id: String) {
        let mut execs = self.0.lock().expect("the lock is not poisoned");
        execs.truncate(BROKEN_EXECS_MAX - 1);
        execs.push_front(id);
    }

    #[must_use]
    pub fn contains(&self, id: &str) -> bool {
        self.0.lock().expect("the lock is not poisoned").iter().any(|broken| broken == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::UnixStream;

    #[tokio::test]
    async fn unread_input_does_not_reset_a_client_that_reads_late() {
        let (mut client, client_end) = UnixStream::pair().unwrap();
        let (mut engine, engine_end) = UnixStream::pair().unwrap();
        client.write_all(&[0; 2 * INPUT_BUFFER_BYTES]).await.unwrap();
        client.shutdown().await.unwrap();
        engine.write_all(b"output").await.unwrap();
        drop(engine);
        relay(client_end, engine_end).await;
        let mut output = String::new();
        client.read_to_string(&mut output).await.unwrap();
        assert_eq!(output, "output");
    }
}
