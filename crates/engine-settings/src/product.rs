//! Recognizes an engine that speaks Docker's API, but cannot run tasks.

use serde_json::Value;

/// Podman calls no network plugin of Docker, so no task could join an overlay or the routing mesh.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the engine is Podman {version}, which cannot run tasks")]
pub struct UnsupportedEngine {
    version: String,
}

impl UnsupportedEngine {
    /// A sentence for the operator, without its period.
    pub const ADVICE: &str = "Install Docker Engine 20.10 or later";
}

/// Judges the response to `GET /info`.
///
/// # Errors
/// Fails for Podman, which alone reports the version of its builder there.
pub fn require_docker(info: &Value) -> Result<(), UnsupportedEngine> {
    if info.get("BuildahVersion").is_none() {
        return Ok(());
    }

    let version = info["ServerVersion"].as_str().unwrap_or_default();
    Err(UnsupportedEngine { version: version.escape_debug().to_string() })
}
