//! Remembers the last result of one query of a client, and computes the difference to the next one.

use super::catalog::{compute, encode};
use crate::{Context, summarizer::snapshot::Snapshot};
use serde::Serialize;
use serde_json::value::RawValue;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use swarm_access::Principal;
use swarm_admission::{ApiError, status::ApiResult};
use swarm_engine_api::Query;
use tokio::time::Instant;

/// A query pauses this many times as long as it took, so it costs at most 0.4 % of a core.
const PAUSE_PER_COST: u32 = 250;
/// The measured cost includes the waits of an overloaded host, which must not freeze a screen.
const PAUSE_MAX: Duration = Duration::from_millis(4500);

#[derive(Clone, Serialize, schemars::JsonSchema)]
#[serde(rename_all_fields = "PascalCase")]
pub(crate) enum QueryResult {
    Value(#[schemars(with = "serde_json::Value")] Arc<RawValue>),
    /// RFC 6902.
    Patch(#[schemars(with = "serde_json::Value")] Box<RawValue>),
    Error {
        status: u16,
        message: String,
    },
}

pub(crate) struct Subscription {
    /// `NAME?PARAMETERS`.
    pub(crate) query: String,
    /// Never a patch. The text takes a fraction of the memory of a parsed value.
    last: Option<QueryResult>,
    snapshot: Weak<Snapshot>,
    paused_until: Instant,
}

impl Subscription {
    pub(crate) fn new(query: String) -> Self {
        Self { query, last: None, snapshot: Weak::new(), paused_until: Instant::now() }
    }

    pub(crate) fn is_new(&self) -> bool {
        self.last.is_none()
    }

    pub(crate) fn is_due(&self, snapshot: &Arc<Snapshot>) -> bool {
        self.snapshot.as_ptr() != Arc::as_ptr(snapshot) && self.paused_until <= Instant::now()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        if let Some(QueryResult::Value(value)) = &self.last { value.get().len() } else { 0 }
    }

    /// Returns `None` if the client has the result already. `reserve` gets the size of a value, and
    /// may refuse it.
    pub(crate) fn refresh(
        &mut self,
        context: &Context,
        principal: &Principal,
        snapshot: &Arc<Snapshot>,
        reserve: impl FnOnce(usize) -> ApiResult<()>,
    ) -> Option<QueryResult> {
        let start = Instant::now();
        let (name, parameters) = self.query.split_once('?').unwrap_or((&self.query, ""));
        let value = compute(context, principal, snapshot, name, Query::parse(parameters));
        let value = value.and_then(|value| {
            reserve(value.get().len()).map(|()| QueryResult::Value(value.into()))
        });
        let new = value.unwrap_or_else(|error: ApiError| QueryResult::Error {
            status: error.status().as_u16(),
            message: error.to_string(),
        });

        let change = match (self.last.replace(new.clone()), &new) {
            (Some(QueryResult::Error { message: old, .. }), QueryResult::Error { message, .. })
                if old == *message =>
            {
                None
            }
            (Some(QueryResult::Value(old)), QueryResult::Value(value))
                if old.get() == value.get() =>
            {
                None
            }
            (Some(QueryResult::Value(old)), QueryResult::Value(value)) => {
                Some(shorter_patch(&old, value).map_or(new, QueryResult::Patch))
            }
            _ => Some(new),
        };

        self.snapshot = Arc::downgrade(snapshot);
        self.paused_until = start + (start.elapsed() * PAUSE_PER_COST).min(PAUSE_MAX);
        change
    }
}

fn shorter_patch(old: &RawValue, new: &RawValue) -> Option<Box<RawValue>> {
    let from = serde_json::from_str(old.get()).expect("a summary is shallow JSON");
    let to = serde_json::from_str(new.get()).expect("a summary is shallow JSON");

    let patch = encode(json_patch::diff(&from, &to)).expect("a patch is plain JSON");
    if patch.get().len() < new.get().len() { Some(patch) } else { None }
}
