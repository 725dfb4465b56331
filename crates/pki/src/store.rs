//! Stores a node's certificates and key on disk, safely across crashes.

pub(crate) mod key_wrapping;

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use swarm_files::{
    Durability, FileMode, Format, OnDamage, Record, declare_record, ignore_not_found,
};
use zeroize::Zeroizing;

use crate::credentials::{Credentials, CredentialsError};
use crate::key::{KeyError, NodeKey};
use crate::roots::{RootBundle, RootsError};

mod wrapping_keys;

/// The directory within the state directory. Docker uses the same name.
const DIR: &str = "certificates";
/// The name of the directory while it is being deleted.
const WIPED_DIR: &str = "certificates.wiped";

const ROOTS: &str = "swarm-root-ca.crt";
const CERT: &str = "swarm-node.crt";
const KEY: &str = "swarm-node.key";
/// Holds the new chain and key during a replacement.
const STAGED: &str = "swarm-node.staged";

const DIR_MODE: u32 = 0o700;

/// The possible first lines of the key, which follows the chain in the staged file.
const KEY_HEADERS: [&str; 2] = ["-----BEGIN PRIVATE KEY-----", key_wrapping::BEGIN];

/// A read is retried if it overlaps a replacement. A replacement takes milliseconds and happens
/// once in weeks, so even a second overlap is unlikely.
const READ_ATTEMPTS_MAX: usize = 5;

