//! The named volumes of a [`FakeEngine`]. The contents of a volume are a count of writes. Every
//! bind source exists and has files.

use super::{FakeEngine, Hooks};
use crate::executor::{
    ContainerConfig, CopyObservation, ExecutorError, ExecutorFuture, LocalData, Phase,
    ProtectedVolumes,
};
use futures_util::{StreamExt as _, stream::BoxStream};
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{Mount, MountType, TaskId, claims::is_bind_path};
use swarm_volumes::{CopyMarker, VolumeDirectory};
use tokio::sync::{broadcast, watch};
use tokio_stream::wrappers::BroadcastStream;

#[derive(Default)]
pub(super) struct FakeVolumes {
    by_name: BTreeMap<String, FakeVolume>,
    /// The volumes whose plugin never responds.
    hanging: BTreeSet<String>,
    /// An entry counts only while its container exists.
    pub(super) mounts: BTreeMap<TaskId, Vec<Mount>>,
    pub(super) changes_tx: Option<broadcast::Sender<String>>,
}

#[derive(Default)]
struct FakeVolume {
    writes: u64,
    marker: Option<CopyMarker>,
}

impl FakeVolumes {
    pub(super) fn mount(&mut self, config: &ContainerConfig) {
        self.mounts.remove(&config.task_id);
        for mount in config
            .spec
            .mounts
            .iter()
            .filter(|mount| mount.kind == MountType::Volume && !mount.source.is_empty())
        {
            self.edit(&mount.source);
            self.mounts.entry(config.task_id).or_default().push(mount.clone());
        }
    }

    /// Creates a missing volume.
    fn edit(&mut self, name: &str) -> &mut FakeVolume {
        self.emit(name);
        self.by_name.entry(name.to_owned()).or_default()
    }

    fn remove(&mut self, name: &str) {
        self.emit(name);
        self.by_name.remove(name);
    }

    fn emit(&self, name: &str) {
        if let Some(changes_tx) = &self.changes_tx {
            // An agent that is not subscribed checks all volumes when it returns.
            let _ = changes_tx.send(name.to_owned());
        }
    }
}

impl<H: Hooks> FakeEngine<H> {
    /// Returns `None` for a missing volume, and zero for an empty one.
    #[must_use]
    pub fn volume_writes(&self, name: &str) -> Option<u64> {
        self.state().volumes.by_name.get(name).map(|volume| volume.writes)
    }

    /// Creates a missing volume without a marker.
    pub fn set_volume_writes(&self, name: &str, writes: u64) {
        self.state().volumes.edit(name).writes = writes;
    }

    /// Replaces the volume and its marker, as a move or an import does.
    pub fn install_volume(&self, name: &str, writes: u64) {
        *self.state().volumes.edit(name) =
            FakeVolume { writes, marker: Some(CopyMarker::default()) };
    }

    /// No later observation of the volume completes.
    pub fn hang_volume(&self, name: &str) {
        self.state().volumes.hanging.insert(name.to_owned());
    }

    pub fn remove_volume(&self, name: &str) {
        self.state().volumes.remove(name);
    }

    #[must_use]
    pub fn written_volumes(&self, task: TaskId) -> Vec<String> {
        let state = self.state();
        if !state.containers.contains_key(&task) {
            return Vec::new();
        }

        let mounts = state.volumes.mounts.get(&task);
        mounts
            .into_iter()
            .flatten()
            .filter(|mount| !mount.read_only)
            .map(|mount| mount.source.clone())
            .collect()
    }

    /// Removes the volumes that `system prune --volumes` on the agent's socket removes, and returns
    /// their names.
    pub fn prune_volumes(&self) -> Vec<String> {
        let Some(claims) = self.protected_tx.borrow().clone() else { return Vec::new() };

        // No test lasts as long as the retention of a removed service's data. That of a superseded
        // copy counts as expired, so that a test finds one that has the newest writes.
        let mut kept = claims.protected;
        let retained = claims.recorded.into_iter().chain(claims.mounted);
        kept.extend(retained.filter(|name| !claims.superseded.contains(name)));

        let mut state = self.state();
        for (task, mounts) in &state.volumes.mounts {
            if matches!(state.containers.get(task), Some(Phase::Created | Phase::Running(_))) {
                kept.extend(mounts.iter().map(|mount| mount.source.clone()));
            }
        }

        let pruned: Vec<String> =
            state.volumes.by_name.keys().filter(|name| !kept.contains(*name)).cloned().collect();
        pruned.iter().for_each(|name| state.volumes.remove(name));
        pruned
    }
}

impl<H: Hooks> LocalData for FakeEngine<H> {
    fn observe_copy<'a>(&'a self, name: &'a str) -> ExecutorFuture<'a, CopyObservation> {
        Box::pin(async move {
            let hangs = self.state().volumes.hanging.contains(name);
            if hangs {
                return std::future::pending().await;
            }

            Ok(match self.connect()?.volumes.by_name.get(name) {
                Some(volume) => CopyObservation::Volume(VolumeDirectory {
                    marker: volume.marker,
                    is_empty: volume.writes == 0,
                }),
                None if is_bind_path(name) => CopyObservation::Path { is_empty: false },
                None => CopyObservation::Missing,
            })
        })
    }

    /// Each write is announced anyway.
    fn watch_blank_copy<'a>(&'a self, name: &'a str) -> ExecutorFuture<'a, bool> {
        Box::pin(async move { Ok(self.observe_copy(name).await?.is_empty() == Some(true)) })
    }

    fn mark_volume<'a>(&'a self, name: &'a str, marker: CopyMarker) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            let missing = || ExecutorError::Rejected(format!("get {name}: no such volume"));
            self.connect()?.volumes.by_name.get_mut(name).ok_or_else(missing)?.marker =
                Some(marker);
            Ok(())
        })
    }

    fn volume_changes(&self) -> BoxStream<'_, String> {
        let changes_rx = self
            .state()
            .volumes
            .changes_tx
            .get_or_insert_with(|| broadcast::Sender::new(H::EVENTS_MAX))
            .subscribe();
        BroadcastStream::new(changes_rx).map(Result::unwrap_or_default).boxed()
    }

    fn protected_volumes(&self) -> &watch::Sender<ProtectedVolumes> {
        &self.protected_tx
    }
}
