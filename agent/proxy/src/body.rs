//! Defines the body of all requests and responses inside the proxy.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt as _, combinators::UnsyncBoxBody};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use std::{
    pin::Pin,
    task::{Context, Poll},
};

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type FramePoll = Poll<Option<Result<Frame<Bytes>, BoxError>>>;

pub(crate) enum Body {
    Complete(Bytes),
    Stream(UnsyncBoxBody<Bytes, BoxError>),
}

impl Body {
    pub(crate) fn empty() -> Self {
        Self::Complete(Bytes::new())
    }

    pub(crate) fn wrap<B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static>(
        body: B,
    ) -> Self {
        if body.is_end_stream() {
            Self::empty()
        } else {
            Self::Stream(body.map_err(Into::into).boxed_unsync())
        }
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Self::Complete(bytes)
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> FramePoll {
        match self.get_mut() {
            Self::Complete(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Complete(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Self::Stream(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Complete(bytes) => bytes.is_empty(),
            Self::Stream(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Complete(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Stream(body) => body.size_hint(),
        }
    }
}

/// Returns a response of the proxy itself. Any client may read `text`, so it names no service and
/// no address.
pub(crate) fn plain_page(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(Bytes::from(format!("{status}\n{text}\n")).into());
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

pub(crate) fn refuse_large_body() -> Response<Body> {
    plain_page(StatusCode::PAYLOAD_TOO_LARGE, "The body of the request is too large.")
}
