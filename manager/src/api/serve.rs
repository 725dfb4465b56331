//! Runs a request on this manager or forwards it to the leader, and retries while there is no leader.

use super::{
    ApiError, Context, ForwardedMarker,
    commit::linearizable_state,
    endpoints::{self, Handler, Permission},
    request::ApiRequest,
    status::ApiResult,
};
use crate::store::Leadership;
use axum::{Router, body::Body, extract::State, response::IntoResponse};
use http::{Request, Response};
use std::{sync::Arc, time::Duration};
use swarm_protocol::headers;
use swarm_types::RemoteManager;
use tokio::time::{Instant, timeout_at};

/// The timeout for a whole request, as in Docker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// A request fails after this long without a leader. An election normally takes a second.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between attempts. A leader change ends it early.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns a router that handles every path, including unknown ones.
pub fn router(context: Context) -> Router {
    Router::new().fallback(serve).with_state(Arc::new(context))
}

async fn serve(State(context): State<Arc<Context>>, request: Request<Body>) -> Response<Body> {
    let result = tokio::time::timeout(REQUEST_TIMEOUT, dispatch(&context, request)).await.unwrap_or(Err(ApiError::Deadline));
    result.unwrap_or_else(|error| match (error, (context.clock_fault)()) {
        (ApiError::NoLeader, Some(fault)) => ApiError::Clock(fault).into_response(),
        (error, _) => error.into_response(),
    })
}

async fn dispatch(context: &Context, request: Request<Body>) -> ApiResult {
    let is_forwarded = request.extensions().get::<ForwardedMarker>().is_some();
    let (endpoint, target, path_version) = endpoints::find(request.method(), request.uri().path())?;
    if is_forwarded && endpoint.permission == Permission::LocalSocket {
        return Err(ApiError::PageNotFound);
    }
    let request = ApiRequest::read(request, target, path_version).await?;
    let needs_leader = matches!(endpoint.handler, Handler::LeaderRead(_) | Handler::LeaderFanOutRead(_) | Handler::Write(_));
    let mut leadership_rx = context.store.leadership();
    let leader_deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        let leadership = leadership_rx.borrow_and_update().clone();
        let result = match &leadership {
            _ if !needs_leader || leadership.is_own() => run_locally(context, &request, endpoint.handler, leader_deadline).await,
            Leadership::Other(leader) if !is_forwarded && leader.node_id != context.node_id => {
                forward(context, &request, endpoint.handler, leader).await
            }
            _ => Err(ApiError::NotLeading),
        };
        // `NotLeading` means that the attempt had no effect. A forwarded request is retried by the manager that forwarded it.
        if !matches!(result, Err(ApiError::NotLeading)) || (needs_leader && is_forwarded) {
            return result;
        }
        if Instant::now() >= leader_deadline {
            return Err(ApiError::NoLeader);
        }
        tokio::select! {
            // A closed watch disables this branch. The manager is stopping, and the next attempt reports that.
            Ok(()) = leadership_rx.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY) => {}
        }
    }
}

async fn run_locally(context: &Context, request: &ApiRequest, handler: Handler, leader_deadline: Instant) -> ApiResult {
    let state = async { timeout_at(leader_deadline, linearizable_state(&context.store)).await.unwrap_or(Err(ApiError::NotLeading)) };
    match handler {
        Handler::Stream(handle) => handle(context, request),
        Handler::Read(handle) => handle(context, request, &state.await?),
        Handler::FanOutRead(handle) => handle(context, request, &state.await?).await,
        Handler::LeaderRead(handle) => handle(context, request, &linearizable_state(&context.store).await?),
        Handler::LeaderFanOutRead(handle) => handle(context, request, &linearizable_state(&context.store).await?).await,
        Handler::Write(handle) => handle(context, request).await,
    }
}

async fn forward(context: &Context, request: &ApiRequest, handler: Handler, leader: &RemoteManager) -> ApiResult {
    match context.forward.forward(leader, request.to_request()).await {
        Ok(response) if response.headers().contains_key(headers::NOT_LEADER) => Err(ApiError::NotLeading),
        Ok(response) => Ok(response),
        Err(error) if error.sent && matches!(handler, Handler::Write(_)) => Err(ApiError::LeaderLost(error.to_string())),
        Err(error) => {
            tracing::debug!(%error, "could not forward a request; retrying");
            Err(ApiError::NotLeading)
        }
    }
}
