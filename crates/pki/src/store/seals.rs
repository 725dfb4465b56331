//! Keeps the wrapping keys in a tmpfs, and seals and unseals the node key with them.

use super::{CertStore, KEY, SECRET, STAGED, StoreError, failed, read};
use crate::credentials::Credentials;
use crate::identity::Role;
use crate::in_memory;
use crate::seal::{self, Seal, Seals};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The tmpfs within the state directory. It is mounted when the first wrapping key is added.
const FOLDER: &str = "certificates.open";
const FILE: &str = "seals";
/// Beyond this limit, the oldest wrapping keys are dropped.
const SEALS_MAX: usize = 8;

impl CertStore {
    /// Shares wrapping keys with this host's processes until the next reboot. If `is_closing`, later saves seal a manager's key with the
    /// first one. The manager calls this, because it derives the keys.
    pub fn keep_seals(&self, seals: &[Seal], is_closing: bool) -> Result<(), StoreError> {
        let known = self.seals()?;
        let folder = self.seals_folder();
        in_memory::cover(&folder).map_err(failed("mount a file system in memory at", &folder))?;
        let mut all = seals.to_vec();
        all.extend(known.all.into_iter().filter(|seal| !seals.contains(seal)));
        all.truncate(SEALS_MAX);
        self.write_seals(&Seals { is_closing, all })
    }

    /// Makes later saves write the key unsealed. A sealed key stays readable.
    pub fn stop_sealing(&self) -> Result<(), StoreError> {
        let known = self.seals()?;
        if known.is_closing { self.write_seals(&Seals { is_closing: false, ..known }) } else { Ok(()) }
    }

    /// Returns the name of the wrapping key for later saves, or `None` if sealing is off.
    pub fn seal_in_force(&self) -> Result<Option<String>, StoreError> {
        Ok(self.seals()?.in_force().map(Seal::name))
    }

    /// Returns the name of the wrapping key that sealed the stored key, or `None` if that key is absent or unsealed.
    pub fn sealed_with(&self) -> Result<Option<String>, StoreError> {
        let text = match read(&self.path(STAGED))? {
            Some(staged) => Some(staged),
            None => read(&self.path(KEY))?,
        };
        Ok(text.and_then(|text| seal::name_of(&text).map(str::to_owned)))
    }

    /// Returns the key as it is written to disk.
    pub(super) fn closed(&self, credentials: &Credentials) -> Result<Zeroizing<String>, StoreError> {
        let key = credentials.key().pem();
        let seals = self.seals()?;
        // A worker is never unlocked, so it could not unseal its key after a reboot.
        match seals.in_force().filter(|_| credentials.identity().role == Role::Manager) {
            Some(seal) => {
                let sealed = seal.close(key).map_err(|error| failed("seal", &self.path(KEY))(std::io::Error::other(error)))?;
                Ok(Zeroizing::new(sealed))
            }
            None => Ok(Zeroizing::new(key.to_owned())),
        }
    }

    /// Unseals `text` if it is sealed.
    pub(super) fn opened(&self, text: &str, path: &Path) -> Result<Zeroizing<String>, StoreError> {
        if seal::name_of(text).is_none() {
            return Ok(Zeroizing::new(text.to_owned()));
        }
        let opened = self.seals()?.all.iter().find_map(|seal| seal.open(text));
        opened.ok_or_else(|| StoreError::Locked { path: path.to_owned() })
    }

    pub(super) fn remove_seals(&self) -> Result<(), StoreError> {
        let folder = self.seals_folder();
        in_memory::uncover(&folder).map_err(failed("remove", &folder))
    }

    fn seals_folder(&self) -> PathBuf {
        self.state_dir.join(FOLDER)
    }

    /// Treats a malformed file as empty. The manager rewrites it.
    fn seals(&self) -> Result<Seals, StoreError> {
        let text = read(&self.seals_folder().join(FILE))?;
        Ok(text.and_then(|text| Seals::parse(&text)).unwrap_or_default())
    }

    fn write_seals(&self, seals: &Seals) -> Result<(), StoreError> {
        super::place(&self.seals_folder(), FILE, seals.text().as_bytes(), SECRET)
    }
}
