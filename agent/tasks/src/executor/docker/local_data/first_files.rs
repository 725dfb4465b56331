//! Announces the first file in a blank copy, through one inotify descriptor for all copies.
//!
//! For example, `db` has run for a day on an empty volume, and now creates its first table. Its host
//! may fail a moment later, so the managers cannot wait for a periodic check.

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, InotifyEvent, WatchDescriptor};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    os::fd::{AsFd as _, OwnedFd},
    sync::{Arc, Mutex, OnceLock},
};
use swarm_files::beneath::{Inode, descriptor_path};
use tokio::io::unix::AsyncFd;

/// A directory gains an entry, a bound file gains bytes, or a restore replaces either. The kernel
/// ends a watch with its first event, so a busy volume causes no further ones.
const EVENTS: AddWatchFlags = AddWatchFlags::IN_CREATE
    .union(AddWatchFlags::IN_MOVED_TO)
    .union(AddWatchFlags::IN_MOVE_SELF)
    .union(AddWatchFlags::IN_DELETE_SELF)
    .union(AddWatchFlags::IN_ONESHOT);

#[derive(Default)]
pub(super) struct FirstFiles {
    /// A node without claims opens none.
    inotify: OnceLock<nix::Result<Inotify>>,
    /// A volume and a bind may name the same directory, which has one watch.
    names: Mutex<BTreeMap<WatchDescriptor, BTreeSet<String>>>,
}

/// Asks the reader of a copy to watch it first.
pub(super) struct WatchRequest {
    first_files: Arc<FirstFiles>,
    name: String,
}

impl FirstFiles {
    pub(super) fn request(self: &Arc<Self>, name: &str) -> WatchRequest {
        WatchRequest { first_files: Arc::clone(self), name: name.to_owned() }
    }

    /// Streams the names of the watched copies that have changed. An empty name stands for all.
    /// Ends after an error.
    pub(super) fn changes(&self) -> BoxStream<'_, String> {
        // No watch can be set then, so no event is missed.
        let Ok(inotify) = self.inotify() else { return stream::pending().boxed() };

        let readiness = match register(inotify) {
            Ok(readiness) => readiness,
            Err(error) => {
                tracing::warn!(%error, "could not follow the changes of empty volumes");
                return stream::empty().boxed();
            }
        };

        let batches = stream::unfold(readiness, move |readiness| async move {
            match read_events(inotify, &readiness).await {
                Ok(events) => Some((stream::iter(self.take_names(&events)), readiness)),
                Err(error) => {
                    tracing::warn!(%error, "could not read the changes of empty volumes");
                    None
                }
            }
        });
        batches.flatten().boxed()
    }

    fn inotify(&self) -> nix::Result<&Inotify> {
        let open = || Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK);
        self.inotify.get_or_init(open).as_ref().map_err(|error| *error)
    }

    fn take_names(&self, events: &[InotifyEvent]) -> Vec<String> {
        let mut names = self.names.lock().expect("the lock is not poisoned");

        let mut changed = Vec::new();
        for event in events {
            if event.mask.contains(AddWatchFlags::IN_Q_OVERFLOW) {
                changed.push(String::new());
            } else {
                changed.extend(names.remove(&event.wd).unwrap_or_default());
            }
        }
        changed
    }

    fn watch(&self, name: &str, source: &Inode) -> nix::Result<()> {
        // In a directory this event would report each write to a pipe.
        let events =
            if source.metadata.is_dir() { EVENTS } else { EVENTS | AddWatchFlags::IN_MODIFY };

        // The lock keeps an early event from finding no name.
        let mut names = self.names.lock().expect("the lock is not poisoned");
        let watch = self.inotify()?.add_watch(&descriptor_path(source), events)?;
        names.entry(watch).or_default().insert(name.to_owned());
        Ok(())
    }
}

impl WatchRequest {
    /// Returns whether the watch is set.
    pub(super) fn watch(&self, source: &Inode) -> bool {
        let result = self.first_files.watch(&self.name, source);
        if let Err(error) = result {
            tracing::warn!(
                volume = %self.name,
                %error,
                "could not watch an empty volume, so it counts as one with files: \
                 check the limits in fs.inotify"
            );
        }
        result.is_ok()
    }
}

fn register(inotify: &Inotify) -> io::Result<AsyncFd<OwnedFd>> {
    let descriptor = inotify.as_fd().try_clone_to_owned()?;

    // SAFETY: an `OwnedFd` keeps its descriptor open and unchanged until it is dropped.
    Ok(unsafe { AsyncFd::register(descriptor) }?)
}

async fn read_events(
    inotify: &Inotify,
    readiness: &AsyncFd<OwnedFd>,
) -> io::Result<Vec<InotifyEvent>> {
    loop {
        let mut ready = readiness.readable().await?;
        if let Ok(events) = ready.try_io(|_| Ok(inotify.read_events()?)) {
            return events;
        }
    }
}
