//! The error of an operation on a volume. It travels to the manager, so its causes are text.

use serde::{Deserialize, Serialize};
use std::io;

pub(super) type Result<T = ()> = std::result::Result<T, VolumeError>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum VolumeError {
    /// A repetition gives the same result.
    #[error("{0}")]
    Refused(String),
    /// A stream or the engine failed. A repetition may succeed.
    #[error("{0}")]
    Interrupted(String),
}

impl VolumeError {
    #[must_use]
    pub fn unexpected_message() -> Self {
        refused("a node sent an invalid message")
    }

    /// Names the file in a refusal.
    #[must_use]
    pub fn at(self, path: &[u8]) -> Self {
        match self {
            Self::Refused(reason) => refused(format!(
                "/{}: {reason}",
                String::from_utf8_lossy(path.strip_prefix(b"./").unwrap_or(path))
            )),
            Self::Interrupted(_) => self,
        }
    }
}

pub(super) fn refused(reason: impl Into<String>) -> VolumeError {
    VolumeError::Refused(reason.into())
}

impl From<io::Error> for VolumeError {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| refused(error.to_string()))
    }
}
