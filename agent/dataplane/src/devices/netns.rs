//! Creates, enters and removes named network namespaces.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use nix::fcntl::{Flock, FlockArg};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};

use crate::error::Error;
use crate::report::Report;

/// The directory of `ip netns`, so that operators can inspect the namespaces.
const NETNS_DIR: &str = "/run/netns";

/// An open network namespace. It lives at least as long as this value.
#[derive(Debug, Clone)]
pub struct Netns {
    path: PathBuf,
    file: Arc<File>,
}

impl Netns {
    /// Opens the namespace of the calling thread.
    pub fn current() -> Result<Self, Error> {
        Self::open(Path::new("/proc/thread-self/ns/net"))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Opens a named namespace, if it exists.
    pub fn find(name: &str) -> Result<Option<Self>, Error> {
        let path = Path::new(NETNS_DIR).join(name);
        // An interrupted creation leaves a plain file.
        if is_pinned(&path) { Self::open(&path).map(Some) } else { Ok(None) }
    }

    /// Opens the namespace of a network, if it exists.
    pub fn of_network(prefix: crate::Prefix, network: &str) -> Result<Option<Self>, Error> {
        Self::find(&prefix.namespace(network))
    }

    /// Returns the file with which another process enters the namespace of a network.
    #[must_use]
    pub fn path_of_network(prefix: crate::Prefix, network: &str) -> PathBuf {
        Path::new(NETNS_DIR).join(prefix.namespace(network))
    }

    /// Opens or creates a named namespace. The flag is true if it was created.
    pub fn ensure(name: &str) -> Result<(Self, bool), Error> {
        if let Some(found) = Self::find(name)? {
            return Ok((found, false));
        }

        let path = Path::new(NETNS_DIR).join(name);
        pin(&path, || unshare(CloneFlags::CLONE_NEWNET))?;
        Ok((Self::open(&path)?, true))
    }

    /// Gives a named namespace its name back after `ip netns delete`.
    pub(crate) fn ensure_name(&self, report: &mut Report) -> Result<(), Error> {
        if !is_pinned(&self.path) {
            pin(&self.path, || setns(self.file.as_fd(), CloneFlags::CLONE_NEWNET))?;
            report.record_addition(format_args!("namespace {}", self.path.display()));
        }
        Ok(())
    }

    /// Removes the name, if it exists. The kernel destroys the namespace when its last reference is
    /// dropped.
    pub fn remove(name: &str) -> Result<(), Error> {
        let path = Path::new(NETNS_DIR).join(name);
        let failed = |source| Error::Namespace { action: "remove", path: path.clone(), source };

        if is_pinned(&path) {
            umount2(&path, MntFlags::MNT_DETACH).map_err(|error| failed(error.into()))?;
        }
        swarm_files::remove_if_exists(&path).map_err(failed)
    }

    /// Lists the namespaces whose names start with `prefix`.
    pub fn names(prefix: &str) -> Result<Vec<String>, Error> {
        let failed = |source| Error::Namespace { action: "list", path: NETNS_DIR.into(), source };
        let Some(entries) =
            swarm_files::ignore_not_found(fs::read_dir(NETNS_DIR)).map_err(failed)?
        else {
            return Ok(Vec::new());
        };

        let mut names = Vec::new();
        for entry in entries {
            let name = entry.map_err(failed)?.file_name();
            names.extend(name.to_str().filter(|name| name.starts_with(prefix)).map(str::to_owned));
        }
        Ok(names)
    }

    /// Opens a file such as `/proc/PID/ns/net`.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let file = File::open(path).map_err(|source| Error::Namespace {
            action: "open",
            path: path.into(),
            source,
        })?;
        Ok(Self { path: path.into(), file: Arc::new(file) })
    }

    /// The inode number, which is unique among the existing namespaces.
    pub(crate) fn id(&self) -> Result<u64, Error> {
        let failed =
            |source| Error::Namespace { action: "inspect", path: self.path.clone(), source };
        Ok(self.file.metadata().map_err(failed)?.ino())
    }

    /// The descriptor is valid while `self` lives.
    pub(crate) fn fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    /// Runs `work` on a thread inside the namespace and waits for it.
    pub fn enter<T: Send>(
        &self,
        work: impl FnOnce() -> Result<T, Error> + Send,
    ) -> Result<T, Error> {
        let result = on_a_thread(|| {
            setns(self.file.as_fd(), CloneFlags::CLONE_NEWNET)?;
            Ok(work())
        });
        result.map_err(|source| Error::Namespace {
            action: "enter",
            path: self.path.clone(),
            source,
        })?
    }

    /// Runs `work` on a new thread in the namespace of the caller. Unlike [`Self::enter`], it needs
    /// no privilege.
    pub(crate) fn run_in_current<T: Send>(
        work: impl FnOnce() -> Result<T, Error> + Send,
    ) -> Result<T, Error> {
        on_a_thread(|| Ok(work())).map_err(|source| Error::Run { program: "a thread", source })?
    }
}

/// Mounts at `path` the namespace that `enter` moves its thread to.
fn pin(path: &Path, enter: impl FnOnce() -> nix::Result<()> + Send) -> Result<(), Error> {
    let failed = |source| Error::Namespace { action: "create", path: path.into(), source };

    // `ip netns` takes the same lock. A concurrent bind mount of the directory would miss this
    // mount.
    let _lock = lock_dir().map_err(failed)?;
    File::create(path).map_err(failed)?;

    on_a_thread(|| {
        enter()?;
        Ok(mount(
            Some("/proc/thread-self/ns/net"),
            path,
            None::<&str>,
            MsFlags::MS_BIND,
            None::<&str>,
        )?)
    })
    .map_err(failed)
}

/// Locks the directory and turns it into a shared mount, as `ip netns` does. If `ip netns` did so
/// later, its mount would hide the existing bind mounts, which could then never be removed.
fn lock_dir() -> io::Result<Flock<File>> {
    fs::create_dir_all(NETNS_DIR)?;
    let dir = Flock::lock(File::open(NETNS_DIR)?, FlockArg::LockExclusive)
        .map_err(|(_, error)| io::Error::from(error))?;

    let share = || {
        mount(
            None::<&str>,
            NETNS_DIR,
            None::<&str>,
            MsFlags::MS_SHARED | MsFlags::MS_REC,
            None::<&str>,
        )
    };
    match share() {
        // The directory is not a mount point yet.
        Err(nix::Error::EINVAL) => {
            mount(
                Some(NETNS_DIR),
                NETNS_DIR,
                None::<&str>,
                MsFlags::MS_BIND | MsFlags::MS_REC,
                None::<&str>,
            )?;
            share()?;
        }
        other => other?,
    }

    Ok(dir)
}

/// Returns whether a namespace is bind-mounted at `path`.
pub(crate) fn is_pinned(path: &Path) -> bool {
    nix::sys::statfs::statfs(path)
        .is_ok_and(|mounted| mounted.filesystem_type() == nix::sys::statfs::NSFS_MAGIC)
}

fn on_a_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("netns".into()).spawn_scoped(scope, work)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
