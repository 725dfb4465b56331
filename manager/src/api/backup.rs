//! Streams a backup of the whole state. [`swarm_types::backup`] describes the stream.
//!
//! A `State` is immutable, so the backup is consistent and blocks no write. The method is `POST`, because proxies that give tools read-only
//! access to the socket allow `GET`, and a backup contains all secrets.

use super::{Context, commit::require_cluster, request::ApiRequest, status::ApiResult};
use crate::body_writer::write_body;
use axum::response::IntoResponse as _;
use http::header::CONTENT_TYPE;
use std::io::{self, Write as _};
use swarm_state::State;
use swarm_types::backup::{BackupHeader, FORMAT, TRAILER, VERSION};

pub(super) fn stream(_: &Context, _: &ApiRequest, state: &State) -> ApiResult {
    let header = BackupHeader {
        format: FORMAT,
        version: VERSION.to_owned(),
        created_at: Context::now(),
        cluster_id: require_cluster(state)?.id(),
        index: state.applied(),
        nodes: state.node_count(),
        services: state.services().count(),
        tasks: state.task_count(),
        networks: state.live_networks().count(),
        secrets: state.secrets().count(),
        configs: state.configs().count(),
    };
    tracing::info!(index = header.index, "a client reads a backup");
    let state = state.clone();
    let body = write_body(move |out| {
        writeln!(out, "{}", serde_json::to_string(&header)?)?;
        state.write_to(out).map_err(io::Error::other)?;
        out.write_all(TRAILER)
    });
    Ok(([(CONTENT_TYPE, "application/octet-stream")], body).into_response())
}
