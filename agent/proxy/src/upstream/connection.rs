//! Sends requests on one HTTP connection to a task.
//!
//! A connection has one request at a time, also with HTTP/2. The slow or reset streams of one
//! client therefore never affect another client, and a task's limit on streams never queues a
//! request.

use super::{
    sockets::SocketSource,
    task_socket::{FAST_PROBE_INTERVAL, TaskSocket},
    tls_client::connect_tls,
};
use crate::{body::Body, fairness::WorkQueue};
use futures_util::{FutureExt as _, TryFutureExt as _};
use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::{TrySendError, http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    error::Error as _, io, net::SocketAddrV4, pin::pin, sync::Arc, thread::ThreadId, time::Duration,
};
use swarm_routing::TaskTls;
use tokio::time::timeout;
use tokio_util::either::Either;

/// Allows the third retransmission of the first segment, after 7 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Also limits the head of a response.
const BUFFER_BYTES_MAX: u32 = 128 << 10;
/// hyper fills a table of this size for each response.
const RESPONSE_HEADERS_MAX: usize = 256;
const STREAM_WINDOW_BYTES: u32 = 256 << 10;

#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error("the connection closed before the task accepted the request")]
    Unsent,
    #[error("the connection ended without a response")]
    Closed(#[source] hyper::Error),
    #[error("the response is invalid")]
    Invalid(#[source] hyper::Error),
    #[error("its host does not respond")]
    Silent,
    #[error("could not probe its host")]
    Probe(#[from] io::Error),
}

impl From<TrySendError<Request<Body>>> for SendError {
    fn from(mut error: TrySendError<Request<Body>>) -> Self {
        let is_returned = error.take_message().is_some();
        let error = error.into_error();

        // RFC 9113, section 8.7: the task has not processed such a stream.
        let http2_error = error.source().and_then(|source| source.downcast_ref::<h2::Error>());
        let is_refused = http2_error.is_some_and(|error| {
            let refusal =
                if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
            error.is_remote() && error.reason() == Some(refusal)
        });

        if is_returned || is_refused {
            Self::Unsent
        } else if error.is_parse() {
            Self::Invalid(error)
        } else {
            Self::Closed(error)
        }
    }
}

/// The kind of connection that a request needs.
#[derive(Clone, Copy)]
pub(super) struct Transport<'a> {
    pub is_http2: bool,
    /// With the queue for the handshake.
    pub tls: Option<(&'a Arc<TaskTls>, &'a WorkQueue)>,
}

enum RequestSender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

pub(super) struct TaskConnection {
    sender: RequestSender,
    socket: TaskSocket,
    port: u16,
    /// Only a route with equal settings reuses the connection, so no route skips its own
    /// verification.
    tls: Option<Arc<TaskTls>>,
    /// Runs the loop of the connection.
    thread: ThreadId,
}

impl TaskConnection {
    /// The errors of the connection's loop reach the request or its body.
    pub(super) async fn open(
        source: &SocketSource,
        address: SocketAddrV4,
        Transport { is_http2, tls }: Transport<'_>,
    ) -> io::Result<Self> {
        let unconnected = source.create_socket().await?;
        let tcp = timeout(CONNECT_TIMEOUT, unconnected.connect(address.into())).await??;
        let socket = TaskSocket::new(tcp)?;

        let stream = TokioIo::new(match tls {
            None => Either::Left(socket.clone()),
            Some((settings, queue)) => {
                let handshake =
                    connect_tls(socket.clone(), *address.ip(), Arc::clone(settings), is_http2)
                        .map_ok(Box::new)
                        .boxed();
                Either::Right(timeout(CONNECT_TIMEOUT, queue.drive(handshake)).await??)
            }
        });

        let sender = if is_http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .max_header_list_size(BUFFER_BYTES_MAX);
            builder.max_send_buf_size(BUFFER_BYTES_MAX as usize);

            let (sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
            tokio::spawn(connection);
            RequestSender::Http2(sender)
        } else {
            let mut builder = http1::Builder::new();
            builder.preserve_header_case(true).title_case_headers(true);
            builder.max_headers(RESPONSE_HEADERS_MAX).max_buf_size(BUFFER_BYTES_MAX as usize);
            builder
                .allow_obsolete_multiline_headers_in_responses(true)
                .allow_spaces_after_header_name_in_responses(true);

            let (sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
            tokio::spawn(connection.with_upgrades());
            RequestSender::Http1(sender)
        };

        Ok(Self {
            sender,
            socket,
            port: address.port(),
            tls: tls.map(|(settings, _)| Arc::clone(settings)),
            thread: std::thread::current().id(),
        })
    }

    pub(super) fn is_ready_for(
        &self,
        thread: ThreadId,
        port: u16,
        Transport { is_http2, tls }: Transport<'_>,
    ) -> bool {
        self.thread == thread
            && self.port == port
            && self.tls.as_ref() == tls.map(|(settings, _)| settings)
            && match &self.sender {
                RequestSender::Http1(sender) => !is_http2 && sender.is_ready(),
                RequestSender::Http2(sender) => is_http2 && sender.is_ready(),
            }
    }

    /// Waits for the response without a limit, unless the task's host is silent for `silence_max`.
    pub(super) async fn send(
        &mut self,
        request: Request<Body>,
        silence_max: Duration,
    ) -> Result<Response<Incoming>, SendError> {
        let mut response = pin!(match &mut self.sender {
            RequestSender::Http1(sender) =>
                sender.try_send_request(request).err_into().left_future(),
            RequestSender::Http2(sender) =>
                sender.try_send_request(request).err_into().right_future(),
        });
        if let Ok(result) = timeout(FAST_PROBE_INTERVAL, &mut response).await {
            return result;
        }

        // The response is late. Probes tell a slow task from a dead host.
        self.socket.set_fast_probes(true)?;
        while self.socket.observe_silence()? < silence_max {
            if let Ok(result) = timeout(SILENCE_CHECK_INTERVAL, &mut response).await {
                self.socket.set_fast_probes(false)?;
                return result;
            }
        }

        self.socket.abort()?;
        Err(SendError::Silent)
    }
}
