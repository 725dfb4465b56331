//! Keeps a repository readable for restic. This program derives its key, and needs no key file.
//!
//! For example, `restic key passwd` replaces the key file with one for another password. The next
//! verification adds a file for the backup key.

use super::{
    cipher::{KeyFileContents, SALT_BYTES, SCRYPT_BLOCK_SIZE},
    files::{Folder, OpenRepository},
};
use crate::error::{Result, damaged};
use rustic_core::{Id, repofile::KeyFile};

/// restic tries no more files than this.
const KEY_FILES_MAX: usize = 20;
/// scrypt needs 128 bytes times `n` times `r`. restic chooses at most 60 MB.
const SCRYPT_BLOCKS_MAX: u64 = 1 << 19;
/// restic chooses `p` for half a second. This allows a much faster machine.
const SCRYPT_ROUNDS_MAX: u32 = 32;
/// The nonce and the tag of a sealed object.
const SEALED_BYTES_MIN: usize = 32;

impl OpenRepository {
    /// Adds a file for the backup key if none has it. Two leaders may each add one.
    ///
    /// Fails for a file that may keep restic out. Version 0.19 gives up at the first one that is
    /// invalid or has the key of another repository, even if a later one has the right key.
    pub(crate) fn ensure_key_file(&self) -> Result {
        let ids = self.list(Folder::Keys)?;
        let count = ids.len();
        self.check_key_file_count(count)?;

        let mut has_own_file = false;
        for id in ids.into_keys() {
            let contents = match self.read_key_file(id)? {
                Some(file) => Some(self.cipher.identify_key_file(&file, &self.location.key)?),
                None => None,
            };
            match contents {
                Some(KeyFileContents::OwnKey) => has_own_file = true,
                // The operator has run `restic key add`.
                Some(KeyFileContents::Locked) => {}
                Some(KeyFileContents::OtherKey) | None => {
                    let path = self.path_of(Folder::Keys, id);
                    return Err(damaged(format!(
                        "{path} is no valid key file of this repository; delete that file"
                    )));
                }
            }
        }

        if has_own_file {
            return Ok(());
        }

        if self.location.is_read_only {
            return Err(damaged(
                "the key file that restic needs is missing; a verification outside a rehearsal \
                 adds it",
            ));
        }

        self.check_key_file_count(count + 1)?;
        self.add_key_file()
    }

    pub(super) fn add_key_file(&self) -> Result {
        self.add(Folder::Keys, self.cipher.key_file(&self.location.key)?).map(drop)
    }

    fn check_key_file_count(&self, count: usize) -> Result {
        if count > KEY_FILES_MAX {
            return Err(damaged(format!(
                "{}/keys has too many files for restic; keep fewer than {KEY_FILES_MAX}",
                self.location.path
            )));
        }
        Ok(())
    }

    /// Returns `None` for a file that restic cannot use with any password, or that costs too much
    /// to try.
    fn read_key_file(&self, id: Id) -> Result<Option<KeyFile>> {
        let Some(json) = self.read_intact(Folder::Keys, id)? else { return Ok(None) };
        let Ok(file) = serde_json::from_slice::<KeyFile>(&json) else { return Ok(None) };

        let has_valid_cost = file.n > 1 && file.n.is_power_of_two() && file.r > 0 && file.p > 0;
        let is_affordable = u64::from(file.n) * u64::from(file.r) <= SCRYPT_BLOCKS_MAX
            && file.r <= SCRYPT_BLOCK_SIZE
            && file.p <= SCRYPT_ROUNDS_MAX;
        let has_valid_sizes = file.salt.len() == SALT_BYTES && file.data.len() >= SEALED_BYTES_MIN;
        let is_valid = file.kdf == "scrypt" && has_valid_cost && is_affordable && has_valid_sizes;
        Ok(if is_valid { Some(file) } else { None })
    }
}
