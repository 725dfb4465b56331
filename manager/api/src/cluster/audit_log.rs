//! Reads the audit log as JSON lines, and appends the records of requests that write nothing else.

use super::events::parse_time;
use crate::Context;
use axum::{body::Body, response::IntoResponse as _};
use futures_util::{StreamExt as _, stream};
use http::{StatusCode, header::CONTENT_TYPE};
use std::{future::ready, sync::Arc};
use swarm_access::View;
use swarm_admission::{
    ApiError, audit,
    commit::{WritePlan, commit},
    request::ApiRequest,
    status::{ApiResult, empty},
};
use swarm_protocol::Subject;
use swarm_state::State;
use swarm_types::access::AuditRecord;

pub(crate) fn list(context: &Context, request: &ApiRequest, view: &View) -> ApiResult {
    let since = parse_time(request.query.get("since"), "since")?;
    let user = request.query.get("user").to_owned();
    let stack = request.query.get("stack").to_owned();
    let follows = request.query.strict_flag("follow")?;

    let rights = view.principal.rights.clone();
    let is_match = move |record: &AuditRecord| {
        rights.covers(Some(&record.stack))
            && (user.is_empty() || user == record.user)
            && (stack.is_empty() || stack == record.stack)
            && since.is_none_or(|since| record.time >= since)
    };

    let start = (context.store.watch_state(), last_sequence(&view.state));
    let later = stream::unfold(follows.then_some(start), async |position| {
        let (mut state_rx, sequence) = position?;
        let state = state_rx.wait_for(|state| last_sequence(state) > sequence).await.ok()?.clone();
        Some((records_after(&state, sequence), Some((state_rx, last_sequence(&state)))))
    });

    let records = stream::iter([records_after(&view.state, 0)]).chain(later).flat_map(stream::iter);
    let lines = records
        .filter(move |record| ready(is_match(record)))
        .map(|record| serde_json::to_string(&record).map(|line| line + "\n"));
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response())
}

fn last_sequence(state: &State) -> u64 {
    state.access().audit_log().last_sequence()
}

fn records_after(state: &State, sequence: u64) -> Vec<Arc<AuditRecord>> {
    state.access().audit_log().after(sequence).into_iter().cloned().collect()
}

/// Not even an admin may call this, because a record names any user.
pub(crate) async fn append(context: &Context, request: &ApiRequest) -> ApiResult {
    if request.subject != Subject::Local {
        return Err(ApiError::PageNotFound);
    }

    let change = audit::to_change(request.json()?);
    commit(&context.committer, request, |_| {
        Ok(WritePlan::new(vec![change.clone()], empty(StatusCode::OK)))
    })
    .await
}
