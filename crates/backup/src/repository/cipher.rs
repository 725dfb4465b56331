//! Derives the key of a repository, and encrypts with it.

use crate::error::{Result, refused};
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, aead::AeadInPlace as _};
use aws_lc_rs::{digest, hmac};
use rustic_core::{
    Id,
    repofile::{KeyFile, MasterKey},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_bytes::ByteArray;
use std::io::{self, Read};
use swarm_types::backups::BackupKey;

/// The fastest regular level of zstd. A database gets about as small as with restic.
pub(crate) const COMPRESSION_LEVEL: i32 = 1;
/// A decoder allocates the window that a frame announces. restic uses at most 8 MiB.
const WINDOW_LOG_MAX: u32 = 23;
/// The first byte of a compressed index or snapshot.
const COMPRESSED_MARK: u8 = 2;
/// The backup key is random, so a higher cost of scrypt would add no protection.
const SCRYPT_COST: u32 = 1024;
/// restic uses the same.
pub(super) const SCRYPT_BLOCK_SIZE: u32 = 8;
/// restic accepts no other size.
pub(super) const SALT_BYTES: usize = 64;

/// The master key of one repository. It reveals neither the backup key nor the key of another
/// repository.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Cipher(ByteArray<64>);

/// What the backup key finds in a key file.
pub(super) enum KeyFileContents {
    OwnKey,
    /// The file comes from another repository with the same password.
    OtherKey,
    /// The file has another password.
    Locked,
}

impl Cipher {
    /// A change of this function makes all existing backups unreadable.
    pub(crate) fn derive(key: &BackupKey, repository: &str) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA512, key.as_str().as_bytes());
        Self::from_slice(
            hmac::sign(&key, format!("swarm backup repository {repository}").as_bytes()).as_ref(),
        )
    }

    fn from_slice(key: &[u8]) -> Self {
        Self(ByteArray::new(key.try_into().expect("a key has 64 bytes")))
    }

    pub(crate) fn master_key(&self) -> MasterKey {
        let mut key = MasterKey::new();
        key.encrypt = self.0[..32].to_vec();
        key.mac.k = self.0[32..48].to_vec();
        key.mac.r = self.0[48..].to_vec();
        key
    }

    /// Returns the file from which restic gets this key with the backup key as its password.
    pub(super) fn key_file(&self, password: &BackupKey) -> Result<Vec<u8>> {
        let salt = random_bytes::<SALT_BYTES>().to_vec();
        let kdf = "scrypt".to_owned();
        let mut file = KeyFile {
            hostname: None,
            username: None,
            created: None,
            kdf,
            n: SCRYPT_COST,
            r: SCRYPT_BLOCK_SIZE,
            p: 1,
            data: Vec::new(),
            salt,
        };

        file.data = Self::of_key_file(&file, password)?.seal(&to_json(&self.master_key()));
        Ok(to_json(&file))
    }

    /// The caller must limit the parameters of `file`, which decide the time and the memory.
    pub(super) fn identify_key_file(
        &self,
        file: &KeyFile,
        password: &BackupKey,
    ) -> Result<KeyFileContents> {
        let Some(json) = Self::of_key_file(file, password)?.unseal(&file.data) else {
            return Ok(KeyFileContents::Locked);
        };

        let is_own = serde_json::from_slice::<MasterKey>(&json)
            .is_ok_and(|key| [key.encrypt, key.mac.k, key.mac.r].concat() == self.0[..]);
        Ok(if is_own { KeyFileContents::OwnKey } else { KeyFileContents::OtherKey })
    }

    /// Returns the key that seals the data of the file.
    fn of_key_file(file: &KeyFile, password: &BackupKey) -> Result<Self> {
        let key = file.kdf_key(&password.as_str()).map_err(|error| refused(error.display_log()))?;
        let (encrypt, k, r) = key.to_keys();
        Ok(Self::from_slice(&[encrypt, k, r].concat()))
    }

    pub(crate) fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let nonce = random_bytes::<16>();
        let mut sealed = [&nonce, plain].concat();
        let tag =
            self.aead().encrypt_in_place_detached(&nonce.into(), &[], &mut sealed[nonce.len()..]);
        sealed.extend(tag.expect("an object is below the limit of the cipher"));
        sealed
    }

    pub(super) fn unseal(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<16>()?;
        let (data, tag) = rest.split_last_chunk::<16>()?;

        let mut plain = data.to_vec();
        self.aead().decrypt_in_place_detached(nonce.into(), &[], &mut plain, tag.into()).ok()?;
        Some(plain)
    }

    pub(crate) fn seal_json(&self, value: &impl Serialize) -> Result<Vec<u8>> {
        let compressed = zstd::bulk::compress(&to_json(value), COMPRESSION_LEVEL)?;
        Ok(self.seal(&[vec![COMPRESSED_MARK], compressed].concat()))
    }

    /// Returns `None` for a file that is invalid, or whose JSON exceeds `bytes_max`.
    pub(crate) fn unseal_json<T: DeserializeOwned>(
        &self,
        sealed: &[u8],
        bytes_max: usize,
    ) -> Option<T> {
        let mut json = self.unseal(sealed)?;
        if let [COMPRESSED_MARK, compressed @ ..] = &json[..] {
            let mut expanded = Vec::new();
            decompress(compressed)
                .ok()?
                .take(bytes_max as u64 + 1)
                .read_to_end(&mut expanded)
                .ok()?;
            json = expanded;
        }

        if json.len() > bytes_max {
            return None;
        }
        serde_json::from_slice(&json).ok()
    }

    fn aead(&self) -> Aes256CtrPoly1305Aes {
        Aes256CtrPoly1305Aes::new(&Key::from(*self.0))
    }
}

/// The caller limits the size of the output.
pub(super) fn decompress(compressed: &[u8]) -> io::Result<impl Read> {
    let mut decoder = zstd::Decoder::with_buffer(compressed)?;
    decoder.window_log_max(WINDOW_LOG_MAX)?;
    Ok(decoder)
}

pub(crate) fn hash(data: &[u8]) -> Id {
    id_of(digest::digest(&digest::SHA256, data))
}

pub(crate) fn id_of(digest: digest::Digest) -> Id {
    Id::new(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

/// `Id` reveals its bytes only as text.
pub(crate) fn bytes_of(id: Id) -> [u8; 32] {
    hex::FromHex::from_hex(id.to_hex().as_str()).expect("an ID has 64 hexadecimal digits")
}

pub(super) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("a file of a repository is plain data")
}

fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rand::fill(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_key_is_recognized_with_other_parameters_of_scrypt() {
        let password = BackupKey::from_random([7; 32]);
        let own = Cipher::derive(&password, "own");
        let foreign = Cipher::derive(&password, "foreign");
        let mut file: KeyFile = serde_json::from_slice(&own.key_file(&password).unwrap()).unwrap();
        file.p = 2;
        let sealing_key = Cipher::of_key_file(&file, &password).unwrap();
        file.data = sealing_key.seal(&to_json(&foreign.master_key()));

        let contents = own.identify_key_file(&file, &password).unwrap();

        assert!(matches!(contents, KeyFileContents::OtherKey));
    }
}
