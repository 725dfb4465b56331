//! Streams the body of a request to a task, and keeps its start for another attempt.

use crate::body::{Body, BoxError, FramePoll};
use crate::locks::Mutex;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::LengthLimitError;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::{Sleep, sleep};

/// A request is not repeated after more of its body was sent.
const RECORDED_BYTES_MAX: usize = 64 << 10;
/// Ends an upload whose client sends nothing while the task waits for it.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// An empty body needs no state.
pub(super) struct Upload(Option<Arc<Mutex<UploadState>>>);

struct UploadState {
    source: Body,
    /// All bytes that `source` has yielded, or `None` if some are lost.
    recorded: Option<Vec<u8>>,
    may_pause: bool,
    /// Only the body of this attempt reads `source`.
    attempt: u32,
    client_error: Option<StatusCode>,
}

impl Upload {
    pub(super) fn new(source: Body, may_pause: bool) -> Self {
        if source.is_end_stream() {
            return Self(None);
        }

        let state = UploadState {
            source,
            recorded: Some(Vec::new()),
            may_pause,
            attempt: 0,
            client_error: None,
        };
        Self(Some(Arc::new(Mutex::new(state))))
    }

    /// Returns the body from its start, unless too much was sent. The body of the previous attempt
    /// fails from now on.
    pub(super) fn begin_attempt(&self) -> Option<Body> {
        let Some(shared) = &self.0 else { return Some(Body::empty()) };

        let mut state = shared.lock();
        state.attempt += 1;
        let replayed = Bytes::copy_from_slice(state.recorded.as_ref()?);
        let body = AttemptBody {
            shared: Arc::clone(shared),
            attempt: state.attempt,
            replayed,
            stall_timer: None,
        };

        // `Body::wrap` asks whether the body has ended, which takes the lock.
        drop(state);
        Some(Body::wrap(body))
    }

    /// Returns the status for a client that broke or stalled its body, or exceeded its limit.
    pub(super) fn client_error(&self) -> Option<StatusCode> {
        self.0.as_ref()?.lock().client_error
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(shared) = &self.0 {
            shared.lock().recorded = None;
        }
    }
}

struct AttemptBody {
    shared: Arc<Mutex<UploadState>>,
    attempt: u32,
    replayed: Bytes,
    stall_timer: Option<Pin<Box<Sleep>>>,
}

impl HttpBody for AttemptBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> FramePoll {
        let this = self.get_mut();
        let mut state = this.shared.lock();
        if state.attempt != this.attempt {
            return Poll::Ready(Some(Err("the request went to another task".into())));
        }

        if !this.replayed.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.replayed)))));
        }

        let Poll::Ready(frame) = Pin::new(&mut state.source).poll_frame(cx) else {
            if state.may_pause {
                return Poll::Pending;
            }

            let timer = this.stall_timer.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT)));
            ready!(timer.as_mut().poll(cx));
            state.client_error = Some(StatusCode::REQUEST_TIMEOUT);
            return Poll::Ready(Some(Err("the client stopped sending".into())));
        };
        this.stall_timer = None;

        match &frame {
            Some(Ok(frame)) => match (frame.data_ref(), &mut state.recorded) {
                (Some(data), Some(recorded))
                    if recorded.len() + data.len() <= RECORDED_BYTES_MAX =>
                {
                    recorded.extend_from_slice(data)
                }
                _ => state.recorded = None,
            },
            Some(Err(error)) => {
                state.recorded = None;
                state.client_error = Some(if error.is::<LengthLimitError>() {
                    StatusCode::PAYLOAD_TOO_LARGE
                } else {
                    StatusCode::BAD_REQUEST
                });
            }
            None => state.source = Body::empty(),
        }

        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let state = self.shared.lock();
        state.attempt == self.attempt && self.replayed.is_empty() && state.source.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.shared.lock().source.size_hint().exact();
        rest.map(|rest| SizeHint::with_exact(rest + self.replayed.len() as u64)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{BodyExt as _, StreamBody};

    #[tokio::test(start_paused = true)]
    async fn a_stalled_upload_ends_unless_it_may_pause() {
        for (may_pause, expected) in [(false, Some(StatusCode::REQUEST_TIMEOUT)), (true, None)] {
            let source =
                StreamBody::new(futures_util::stream::pending::<Result<Frame<Bytes>, BoxError>>());
            let upload = Upload::new(Body::wrap(source), may_pause);
            let result =
                tokio::time::timeout(STALL_TIMEOUT * 2, upload.begin_attempt().unwrap().collect())
                    .await;
            assert_eq!((result.is_err(), upload.client_error()), (may_pause, expected));
        }
    }
}
