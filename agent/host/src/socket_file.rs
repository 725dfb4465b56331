//! Checks the files of Unix sockets.

#![expect(
    clippy::disallowed_methods,
    reason = "this only observes the path that the engine resolves, and opens no file"
)]

use std::{io::ErrorKind, path::Path};
use tokio::net::UnixStream;

/// Whether the path is missing or no process listens on it. A full backlog or a lack of descriptors
/// proves neither.
pub async fn is_dead(path: &Path) -> bool {
    UnixStream::connect(path).await.is_err_and(|error| {
        matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused)
    })
}

/// Resolves links such as `/var/run`. A missing file equals no other.
pub fn is_same_file(a: &Path, b: &Path) -> bool {
    matches!((a.canonicalize(), b.canonicalize()), (Ok(a), Ok(b)) if a == b)
}
