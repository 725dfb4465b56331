//! Keeps the wrapping keys in a tmpfs, and seals and unseals the node key with them.

use super::{CertStore, KEY, PRIVATE_KEY, STAGED, StoreError, io_error, read, write};
use crate::credentials::Credentials;
use crate::identity::Role;
use crate::store::key_wrapping::{self, KeyRing, WrappingKey};
use crate::tmpfs;
use std::path::{Path, PathBuf};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use zeroize::Zeroizing;

/// The tmpfs within the state directory. It is mounted when the first wrapping key is added.
const DIR: &str = "certificates.open";
const FILE: &str = "seals";
/// Beyond this limit, the oldest wrapping keys are dropped.
const WRAPPING_KEYS_MAX: usize = 8;

declare_record! {
    /// Only bytes that are no text fail. `read_key_ring` takes a malformed text as empty.
    const KEY_RING: Record<Zeroizing<String>> = Record {
        format: Format::text(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Fail,
    };
}

impl CertStore {
    /// Shares wrapping keys with this host's processes until the next reboot. If `is_sealing`,
    /// later saves seal a manager's key with the first one. The manager calls this, because it
    /// derives the keys.
    pub fn add_wrapping_keys(
        &self,
        wrapping_keys: &[WrappingKey],
        is_sealing: bool,
    ) -> Result<(), StoreError> {
        let known = self.read_key_ring()?;
        let dir = self.key_ring_dir();
        tmpfs::ensure_mounted(&dir).map_err(io_error("mount a tmpfs at", &dir))?;

        let mut all = wrapping_keys.to_vec();
        all.extend(
            known.all.into_iter().filter(|wrapping_key| !wrapping_keys.contains(wrapping_key)),
        );
        all.truncate(WRAPPING_KEYS_MAX);

        self.write_key_ring(&KeyRing { is_sealing, all })
    }

    /// Makes later saves write the key unsealed. A sealed key stays readable.
    pub fn stop_sealing(&self) -> Result<(), StoreError> {
        let known = self.read_key_ring()?;
        if known.is_sealing {
            self.write_key_ring(&KeyRing { is_sealing: false, ..known })
        } else {
            Ok(())
        }
    }

    /// Returns the name of the wrapping key for later saves, or `None` if sealing is off.
    pub fn active_wrapping_key(&self) -> Result<Option<String>, StoreError> {
        Ok(self.read_key_ring()?.active_key().map(WrappingKey::name))
    }

    /// Returns the name of the wrapping key that sealed the stored key, or `None` if that key is
    /// absent or unsealed.
    pub fn sealed_with(&self) -> Result<Option<String>, StoreError> {
        let text = match read(&PRIVATE_KEY, &self.path(STAGED))? {
            Some(staged) => Some(staged),
            None => read(&PRIVATE_KEY, &self.path(KEY))?,
        };
        Ok(text.and_then(|text| key_wrapping::wrapping_key_name(&text).map(str::to_owned)))
    }

    /// Returns the key as it is written to disk.
    pub(super) fn key_for_disk(
        &self,
        credentials: &Credentials,
    ) -> Result<Zeroizing<String>, StoreError> {
        let key = credentials.key().pem();
        let wrapping_keys = self.read_key_ring()?;

        // A worker is never unlocked, so it could not unseal its key after a reboot.
        let is_manager = credentials.identity().role == Role::Manager;
        match wrapping_keys.active_key() {
            Some(wrapping_key) if is_manager => {
                let sealed = wrapping_key.seal(key).map_err(|error| {
                    io_error("seal", &self.path(KEY))(std::io::Error::other(error))
                })?;
                Ok(Zeroizing::new(sealed))
            }
            _ => Ok(Zeroizing::new(key.to_owned())),
        }
    }

    /// Unseals `text` if it is sealed.
    pub(super) fn unseal_key(
        &self,
        text: &str,
        path: &Path,
    ) -> Result<Zeroizing<String>, StoreError> {
        if key_wrapping::wrapping_key_name(text).is_none() {
            return Ok(Zeroizing::new(text.to_owned()));
        }

        let opened =
            self.read_key_ring()?.all.iter().find_map(|wrapping_key| wrapping_key.open(text));
        opened.ok_or_else(|| StoreError::Locked { path: path.to_owned() })
    }

    /// Forgets the wrapping keys, as a reboot does.
    pub fn remove_key_ring(&self) -> Result<(), StoreError> {
        let dir = self.key_ring_dir();
        tmpfs::unmount_and_remove(&dir).map_err(io_error("remove", &dir))
    }

    fn key_ring_dir(&self) -> PathBuf {
        self.state_dir.join(DIR)
    }

    /// Treats a malformed file as empty. The manager rewrites it.
    fn read_key_ring(&self) -> Result<KeyRing, StoreError> {
        let text = read(&KEY_RING, &self.key_ring_dir().join(FILE))?;
        Ok(text.and_then(|text| KeyRing::parse(&text)).unwrap_or_default())
    }

    fn write_key_ring(&self, wrapping_keys: &KeyRing) -> Result<(), StoreError> {
        write(&KEY_RING, &self.key_ring_dir().join(FILE), &wrapping_keys.text())
    }
}
