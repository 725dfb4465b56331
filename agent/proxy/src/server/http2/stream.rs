//! Passes the request of one HTTP/2 stream to the handler, and sends the response.

use crate::{
    body::{Body, BoxError, FramePoll},
    exchange::{ClientConnection, ResponseBody},
    handler::handle,
    headers::remove_hop_by_hop,
};
use bytes::Bytes;
use futures_util::FutureExt as _;
use h2::{Reason, RecvStream, SendStream, server::SendResponse};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use std::{
    error::Error,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, SystemTime},
};
use tokio::{
    sync::{Notify, oneshot},
    time::timeout,
};

/// Half of the first window, so that the large window arrives before TCP's slow start has filled
/// the first.
const LARGE_UPLOAD_BYTES: usize = 128 << 10;
/// Smaller frames do not count, because h2 ends a connection that fills a large window with tiny
/// frames.
const BULK_FRAME_BYTES_MIN: usize = 512;
/// The proxy reads a refused body up to this size before it responds. The stream would otherwise
/// end with a reset, which curl 7.88 reports instead of the response.
const DISCARDED_BYTES_MAX: u64 = 256 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// h2 resets the stream after an error, because its handles are dropped.
pub(super) async fn serve(
    client: Arc<ClientConnection>,
    request: Request<RecvStream>,
    mut responder: SendResponse<Bytes>,
    large_upload: Arc<Notify>,
) -> Result<(), BoxError> {
    let expects_continue = request
        .headers()
        .get(header::EXPECT)
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
    let (first_read_tx, first_read_rx) = oneshot::channel();
    let first_read_tx = expects_continue.then_some(first_read_tx);
    let mut first_read_rx = first_read_rx.fuse();

    let remaining_bytes = request
        .headers()
        .get(header::CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok()?.parse().ok());
    let is_small =
        !expects_continue && remaining_bytes.is_some_and(|bytes: u64| bytes <= DISCARDED_BYTES_MAX);
    let (unread_tx, unread_rx) = if is_small {
        let (unread_tx, unread_rx) = oneshot::channel::<RecvStream>();
        (Some(unread_tx), Some(unread_rx))
    } else {
        (None, None)
    };

    let request = request.map(|stream| {
        Body::wrap(RequestBody {
            stream: Some(stream),
            unread_tx,
            remaining_bytes,
            first_read_tx,
            bulk_bytes: 0,
            large_upload,
        })
    });

    let mut handling = Box::pin(handle(client, request));
    let response = loop {
        tokio::select! {
            biased;
            Ok(()) = &mut first_read_rx => {
                let interim = Response::builder().status(StatusCode::CONTINUE).body(())?;
                responder.send_informational(interim)?;
            }
            response = &mut handling => break response?,
            reason = poll_fn(|cx| responder.poll_reset(cx)) => {
                return Err(h2::Error::from(reason?).into());
            }
        }
    };
    drop(handling);

    if let Some(unread) = unread_rx.and_then(|mut unread_rx| unread_rx.try_recv().ok()) {
        // A slower client gets the response with the reset.
        timeout(DISCARD_TIMEOUT, discard_body(unread)).await.unwrap_or(Ok(()))?;
    }

    send_response(response, responder).await
}

async fn discard_body(mut stream: RecvStream) -> Result<(), h2::Error> {
    while let Some(data) = stream.data().await.transpose()? {
        stream.flow_control().release_capacity(data.len())?;
    }
    Ok(())
}

async fn send_response(
    response: Response<ResponseBody>,
    mut responder: SendResponse<Bytes>,
) -> Result<(), BoxError> {
    let (mut head, body) = response.into_parts();
    // A middleware may have added one, and HTTP/2 forbids them.
    remove_hop_by_hop(&mut head.headers);
    let format_date = || {
        HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now())).expect("a date is ASCII")
    };
    head.headers.entry(header::DATE).or_insert_with(format_date);

    let is_empty = body.is_end_stream();
    if let Some(length) = body.size_hint().exact()
        && !is_empty
    {
        head.headers.entry(header::CONTENT_LENGTH).or_insert_with(|| length.into());
    }

    let mut stream = responder.send_response(Response::from_parts(head, ()), is_empty)?;
    if is_empty {
        return Ok(());
    }

    send_body(body, &mut stream)
        .await
        .inspect_err(|error| stream.send_reset(find_reset_reason(&**error)))
}

async fn send_body(mut body: ResponseBody, stream: &mut SendStream<Bytes>) -> Result<(), BoxError> {
    loop {
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame.transpose()?,
            reason = poll_fn(|cx| stream.poll_reset(cx)) => {
                return Err(h2::Error::from(reason?).into());
            }
        };
        let (data, is_last) = match frame.map(Frame::into_trailers) {
            Some(Ok(trailers)) => return Ok(stream.send_trailers(trailers)?),
            Some(Err(frame)) => (frame.into_data().unwrap_or_default(), body.is_end_stream()),
            None => (Bytes::new(), true),
        };

        // h2 buffers without a limit, so the data waits until the client's window and the send
        // buffer have room.
        stream.reserve_capacity(data.len().min(1));
        while !data.is_empty() && stream.capacity() == 0 {
            poll_fn(|cx| stream.poll_capacity(cx))
                .await
                .ok_or("the client has reset the stream")??;
        }

        stream.send_data(data, is_last)?;
        if is_last {
            return Ok(());
        }
    }
}

/// Passes on the reason of a task, from which a gRPC client derives its status.
fn find_reset_reason(error: &(dyn Error + 'static)) -> Reason {
    let mut chain = std::iter::successors(Some(error), |&error| error.source());
    chain
        .find_map(|error| error.downcast_ref::<h2::Error>()?.reason())
        .unwrap_or(Reason::INTERNAL_ERROR)
}

struct RequestBody {
    stream: Option<RecvStream>,
    /// Receives the stream if the body is dropped before its first read.
    unread_tx: Option<oneshot::Sender<RecvStream>>,
    /// h2 resets a stream whose data differs from its `Content-Length`.
    remaining_bytes: Option<u64>,
    /// Causes status 100. The first read follows the guards and the connect to a task, so a refused
    /// client uploads nothing.
    first_read_tx: Option<oneshot::Sender<()>>,
    bulk_bytes: usize,
    large_upload: Arc<Notify>,
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(stream) = self.stream.take()
            && let Some(unread_tx) = self.unread_tx.take()
        {
            // Without a receiver, the response has begun.
            unread_tx.send(stream).ok();
        }
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> FramePoll {
        if let Some(first_read_tx) = self.first_read_tx.take() {
            // Without a receiver, the client has its final response.
            let _ = first_read_tx.send(());
        }
        self.unread_tx = None;

        let stream = self.stream.as_mut().expect("only the drop takes the stream");
        let Some(data) = ready!(stream.poll_data(cx)?) else {
            return stream.poll_trailers(cx)?.map(|trailers| trailers.map(Frame::trailers).map(Ok));
        };
        stream.flow_control().release_capacity(data.len())?;

        self.remaining_bytes =
            self.remaining_bytes.map(|bytes| bytes.saturating_sub(data.len() as u64));
        if self.bulk_bytes >= LARGE_UPLOAD_BYTES {
            self.large_upload.notify_one();
        } else if data.len() >= BULK_FRAME_BYTES_MIN {
            self.bulk_bytes += data.len();
        }

        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.as_ref().is_none_or(RecvStream::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining_bytes.map(SizeHint::with_exact).unwrap_or_default()
    }
}
