//! The operations that each kind of target has.

use crate::error::Result;
use bytes::Bytes;
use std::{io, ops::Range};
use swarm_backup_job::{LifecycleFault, STATE_REPOSITORY};

/// Each object lies below one of these. The policy or a rule of a bucket may cover only some.
pub(super) const TOP_FOLDERS: [&str; 4] = [STATE_REPOSITORY, "images", "volumes", "binds"];

/// The largest object is a pack of 8 MiB that ends with a listing of 128 MiB. A store refuses to
/// read more.
const OBJECT_BYTES_MAX: u64 = 160 << 20;
/// As many packs hold 80 TB, and their list takes 1 GB of memory. A store refuses to list more.
const LISTED_OBJECTS_MAX: usize = 10_000_000;

/// Paths are relative to the target. A new kind of request that backups need also needs its step in
/// `probe.rs`.
///
/// A missing object and an empty list are statements of the target. A request without such a
/// statement fails, because a cleanup deletes the data of each snapshot that it does not see.
pub(crate) trait Store {
    /// Returns `None` for a missing object.
    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>>;
    /// Returns the last component and the size of each object below `folder`, at any depth.
    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>>;
    fn write(&self, path: &str, data: Bytes) -> Result;
    /// A missing object is no error.
    fn remove(&self, path: &str) -> Result;

    fn create_root(&self) -> Result {
        Ok(())
    }

    /// Fails if more data would take the space that a manager and a cleanup need.
    fn require_space(&self) -> Result {
        Ok(())
    }

    /// Fails if `bytes` more would take the space that only the backups of the state may use. A
    /// bucket has no known size.
    fn require_room_for_state(&self, _bytes: u64) -> Result {
        Ok(())
    }

    /// Fails if the target does not reveal whether a removed object takes space for ever.
    fn find_lifecycle_fault(&self) -> Result<Option<LifecycleFault>> {
        Ok(None)
    }

    /// Removes what interrupted writes have left below `folder`.
    fn remove_partial_objects(&self, _folder: &str) -> Result {
        Ok(())
    }
}

/// A store calls this before it allocates, because each writer of the target chooses the size of an
/// object.
pub(super) fn check_object_bytes(bytes: u64) -> io::Result<usize> {
    if bytes > OBJECT_BYTES_MAX {
        return Err(io::Error::other(format!(
            "it exceeds {OBJECT_BYTES_MAX} bytes, so no backup has written it"
        )));
    }
    Ok(bytes as usize)
}

/// A store calls this while a list grows.
pub(super) fn check_object_count(count: usize) -> io::Result<()> {
    if count > LISTED_OBJECTS_MAX {
        return Err(io::Error::other(format!("it has more than {LISTED_OBJECTS_MAX} files")));
    }
    Ok(())
}
