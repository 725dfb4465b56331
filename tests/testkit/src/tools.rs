//! Finds the programs that `scripts/fetch.sh` has downloaded. Tests use these, so every machine
//! runs the same checks.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::other_engine::OtherEngine;

/// The machine lacks a prerequisite of a check. The check is skipped, which fails the run unless
/// the caller allows it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct MissingPrerequisite(pub String);

/// The ends of the range of Docker's releases that the tests cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DockerRelease {
    /// 20.10, from Debian 12.
    Oldest,
    /// The newest one that Debian has.
    Newest,
}

impl DockerRelease {
    /// Returns the path of the `docker` command.
    pub fn client(self) -> Result<PathBuf> {
        Ok(self.client_dir()?.join("docker"))
    }

    /// Returns the directory of `docker`. That of the newest release also has `docker-compose`.
    pub fn client_dir(self) -> Result<PathBuf> {
        Ok(self.dir()?.join("client"))
    }

    /// Returns the directory of `dockerd`. The engine in `SWARM_TEST_ENGINE` counts as the newest.
    pub fn engine_dir(self) -> Result<PathBuf> {
        match (self, OtherEngine::from_environment()?) {
            (Self::Newest, Some(other)) => Ok(other.dir),
            (Self::Newest, None) | (Self::Oldest, _) => Ok(self.dir()?.join("engine")),
        }
    }

    fn dir(self) -> Result<PathBuf> {
        tool_dir(match self {
            Self::Oldest => "oldest-docker",
            Self::Newest => "newest-docker",
        })
    }
}

/// Returns the directory of a tool of `scripts/fetch.sh`, or [`MissingPrerequisite`].
pub fn tool_dir(name: &str) -> Result<PathBuf> {
    let dir = target_dir().join("tools").join(name);
    ensure!(
        dir.join("complete").exists(),
        MissingPrerequisite(format!("{name} is missing; run `sh scripts/fetch.sh {name}`"))
    );
    Ok(dir)
}

/// Returns Cargo's target directory, which also holds the downloads and the images of the examples.
#[must_use]
pub fn target_dir() -> PathBuf {
    repository_root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

#[must_use]
pub fn repository_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("this crate is two directories below the root")
}

/// The oldest client is the least tolerant of API differences. `make smoke` and `make chaos`
/// download none, and use the machine's.
pub(crate) fn default_docker_client() -> PathBuf {
    DockerRelease::Oldest.client().unwrap_or_else(|_| "docker".into())
}
