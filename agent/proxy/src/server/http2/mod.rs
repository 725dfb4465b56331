//! Serves an HTTP/2 connection with h2 itself, because hyper can neither send status 100 nor change
//! a window on demand.
//!
//! A window bounds the unread bytes of uploads in the proxy's memory, and also the bytes that a
//! client can send per round trip. Every connection starts with small windows. A limited number of
//! connections get large ones.
//!
//! h2 alone parses the frames. It resets a stream whose query has an unescaped `"`, `<` or `>`, and
//! the connection goes on.

mod stream;

use super::request_scanner::HEAD_BYTES_MAX;
use crate::{admission::STREAMS_MAX, body::BoxError, exchange::ClientConnection};
use futures_util::FutureExt as _;
use std::{pin::pin, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Notify,
};

const SEND_BUFFER_BYTES_MAX: usize = 128 << 10;
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Several uploads that their tasks read slowly do not hold up the other streams.
const CONNECTION_WINDOW_BYTES: u32 = 16 * STREAM_WINDOW_BYTES;
/// Equals the default limit of a TCP send buffer in Linux, which bounds HTTP/1.1 in the same way.
const LARGE_STREAM_WINDOW_BYTES: u32 = 4 << 20;
const LARGE_CONNECTION_WINDOW_BYTES: u32 = 4 * LARGE_STREAM_WINDOW_BYTES;

/// Asks the client to reconnect when `shutdown` completes, and finishes the open streams.
pub(super) async fn serve(
    client: &Arc<ClientConnection>,
    transport: impl AsyncRead + AsyncWrite + Unpin,
    shutdown: impl Future,
) -> Result<(), BoxError> {
    let mut connection = h2::server::Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buffer_size(SEND_BUFFER_BYTES_MAX)
        .handshake(transport)
        .await?;

    let mut shutdown = pin!(shutdown.fuse());
    let large_upload = Arc::new(Notify::new());
    // HTTP/2 cannot take back the window of a connection, so the permit lasts as long as the
    // connection.
    let mut window_permit = None;

    loop {
        tokio::select! {
            // All three are cancel-safe.
            accepted = connection.accept() => {
                let Some((request, responder)) = accepted.transpose()? else { return Ok(()) };
                let large_upload = Arc::clone(&large_upload);
                tokio::spawn(stream::serve(Arc::clone(client), request, responder, large_upload));
            }
            () = large_upload.notified(), if window_permit.is_none() => {
                // h2 refuses new settings until the client has acknowledged the first ones. The
                // upload notifies again.
                if let Some(permit) = client.permit.reserve_large_windows()
                    && connection.set_initial_window_size(LARGE_STREAM_WINDOW_BYTES).is_ok()
                {
                    connection.set_target_window_size(LARGE_CONNECTION_WINDOW_BYTES);
                    window_permit = Some(permit);
                }
            }
            _ = &mut shutdown => connection.graceful_shutdown(),
        }
    }
}
