//! Detects containers that mount the API socket of a previous agent process.
//!
//! A bind mount refers to an inode. Without a socket unit each agent process creates a new one, and
//! the old one refuses all connections.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's")]

use crate::executor::{Container, Phase, docker::container_state};
use std::path::{Path, PathBuf};
use swarm_backend::Endpoint;
use swarm_engine::models::{ContainerInspectResponse, MountPoint};
use swarm_host::socket_file::is_same_file;

/// The Unix sockets on which the agent serves the API.
#[derive(Default)]
pub(crate) struct ApiSockets(Vec<PathBuf>);

impl ApiSockets {
    pub(crate) fn new(endpoints: &[Endpoint]) -> Self {
        let paths = endpoints.iter().filter_map(|endpoint| match endpoint {
            Endpoint::Unix(path) => Some(path.clone()),
            Endpoint::Tcp(_) => None,
        });
        Self(paths.collect())
    }

    pub(crate) fn container_with_health(
        &self,
        inspected: &ContainerInspectResponse,
    ) -> Option<Container> {
        let mut container = container_state::container(inspected)?;
        if let Phase::Running(running) = &mut container.phase
            && self.has_stale_mount(inspected)
        {
            running.health = running.health.with_stale_socket();
        }
        Some(container)
    }

    pub(crate) fn has_stale_mount(&self, inspected: &ContainerInspectResponse) -> bool {
        let Some(pid) = inspected.state.as_ref().and_then(|state| state.pid) else { return false };

        // A process that has just exited has no mount table.
        let is_stale = |socket: &PathBuf| {
            std::fs::read(format!("/proc/{pid}/mountinfo"))
                .is_ok_and(|table| has_deleted_source(&String::from_utf8_lossy(&table), socket))
        };
        inspected.mounts.iter().flatten().filter_map(|mount| self.source_of(mount)).any(is_stale)
    }

    pub(crate) fn source_of(&self, mount: &MountPoint) -> Option<&PathBuf> {
        let source = Path::new(mount.source.as_ref()?);

        // Other sources are not resolved, because they may be on a network file system that hangs.
        let may_match = |socket: &Path| {
            source.file_name() == socket.file_name()
                || source.extension().is_some_and(|kind| kind == "sock")
        };
        self.0.iter().find(|socket| may_match(socket) && is_same_file(source, socket))
    }
}

/// The fourth field of `mountinfo` is the source within its file system, so only the file name is
/// comparable.
fn has_deleted_source(mountinfo: &str, socket: &Path) -> bool {
    let mut deleted =
        mountinfo.lines().filter_map(|line| line.split(' ').nth(3)?.strip_suffix("//deleted"));
    deleted.any(|source| Path::new(source).file_name() == socket.file_name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_deleted_socket_is_stale() {
        for (source, expected) in [
            ("/swarm/swarm.sock//deleted", true),
            ("/swarm/swarm.sock", false),
            ("/app.conf//deleted", false),
        ] {
            let line = format!("71 60 0:24 {source} /run/docker.sock rw - tmpfs tmpfs rw");
            assert_eq!(
                has_deleted_source(&line, Path::new("/run/swarm/swarm.sock")),
                expected,
                "{source}"
            );
        }
    }
}
