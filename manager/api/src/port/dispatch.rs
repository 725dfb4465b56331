//! Passes the request of an authenticated client to its handler, and records logins and refusals.

use super::{
    Port,
    authentication::LOGIN_ACTION,
    browser::headers::is_cross_origin,
    client::Client,
    containers::distribution::{add_warning, pin_update},
    open_request::OpenRequest,
    path_version::split_version,
    request::{PortRequest, new_record},
    routes::{self, Route},
};
use crate::{
    endpoints::{self, Endpoint, Handler, INTERNAL_PATHS, TransferHandler},
    serve::{current_state, record_in_background, record_refusal, serve_as},
    volume_archives::TransferRequest,
};
use axum::{body::Body, response::Response};
use http::{Method, Request, StatusCode, header};
use hyper::body::Body as _;
use std::sync::Arc;
use swarm_access::{Denial, View};
use swarm_admission::{ApiError, audit, status::ApiResult};
use swarm_engine_api::{Query, decode_path};
use swarm_protocol::Subject;
use swarm_state::State;
use swarm_types::{
    ApiVersion,
    access::{AuditRecord, Right},
};

/// The cost of every request covers a response of this size.
const SMALL_RESPONSE_BYTES: u64 = 32 << 10;

pub(super) async fn dispatch(
    port: &Port,
    client: Client,
    mut request: Request<Body>,
    open: OpenRequest,
) -> ApiResult {
    let method = request.method().clone();
    let decoded = decode_path(request.uri().path()).ok_or(ApiError::PageNotFound)?;
    let (version, path) = split_version(&decoded)?;

    let refuse = async |reason: &str| {
        let error = Denial(format!(
            "{method} {} is not supported for users and service accounts{reason}",
            path.escape_debug()
        ));
        let record = audit::refused(describe(port, &client, "request", path), &error);
        record_refusal(&port.context, record).await;
        Err(error.into())
    };

    let is_browser = matches!(client.subject, Subject::Browser(_));
    if is_cross_origin(&request, is_browser) {
        return refuse(" from a web page of another origin").await;
    }

    let route = routes::find(&method, path);
    let is_first_use =
        client.source.is_some_and(|source| port.limits.uses.add((client.subject, source), 1) == 1);
    let is_login = route.is_some_and(|(route, _)| route.action == LOGIN_ACTION);
    if is_first_use && !is_login {
        // A failure does not refuse the request, because an admin must be able to free a full disk.
        record_in_background(&port.context, describe(port, &client, LOGIN_ACTION, "")).await;
    }

    if path == "/networks/" {
        *request.uri_mut() = request
            .uri()
            .to_string()
            .replacen(path, "/networks", 1)
            .parse()
            .map_err(|_| ApiError::PageNotFound)?;
    }

    let mut response = if let Some((route, target)) = route {
        let result =
            Box::pin(serve_route(port, &client, route, (version, target), request, &open)).await;
        record_if_refused(port, &client, route.action, route.right, target, result).await?
    } else if !INTERNAL_PATHS.contains(&path)
        && let Ok((endpoint, target, _)) = endpoints::find(&method, request.uri().path())
    {
        if let Handler::Transfer(handle) = endpoint.handler {
            let transfer = serve_transfer(port, &client, endpoint, handle, &target, request, &open);
            let result = Box::pin(transfer).await;
            record_if_refused(port, &client, endpoint.action, endpoint.right, &target, result)
                .await?
        } else {
            let warning = Box::pin(pin_update(&port.context, &client, path, &mut request)).await?;
            add_warning(serve_endpoint(port, &client, request, &open).await, warning).await?
        }
    } else {
        return refuse("; an admin of the host can use its local socket, or a context with ssh://")
            .await;
    };

    let length = response.body().size_hint().exact();
    if let Some(length) = length.filter(|length| *length > 0) {
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
    let is_large = method == Method::GET && length > Some(SMALL_RESPONSE_BYTES);
    let share = if is_large {
        Some(port.limits.reserve_request(client.subject, &client.group, length)?)
    } else {
        None
    };

    Ok(response.map(|body| open.guard_body(body, share)))
}

/// The watch begins with the response, so that a user who replaces its own credential receives the
/// new one.
async fn serve_endpoint(
    port: &Port,
    client: &Client,
    request: Request<Body>,
    open: &OpenRequest,
) -> Response {
    let mut response = serve_as(&port.context, client.subject, &client.caller, request).await;
    let principal = response.extensions_mut().remove().unwrap_or_else(|| client.principal.clone());
    port.watchdog.watch(open, client, principal);
    response
}

async fn serve_route(
    port: &Port,
    client: &Client,
    route: &Route,
    (version, target): (Option<ApiVersion>, &str),
    http: Request<Body>,
    open: &OpenRequest,
) -> ApiResult {
    let context = Arc::clone(&port.context);
    let state =
        if route.is_linearizable { current_state(&context).await? } else { context.store.state() };

    let view = authorize_and_watch(port, client, route.right, state, open)?;

    let request = PortRequest {
        context,
        view,
        subject: client.subject,
        limits: Arc::clone(&port.limits),
        caller: client.caller.clone(),
        action: route.action,
        target: target.to_owned(),
        query: Query::parse(http.uri().query().unwrap_or_default()),
        version,
        http,
        open: open.clone(),
        watchdog: port.watchdog.clone(),
    };
    open.until_revoked((route.handler)(request)).await?
}

async fn serve_transfer(
    port: &Port,
    client: &Client,
    endpoint: &Endpoint,
    handle: TransferHandler,
    volume: &str,
    http: Request<Body>,
    open: &OpenRequest,
) -> ApiResult {
    let state = current_state(&port.context).await?;
    let view = authorize_and_watch(port, client, endpoint.right, state, open)?;

    let request = TransferRequest {
        context: &port.context,
        action: endpoint.action,
        view,
        subject: client.subject,
        caller: client.caller.clone(),
        volume: volume.to_owned(),
        query: Query::parse(http.uri().query().unwrap_or_default()),
    };
    open.until_revoked(handle(request, http.into_body())).await?
}

/// From now on, a change of the client's rights revokes `open`.
fn authorize_and_watch(
    port: &Port,
    client: &Client,
    right: Right,
    state: State,
    open: &OpenRequest,
) -> ApiResult<View> {
    let principal = client.principal_in(&state)?;
    principal.require(right)?;

    port.watchdog.watch(open, client, principal.clone());
    Ok(View { state, principal })
}

async fn record_if_refused(
    port: &Port,
    client: &Client,
    action: &str,
    right: Right,
    target: &str,
    result: ApiResult,
) -> ApiResult {
    let Err(error) = result else { return result };

    let is_denied = matches!(error, ApiError::Unauthenticated(_) | ApiError::Denied(_));
    // An exec in another stack gets status 404.
    let is_hidden = right == Right::Exec && error.status() == StatusCode::NOT_FOUND;
    if is_denied || is_hidden {
        let record = audit::refused(describe(port, client, action, target), &error);
        record_refusal(&port.context, record).await;
    }

    Err(error)
}

fn describe(port: &Port, client: &Client, action: &str, object: &str) -> AuditRecord {
    let view = View { state: port.context.store.state(), principal: client.principal.clone() };
    AuditRecord {
        object: object.to_owned(),
        ..new_record(&view, client.subject, &client.caller, action)
    }
}
