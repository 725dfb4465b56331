//! `system dial-stdio`: connects standard input and output to the daemon. `ssh://` endpoints run it
//! on the remote host.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, split, stdin, stdout};

/// Copies bytes in both directions until the daemon closes the connection. EOF on standard input
/// only half-closes it.
pub(super) async fn dial_stdio(cli: &Cli) -> CliResult {
    let connection = cli.api.client().dial().await;
    let connection = connection
        .map_err(|e| CliError::new(format!("failed to open the raw stream connection: {e}")))?;

    let (from_daemon, to_daemon) = split(connection);
    let sending = forward(stdin(), to_daemon, "stdin to stream");
    let receiving = forward(from_daemon, stdout(), "stream to stdout");
    tokio::pin!(sending, receiving);

    tokio::select! {
        end = &mut sending => {
            end?;
            receiving.await
        }
        // Do not wait for standard input, because a terminal never reaches EOF by itself.
        end = &mut receiving => end,
    }
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    direction: &str,
) -> CliResult {
    let error = |e: std::io::Error| CliError::new(format!("error while Copy ({direction}): {e}"));
    copy(&mut from, &mut to).await.map_err(error)?;
    to.shutdown().await.map_err(error)
}
