//! Holds what a handler of `ROUTES` knows of its request.

use super::{
    limits::Limits,
    open_request::{OpenRequest, Watchdog},
};
use crate::Context;
use axum::body::Body;
use http::Request;
use std::sync::Arc;
use swarm_access::View;
use swarm_admission::audit;
use swarm_engine_api::Query;
use swarm_protocol::{Caller, Subject};
use swarm_types::{ApiVersion, access::AuditRecord};

pub(super) struct PortRequest {
    pub(super) context: Arc<Context>,
    /// The client has the right of the route in this state.
    pub(super) view: View,
    pub(super) subject: Subject,
    pub(super) limits: Arc<Limits>,
    pub(super) caller: Caller,
    pub(super) action: &'static str,
    /// The value of `{id}` or `{name}` in the path.
    pub(super) target: String,
    pub(super) query: Query,
    pub(super) version: Option<ApiVersion>,
    /// The request without its token. The handler must limit the body.
    pub(super) http: Request<Body>,
    pub(super) open: OpenRequest,
    pub(super) watchdog: Watchdog,
}

impl PortRequest {
    pub(super) fn new_record(&self) -> AuditRecord {
        AuditRecord {
            object: self.target.clone(),
            ..new_record(&self.view, self.subject, &self.caller, self.action)
        }
    }
}

/// The record belongs to the client's stack, if it has only one.
pub(super) fn new_record(
    view: &View,
    subject: Subject,
    caller: &Caller,
    action: &str,
) -> AuditRecord {
    let stacks = &view.principal.rights.stacks;
    let stack = match stacks.first() {
        Some(only) if stacks.len() == 1 => only.clone(),
        _ => String::new(),
    };

    AuditRecord { stack, ..audit::new_record(&view.state, subject, caller, action) }
}