declare_record! {
    /// The roots, and the chain of the node. [`CertStore::load`] also fails on invalid PEM.
    const CERTIFICATES: Record<Zeroizing<String>> = Record {
        format: Format::text(),
        mode: FileMode::Public,
        durability: Durability::Synced,
        on_damage: OnDamage::Fail,
    };

    /// The key, and the staged pair. Only [`CertStore::load`] can unseal the key and compare it
    /// with the chain.
    const PRIVATE_KEY: Record<Zeroizing<String>> = Record {
        format: Format::text(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Fail,
    };
}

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
pub struct StoredIdentity {
    pub roots: RootBundle,
    pub credentials: Credentials,
}

/// The directory `certificates/` with `swarm-root-ca.crt`, `swarm-node.crt` and `swarm-node.key`.
///
/// Certificate and key change atomically: after a power loss, [`CertStore::load`] returns the old
/// pair or the new one. A save first stages the new pair in one file, which takes precedence while
/// it exists. It then installs the key and the certificate, and removes the staged file.
///
/// Only the agent writes. Other processes may read at any time. Every write is durable when the
/// call returns.
///
/// With autolock, a manager's key is sealed in these files. The manager shares the wrapping keys
/// through a tmpfs ([`CertStore::add_wrapping_keys`]), so they survive restarts of the agent and
/// the manager, but no reboot. A worker's key is never sealed.
#[derive(Debug, Clone)]
pub struct CertStore {
    state_dir: PathBuf,
    dir: PathBuf,
}

/// One durable step of replacing the pair.
#[derive(Debug, Clone, Copy)]
enum SaveStep {
    Stage,
    InstallKey,
    InstallCert,
    Unstage,
}

impl SaveStep {
    /// In this order, a crash after any step leaves a matching pair.
    const ALL: [Self; 4] = [Self::Stage, Self::InstallKey, Self::InstallCert, Self::Unstage];
}

impl CertStore {
    /// Does not access the disk.
    pub fn new(state_dir: impl Into<PathBuf>) -> Self {
        let state_dir = state_dir.into();
        let dir = state_dir.join(DIR);
        Self { state_dir, dir }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Completes a save or wipe that a crash interrupted. The writing process calls it at startup.
    /// Readers do not need it.
    pub fn recover(&self) -> Result<(), StoreError> {
        self.remove_wiped()?;

        // A staged pair means that a save has completed its first step.
        if let Some(credentials) = self.read_staged()? {
            for step in &SaveStep::ALL[1..] {
                self.perform(*step, &credentials)?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the node is in no swarm. Roots without a pair, left by an unfinished join,
    /// are ignored.
    ///
    /// # Errors
    /// [`StoreError::Missing`] and damaged files need the operator.
    pub fn load(&self) -> Result<Option<StoredIdentity>, StoreError> {
        let pair = read_pair(|| self.read_staged(), || self.read_installed())?;
        let Some(credentials) = pair else {
            return Ok(None);
        };

        let roots =
            self.load_roots()?.ok_or_else(|| StoreError::Missing { path: self.path(ROOTS) })?;
        Ok(Some(StoredIdentity { roots, credentials }))
    }

    pub fn load_roots(&self) -> Result<Option<RootBundle>, StoreError> {
        let path = self.path(ROOTS);
        let Some(pem) = read(&CERTIFICATES, &path)? else {
            return Ok(None);
        };
        RootBundle::from_pem(&pem).map(Some).map_err(|source| StoreError::Roots { path, source })
    }

    /// Replaces the root bundle atomically.
    pub fn save_roots(&self, roots: &RootBundle) -> Result<(), StoreError> {
        self.ensure_dir()?;
        write(&CERTIFICATES, &self.path(ROOTS), roots.pem())
    }

    /// Replaces certificate and key atomically. A joining node saves the roots first, because the
    /// pair marks it as a member.
    ///
    /// # Errors
    /// After an error, either the old or the new pair is in effect.
    pub fn save(&self, credentials: &Credentials) -> Result<(), StoreError> {
        self.ensure_dir()?;
        for step in SaveStep::ALL {
            self.perform(step, credentials)?;
        }
        Ok(())
    }

    /// Removes all certificates and the key. The directory is renamed first, so [`CertStore::load`]
    /// never sees a partial removal.
    pub fn wipe(&self) -> Result<(), StoreError> {
        self.remove_wiped()?;
        self.remove_key_ring()?;

        let renamed = ignore_not_found(fs::rename(&self.dir, self.state_dir.join(WIPED_DIR)))
            .map_err(io_error("rename", &self.dir))?;
        if renamed.is_none() {
            return Ok(());
        }

        sync_dir(&self.state_dir)?;
        self.remove_wiped()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn perform(&self, step: SaveStep, credentials: &Credentials) -> Result<(), StoreError> {
        let chain = credentials.chain_pem();
        match step {
            SaveStep::Stage => {
                let key = self.key_for_disk(credentials)?;
                let both = Zeroizing::new([chain, "\n", key.as_str()].concat());
                write(&PRIVATE_KEY, &self.path(STAGED), &both)
            }
            SaveStep::InstallKey => {
                let key = self.key_for_disk(credentials)?;
                write(&PRIVATE_KEY, &self.path(KEY), &key)
            }
            SaveStep::InstallCert => write(&CERTIFICATES, &self.path(CERT), chain),
            SaveStep::Unstage => {
                let path = self.path(STAGED);
                fs::remove_file(&path).map_err(io_error("remove", &path))?;
                sync_dir(&self.dir)
            }
        }
    }

    fn read_staged(&self) -> Result<Option<Credentials>, StoreError> {
        let path = self.path(STAGED);
        let Some(both) = read(&PRIVATE_KEY, &path)? else {
            return Ok(None);
        };

        let key_begins = KEY_HEADERS.iter().find_map(|begin| both.find(begin));
        let (chain, key) = both.split_at(key_begins.unwrap_or(both.len()));
        // The line break between the two is not part of the chain.
        let chain = chain.strip_suffix('\n').unwrap_or(chain);

        parse_pair(chain, &self.unseal_key(key, &path)?, &path, &path).map(Some)
    }

    fn read_installed(&self) -> Result<Option<Credentials>, StoreError> {
        let cert_path = self.path(CERT);
        let key_path = self.path(KEY);

        match (read(&CERTIFICATES, &cert_path)?, read(&PRIVATE_KEY, &key_path)?) {
            (None, None) => Ok(None),
            (Some(chain), Some(key)) => {
                let key = self.unseal_key(&key, &key_path)?;
                parse_pair(&chain, &key, &cert_path, &key_path).map(Some)
            }
            (None, Some(_)) => Err(StoreError::Missing { path: cert_path }),
            (Some(_), None) => Err(StoreError::Missing { path: key_path }),
        }
    }

    fn ensure_dir(&self) -> Result<(), StoreError> {
        match DirBuilder::new().mode(DIR_MODE).create(&self.dir) {
            Ok(()) => sync_dir(&self.state_dir),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            Err(source) => Err(io_error("create", &self.dir)(source)),
        }
    }

    fn remove_wiped(&self) -> Result<(), StoreError> {
        let wiped = self.state_dir.join(WIPED_DIR);
        let removed =
            ignore_not_found(fs::remove_dir_all(&wiped)).map_err(io_error("remove", &wiped))?;
        if removed.is_some() { sync_dir(&self.state_dir) } else { Ok(()) }
    }
}

/// Reads the pair in effect while another process may be replacing it.
fn read_pair<T>(
    mut staged: impl FnMut() -> Result<Option<T>, StoreError>,
    mut installed: impl FnMut() -> Result<Option<T>, StoreError>,
) -> Result<Option<T>, StoreError> {
    let mut attempts_left = READ_ATTEMPTS_MAX;
    loop {
        attempts_left -= 1;
        if let Some(pair) = staged()? {
            return Ok(Some(pair));
        }

        match installed() {
            // The writer may be between the two files. Retry.
            Err(StoreError::Missing { .. } | StoreError::Credentials { .. })
                if attempts_left > 0 => {}
            other => return other,
        }
    }
}

fn parse_pair(
    chain: &str,
    key: &str,
    cert_path: &Path,
    key_path: &Path,
) -> Result<Credentials, StoreError> {
    let key = NodeKey::from_pem(key)
        .map_err(|source| StoreError::Key { path: key_path.to_owned(), source })?;
    Credentials::new(chain, key)
        .map_err(|source| StoreError::Credentials { path: cert_path.to_owned(), source })
}

/// The file's text; `None` if there is no such file.
fn read(
    record: &Record<Zeroizing<String>>,
    path: &Path,
) -> Result<Option<Zeroizing<String>>, StoreError> {
    record.load(path).map_err(io_error("read", path))
}

fn write(record: &Record<Zeroizing<String>>, path: &Path, text: &str) -> Result<(), StoreError> {
    record.save(path, &Zeroizing::new(text.to_owned())).map_err(io_error("write", path))
}

fn sync_dir(dir: &Path) -> Result<(), StoreError> {
    swarm_files::sync_dir(dir).map_err(io_error("sync", dir))
}

fn io_error(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.to_owned();
    move |source| StoreError::Io { verb, path, source }
}

#[cfg(test)]
mod tests;
