//! Serves the requests of one connection, and decides when it ends. Clients cause the errors of a
//! connection, so none is logged.

use super::{http2, request_reader::RequestReader, request_scanner::HEAD_BYTES_MAX};
use crate::{
    body::{Body, BoxError},
    exchange::ClientConnection,
    handler::handle,
};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, select},
};
use hyper::{
    Request, body::Incoming, server::conn::http1, service::service_fn, upgrade::OnUpgrade,
};
use hyper_util::rt::TokioIo;
use std::{future::poll_fn, io, pin::pin, sync::Arc, time::Duration};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Longer than the idle time of common load balancers, so that they close first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);
/// HTTP/1 can announce a close only in a response. After a handover, a connection waits this long
/// for a request to respond to.
const DRAINING_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for the client to read the rest and to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
const BUFFER_BYTES_MAX: usize = 128 << 10;

/// One type for plain and TLS connections, so that each protocol is compiled once.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Transport for T {}

pub(super) fn serve(
    client: Arc<ClientConnection>,
    stream: impl Transport,
    is_http2: bool,
) -> BoxFuture<'static, ()> {
    let stream = Box::new(stream);
    let serving = if is_http2 {
        serve_http2(Arc::clone(&client), stream).boxed()
    } else {
        serve_http1(Arc::clone(&client), stream).boxed()
    };

    Box::pin(async move {
        tokio::select! {
            biased;
            _ = serving => {}
            () = client.permit.evicted().cancelled() => {}
            () = client.permit.wait_until_idle_for(IDLE_TIMEOUT + CLOSE_TIMEOUT) => {}
        }
    })
}

async fn serve_http2(
    client: Arc<ClientConnection>,
    stream: Box<dyn Transport>,
) -> Result<(), BoxError> {
    http2::serve(
        &client,
        stream,
        client.draining.run_until_cancelled(client.permit.wait_until_idle_for(IDLE_TIMEOUT)),
    )
    .await
}

async fn serve_http1(
    client: Arc<ClientConnection>,
    stream: Box<dyn Transport>,
) -> Result<(), BoxError> {
    // hyper keeps the memory of the future while the connection is idle, so the future is a box.
    let service = service_fn(|request: Request<Incoming>| {
        Box::pin(handle(Arc::clone(&client), request.map(Body::wrap)))
    });
    let mut connection = http1::Builder::new()
        .preserve_header_case(true)
        .title_case_headers(true)
        .header_read_timeout(None)
        .max_header_size(HEAD_BYTES_MAX as usize)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(RequestReader::new(stream)), service);

    let drained = async {
        client.draining.cancelled().await;
        client
            .proxy
            .stopping
            .run_until_cancelled(client.permit.wait_until_idle_for(DRAINING_IDLE_TIMEOUT))
            .await;
    };
    let result = tokio::select! {
        biased;
        result = poll_fn(|cx| connection.poll_without_shutdown(cx)) => result,
        () = drained => {
            std::pin::Pin::new(&mut connection).graceful_shutdown();
            poll_fn(|cx| connection.poll_without_shutdown(cx)).await
        }
    };

    let http1::Parts { io, read_buf, .. } = connection.into_parts();
    let mut reader = io.into_inner();

    // A connection that has failed opens no tunnel.
    let mut upgrade = client.upgrade.lock().take();
    if result.is_err() {
        upgrade = None;
    }
    let Some(upgrade) = upgrade else {
        return Ok(reader.shutdown().await?);
    };

    // The task decides how long a tunnel may be idle.
    client.permit.record_busy(true);
    let early_input = [read_buf, reader.unscanned].concat();
    Box::pin(run_tunnel(reader.stream, early_input, upgrade)).await
}

async fn run_tunnel(
    client: Box<dyn Transport>,
    early_input: Vec<u8>,
    upgrade: OnUpgrade,
) -> Result<(), BoxError> {
    let (from_task, to_task) = tokio::io::split(TokioIo::new(upgrade.await?));
    let (from_client, to_client) = tokio::io::split(client);
    let upload = pin!(copy_and_close(early_input.as_slice().chain(from_client), to_task));
    let download = pin!(copy_and_close(from_task, to_client));

    let (result, other_direction) =
        select(upload.left_future(), download.right_future()).await.into_inner();
    result?;
    Ok(tokio::time::timeout(CLOSE_TIMEOUT, other_direction).await??)
}

async fn copy_and_close(
    mut input: impl AsyncRead + Unpin,
    mut output: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    tokio::io::copy(&mut input, &mut output).await?;
    output.shutdown().await
}
