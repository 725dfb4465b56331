//! Keeps a host out of a swarm if its engine cannot run tasks, or is a dockerd in swarm mode. Both
//! swarms would claim the same ports. Only `swarm adopt` skips the check, because it hands those
//! ports over.

use crate::http::status::ApiError;
use http::StatusCode;
use serde_json::Value;
use swarm_engine::{Engine, Patience};
use swarm_engine_settings::require_supported_engine;
use swarm_host::membership::NodeView;
use swarm_types::error_chain::chain;

const INFO_BYTES_MAX: usize = 16 << 20;

/// Succeeds on a member, so that `--force-new-cluster` always works. Succeeds without an engine
/// too, because a node may join before its engine starts.
pub(super) async fn require_usable_engine(
    engine: &Engine,
    view: &NodeView,
) -> Result<(), ApiError> {
    if view.node_id.is_some() {
        return Ok(());
    }

    let engine = engine.with_patience(Patience::WhileResponsive).with_size_limit(INFO_BYTES_MAX);
    match engine.system_info().json().await {
        Ok(info) => {
            check_product(&info)?;
            check_swarm_mode(&info["Swarm"], &engine.to_string())
        }
        Err(error) => {
            tracing::warn!(
                error = %chain(&error),
                "could not check whether dockerd is in swarm mode"
            );
            Ok(())
        }
    }
}

fn check_product(info: &Value) -> Result<(), ApiError> {
    require_supported_engine(info).map_err(|unsupported| {
        let message = format!("{unsupported}. {}.", unsupported.advice());
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    })
}

/// The command in the error names the engine's socket, because `DOCKER_HOST` may point to the
/// agent.
fn check_swarm_mode(swarm: &Value, endpoint: &str) -> Result<(), ApiError> {
    let state = swarm["LocalNodeState"].as_str().unwrap_or_default();
    if matches!(state, "" | "inactive") {
        return Ok(());
    }

    let is_worker = state == "active" && swarm["ControlAvailable"] != true;
    let (preparation, force) = if is_worker {
        ("drain this node in the Docker swarm.", "")
    } else {
        (
            "drain and demote this node in the Docker swarm. If it is the last manager, leaving \
             deletes all services and secrets.",
            " --force",
        )
    };
    let message = format!(
        "dockerd on this host is in swarm mode ({state}).\n\
         To take over that swarm with its services, run \"swarm adopt plan\" on one of its \
         managers.\n\
         To move only this host: {preparation}\n\
         Then run \"docker --host {endpoint} swarm leave{force}\" and try again."
    );
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message))
}
