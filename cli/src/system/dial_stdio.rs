//! `system dial-stdio`: connects standard input and output to the daemon. `ssh://` endpoints run it on the remote host.

use crate::cli::Session;
use crate::error::{Failure, Outcome};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, split, stdin, stdout};

/// Copies bytes in both directions until the daemon closes the connection. EOF on standard input only half-closes it.
pub(super) async fn dial_stdio(session: &Session) -> Outcome {
    let connection = session.api.dial().await;
    let connection = connection.map_err(|e| Failure::new(format!("failed to open the raw stream connection: {e}")))?;
    let (from_daemon, to_daemon) = split(connection);
    let upwards = pass(stdin(), to_daemon, "stdin to stream");
    let downwards = pass(from_daemon, stdout(), "stream to stdout");
    tokio::pin!(upwards, downwards);
    tokio::select! {
        end = &mut upwards => {
            end?;
            downwards.await
        }
        // Do not wait for standard input, because a terminal never reaches EOF by itself.
        end = &mut downwards => end,
    }
}

async fn pass(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, what: &str) -> Outcome {
    let error = |e: std::io::Error| Failure::new(format!("error while Copy ({what}): {e}"));
    copy(&mut from, &mut to).await.map_err(error)?;
    to.shutdown().await.map_err(error)
}
