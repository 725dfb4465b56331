//! The operations on the volumes and the bind sources of this host. `worker/copies` decides what
//! their results mean.

use super::{ExecutorFuture, VolumeClaims};
use futures_util::stream::BoxStream;
use swarm_types::claims::ClaimedCopy;
use swarm_volumes::{CopyMarker, VolumeDirectory};
use tokio::sync::watch;

/// The volumes that the agent's sockets do not delete. `None` until the agent knows them.
pub type ProtectedVolumes = Option<VolumeClaims>;

pub trait LocalData: Send + Sync {
    /// `name` is that of a volume, or the path of a bind.
    fn observe_copy<'a>(&'a self, name: &'a str) -> ExecutorFuture<'a, CopyObservation>;

    /// Returns whether the copy has no files, and [`Self::volume_changes`] will announce the first
    /// one. The watch ends with that announcement.
    fn watch_blank_copy<'a>(&'a self, name: &'a str) -> ExecutorFuture<'a, bool>;

    /// The marker is on the disk when the call succeeds.
    fn mark_volume<'a>(&'a self, name: &'a str, marker: CopyMarker) -> ExecutorFuture<'a, ()>;

    /// Streams the names of the copies that may have changed since the call. An empty name stands
    /// for all. Ends when the engine disconnects.
    fn volume_changes(&self) -> BoxStream<'_, String>;

    fn protected_volumes(&self) -> &watch::Sender<ProtectedVolumes>;

    /// `mounted` has the volumes of the node's tasks.
    fn protect_volumes(&self, claims: &[ClaimedCopy], mounted: &[String]) {
        let newest = Some(VolumeClaims::new(claims, mounted));

        self.protected_volumes().send_if_modified(|held| {
            let has_changed = *held != newest;
            *held = newest;
            has_changed
        });
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyObservation {
    Missing,
    /// An import has yet to install its files.
    Importing,
    /// Network storage or memory.
    Exempt,
    /// A socket or a device.
    SpecialFile,
    /// The agent cannot see the engine's files.
    Hidden,
    /// A volume of this node whose files the agent cannot read, such as that of a plugin with the
    /// scope `local`. It has no marker, and may have files or be new.
    Unreadable,
    /// A bind, or a volume that mounts a path. It has no marker.
    Path {
        is_empty: bool,
    },
    Volume(VolumeDirectory),
}

impl CopyObservation {
    /// Returns `None` if the agent has not seen the files.
    #[must_use]
    pub fn is_empty(self) -> Option<bool> {
        match self {
            Self::Path { is_empty } => Some(is_empty),
            Self::Volume(directory) => Some(directory.is_empty),
            Self::Missing
            | Self::Importing
            | Self::Exempt
            | Self::SpecialFile
            | Self::Hidden
            | Self::Unreadable => None,
        }
    }
}
