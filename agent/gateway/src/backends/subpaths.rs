//! Refuses a container with `volume-subpath` on an engine that would mount the whole volume.
//!
//! For example, a client negotiates API 1.51 with a manager, and the cluster socket creates its
//! container on a node with Engine 20.10. That engine skips the fields that it does not know.

use crate::http::status::ApiError;
use http::StatusCode;
use serde_json::Value;
use swarm_engine::{Engine, EngineError};
use swarm_types::ApiVersion;

const SUBPATH_API: ApiVersion = ApiVersion::new(1, 45);

/// Takes the request that creates a container.
pub(crate) async fn require_subpath_support(
    engine: &Engine,
    config: &Value,
) -> Result<(), ApiError> {
    let info = engine.monitor().info().await.map_err(EngineError::Transport)?;
    check_mounts(&config["HostConfig"]["Mounts"], info.versions.offered())
}

fn check_mounts(mounts: &Value, newest: ApiVersion) -> Result<(), ApiError> {
    let has_subpath = mounts.as_array().into_iter().flatten().any(|mount| {
        mount["VolumeOptions"]["Subpath"].as_str().is_some_and(|path| !path.is_empty())
    });
    if !has_subpath || newest >= SUBPATH_API {
        return Ok(());
    }

    let message =
        format!("volume-subpath needs API {SUBPATH_API}, and this node's engine has only {newest}");
    Err(ApiError::new(StatusCode::BAD_REQUEST, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_subpath_on_an_older_engine_is_refused() {
        for (subpath, minor, is_refused) in [("a", 44, true), ("a", 45, false), ("", 41, false)] {
            let mounts = json!([{"Type": "tmpfs"}, {"VolumeOptions": {"Subpath": subpath}}]);

            let checked = check_mounts(&mounts, ApiVersion::new(1, minor));

            assert_eq!(checked.is_err(), is_refused, "{subpath:?} on 1.{minor}");
        }
    }
}
