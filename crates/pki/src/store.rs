//! Stores a node's certificates and key on disk, safely across crashes.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use crate::credentials::{Credentials, CredentialsError};
use crate::key::{KeyError, NodeKey};
use crate::roots::{RootBundle, RootsError};
use crate::seal;

mod seals;

/// The directory within the state directory. Docker uses the same name.
const FOLDER: &str = "certificates";
/// The name of the directory while it is being deleted.
const FOLDER_WIPED: &str = "certificates.wiped";

const ROOTS: &str = "swarm-root-ca.crt";
const CERT: &str = "swarm-node.crt";
const KEY: &str = "swarm-node.key";
/// Holds the new chain and key during a replacement.
const STAGED: &str = "swarm-node.staged";

const PUBLIC: u32 = 0o644;
const SECRET: u32 = 0o600;
const FOLDER_MODE: u32 = 0o700;

/// The possible first lines of the key, which follows the chain in the staged file.
const KEY_BEGINS: [&str; 2] = ["-----BEGIN PRIVATE KEY-----", seal::BEGIN];

/// A read is retried if it overlaps a replacement. A replacement takes milliseconds and happens once in weeks, so even a second overlap is
/// unlikely.
const READ_ATTEMPTS_MAX: usize = 5;

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("could not {verb} {path}")]
    Io {
        verb: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is missing")]
    Missing { path: PathBuf },
    /// The host lacks the wrapping key. The operator must unlock the manager.
    #[error("{path} is sealed")]
    Locked { path: PathBuf },
    #[error("could not use {path}")]
    Roots {
        path: PathBuf,
        #[source]
        source: RootsError,
    },
    #[error("could not use {path}")]
    Key {
        path: PathBuf,
        #[source]
        source: KeyError,
    },
    #[error("could not use {path}")]
    Credentials {
        path: PathBuf,
        #[source]
        source: CredentialsError,
    },
}

#[derive(Debug, Clone)]
pub struct Stored {
    pub roots: RootBundle,
    pub credentials: Credentials,
}

/// The directory `certificates/` with `swarm-root-ca.crt`, `swarm-node.crt` and `swarm-node.key`.
///
/// Certificate and key change atomically: after a power loss, [`CertStore::load`] returns the old pair or the new one. A save first stages
/// the new pair in one file, which takes precedence while it exists. It then installs the key and the certificate, and removes the staged
/// file.
///
/// Only the agent writes. Other processes may read at any time. Every write is durable when the call returns.
///
/// With autolock, a manager's key is sealed in these files. The manager shares the wrapping keys through a tmpfs
/// ([`CertStore::keep_seals`]), so they survive restarts of the agent and the manager, but no reboot. A worker's key is never sealed.
#[derive(Debug, Clone)]
pub struct CertStore {
    state_dir: PathBuf,
    dir: PathBuf,
}

/// One durable step of replacing the pair.
#[derive(Debug, Clone, Copy)]
enum Step {
    Stage,
    PlaceKey,
    PlaceCert,
    Unstage,
}

impl Step {
    /// In this order, a crash after any step leaves a matching pair.
    const ALL: [Self; 4] = [Self::Stage, Self::PlaceKey, Self::PlaceCert, Self::Unstage];
}

