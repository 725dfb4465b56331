//! Streams a backup of the whole state. [`swarm_types::backups`] describes the stream.
//!
//! A `State` is immutable, so the backup is consistent and blocks no write. The method is `POST`,
//! because proxies that give tools read-only access to the socket allow `GET`, and a backup
//! contains all secrets.

use crate::Context;
use axum::{body::Body, response::IntoResponse as _};
use futures_util::StreamExt as _;
use http::{StatusCode, header::CONTENT_TYPE};
use std::sync::Arc;
use std::time::Duration;
use swarm_access::View;
use swarm_admission::{
    commit::{WritePlan, commit, require_cluster},
    request::ApiRequest,
    status::{ApiResult, empty},
};
use swarm_nodes::streams::backups::write_state_backup;
use swarm_state::{Change, Cluster, Object, State};
use swarm_store::body_writer::write_body;
use tokio::sync::watch;

/// Limits a backup while the cluster commits writes. Encoding, compression and encryption at this
/// rate take about a sixth of a core.
const BUSY_BYTES_PER_SECOND: f64 = 16e6;

pub(crate) fn stream(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let state = view.state.clone();
    require_cluster(&state)?;

    tracing::info!(
        index = state.applied(),
        caller = request.caller.name(),
        "a client reads a backup"
    );

    let body = write_body(move |out| write_state_backup(&state, crate::now(), out));
    let body = yield_to_writes(body, context.store.watch_state());
    Ok(([(CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

/// Records the time of a backup for the metrics. The end of the stream proves nothing, because the
/// client may fail to write its file.
pub(crate) async fn record_saved(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan = |view: &View| {
        let state = &view.state;
        let cluster =
            Cluster { backed_up_at: Some(crate::now()), ..(**require_cluster(state)?).clone() };
        Ok(WritePlan::new(
            vec![Change::update(Object::Cluster(Arc::new(cluster)))],
            empty(StatusCode::OK),
        ))
    };

    commit(&context.committer, request, plan).await
}

/// Delays each chunk that follows a commit. The backup of an idle cluster runs at full speed.
///
/// A process priority cannot do this, because it has no effect between cgroups.
fn yield_to_writes(body: Body, state_rx: watch::Receiver<State>) -> Body {
    let mut last_index = state_rx.borrow().applied();
    Body::from_stream(body.into_data_stream().then(move |chunk| {
        let index = state_rx.borrow().applied();
        let is_busy = std::mem::replace(&mut last_index, index) != index;
        async move {
            if is_busy && let Ok(bytes) = &chunk {
                let delay = Duration::from_secs_f64(bytes.len() as f64 / BUSY_BYTES_PER_SECOND);
                tokio::time::sleep(delay).await;
            }
            chunk
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_chunk_after_a_commit_is_delayed() {
        let (state_tx, state_rx) = watch::channel(State::default());
        let chunks = futures_util::stream::repeat_with(|| std::io::Result::Ok(vec![0; 160_000]));
        let mut chunks = yield_to_writes(Body::from_stream(chunks), state_rx).into_data_stream();
        for commits in [false, true, false] {
            if commits {
                state_tx.send_modify(|state| drop(state.apply(1, vec![])));
            }
            let started = tokio::time::Instant::now();
            chunks.next().await.unwrap().unwrap();
            assert_eq!(started.elapsed() >= Duration::from_millis(10), commits);
        }
    }
}
