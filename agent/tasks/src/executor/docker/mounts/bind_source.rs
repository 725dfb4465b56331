//! Checks that the source of a bind exists, and creates it on request.
//!
//! The source is `/home/ops/app/cache`, and `ops` has made `app` a link to `/etc`. Root must not
//! create `/etc/cache` for that user.

use super::owners::observe_task_ids;
use crate::executor::{ContainerConfig, ExecutorError};
use std::{
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};
use swarm_engine::Engine;
use swarm_engine_settings::IdMapping;
use swarm_files::beneath::{Directory, Inode, LinkPolicy};
use swarm_host::blocking::run_blocking;
use swarm_types::Mount;

/// The engine reports each other problem of a source.
pub(in crate::executor::docker) async fn ensure_bind_source(
    engine: &Engine,
    config: &ContainerConfig,
    Mount { source, bind_options, .. }: &Mount,
) -> Result<(), ExecutorError> {
    let path = PathBuf::from(source);
    if !run_blocking(move || is_missing(&path)).await {
        return Ok(());
    }
    if !bind_options.as_ref().is_some_and(|bind| bind.create_mountpoint) {
        return Err(ExecutorError::Rejected(format!(
            "invalid bind mount source, source path not found: {source}"
        )));
    }

    let ids = observe_task_ids(engine, config).await?;
    let path = PathBuf::from(source);
    run_blocking(move || create_source(&path, &ids)).await.map_err(|error| {
        ExecutorError::Rejected(format!("could not create the bind mount source {source}: {error}"))
    })
}

fn is_missing(path: &Path) -> bool {
    let entry = Directory::open_parent(path, LinkPolicy::All)
        .and_then(|(parent, name)| parent.status(name));
    entry.is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

/// As with `docker run --volume`, the root of the container owns the new directory.
fn create_source(path: &Path, ids: &IdMapping) -> io::Result<()> {
    let directory = Directory::ensure(path, LinkPolicy::Protected, 0o755)?;

    // The owner of the parent may have put a directory with other files there since the check.
    if ids.is_identity() || !directory.is_empty()? {
        return Ok(());
    }

    let (uid, gid) = ids.to_host_owner(0, 0).map_err(io::Error::other)?;
    Inode::of_directory(&directory)?.set_owner(Some(uid), Some(gid))
}