impl CertStore {
    /// Does not access the disk.
    pub fn new(state_dir: impl Into<PathBuf>) -> Self {
        let state_dir = state_dir.into();
        let dir = state_dir.join(FOLDER);
        Self { state_dir, dir }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Completes a save or wipe that a crash interrupted. The writing process calls it at startup. Readers do not need it.
    pub fn settle(&self) -> Result<(), StoreError> {
        self.remove_wiped()?;
        if let Some(credentials) = self.read_staged()? {
            for step in &Step::ALL[1..] {
                self.perform(*step, &credentials)?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the node is in no swarm. Roots without a pair, left by an unfinished join, are ignored.
    ///
    /// # Errors
    /// [`StoreError::Missing`] and damaged files need the operator.
    pub fn load(&self) -> Result<Option<Stored>, StoreError> {
        let pair = read_pair(|| self.read_staged(), || self.read_placed())?;
        let Some(credentials) = pair else {
            return Ok(None);
        };
        let roots = self.load_roots()?.ok_or_else(|| StoreError::Missing { path: self.path(ROOTS) })?;
        Ok(Some(Stored { roots, credentials }))
    }

    pub fn load_roots(&self) -> Result<Option<RootBundle>, StoreError> {
        let path = self.path(ROOTS);
        let Some(pem) = read(&path)? else {
            return Ok(None);
        };
        match RootBundle::from_pem(&pem) {
            Ok(roots) => Ok(Some(roots)),
            Err(source) => Err(StoreError::Roots { path, source }),
        }
    }

    /// Replaces the root bundle atomically.
    pub fn save_roots(&self, roots: &RootBundle) -> Result<(), StoreError> {
        self.ensure_dir()?;
        self.place(ROOTS, roots.pem().as_bytes(), PUBLIC)
    }

    /// Replaces certificate and key atomically. A joining node saves the roots first, because the pair marks it as a member.
    ///
    /// # Errors
    /// After an error, either the old or the new pair is in effect.
    pub fn save(&self, credentials: &Credentials) -> Result<(), StoreError> {
        self.ensure_dir()?;
        for step in Step::ALL {
            self.perform(step, credentials)?;
        }
        Ok(())
    }

    /// Removes all certificates and the key. The directory is renamed first, so [`CertStore::load`] never sees a partial removal.
    pub fn wipe(&self) -> Result<(), StoreError> {
        self.remove_wiped()?;
        self.remove_seals()?;
        match fs::rename(&self.dir, self.state_dir.join(FOLDER_WIPED)) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(source) => return Err(failed("rename", &self.dir)(source)),
        }
        sync_dir(&self.state_dir)?;
        self.remove_wiped()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn perform(&self, step: Step, credentials: &Credentials) -> Result<(), StoreError> {
        let chain = credentials.chain_pem();
        match step {
            Step::Stage => {
                let both = Zeroizing::new([chain, "\n", self.closed(credentials)?.as_str()].concat());
                self.place(STAGED, both.as_bytes(), SECRET)
            }
            Step::PlaceKey => self.place(KEY, self.closed(credentials)?.as_bytes(), SECRET),
            Step::PlaceCert => self.place(CERT, chain.as_bytes(), PUBLIC),
            Step::Unstage => {
                let path = self.path(STAGED);
                fs::remove_file(&path).map_err(failed("remove", &path))?;
                sync_dir(&self.dir)
            }
        }
    }

    fn read_staged(&self) -> Result<Option<Credentials>, StoreError> {
        let path = self.path(STAGED);
        let Some(both) = read(&path)? else {
            return Ok(None);
        };
        let key_begins = KEY_BEGINS.iter().find_map(|begin| both.find(begin));
        let (chain, key) = both.split_at(key_begins.unwrap_or(both.len()));
        // The line break between the two is not part of the chain.
        let chain = chain.strip_suffix('\n').unwrap_or(chain);
        join(chain, &self.opened(key, &path)?, &path, &path).map(Some)
    }

    fn read_placed(&self) -> Result<Option<Credentials>, StoreError> {
        let (cert_path, key_path) = (self.path(CERT), self.path(KEY));
        match (read(&cert_path)?, read(&key_path)?) {
            (None, None) => Ok(None),
            (Some(chain), Some(key)) => join(&chain, &self.opened(&key, &key_path)?, &cert_path, &key_path).map(Some),
            (None, Some(_)) => Err(StoreError::Missing { path: cert_path }),
            (Some(_), None) => Err(StoreError::Missing { path: key_path }),
        }
    }

    fn place(&self, name: &str, content: &[u8], mode: u32) -> Result<(), StoreError> {
        place(&self.dir, name, content, mode)
    }

    fn ensure_dir(&self) -> Result<(), StoreError> {
        match DirBuilder::new().mode(FOLDER_MODE).create(&self.dir) {
            Ok(()) => sync_dir(&self.state_dir),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            Err(source) => Err(failed("create", &self.dir)(source)),
        }
    }

    fn remove_wiped(&self) -> Result<(), StoreError> {
        let wiped = self.state_dir.join(FOLDER_WIPED);
        match fs::remove_dir_all(&wiped) {
            Ok(()) => sync_dir(&self.state_dir),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(source) => Err(failed("remove", &wiped)(source)),
        }
    }
}

/// Reads the pair in effect while another process may be replacing it.
fn read_pair<T>(
    mut staged: impl FnMut() -> Result<Option<T>, StoreError>,
    mut placed: impl FnMut() -> Result<Option<T>, StoreError>,
) -> Result<Option<T>, StoreError> {
    let mut attempts_left = READ_ATTEMPTS_MAX;
    loop {
        attempts_left -= 1;
        if let Some(pair) = staged()? {
            return Ok(Some(pair));
        }
        match placed() {
            // The writer may be between the two files. Retry.
            Err(StoreError::Missing { .. } | StoreError::Credentials { .. }) if attempts_left > 0 => {}
            other => return other,
        }
    }
}

fn join(chain: &str, key: &str, cert_path: &Path, key_path: &Path) -> Result<Credentials, StoreError> {
    let key = NodeKey::from_pem(key).map_err(|source| StoreError::Key { path: key_path.to_owned(), source })?;
    Credentials::new(chain, key).map_err(|source| StoreError::Credentials { path: cert_path.to_owned(), source })
}

/// The file's text; `None` if there is no such file.
fn read(path: &Path) -> Result<Option<Zeroizing<String>>, StoreError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(Zeroizing::new(text))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(failed("read", path)(source)),
    }
}

/// Writes a temporary file and renames it to `name`, durably.
fn place(dir: &Path, name: &str, content: &[u8], mode: u32) -> Result<(), StoreError> {
    let (path, new) = (dir.join(name), dir.join(format!(".{name}.new")));
    // A file left by an interrupted call may have another mode.
    remove_if_there(&new)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&new).map_err(failed("create", &new))?;
    // Override the umask.
    file.set_permissions(Permissions::from_mode(mode))
        .and_then(|()| file.write_all(content))
        .and_then(|()| file.sync_all())
        .map_err(failed("write", &new))?;
    fs::rename(&new, &path).map_err(failed("rename", &new))?;
    sync_dir(dir)
}

fn remove_if_there(path: &Path) -> Result<(), StoreError> {
    match fs::remove_file(path) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(source) => Err(failed("remove", path)(source)),
    }
}

/// Makes changes to a directory's entries durable.
fn sync_dir(dir: &Path) -> Result<(), StoreError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed("sync", dir))
}

fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.to_owned();
    move |source| StoreError::Io { verb, path, source }
}

#[cfg(test)]
mod tests;
