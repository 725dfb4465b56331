//! Recognizes an engine that speaks Docker's API, but cannot run tasks.

use serde_json::Value;
use std::ops::Range;

const OLDEST_RELEASE: [u32; 3] = [20, 10, 0];
/// dockerd aborts when an endpoint with a gateway leaves the network of a plugin. Each task with a
/// published port has such an endpoint.
const ABORTING_RELEASES: Range<[u32; 3]> = [29, 0, 0]..[29, 0, 3];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedEngine {
    /// Podman calls no network plugin of Docker, so no task could join an overlay or the routing
    /// mesh.
    #[error("the engine is Podman {version}, which cannot run tasks")]
    Podman { version: String },
    #[error("Docker Engine {version} is too old")]
    TooOld { version: String },
    #[error("Docker Engine {version} crashes when a task leaves an overlay network")]
    Aborting { version: String },
}

impl UnsupportedEngine {
    /// A sentence for the operator, without its period.
    #[must_use]
    pub fn advice(&self) -> &'static str {
        match self {
            Self::Podman { .. } | Self::TooOld { .. } => "Install Docker Engine 20.10 or later",
            Self::Aborting { .. } => "Install Docker Engine 29.0.3 or later",
        }
    }
}

/// Judges the response to `GET /info` by [`require_docker`] and [`require_supported_release`].
pub fn require_supported_engine(info: &Value) -> Result<(), UnsupportedEngine> {
    require_docker(info)?;
    require_supported_release(info["ServerVersion"].as_str().unwrap_or_default())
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
    Err(UnsupportedEngine::Podman { version: version.escape_debug().to_string() })
}

/// Judges a version of Docker Engine, such as `29.0.1+dfsg1`. Accepts a build without a number.
pub fn require_supported_release(version: &str) -> Result<(), UnsupportedEngine> {
    let Some(release) = parse_release(version) else { return Ok(()) };

    let version = version.escape_debug().to_string();
    if release < OLDEST_RELEASE {
        Err(UnsupportedEngine::TooOld { version })
    } else if ABORTING_RELEASES.contains(&release) {
        Err(UnsupportedEngine::Aborting { version })
    } else {
        Ok(())
    }
}

fn parse_release(version: &str) -> Option<[u32; 3]> {
    let mut numbers = version.trim_start_matches('v').split(|c: char| !c.is_ascii_digit());
    let mut next = || numbers.next()?.parse::<u32>().ok();

    Some([next()?, next()?, next()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_and_aborting_releases_are_refused() {
        for version in ["20.10.0", "20.10.24+dfsg1", "28.5.2", "29.0.3", "29.0.10", "99.0.0", "dev"]
        {
            assert_eq!(require_supported_release(version), Ok(()), "{version}");
        }

        for version in ["29.0.0", "29.0.0-rc.2", "29.0.1+dfsg1", "v29.0.2"] {
            let aborting = UnsupportedEngine::Aborting { version: version.into() };
            assert_eq!(require_supported_release(version), Err(aborting));
        }

        let too_old = UnsupportedEngine::TooOld { version: "19.03.15".into() };
        assert_eq!(require_supported_release("19.03.15"), Err(too_old));
    }
}
