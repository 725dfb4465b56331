//! The operations that each kind of target has.

use crate::error::Result;
use bytes::Bytes;
use std::ops::Range;

/// Paths are relative to the target.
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

    /// Removes what interrupted writes have left below `folder`.
    fn remove_partial_objects(&self, _folder: &str) -> Result {
        Ok(())
    }
}
