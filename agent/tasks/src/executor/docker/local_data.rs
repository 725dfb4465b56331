//! Observes the engine's volumes and the host's bind sources.

mod first_files;
mod paths;

use crate::executor::{
    CopyObservation, ExecutorError, ExecutorFuture, LocalData, ProtectedVolumes,
};
use first_files::{FirstFiles, WatchRequest};
use futures_util::{
    FutureExt as _, StreamExt as _, TryFutureExt as _,
    stream::{self, BoxStream},
};
use paths::{read_path, read_volume};
use std::{
    collections::BTreeSet,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_engine::{
    Engine, EventQuery,
    models::{Volume, VolumeScopeEnum},
};
use swarm_host::blocking::run_blocking;
use swarm_types::{
    Driver, Mount, MountType, VolumeOptions,
    claims::{Storage, bound_device, is_bind_path},
};
use swarm_volumes::{CopyMarker, import_staging_name};
use tokio::{sync::watch, time::timeout};

/// A path that takes longer is probably on a network mount that hangs. Its thread stays until the
/// mount responds.
const BIND_TIMEOUT: Duration = Duration::from_secs(1);
/// No bind is observed while this many threads hang.
const BIND_THREADS_MAX: usize = 16;

pub(super) struct EngineData {
    engine: Engine,
    protected_tx: watch::Sender<ProtectedVolumes>,
    /// The paths that a thread is reading.
    busy_paths: Arc<Mutex<BTreeSet<String>>>,
    first_files: Arc<FirstFiles>,
}

impl EngineData {
    pub(super) fn new(engine: Engine) -> Self {
        Self {
            engine,
            protected_tx: watch::Sender::new(None),
            busy_paths: Arc::default(),
            first_files: Arc::default(),
        }
    }

    async fn inspect_volume(&self, name: &str) -> Result<Option<Volume>, ExecutorError> {
        Ok(self.engine.inspect_volume(name).optional().await?)
    }

    async fn observe(
        &self,
        name: &str,
        watch: Option<WatchRequest>,
    ) -> Result<CopyObservation, ExecutorError> {
        if is_bind_path(name) {
            self.observe_bind(name, watch).await
        } else {
            self.observe_volume(name, watch).await
        }
    }

    async fn observe_volume(
        &self,
        name: &str,
        watch: Option<WatchRequest>,
    ) -> Result<CopyObservation, ExecutorError> {
        let Some(volume) = self.inspect_volume(name).await? else {
            return match self.inspect_volume(&import_staging_name(name)).await? {
                Some(_) => Ok(CopyObservation::Importing),
                None => Ok(CopyObservation::Missing),
            };
        };

        match (locate_files(&volume), self.engine.is_local()) {
            (VolumeFiles::Exempt, _) => Ok(CopyObservation::Exempt),
            (VolumeFiles::Unreadable, _) | (VolumeFiles::Bound(_), false) => {
                Ok(CopyObservation::Unreadable)
            }
            (VolumeFiles::Bound(path), true) => {
                match run_blocking(move || read_path(Path::new(&path), watch.as_ref())).await {
                    // The engine refuses to mount the volume until the path is back.
                    Ok(CopyObservation::Missing) => Ok(CopyObservation::Unreadable),
                    observed => observed.map_err(|error| check_failure(name, error)),
                }
            }
            (VolumeFiles::Own, false) => Ok(CopyObservation::Hidden),
            (VolumeFiles::Own, true) => run_blocking(move || {
                read_volume(&volume.name, Path::new(&volume.mountpoint), watch.as_ref())
            })
            .await
            .map_err(|error| check_failure(name, error)),
        }
    }

    async fn observe_bind(
        &self,
        name: &str,
        watch: Option<WatchRequest>,
    ) -> Result<CopyObservation, ExecutorError> {
        if !self.engine.is_local() {
            return Ok(CopyObservation::Hidden);
        }

        let hangs = || ExecutorError::Transient {
            what: format!("the file system of {name} does not respond"),
            source: None,
        };
        {
            let mut busy = self.busy_paths.lock().expect("the lock is not poisoned");
            if busy.len() >= BIND_THREADS_MAX || !busy.insert(name.to_owned()) {
                return Err(hangs());
            }
        }

        let busy = Arc::clone(&self.busy_paths);
        let path = name.to_owned();
        let reading = tokio::task::spawn_blocking(move || {
            let observed = read_path(Path::new(&path), watch.as_ref());
            busy.lock().expect("the lock is not poisoned").remove(&path);
            observed
        });

        let Ok(Ok(observed)) = timeout(BIND_TIMEOUT, reading).await else { return Err(hangs()) };
        observed.map_err(|error| check_failure(name, error))
    }
}

impl LocalData for EngineData {
    fn observe_copy<'a>(&'a self, name: &'a str) -> ExecutorFuture<'a, CopyObservation> {
        self.observe(name, None).boxed()
    }

    fn watch_blank_copy<'a>(&'a self, name: &'a str) -> ExecutorFuture<'a, bool> {
        Box::pin(async move {
            let observed = self.observe(name, Some(self.first_files.request(name))).await?;
            Ok(observed.is_empty() == Some(true))
        })
    }

    fn mark_volume<'a>(&'a self, name: &'a str, marker: CopyMarker) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            let volume = self
                .inspect_volume(name)
                .await?
                .ok_or_else(|| check_failure(name, "it was removed"))?;

            run_blocking(move || marker.write(Path::new(&volume.mountpoint)))
                .await
                .map_err(|error| check_failure(name, error))
        })
    }

    fn volume_changes(&self) -> BoxStream<'_, String> {
        let filters = [
            ("type", "volume"),
            ("event", "create"),
            ("event", "unmount"),
            ("event", "destroy"),
            ("event", "prune"),
        ];
        let request = self.engine.events(EventQuery::upcoming(&filters));
        let events = request.into_future().try_flatten_stream();

        // The event of a prune has no name.
        let of_engine = events
            .map(|event| Some(event.ok()?.actor.and_then(|actor| actor.id).unwrap_or_default()));
        let of_kernel = self.first_files.changes().map(Some);

        // The end of either source ends the stream.
        let changes = stream::select(
            of_engine.chain(stream::iter([None])),
            of_kernel.chain(stream::iter([None])),
        );
        tokio_stream::StreamExt::map_while(changes, |name| name).boxed()
    }

    fn protected_volumes(&self) -> &watch::Sender<ProtectedVolumes> {
        &self.protected_tx
    }
}

