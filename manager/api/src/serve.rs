//! Runs a request on this manager or forwards it to the leader, and retries while there is no
//! leader.

use crate::{
    Context, ForwardedMarker,
    endpoints::{self, AUDIT_RECORDS_PATH, Endpoint, Handler, TransferHandler},
    volume_archives::TransferRequest,
};
use axum::{Router, body::Body, extract::State, response::IntoResponse};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use std::{sync::Arc, time::Duration};
use swarm_access::{InvalidCredential, Principal, PrincipalName, View};
use swarm_admission::{
    ApiError, audit, commit::linearizable_state, request::ApiRequest, resolve::ResolveError,
    status::ApiResult,
};
use swarm_engine_api::Query;
use swarm_protocol::{Caller, ExpiryGrace, Subject, headers, node_stream::AccessRecord};
use swarm_store::Leadership;
use swarm_types::{
    PayloadSpec, RemoteManager,
    access::{AuditRecord, stack_of},
};
use tokio::time::{Instant, timeout_at};

/// The timeout for a whole request, as in Docker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// A request fails after this long without a leader. An election normally takes a second.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between attempts. A leader change ends it early.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A response waits this long for a record that does not decide it. The record is still stored
/// afterwards.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a router that handles every path, including unknown ones.
pub fn router(context: Context) -> Router {
    Router::new()
        .fallback(async |State(context): State<Arc<Context>>, request| {
            serve(&context, request).await
        })
        .with_state(Arc::new(context))
}

/// Serves the request of a client that a listener of this manager has authenticated. It drops all
/// headers that name a client.
pub(crate) async fn serve_as(
    context: &Context,
    subject: Subject,
    caller: &Caller,
    mut request: Request<Body>,
) -> Response<Body> {
    let mut kept = HeaderMap::new();
    for name in [header::CONTENT_TYPE, header::HeaderName::from_static(headers::REGISTRY_AUTH)] {
        kept.extend(request.headers_mut().remove(&name).map(|value| (name, value)));
    }

    for (name, text) in
        [(headers::SUBJECT, subject.to_header()), (headers::CALLER, caller.to_header())]
    {
        kept.insert(name, HeaderValue::try_from(text).expect("the text is printable ASCII"));
    }
    kept.insert(headers::CONNECTION, caller.connection.into());
    if caller.grace == ExpiryGrace::Command {
        kept.insert(headers::COMMAND_GRACE, HeaderValue::from_static("1"));
    }

    *request.headers_mut() = kept;
    serve(context, request).await
}

async fn serve(context: &Context, request: Request<Body>) -> Response<Body> {
    let (endpoint, target, path_version) =
        match endpoints::find(request.method(), request.uri().path()) {
            Ok(found) => found,
            Err(error) => return error.into_response(),
        };
    let is_forwarded = request.extensions().get::<ForwardedMarker>().is_some();
    if is_forwarded && !endpoint.accepts_forwarded {
        return ApiError::PageNotFound.into_response();
    }

    if let Handler::Transfer(handle) = endpoint.handler {
        let transfer = Box::pin(serve_local_transfer(context, endpoint, handle, target, request));
        return transfer.await.into_response();
    }

    let buffered = async {
        let request =
            ApiRequest::read(request, endpoint.action, endpoint.right, target, path_version)
                .await?;
        run_and_record(context, &request, endpoint, is_forwarded).await
    };
    let result =
        tokio::time::timeout(REQUEST_TIMEOUT, buffered).await.unwrap_or(Err(ApiError::Deadline));

    result.unwrap_or_else(|error| match (error, (context.clock_fault)()) {
        (ApiError::NoLeader, Some(fault)) => ApiError::Clock(fault).into_response(),
        (error, _) => error.into_response(),
    })
}

/// Serves only the local admin. The transfer of any other client must end when its rights change,
/// so the API port runs that one itself.
async fn serve_local_transfer(
    context: &Context,
    endpoint: &Endpoint,
    handle: TransferHandler,
    volume: String,
    request: Request<Body>,
) -> ApiResult {
    let (head, body) = request.into_parts();
    if head.headers.contains_key(headers::SUBJECT) {
        return Err(ApiError::PageNotFound);
    }

    let caller = head.headers.get(headers::CALLER).and_then(|value| value.to_str().ok());
    let state = current_state(context).await?;
    let principal = Principal::of(&state, Subject::Local, crate::now())?;

    let request = TransferRequest {
        context,
        action: endpoint.action,
        view: View { state, principal },
        subject: Subject::Local,
        caller: Caller::from_header(caller.unwrap_or_default()),
        volume,
        query: Query::parse(head.uri.query().unwrap_or_default()),
    };
    handle(request, body).await
}

