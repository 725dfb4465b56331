//! Checks that the source of a bind exists, and creates it on request.
//!
//! The source is `/home/ops/app/cache`, and `ops` has made `app` a link to `/etc`. Root must not
//! create `/etc/cache` for that user.

use crate::executor::ExecutorError;
use std::{io::ErrorKind, path::Path};
use swarm_files::beneath::{Directory, LinkPolicy};

/// Blocks. The engine reports each other problem of a source.
pub(in crate::executor::docker) fn ensure_bind_source(
    source: &str,
    may_create: bool,
) -> Result<(), ExecutorError> {
    let path = Path::new(source);
    let entry = Directory::open_parent(path, LinkPolicy::All)
        .and_then(|(parent, name)| parent.status(name));
    let is_missing = entry.is_err_and(|error| error.kind() == ErrorKind::NotFound);

    if !is_missing {
        return Ok(());
    }
    if !may_create {
        return Err(ExecutorError::Rejected(format!(
            "invalid bind mount source, source path not found: {source}"
        )));
    }

    match Directory::ensure(path, LinkPolicy::Protected, 0o755) {
        Ok(_) => Ok(()),
        Err(error) => Err(ExecutorError::Rejected(format!(
            "could not create the bind mount source {source}: {error}"
        ))),
    }
}
