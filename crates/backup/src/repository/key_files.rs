//! Keeps a repository readable for restic. This program derives its key, and needs no key file.
//!
//! For example, `restic key passwd` replaces the key file with one for another password. The
//! verification then fails, and the next backup adds a file for the backup key.

use super::{
    cipher::SALT_BYTES,
    files::{Folder, OpenRepository},
};
use crate::error::{Result, damaged};
use rustic_core::{Id, repofile::KeyFile};

/// restic tries no more files than this.
const KEY_FILES_MAX: usize = 20;
/// The nonce and the tag of a sealed object.
const SEALED_BYTES_MIN: usize = 32;

impl OpenRepository {
    /// Fails unless restic opens the repository with the backup key. restic 0.19 gives up at the
    /// first file that it cannot use, even if another one has the key.
    pub(crate) fn check_key_files(&self) -> Result {
        let ids = self.list(Folder::Keys)?;
        if ids.len() > KEY_FILES_MAX {
            return Err(damaged(format!("restic reads only {KEY_FILES_MAX} of its key files")));
        }

        for id in ids.into_keys() {
            if self.read_key_file(id)?.is_none() {
                let path = self.path_of(Folder::Keys, id);
                return Err(damaged(format!("{path} is no valid key file; delete that file")));
            }
        }

        if self.lacks_own_key_file()? {
            return Err(damaged(
                "the key file that restic needs is missing; the next backup adds it",
            ));
        }
        Ok(())
    }

    /// Two leaders may each add a file, which is harmless.
    pub(super) fn ensure_key_file(&self) -> Result {
        if self.lacks_own_key_file()? {
            self.add(Folder::Keys, self.cipher.key_file(&self.location.key)?)?;
        }
        Ok(())
    }

    fn lacks_own_key_file(&self) -> Result<bool> {
        let ids = self.list(Folder::Keys)?;
        // A further file would not help restic, and each backup would add one.
        if ids.len() > KEY_FILES_MAX {
            return Ok(false);
        }

        for id in ids.into_keys() {
            if let Some(file) = self.read_key_file(id)?
                && self.cipher.is_in_key_file(&file, &self.location.key)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns `None` for a file that restic cannot use with any password.
    fn read_key_file(&self, id: Id) -> Result<Option<KeyFile>> {
        let Some(json) = self.read_intact(Folder::Keys, id)? else { return Ok(None) };
        let Ok(file) = serde_json::from_slice::<KeyFile>(&json) else { return Ok(None) };

        let has_valid_cost = file.n > 1 && file.n.is_power_of_two() && file.r > 0 && file.p > 0;
        let has_valid_sizes = file.salt.len() == SALT_BYTES && file.data.len() >= SEALED_BYTES_MIN;
        let is_valid = file.kdf == "scrypt" && has_valid_cost && has_valid_sizes;
        Ok(if is_valid { Some(file) } else { None })
    }
}
