//! Limits the memory and the time that requests take until their responses are read. Managers are
//! trusted with more.

use axum::body::Body;
use futures_util::StreamExt;
use http::StatusCode;
use http_body_util::BodyExt;
use std::{sync::Arc, time::Duration};
use swarm_store::{
    call::CallError,
    connection_limits::{Quota, Reservation, guard_bytes},
};
use swarm_types::limits::NODE_MESSAGE_BYTES_MAX;

/// Bytes of all pending requests of one node. Further requests are rejected.
const NODE_BYTES_MAX: usize = 8 * NODE_MESSAGE_BYTES_MAX;
/// The cost of a request without its body. It limits a node to 2,048 requests, including log
/// streams.
const OVERHEAD_BYTES: usize = 8 << 10;
/// Bytes of a request without a certificate. A certificate request with its token has less than a
/// tenth of this. The limits on connections and streams bound the number of such requests.
const ANONYMOUS_BODY_BYTES_MAX: usize = 32 << 10;
/// A request whose body has not arrived by then is refused.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The bytes of pending requests, by node id.
pub(super) struct RequestLimits(Quota<String>);

impl RequestLimits {
    pub(super) fn new() -> Self {
        Self(Quota::new(NODE_BYTES_MAX))
    }

    /// Counts a request of this node until the reservation is dropped.
    pub(super) fn reserve(&self, node_id: &str) -> Result<Reservation<String>, CallError> {
        self.0.reserve(node_id.to_owned(), OVERHEAD_BYTES).ok_or_else(too_many)
    }
}

/// Reads the body of a request into memory, and adds it to the node's reservation. A caller without
/// a certificate has none.
pub(super) async fn buffer_body(
    body: &mut Body,
    mut reservation: Option<&mut Reservation<String>>,
) -> Result<(), CallError> {
    let bytes_max =
        if reservation.is_some() { NODE_MESSAGE_BYTES_MAX } else { ANONYMOUS_BODY_BYTES_MAX };
    let deadline = tokio::time::Instant::now() + BODY_TIMEOUT;
    let too_slow = |_| {
        CallError::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("the request did not end within {BODY_TIMEOUT:?}"),
        )
    };

    let mut chunks = std::mem::take(body).into_data_stream();
    let mut bytes = Vec::new();
    while let Some(chunk) =
        tokio::time::timeout_at(deadline, chunks.next()).await.map_err(too_slow)?
    {
        let chunk =
            chunk.map_err(|error| CallError::new(StatusCode::BAD_REQUEST, error.to_string()))?;
        if bytes.len() + chunk.len() > bytes_max {
            return Err(CallError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the request has more than {bytes_max} bytes"),
            ));
        }
        if let Some(reservation) = &mut reservation
            && !reservation.grow(chunk.len())
        {
            return Err(too_many());
        }
        bytes.extend_from_slice(&chunk);
    }

    *body = bytes.into();
    Ok(())
}

/// Keeps the reservation until the caller has read the body of the response.
pub(super) fn reserve_until_sent(body: Body, reservation: Option<Reservation<String>>) -> Body {
    let reservation = Arc::new(reservation);
    Body::new(body.map_frame(move |frame| {
        frame.map_data(|bytes| guard_bytes(bytes, Arc::clone(&reservation)))
    }))
}

fn too_many() -> CallError {
    CallError::new(StatusCode::TOO_MANY_REQUESTS, "this node has too many unfinished requests")
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{future::join_all, stream};

    #[tokio::test]
    async fn a_response_counts_until_its_bytes_are_sent() {
        let limits = RequestLimits(Quota::new(OVERHEAD_BYTES));
        let queued = reserve_until_sent("response".into(), limits.reserve("a").ok()).frame().await;
        assert!(limits.reserve("a").is_err());
        drop(queued);
        assert!(limits.reserve("a").is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn unfinished_requests_of_one_node_are_limited_in_bytes_and_time() {
        let limits = RequestLimits::new();
        let unfinished = async |node_id: Option<&str>, bytes| {
            let mut body = Body::from_stream(
                stream::iter([std::io::Result::Ok(vec![0; bytes])]).chain(stream::pending()),
            );
            let mut reservation =
                node_id.map(|id| limits.reserve(id).expect("there are few requests"));
            buffer_body(&mut body, reservation.as_mut())
                .await
                .expect_err("it never ends")
                .status
                .as_u16()
        };
        let nodes = ["a"; 9].into_iter().chain(["b"]);
        let statuses =
            join_all(nodes.map(|node_id| unfinished(Some(node_id), NODE_MESSAGE_BYTES_MAX))).await;
        assert_eq!(statuses, [408, 408, 408, 408, 408, 408, 408, 429, 429, 408]);
        assert_eq!(unfinished(Some("a"), NODE_MESSAGE_BYTES_MAX + 1).await, 413);
        assert_eq!(unfinished(None, ANONYMOUS_BODY_BYTES_MAX + 1).await, 413);
    }
}
