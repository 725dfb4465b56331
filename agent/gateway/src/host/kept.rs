//! Lists what a prune has kept, in the field `Kept` of its response and in the log.

use crate::http::{
    reply::{self, Body},
    status::ApiError,
};
use http::{Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use swarm_engine_api::{kept::show_kept_to_docker_cli, pinning::DockerCli};
use swarm_types::Timestamp;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Logs the object, and returns its entry. Without `until`, the reason has no known end.
pub(super) fn report_kept(name: &str, reason: &str, until: Option<Timestamp>) -> Value {
    let until =
        until.map(|at| Timestamp::from_nanos(at.as_nanos() / NANOS_PER_SECOND * NANOS_PER_SECOND));
    tracing::info!(
        name,
        reason,
        until = until.map(tracing::field::display),
        "a prune has kept an object"
    );

    json!({"Name": name, "Reason": reason, "Until": until})
}

pub(crate) fn is_from_docker_cli<B>(request: &Request<B>) -> bool {
    let user_agent = request.headers().get(header::USER_AGENT);
    user_agent.is_some_and(|agent| DockerCli::of_user_agent(agent.as_bytes()).is_some())
}

/// Rewrites the response of a prune for the docker CLI.
pub(crate) async fn show_kept(response: Response<Body>) -> Result<Response<Body>, ApiError> {
    if response.status() != StatusCode::OK {
        return Ok(response);
    }

    let unreadable = |error: &dyn std::error::Error| {
        ApiError::new(
            StatusCode::BAD_GATEWAY,
            format!("the report of the prune is broken: {error}"),
        )
    };
    let body = response.into_body().collect().await.map_err(|error| unreadable(&error))?;
    let mut report: Value =
        serde_json::from_slice(&body.to_bytes()).map_err(|error| unreadable(&error))?;

    show_kept_to_docker_cli(&mut report);
    Ok(reply::json(StatusCode::OK, &report))
}
