//! Builds the errors of this program. They travel to a daemon, so their causes are text.

use std::fmt::Display;
use swarm_protocol::volumes::VolumeError;

pub(crate) type Result<T = ()> = std::result::Result<T, VolumeError>;

pub(crate) fn refused(reason: impl Display) -> VolumeError {
    VolumeError::Refused(reason.to_string())
}

pub(crate) fn damaged(reason: impl Display) -> VolumeError {
    refused(format!("the backup is damaged: {reason}"))
}
