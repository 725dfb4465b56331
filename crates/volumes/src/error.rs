//! Builds the errors of this crate, which travel to the manager.

use swarm_protocol::volumes::VolumeError;

pub(crate) type Result<T = ()> = std::result::Result<T, VolumeError>;

pub(crate) fn refused(reason: impl Into<String>) -> VolumeError {
    VolumeError::Refused(reason.into())
}