async fn run_and_record(
    context: &Context,
    request: &ApiRequest,
    endpoint: &Endpoint,
    is_forwarded: bool,
) -> ApiResult {
    let result = run(context, request, endpoint, is_forwarded).await;

    let is_write = matches!(endpoint.handler, Handler::Write(_));
    match &result {
        // The port records this one, because the subject is not that of the browser.
        Err(ApiError::Unauthenticated(InvalidCredential::LoginLink)) => {}
        Err(error @ (ApiError::Unauthenticated(_) | ApiError::Denied(_))) => {
            record_refusal(context, audit::refused(describe(context, request), error)).await
        }
        // This is the response to a write to another stack.
        Err(
            error @ (ApiError::Resolve(ResolveError::NotFound { .. })
            | ApiError::PayloadsMissing { .. }),
        ) if is_write && request.subject != Subject::Local => {
            record_refusal(context, audit::refused(describe(context, request), error)).await;
        }
        // A backup must not depend on a write, which fails on a full disk.
        Ok(_) if !is_write && endpoint.method != "GET" && !endpoint.is_preview => {
            record_in_background(context, describe(context, request)).await
        }
        _ => {}
    }

    result
}

/// Returns the record of a request that stored nothing. It names only a stack of the client, whose
/// admins will read it.
fn describe(context: &Context, request: &ApiRequest) -> AuditRecord {
    let state = context.store.state();
    let PayloadSpec { name, labels, .. } = request.json().unwrap_or_default();

    let rights = Principal::of(&state, request.subject, crate::now())
        .map(|principal| principal.rights)
        .unwrap_or_default();
    let only_stack = if rights.stacks.len() == 1 { rights.stacks.first() } else { None };
    let stack = stack_of(&labels)
        .filter(|stack| rights.covers(Some(stack)))
        .or(only_stack.map(String::as_str))
        .unwrap_or_default()
        .to_owned();

    let object = match (&*name, &*request.target) {
        ("", one) | (one, "") => one.to_owned(),
        (name, target) if name == target => name.to_owned(),
        (name, target) => format!("{target} ({name})"),
    };

    AuditRecord {
        object,
        stack,
        ..audit::new_record(&state, request.subject, &request.caller, request.action)
    }
}

/// Stores a record through the leader, unless the audit log is off. An exec, a copy or a login must
/// not proceed after an error.
pub(crate) async fn record(context: &Context, record: AuditRecord) -> ApiResult<()> {
    let is_local = record.user == PrincipalName::Local.to_string();
    if context.store.state().cluster().is_some_and(|cluster| !audit::is_on(cluster, is_local)) {
        return Ok(());
    }

    let body = serde_json::to_vec(&record).expect("a record is plain JSON");
    let request =
        Request::post(AUDIT_RECORDS_PATH).body(Body::from(body)).expect("the path is valid");
    let (endpoint, target, version) = endpoints::find(request.method(), AUDIT_RECORDS_PATH)?;
    let request =
        ApiRequest::read(request, endpoint.action, endpoint.right, target, version).await?;

    let response = tokio::time::timeout(REQUEST_TIMEOUT, run(context, &request, endpoint, false))
        .await
        .unwrap_or(Err(ApiError::Deadline))?;
    if response.status().is_success() {
        Ok(())
    } else {
        Err(ApiError::AuditRecord(response.status()))
    }
}

/// Records what a client of a local socket does to a container of another node. It never delays
/// that client, who may be repairing the quorum.
pub fn record_remote_access(context: &Context, access: &AccessRecord) {
    if let Some(new) = audit::describe_remote_access(&context.store.state(), access) {
        let context = context.clone();
        tokio::spawn(async move { record_in_background(&context, new).await });
    }
}

/// Stores the record within the rate limit.
pub(crate) async fn record_refusal(context: &Context, refusal: AuditRecord) {
    if let Some(refusal) = context.refusals.admit(refusal) {
        record_in_background(context, refusal).await;
    }
}

