//! Observes the engine's volumes and the host's bind sources.

use crate::executor::{
    CopyObservation, ExecutorError, ExecutorFuture, LocalData, ProtectedVolumes,
};
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _, stream::BoxStream};
use std::{
    collections::BTreeSet,
    io,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};
use swarm_engine::{Engine, EventQuery, models::Volume};
use swarm_files::{
    beneath::{Inode, LinkPolicy},
    ignore_not_found,
};
use swarm_host::blocking::run_blocking;
use swarm_protocol::volumes::VolumeError;
use swarm_types::{
    Driver, Mount, MountType, VolumeOptions,
    claims::{Storage, is_bind_path},
};
use swarm_volumes::{CopyMarker, VolumeDirectory, import_staging_name, unfinished_import};
use tokio::{sync::watch, time::timeout};

/// A path that takes longer is probably on a network mount that hangs. Its thread stays until the
/// mount responds.
const BIND_TIMEOUT: Duration = Duration::from_secs(1);
/// No bind is observed while this many threads hang.
const BIND_THREADS_MAX: usize = 16;
/// The `statfs` types of NFS, SMB, CIFS, SMB2, Ceph, AFS, Lustre, GFS2, OCFS2 and GPFS. FUSE also
/// serves local disks.
const NETWORK_FILE_SYSTEMS: [u32; 10] = [
    0x6969,
    0x517b,
    0xff53_4d42,
    0xfe53_4d42,
    0x00c3_6400,
    0x5346_414f,
    0x0bd0_0bd0,
    0x0116_1970,
    0x7461_636f,
    0x4750_4653,
];

pub(super) struct EngineData {
    engine: Engine,
    protected_tx: watch::Sender<ProtectedVolumes>,
    /// The paths that a thread is reading.
    busy_paths: Arc<Mutex<BTreeSet<String>>>,
}

impl EngineData {
    pub(super) fn new(engine: Engine) -> Self {
        Self { engine, protected_tx: watch::Sender::new(None), busy_paths: Arc::default() }
    }

    async fn inspect_volume(&self, name: &str) -> Result<Option<Volume>, ExecutorError> {
        Ok(self.engine.inspect_volume(name).optional().await?)
    }

    async fn observe_volume(&self, name: &str) -> Result<CopyObservation, ExecutorError> {
        match self.inspect_volume(name).await? {
            None => {
                let staging = self.inspect_volume(&import_staging_name(name)).await?;
                Ok(if staging.is_some() {
                    CopyObservation::Importing
                } else {
                    CopyObservation::Missing
                })
            }
            Some(volume) if storage_of(&volume) != Some(Storage::Volume) => {
                Ok(CopyObservation::Exempt)
            }
            // The files are visible only while a container mounts them, and they outlive the
            // volume.
            Some(volume) if volume.options.contains_key("device") => {
                Ok(CopyObservation::Path { is_empty: false })
            }
            Some(_) if !self.engine.is_local() => Ok(CopyObservation::Hidden),
            Some(volume) => run_blocking(move || read_volume(&volume))
                .await
                .map_err(|error| check_failure(name, error)),
        }
    }

    async fn observe_bind(&self, name: &str) -> Result<CopyObservation, ExecutorError> {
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
            let observed = read_bind(Path::new(&path));
            busy.lock().expect("the lock is not poisoned").remove(&path);
            observed
        });

        let Ok(Ok(observed)) = timeout(BIND_TIMEOUT, reading).await else { return Err(hangs()) };
        observed.map_err(|error| check_failure(name, error))
    }
}

impl LocalData for EngineData {
    fn observe_copy<'a>(&'a self, name: &'a str) -> ExecutorFuture<'a, CopyObservation> {
        if is_bind_path(name) {
            self.observe_bind(name).boxed()
        } else {
            self.observe_volume(name).boxed()
        }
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
        tokio_stream::StreamExt::map_while(events, |event| {
            Some(event.ok()?.actor.and_then(|actor| actor.id).unwrap_or_default())
        })
        .boxed()
    }

    fn protected_volumes(&self) -> &watch::Sender<ProtectedVolumes> {
        &self.protected_tx
    }
}

fn storage_of(volume: &Volume) -> Option<Storage> {
    let driver_config = Some(Driver {
        name: volume.driver.clone(),
        options: volume.options.clone().into_iter().collect(),
    });
    let volume_options = Some(VolumeOptions { driver_config, ..VolumeOptions::default() });
    Storage::of(&Mount {
        kind: MountType::Volume,
        source: volume.name.clone(),
        volume_options,
        ..Mount::default()
    })
}

fn read_volume(volume: &Volume) -> Result<CopyObservation, VolumeError> {
    let mountpoint = Path::new(&volume.mountpoint);
    // This comes first, because an import may finish between the two reads.
    let import = unfinished_import(&volume.name, mountpoint);
    let Some(directory) = VolumeDirectory::read(mountpoint)? else {
        return Ok(CopyObservation::Hidden);
    };

    Ok(if import?.is_some() {
        CopyObservation::Importing
    } else {
        CopyObservation::Volume(directory)
    })
}

fn read_bind(path: &Path) -> io::Result<CopyObservation> {
    let Some(source) = ignore_not_found(Inode::resolve(path, LinkPolicy::All))? else {
        return Ok(CopyObservation::Missing);
    };

    let is_directory = source.metadata.is_dir();
    let file_system = nix::sys::statfs::fstatfs(&source)?.filesystem_type().0 as u32;
    if !(is_directory || source.metadata.is_file()) || NETWORK_FILE_SYSTEMS.contains(&file_system) {
        return Ok(CopyObservation::Exempt);
    }

    Ok(CopyObservation::Path { is_empty: is_directory && source.into_directory()?.is_empty()? })
}

fn check_failure(name: &str, error: impl std::fmt::Display) -> ExecutorError {
    ExecutorError::Rejected(format!("could not check volume {name}: {error}"))
}
