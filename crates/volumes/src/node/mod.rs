//! Serves the request of one stream.

mod backups;
mod blank;
mod directories;
mod engine;
mod exchange;
mod identity;
mod image_volume;
mod list;
mod moves;
mod project_survey;
mod receipt;
mod scope;
mod staging;

pub use backups::{
    ChunkId, ChunkStore, FileContents, FrozenContents, FrozenEntries, FrozenEntry, FrozenFiles,
    Preload,
};
pub use backups::{FreezeJournal, run_freezer};
pub use blank::is_blank_directory;
pub use engine::{
    ComposeContainers, Container, ContainerMounts, ContainerState, Engine, EngineVolume,
};
pub use exchange::last_exchange_attempt;
pub use identity::{CopyMarker, VolumeDirectory};
pub use image_volume::{ImageVolumeRecord, Seed, SlotPath};
pub use list::measure_volume;
pub use receipt::last_sent_attempt;
pub use scope::had_driver_options;
pub use staging::{LABEL_DESTINATION, import_staging_name, unfinished_import};

use crate::{
    archive::{ArchiveStream, read_archive, write_archive},
    channel::{Channel, Duplex},
    error::{Result, refused},
    tree::{Fingerprint, TreeBuilder},
};
use backups::{BackupGroup, CacheDirectory, IdleShares};
use directories::open_data;
use engine::{check_users, find_outgoing_ids, find_plain, remove_unused, require_volume};
use staging::{IMPORT_ATTEMPT, Staging, TREE_NAME};
use std::{
    collections::HashSet,
    io::{Read, Write},
    path::Path,
    sync::{Condvar, Mutex},
    time::{Duration, SystemTime},
};
use swarm_protocol::volumes::{Message, Pass, Request, RestoreRequest, VolumeError, check_name};
use swarm_types::{Labels, claims::is_bind_path};

/// Longer than a node needs to notice that the manager of the previous operation is gone.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
/// A staging volume is removed after this time without a pass.
const STAGING_LIFETIME: Duration = Duration::from_secs(24 * 3600);

pub struct NodeVolumes {
    engine: Box<dyn Engine>,
    caches: CacheDirectory,
    idle_shares: IdleShares,
    locked: Mutex<HashSet<String>>,
    unlocked: Condvar,
}

impl NodeVolumes {
    pub fn new(engine: impl Engine + 'static, state_dir: &Path) -> Self {
        Self {
            engine: Box::new(engine),
            caches: CacheDirectory::new(state_dir),
            idle_shares: IdleShares::new(state_dir),
            locked: Mutex::default(),
            unlocked: Condvar::new(),
        }
    }

    /// Reads a request, runs it, and sends its outcome. The returned error is for the log.
    pub fn serve(
        &self,
        mut input: impl Read + Send,
        mut output: impl Write + Send,
        now: SystemTime,
    ) -> Result {
        let channel = &mut Duplex { input: &mut input, output: &mut output };
        let request = match channel.receive() {
            Ok(Message::Request(Request::Scoped(request))) => *request,
            Ok(Message::Request(request)) => request,
            other => return report(channel, other.and(Err(VolumeError::unexpected_message()))),
        };

        let _lock = match self.lock_for(&request) {
            Ok(lock) => lock,
            Err(error) => return report(channel, Err(error)),
        };
        let outcome = self.run(channel, &request, now);

        // An interrupted pass keeps its files for the next one.
        let obsolete_staging = match (&request, &outcome) {
            (Request::Import { volume, .. }, _) => Some(Staging::name(volume, IMPORT_ATTEMPT)),
            (Request::Receive(pass @ Pass { is_final: true, .. }), Ok(()))
            | (Request::Receive(pass), Err(VolumeError::Refused(_))) => {
                Some(Staging::name(&pass.volume, pass.attempt))
            }
            _ => None,
        };

        // The stopped tasks of a move do not wait for the removal.
        let reported = report(channel, outcome);
        let removed = obsolete_staging.map_or(Ok(()), |name| self.engine.remove_volume(&name));
        reported.and(removed)
    }

    /// Removes the staging volumes that a crash has left.
    pub fn remove_abandoned_staging(&self, now: SystemTime) -> Result {
        let remove = |volume: &EngineVolume| {
            let Some(destination) = Staging::destination_of(volume) else { return Ok(()) };
            let Ok(_lock) = self.lock(destination, Duration::ZERO) else { return Ok(()) };

            let touched_at = open_data(&volume.mountpoint)?.metadata()?.modified()?;
            let age = now.duration_since(touched_at).unwrap_or_default();
            if age > STAGING_LIFETIME { self.engine.remove_volume(&volume.name) } else { Ok(()) }
        };

        // One failure must not keep the other volumes from their removal.
        let outcomes: Vec<_> = self.engine.list_volumes("")?.iter().map(remove).collect();
        outcomes.into_iter().collect()
    }

    /// Removes the chunk caches of the data that has had no backup for weeks.
    pub fn remove_unused_caches(&self, now: SystemTime) -> Result {
        self.caches.remove_unused(now)
    }

    /// Unmounts the network shares that a crashed backup has left.
    pub fn unmount_abandoned_shares(&self) -> Result {
        self.idle_shares.unmount_abandoned()
    }