pub(crate) async fn record_in_background(context: &Context, new: AuditRecord) {
    let context = context.clone();
    let stored = tokio::spawn(async move {
        if let Err(error) = record(&context, new.clone()).await {
            tracing::warn!(%error, new.user, new.address, new.action, %new.verdict, "could not store an audit record");
        }
    });

    drop(tokio::time::timeout(RECORD_TIMEOUT, stored).await);
}

/// Returns a state that includes every acknowledged write. Waits for the end of an election.
pub(crate) async fn current_state(context: &Context) -> ApiResult<swarm_state::State> {
    let read = async {
        loop {
            match linearizable_state(&context.store).await {
                Err(ApiError::NotLeading) => tokio::time::sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
    };

    tokio::time::timeout(LEADER_TIMEOUT, read).await.unwrap_or(Err(ApiError::NoLeader))
}

async fn run(
    context: &Context,
    request: &ApiRequest,
    endpoint: &Endpoint,
    is_forwarded: bool,
) -> ApiResult {
    let needs_leader = matches!(
        endpoint.handler,
        Handler::LeaderRead(_) | Handler::LeaderFanOutRead(_) | Handler::Write(_)
    );
    let mut leadership_rx = context.store.leadership();
    let leader_deadline = Instant::now() + LEADER_TIMEOUT;

    loop {
        let leadership = leadership_rx.borrow_and_update().clone();
        let result = match &leadership {
            _ if !needs_leader || leadership.is_own() => {
                run_locally(context, request, endpoint.handler, leader_deadline).await
            }
            Leadership::Other(leader) if !is_forwarded && leader.node_id != context.node_id => {
                forward(context, request, endpoint.handler, leader).await
            }
            _ => Err(ApiError::NotLeading),
        };

        // `NotLeading` means that the attempt had no effect. A forwarded request is retried by the
        // manager that forwarded it.
        let needs_retry = matches!(result, Err(ApiError::NotLeading));
        let sender_retries = needs_leader && is_forwarded;
        if !needs_retry || sender_retries {
            return result;
        }
        if Instant::now() >= leader_deadline {
            return Err(ApiError::NoLeader);
        }

        tokio::select! {
            // A closed watch disables this branch. The manager is stopping, and the next attempt
            // reports that.
            Ok(()) = leadership_rx.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY) => {}
        }
    }
}

async fn run_locally(
    context: &Context,
    request: &ApiRequest,
    handler: Handler,
    leader_deadline: Instant,
) -> ApiResult {
    let view = async {
        let state = timeout_at(leader_deadline, linearizable_state(&context.store))
            .await
            .unwrap_or(Err(ApiError::NotLeading))?;
        request.authorize(state)
    };
    let leader_view = async { request.authorize(linearizable_state(&context.store).await?) };
    let is_local = request.subject == Subject::Local;

    match handler {
        Handler::Stream(handle) if is_local => {
            handle(context, request, &request.authorize(context.store.state())?)
        }
        Handler::Stream(handle) | Handler::Read(handle) => {
            let view = view.await?;
            let mut response = handle(context, request, &view)?;
            // The port ends a stream when these rights change.
            response.extensions_mut().insert(view.principal);
            Ok(response)
        }
        Handler::FanOutRead(handle) => handle(context, request, &view.await?).await,
        Handler::LeaderRead(handle) => handle(context, request, &leader_view.await?),
        Handler::LeaderFanOutRead(handle) => handle(context, request, &leader_view.await?).await,
        Handler::Transfer(_) => unreachable!("`serve` does not buffer the request of a transfer"),
        Handler::Write(handle) => {
            // No step of a write runs without the right. `commit` checks it again for the state
            // that it changes.
            if !is_local && request.authorize(context.store.state()).is_err() {
                // The local state may be behind, so only a linearizable state refuses.
                leader_view.await?;
            }

            handle(context, request).await
        }
    }
}

async fn forward(
    context: &Context,
    request: &ApiRequest,
    handler: Handler,
    leader: &RemoteManager,
) -> ApiResult {
    match context.forward.forward(leader, request.to_request()).await {
        Ok(response) if response.headers().contains_key(headers::NOT_LEADER) => {
            Err(ApiError::NotLeading)
        }
        Ok(response) => Ok(response),
        // The leader may have stored the write, so a retry could apply it twice.
        Err(error) if error.sent && matches!(handler, Handler::Write(_)) => {
            Err(ApiError::LeaderLost(error.to_string()))
        }
        Err(error) => {
            tracing::debug!(%error, "could not forward a request; retrying");
            Err(ApiError::NotLeading)
        }
    }
}
