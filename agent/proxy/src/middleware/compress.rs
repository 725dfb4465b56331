//! Runs the middleware `compress`. It sends what it has whenever the task pauses, so a streamed
//! response stays live.

use super::headers::{add_vary, header_text, list_items};
use crate::{
    body::{Body, BoxError},
    fairness::{STACK_ENCODERS_MAX, StackShare},
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderValue, Method, Response, header, request::Parts};
use hyper::body::{Body as HttpBody, Frame};
use std::{
    io::{self, Write},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use swarm_routing::middleware::Compress;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio_util::task::AbortOnDropHandle;

/// An encoder takes about 300 kB. While all are in use, further responses go out uncompressed.
static ENCODERS: Semaphore = Semaphore::const_new(2 * STACK_ENCODERS_MAX);
/// Higher levels save a few percent, and hold up the other requests of the stack for longer.
const LEVEL: Compression = Compression::new(3);
/// The starts of the media types of message streams and of formats that are compressed already.
const SKIPPED_TYPES: &str = "text/event-stream application/grpc application/gzip \
    application/x-gzip application/zip application/zstd \
    audio/ video/ font/woff image/avif image/gif image/jpeg image/png image/webp";

pub(super) fn accepts_gzip(head: &Parts) -> bool {
    let quality_of = |coding: &str| {
        let mut items = list_items(&head.headers, header::ACCEPT_ENCODING)
            .map(|item| item.split_once(';').unwrap_or((item, "q=1")));
        let (_, quality) = items.find(|(name, _)| name.trim().eq_ignore_ascii_case(coding))?;
        quality.split_once('=')?.1.parse::<f32>().ok()
    };

    head.method != Method::HEAD
        && quality_of("gzip").or_else(|| quality_of("*")).is_some_and(|quality| quality > 0.0)
}

pub(super) fn compress_response(
    settings: &Compress,
    accepts_gzip: bool,
    stack: &Arc<StackShare>,
    mut response: Response<Body>,
) -> Response<Body> {
    if !is_compressible(settings, &response) {
        return response;
    }

    let headers = response.headers_mut();
    add_vary(headers, "Accept-Encoding");
    if !accepts_gzip {
        return response;
    }

    let Ok(permit) = ENCODERS.try_acquire() else { return response };
    let Ok(stack_permit) = Arc::clone(&stack.encoders).try_acquire_owned() else { return response };

    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::ACCEPT_RANGES);

    response.map(|source| {
        Body::wrap(GzipBody {
            source: Some(source),
            encoder: None,
            encoding: None,
            stack: Arc::clone(stack),
            needs_flush: false,
            trailers: None,
            _permits: (permit, stack_permit),
        })
    })
}

fn is_compressible(settings: &Compress, response: &Response<Body>) -> bool {
    let headers = response.headers();
    let media_type = header_text(headers, header::CONTENT_TYPE)
        .split(';')
        .next()
        .unwrap_or_default()
        .trim()
        .to_ascii_lowercase();
    let length = response
        .body()
        .size_hint()
        .exact()
        .or_else(|| header_text(headers, header::CONTENT_LENGTH).parse().ok());

    let has_whole_body = !matches!(response.status().as_u16(), ..200 | 204..=206 | 304);
    let is_large_enough = length.is_none_or(|length| length >= settings.body_bytes_min.max(1));
    if !has_whole_body || !is_large_enough || headers.contains_key(header::CONTENT_ENCODING) {
        return false;
    }

    let forbids_changes = list_items(headers, header::CACHE_CONTROL)
        .any(|item| item.eq_ignore_ascii_case("no-transform"));
    if forbids_changes {
        return false;
    }

    !SKIPPED_TYPES.split(' ').any(|skipped| media_type.starts_with(skipped))
        && !settings.excluded_types.contains(&media_type)
        && (settings.included_types.is_empty() || settings.included_types.contains(&media_type))
}

type Encoder = GzEncoder<Vec<u8>>;

struct GzipBody {
    /// `None` after its end.
    source: Option<Body>,
    /// `None` before the first data, and while `encoding` has it.
    encoder: Option<Encoder>,
    encoding: Option<AbortOnDropHandle<io::Result<Encoder>>>,
    stack: Arc<StackShare>,
    needs_flush: bool,
    trailers: Option<Frame<Bytes>>,
    _permits: (SemaphorePermit<'static>, OwnedSemaphorePermit),
}

impl GzipBody {
    fn start_encoding(
        &mut self,
        operation: impl FnOnce(&mut Encoder) -> io::Result<()> + Send + 'static,
    ) {
        let encoder = self.encoder.take();
        let stack = Arc::clone(&self.stack);
        let encode = move || {
            let mut encoder = encoder.unwrap_or_else(|| GzEncoder::new(Vec::new(), LEVEL));
            operation(&mut encoder).map(|()| encoder)
        };

        // A body that its reader stops polling must not keep its turn in the queue.
        self.encoding = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            stack.compression.run(encode).await
        })));
    }
}

impl HttpBody for GzipBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        loop {
            if let Some(encoding) = &mut this.encoding {
                let result = ready!(Pin::new(encoding).poll(context));
                this.encoding = None;
                let encoder = this.encoder.insert(result??);
                let output = std::mem::take(encoder.get_mut());
                if !output.is_empty() {
                    return Poll::Ready(Some(Ok(Frame::data(output.into()))));
                }
            }

            let Some(source) = &mut this.source else {
                return Poll::Ready(this.trailers.take().map(Ok));
            };

            match Pin::new(source).poll_frame(context)?.map(|frame| frame.map(Frame::into_data)) {
                Poll::Pending if std::mem::take(&mut this.needs_flush) => {
                    this.start_encoding(Encoder::flush)
                }
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Ok(data))) => {
                    this.start_encoding(move |encoder| encoder.write_all(&data));
                    this.needs_flush = true;
                }
                Poll::Ready(end) => {
                    this.trailers = end.and_then(Result::err);
                    this.source = None;
                    this.start_encoding(Encoder::try_finish);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{StreamExt, stream};
    use http_body_util::{BodyExt, StreamBody};

    fn compress(frames: Vec<Result<Frame<Bytes>, BoxError>>) -> Body {
        let settings = Compress {
            included_types: Vec::new(),
            excluded_types: Vec::new(),
            body_bytes_min: 1024,
        };
        compress_response(
            &settings,
            true,
            &Arc::default(),
            Response::new(Body::wrap(StreamBody::new(
                stream::iter(frames).chain(stream::pending()),
            ))),
        )
        .into_body()
    }

    #[tokio::test]
    async fn the_client_can_decode_all_that_a_pausing_task_has_sent() {
        let mut body = compress(vec![Ok(Frame::data("first line".into()))]);
        let mut decoder = flate2::write::GzDecoder::new(Vec::new());
        while decoder.get_ref() != b"first line" {
            let frame = tokio::time::timeout(std::time::Duration::from_secs(60), body.frame())
                .await
                .unwrap();
            decoder.write_all(frame.unwrap().unwrap().data_ref().unwrap()).unwrap();
            decoder.flush().unwrap();
        }
    }

    #[tokio::test]
    async fn trailers_and_errors_of_the_task_reach_the_client() {
        let end_with = |last| compress(vec![Ok(Frame::data("text".into())), last]).collect();
        let trailers = http::HeaderMap::from_iter([(header::ETAG, 1.into())]);
        assert_eq!(
            end_with(Ok(Frame::trailers(trailers.clone()))).await.unwrap().trailers(),
            Some(&trailers)
        );
        assert!(end_with(Err("reset".into())).await.is_err());
    }
}