    fn run(&self, channel: &mut Duplex<'_>, request: &Request, now: SystemTime) -> Result {
        let engine = &*self.engine;
        scope::check_request(engine, request)?;

        match request {
            Request::List { filters, with_sizes } => {
                channel.send(Message::Volumes(list::list_volumes(engine, filters, *with_sizes)?))
            }
            Request::Survey(request) => {
                channel.send(Message::Survey(project_survey::survey_project(engine, request)?))
            }
            Request::Remove { volume } => remove_unused(engine, volume),
            Request::Export { volume } => export(engine, channel, volume),
            Request::Import { volume, labels } => import(engine, channel, volume, labels),
            Request::Send(pass) => moves::send(engine, channel, pass, now),
            Request::Receive(pass) => moves::receive(engine, channel, pass),
            Request::Abort { volume, attempt } => backups::abort(engine, volume, *attempt),
            Request::BackUp { names, freeze_limit, pause, expected_mounts, .. } => {
                let group =
                    BackupGroup { names, freeze_limit: *freeze_limit, pause, expected_mounts };
                backups::back_up(engine, channel, &group, &self.caches, &self.idle_shares)
            }
            Request::Dump(request) => backups::save_dump(engine, channel, request),
            Request::Restore(request) => backups::restore(engine, request, &mut |staging| {
                backups::download(engine, channel, request, staging)
            }),
            Request::Scoped(_) => Err(VolumeError::unexpected_message()),
        }
    }

    fn lock_for<'a>(&'a self, request: &'a Request) -> Result<Option<VolumeLock<'a>>> {
        match request {
            Request::List { .. }
            | Request::Survey(_)
            | Request::BackUp { .. }
            | Request::Dump(_)
            | Request::Scoped(_) => Ok(None),
            Request::Restore(RestoreRequest { volume, .. }) | Request::Abort { volume, .. }
                if is_bind_path(volume) =>
            {
                self.lock(volume, LOCK_TIMEOUT).map(Some)
            }
            Request::Export { volume } => check_name(volume).map(|()| None),
            Request::Remove { volume }
            | Request::Import { volume, .. }
            | Request::Abort { volume, .. }
            | Request::Restore(RestoreRequest { volume, .. })
            | Request::Send(Pass { volume, .. })
            | Request::Receive(Pass { volume, .. }) => {
                check_name(volume).and_then(|()| self.lock(volume, LOCK_TIMEOUT)).map(Some)
            }
        }
    }

    fn lock<'a>(&'a self, volume: &'a str, time_limit: Duration) -> Result<VolumeLock<'a>> {
        let locked = self.locked.lock().expect("the lock is not poisoned");
        let waited =
            self.unlocked.wait_timeout_while(locked, time_limit, |locked| locked.contains(volume));

        let is_acquired = waited.expect("the lock is not poisoned").0.insert(volume.to_owned());
        if is_acquired {
            Ok(VolumeLock(self, volume))
        } else {
            Err(VolumeError::Interrupted(format!("another operation uses volume {volume}")))
        }
    }
}

struct VolumeLock<'a>(&'a NodeVolumes, &'a str);

impl Drop for VolumeLock<'_> {
    fn drop(&mut self) {
        self.0.locked.lock().expect("the lock is not poisoned").remove(self.1);
        self.0.unlocked.notify_all();
    }
}

fn report(channel: &mut dyn Channel, outcome: Result) -> Result {
    outcome.clone().and(channel.send(Message::Outcome(outcome)))
}

fn export(engine: &dyn Engine, channel: &mut dyn Channel, name: &str) -> Result {
    let volume = require_volume(engine, name)?;
    let ids = find_outgoing_ids(engine, name)?;
    let is_in_use = engine.list_users(name)?.iter().any(|user| user.is_running);
    channel.send(Message::Accepted { is_in_use })?;

    // The client was told that the archive is consistent, but a container may start or the volume
    // may be removed.
    let fingerprint = || -> Result<Option<Fingerprint>> {
        if is_in_use {
            return Ok(None);
        }
        Fingerprint::of(&open_data(&volume.mountpoint)?).map(Some)
    };
    let before = fingerprint()?;

    write_archive(&open_data(&volume.mountpoint)?, &ids, ArchiveStream::new(channel), || {
        if fingerprint()? == before {
            Ok(())
        } else {
            Err(refused(format!("volume {name} changed during the export")))
        }
    })
}

fn import(engine: &dyn Engine, channel: &mut dyn Channel, name: &str, labels: &Labels) -> Result {
    require_vacant(engine, name, labels)?;

    let staging = Staging::ensure(engine, name, IMPORT_ATTEMPT)?;
    let tree =
        TreeBuilder::create(&staging.root, TREE_NAME)?.with_ids(engine.id_mapping()?)?.for_import();
    channel.send(Message::Accepted { is_in_use: false })?;
    read_archive(&mut ArchiveStream::new(channel), Some(&tree))?;
    staging.sync()?;

    require_vacant(engine, name, labels)?;
    channel.send(Message::Staged)?;
    let Message::Install = channel.receive()? else {
        return Err(VolumeError::unexpected_message());
    };

    staging.install(engine, name, labels, |_| require_vacant(engine, name, labels))
}

fn require_vacant(engine: &dyn Engine, name: &str, labels: &Labels) -> Result {
    let Some(volume) = find_plain(engine, name)? else { return Ok(()) };

    check_users(engine, name, false)?;
    if !labels.is_empty() && volume.labels() != *labels {
        return Err(refused(format!("volume {name} exists with other labels")));
    }
    if !volume.is_empty()? {
        return Err(refused(format!("volume {name} is not empty")));
    }

    Ok(())
}
