//! Serves what only a browser needs: the files of the web UI, and its login.

pub(super) mod files;
pub(super) mod headers;
pub(super) mod session;

use super::Port;
use axum::{
    body::Body,
    response::{IntoResponse as _, Redirect},
};
use http::{Request, StatusCode};
use std::net::IpAddr;
use swarm_admission::status::{ApiResult, empty};
use swarm_protocol::Caller;
use swarm_routing::ManagerPorts;

/// Returns `None` if the request needs a credential.
pub(super) async fn serve_public(
    port: &Port,
    source: IpAddr,
    caller: &Caller,
    request: &mut Request<Body>,
) -> Option<ApiResult> {
    Some(match (request.method().as_str(), request.uri().path()) {
        ("POST", session::SESSION_PATH) => {
            Box::pin(session::log_in(port, source, caller, request)).await
        }
        ("GET" | "HEAD", ManagerPorts::HEALTH_PATH) => {
            Ok(empty(if port.watchdog.has_quorum().await {
                StatusCode::NO_CONTENT
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            }))
        }
        ("GET" | "HEAD", "/" | "/ui") => Ok(Redirect::temporary("/ui/").into_response()),
        ("GET" | "HEAD", path) => {
            files::serve(port.web_files, path.strip_prefix("/ui/")?, request.headers())
        }
        _ => return None,
    })
}