/// Where an existing volume has its files.
#[derive(Debug, PartialEq)]
enum VolumeFiles {
    /// In the engine's directory for the volume.
    Own,
    /// At this path of the host.
    Bound(String),
    /// On a disk or with a plugin of this node. They are visible only while a container mounts
    /// them.
    Unreadable,
    /// In memory, or on storage that each node reaches.
    Exempt,
}

fn locate_files(volume: &Volume) -> VolumeFiles {
    let driver = Driver {
        name: volume.driver.clone(),
        options: volume.options.clone().into_iter().collect(),
    };
    if driver.is_volume_plugin() {
        let is_global = volume.scope == Some(VolumeScopeEnum::GLOBAL);
        return if is_global { VolumeFiles::Exempt } else { VolumeFiles::Unreadable };
    }

    let volume_options =
        VolumeOptions { driver_config: Some(driver.clone()), ..VolumeOptions::default() };
    let mount = Mount {
        kind: MountType::Volume,
        source: volume.name.clone(),
        volume_options: Some(volume_options),
        ..Mount::default()
    };
    if Storage::of(&mount) != Some(Storage::Volume) {
        return VolumeFiles::Exempt;
    }

    match bound_device(&driver.options) {
        Some(path) => VolumeFiles::Bound(path.to_owned()),
        None if driver.options.contains_key("device") => VolumeFiles::Unreadable,
        None => VolumeFiles::Own,
    }
}

fn check_failure(name: &str, error: impl std::fmt::Display) -> ExecutorError {
    ExecutorError::Rejected(format!("could not check volume {name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use VolumeFiles::{Bound, Exempt, Own, Unreadable};
    use VolumeScopeEnum::{GLOBAL, LOCAL};

    #[test]
    fn the_driver_its_scope_and_its_options_locate_the_files() {
        for (driver, scope, options, expected) in [
            ("local", LOCAL, "", Own),
            ("local", LOCAL, "o=bind device=/srv/db", Bound("/srv/db".into())),
            ("local", LOCAL, "type=ext4 device=/dev/sdb", Unreadable),
            ("local", LOCAL, "type=fuse.sshfs device=nas:/db", Exempt),
            ("local", LOCAL, "type=tmpfs device=tmpfs", Exempt),
            ("lvm", LOCAL, "", Unreadable),
            ("rexray/ebs", GLOBAL, "", Exempt),
        ] {
            let pairs = options.split(' ').filter_map(|option| option.split_once('='));
            let volume = Volume {
                name: "data".into(),
                driver: driver.into(),
                scope: Some(scope),
                options: pairs.map(|(key, value)| (key.into(), value.into())).collect(),
                ..Volume::default()
            };

            assert_eq!(locate_files(&volume), expected, "{driver} {options}");
        }
    }
}
