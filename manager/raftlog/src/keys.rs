//! Stores the data keys in `dek.json`, and wraps them with the key-encryption key while autolock is
//! on.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use swarm_files::{Durability, FileMode, Format, OnDamage, damaged, declare_record};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

use crate::files::{self, FileError};
use crate::seal::{Label, RecordKind, Sealer};

pub(crate) const FILE_NAME: &str = "dek.json";
const FILE_VERSION: u32 = 1;

declare_record! {
    /// A new key could not decrypt the log.
    const DATA_KEYS: Record<KeyFile> = Record {
        format: Format::custom(encode_file, decode_file),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Fail,
    };
}

/// Key-encryption key: locks the data key while autolock is on. Wiped from memory when dropped.
#[derive(Clone, Zeroize, ZeroizeOnDrop)]
pub struct Kek([u8; 32]);

impl Kek {
    /// Takes the 32 bytes of an unlock key.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Kek(bytes)
    }

    /// The 32 bytes, for showing the unlock key to the operator.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Debug for Kek {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Kek(..)")
    }
}

/// The data key could not be opened or stored.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// The data key is locked and no key-encryption key was given.
    #[error("data key in {path} is locked")]
    Locked { path: PathBuf },
    #[error("data key in {path} is locked with another key")]
    WrongKek { path: PathBuf },
    /// Encrypted data exists without a key file. No new key is generated, because it could not
    /// decrypt that data.
    #[error("{path} is missing although data encrypted with it exists")]
    Missing { path: PathBuf },
    #[error("{path} is not a data key file of version {FILE_VERSION}")]
    Malformed { path: PathBuf },
    #[error("a newer release wrote {path} in format {version}: install that release again")]
    NewerFormat { path: PathBuf, version: u32 },
    #[error(transparent)]
    File(#[from] FileError),
}

impl KeysError {
    /// Whether the data key is permanently lost, so that this member must be rebuilt from its
    /// peers.
    pub fn needs_rebuild(&self) -> bool {
        match self {
            KeysError::Missing { .. } | KeysError::Malformed { .. } => true,
            KeysError::Locked { .. }
            | KeysError::WrongKek { .. }
            | KeysError::NewerFormat { .. }
            | KeysError::File(_) => false,
        }
    }
}

const KEY_BYTES: usize = 32;

/// The unlocked data keys of one member. Wiped from memory when dropped.
///
/// There is usually one key. Enabling autolock adds a new one, because an attacker may have copied
/// the unlocked key file. Older keys are kept to decrypt older data. Later snapshots replace that
/// data, but nothing tracks when.
pub struct Keys {
    path: PathBuf,
    /// The concatenated keys, newest first.
    deks: Zeroizing<Vec<u8>>,
    sealer: Sealer,
    is_locked: bool,
    kek_version: u64,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").field("path", &self.path).finish_non_exhaustive()
    }
}

/// The content of `dek.json`.
#[derive(Serialize, Deserialize)]
struct KeyFile {
    version: u32,
    /// Whether `dek` is sealed with a key-encryption key.
    sealed: bool,
    /// Base64 of the data keys, the newest first, or of their sealed form.
    dek: String,
    /// The version of the cluster's autolock setting that this file reflects; 0 before the first
    /// one.
    #[serde(default)]
    kek_version: u64,
}

/// The field that every format of `dek.json` has.
#[derive(Deserialize)]
struct KeyFileVersion {
    version: u32,
}

impl Drop for KeyFile {
    fn drop(&mut self) {
        self.dek.zeroize();
    }
}

impl Keys {
    /// Opens the data keys in the state directory `dir`. `kek` is needed if they are locked. Blocks
    /// on the disk.
    ///
    /// Creates the directory and a key if neither key nor data exist. A new key is durable before
    /// this function returns.
    ///
    /// # Errors
    /// [`KeysError::Locked`] and [`KeysError::WrongKek`] mean that the operator must supply the
    /// unlock key.
    pub fn open(dir: &Path, kek: Option<&Kek>) -> Result<Keys, KeysError> {
        files::ensure_dir(dir)?;
        let path = dir.join(FILE_NAME);

        match read_file(&path)? {
            Some(file) => {
                let deks = unlock(&path, &file, kek)?;
                Ok(Keys::new(path, deks, file.sealed, file.kek_version))
            }
            None if has_data(dir) => Err(KeysError::Missing { path }),
            None => {
                let deks = Zeroizing::new(new_key().to_vec());
                let mut keys = Keys::new(path, deks, kek.is_some(), 0);
                keys.reseal(kek, 0)?;
                Ok(keys)
            }
        }
    }

    fn new(path: PathBuf, deks: Zeroizing<Vec<u8>>, is_locked: bool, kek_version: u64) -> Self {
        let (keys, _) = deks.as_chunks::<KEY_BYTES>();
        let newest = keys.first().expect("there is always a key");
        let older = &keys[1..];

        let sealer = Sealer::new(newest);
        for key in older {
            sealer.add_old_key(key);
        }

        Keys { path, deks, sealer, is_locked, kek_version }
    }

    /// Whether the data key in `dir` is locked; `None` if there is no key. Blocks on the disk.
    pub fn is_locked(dir: &Path) -> Result<Option<bool>, KeysError> {
        let file = read_file(&dir.join(FILE_NAME))?;
        Ok(file.map(|file| file.sealed))
    }

    /// Atomically rewrites the key file, locked with `kek` or unlocked. Returns whether it added a
    /// data key. Blocks on the disk.
    ///
    /// Locking an unlocked file adds a data key. Open logs and snapshot stores encrypt with it at
    /// once, and older data stays readable. `kek_version` is stored so that the caller never
    /// reverts to an older autolock setting. An error changes nothing.
    pub fn reseal(&mut self, kek: Option<&Kek>, kek_version: u64) -> Result<bool, KeysError> {
        // An attacker may have copied the key file while it was unlocked.
        let enables_autolock = kek.is_some() && !self.is_locked;
        let added_key = if enables_autolock { Some(new_key()) } else { None };
        let mut deks = Zeroizing::new(added_key.as_ref().map_or_else(Vec::new, |key| key.to_vec()));
        deks.extend_from_slice(&self.deks);

        let dek = match kek {
            Some(kek) => BASE64.encode(
                Sealer::new(kek.as_bytes()).seal(Label::single(RecordKind::DataKey), &deks),
            ),
            None => BASE64.encode(&deks[..]),
        };
        let file = KeyFile { version: FILE_VERSION, sealed: kek.is_some(), dek, kek_version };
        DATA_KEYS.save(&self.path, &file).map_err(files::failed("write", &self.path))?;

        // The new key is used only after it is durable, so that a crash cannot lose it.
        if let Some(key) = &added_key {
            self.sealer.rotate(key);
        }
        self.deks = deks;
        self.is_locked = kek.is_some();
        self.kek_version = kek_version;
        Ok(added_key.is_some())
    }

    /// The version of the autolock setting that the key file reflects; 0 before the first one.
    #[must_use]
    pub fn kek_version(&self) -> u64 {
        self.kek_version
    }

    #[must_use]
    pub fn are_locked(&self) -> bool {
        self.is_locked
    }

    /// Derives one key for `purpose` from each data key, newest first. The derived keys do not
    /// reveal the data keys.
    #[must_use]
    pub fn derive_keys(&self, purpose: &str) -> Vec<[u8; KEY_BYTES]> {
        let (keys, _) = self.deks.as_chunks::<KEY_BYTES>();
        let derive = |key: &[u8; KEY_BYTES]| {
            Sha256::new_with_prefix(b"swarm-raftlog derived key")
                .chain_update(key)
                .chain_update(purpose)
        };
        keys.iter().map(|key| derive(key).finalize().into()).collect()
    }

    pub(crate) fn sealer(&self) -> Sealer {
        self.sealer.clone()
    }
}

fn new_key() -> Zeroizing<[u8; KEY_BYTES]> {
    let mut key = Zeroizing::new([0; KEY_BYTES]);
    rand::fill(&mut key[..]);
    key
}

/// Whether the key file in `dir` is torn or altered.
pub(crate) fn is_malformed(dir: &Path) -> Result<bool, KeysError> {
    match read_file(&dir.join(FILE_NAME)) {
        Ok(None) => Ok(false),
        // A locked key cannot be checked without the key-encryption key.
        Ok(Some(file)) if file.sealed => Ok(false),
        Ok(Some(file)) => Ok(unlock(&dir.join(FILE_NAME), &file, None).is_err()),
        Err(KeysError::Malformed { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

fn read_file(path: &Path) -> Result<Option<KeyFile>, KeysError> {
    DATA_KEYS.load(path).map_err(|error| match error.downcast::<NewerVersion>() {
        Ok(NewerVersion(version)) => KeysError::NewerFormat { path: path.to_path_buf(), version },
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            KeysError::Malformed { path: path.to_path_buf() }
        }
        Err(error) => files::failed("read", path)(error).into(),
    })
}

#[derive(Debug, thiserror::Error)]
#[error("the file has format {0}")]
struct NewerVersion(u32);

fn encode_file(file: &KeyFile) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec_pretty(file)?)
}

fn decode_file(bytes: &[u8]) -> io::Result<KeyFile> {
    // The parser's message could quote the key, so it is not passed on.
    let malformed = || damaged("the file is malformed");

    let KeyFileVersion { version } = serde_json::from_slice(bytes).map_err(|_| malformed())?;
    if version > FILE_VERSION {
        return Err(io::Error::new(ErrorKind::Unsupported, NewerVersion(version)));
    }

    let file: KeyFile = serde_json::from_slice(bytes).map_err(|_| malformed())?;
    if file.version == FILE_VERSION { Ok(file) } else { Err(malformed()) }
}

fn unlock(path: &Path, file: &KeyFile, kek: Option<&Kek>) -> Result<Zeroizing<Vec<u8>>, KeysError> {
    let path = || path.to_path_buf();
    let malformed = || KeysError::Malformed { path: path() };
    let stored = Zeroizing::new(BASE64.decode(&file.dek).map_err(|_| malformed())?);

    let plain = match (file.sealed, kek) {
        (false, _) => stored,
        (true, None) => return Err(KeysError::Locked { path: path() }),
        (true, Some(kek)) => Sealer::new(kek.as_bytes())
            .open(Label::single(RecordKind::DataKey), &stored)
            .map(Zeroizing::new)
            .map_err(|_| KeysError::WrongKek { path: path() })?,
    };

    if plain.is_empty() || plain.len() % KEY_BYTES != 0 { Err(malformed()) } else { Ok(plain) }
}

fn has_data(dir: &Path) -> bool {
    [files::LOG_DIR, files::SNAPSHOT_DIR].iter().any(|name| dir.join(name).exists())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_new_key_is_private_and_found_again() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("raft");
        assert_eq!(Keys::open(&state, None).unwrap().deks, Keys::open(&state, None).unwrap().deks);
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&state), 0o700);
        assert_eq!(mode(&state.join(FILE_NAME)), 0o600);
        assert!(!swarm_files::temp_path(&state.join(FILE_NAME)).exists());
    }

    #[test]
    fn data_keys_survive_locking_and_unlocking() {
        let dir = tempfile::tempdir().unwrap();
        let mut keys = Keys::open(dir.path(), None).unwrap();
        let first = keys.deks.clone();
        let first_path = keys.path.clone();
        let kek = Kek::from_bytes([3; 32]);
        assert_eq!(Keys::is_locked(dir.path()).unwrap(), Some(false));

        assert!(keys.reseal(Some(&kek), 4).unwrap());
        assert_eq!(Keys::is_locked(dir.path()).unwrap(), Some(true));
        let text = std::fs::read_to_string(dir.path().join(FILE_NAME)).unwrap();
        assert!(
            !text.contains(&BASE64.encode(&keys.deks[..]))
                && !text.contains(&BASE64.encode(&first[..]))
        );
        assert!(matches!(Keys::open(dir.path(), None), Err(KeysError::Locked { .. })));
        assert!(matches!(
            Keys::open(dir.path(), Some(&Kek::from_bytes([4; 32]))),
            Err(KeysError::WrongKek { .. })
        ));
        let opened = Keys::open(dir.path(), Some(&kek)).unwrap();
        assert_eq!((&opened.deks, opened.kek_version()), (&keys.deks, 4));

        // The old derived key follows the new one.
        let derived = keys.derive_keys("a purpose");
        assert_eq!(
            (derived.len(), &derived[1..]),
            (2, &Keys::new(first_path, first.clone(), false, 0).derive_keys("a purpose")[..])
        );
        assert!(
            derived != keys.derive_keys("another")
                && !keys.deks.windows(KEY_BYTES).any(|dek| dek == derived[0])
        );

        // Rotating the unlock key adds no data key.
        assert!(!keys.reseal(Some(&Kek::from_bytes([5; 32])), 5).unwrap());
        assert!(!keys.reseal(None, 6).unwrap());
        assert_eq!(Keys::open(dir.path(), None).unwrap().deks, keys.deks);
    }

    #[test]
    fn a_key_copied_before_locking_cannot_decrypt_later_records() {
        let dir = tempfile::tempdir().unwrap();
        let mut keys = Keys::open(dir.path(), None).unwrap();
        let stolen = Keys::open(dir.path(), None).unwrap().sealer();
        let sealer = keys.sealer();
        let before = sealer.seal(Label::entry(1), b"before");
        keys.reseal(Some(&Kek::from_bytes([3; 32])), 1).unwrap();
        let after = sealer.seal(Label::entry(2), b"after");
        assert!(
            stolen.open(Label::entry(1), &before).is_ok()
                && stolen.open(Label::entry(2), &after).is_err()
        );
        for sealer in
            [sealer, Keys::open(dir.path(), Some(&Kek::from_bytes([3; 32]))).unwrap().sealer()]
        {
            assert_eq!(sealer.open(Label::entry(1), &before).unwrap(), b"before");
            assert_eq!(sealer.open(Label::entry(2), &after).unwrap(), b"after");
        }
    }

    #[test]
    fn a_missing_or_malformed_key_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(files::LOG_DIR)).unwrap();
        assert!(matches!(Keys::open(dir.path(), None), Err(KeysError::Missing { .. })));
        for text in [
            "",
            "{}",
            r#"{"version":0,"sealed":false,"dek":""}"#,
            r#"{"version":1,"sealed":false,"dek":"AAAA"}"#,
        ] {
            std::fs::write(dir.path().join(FILE_NAME), text).unwrap();
            assert!(matches!(Keys::open(dir.path(), None), Err(KeysError::Malformed { .. })));
        }
    }

    #[test]
    fn the_key_file_of_a_newer_release_is_not_damage() {
        let dir = tempfile::tempdir().unwrap();
        let keys = Keys::open(dir.path(), None).unwrap();
        let path = dir.path().join(FILE_NAME);
        std::fs::write(
            &path,
            std::fs::read_to_string(&path).unwrap().replacen('{', r#"{"added":1,"#, 1),
        )
        .unwrap();
        assert_eq!(Keys::open(dir.path(), None).unwrap().deks, keys.deks);
        std::fs::write(&path, r#"{"version":2}"#).unwrap();
        let error = Keys::open(dir.path(), None).unwrap_err();
        assert!(
            matches!(error, KeysError::NewerFormat { version: 2, .. }) && !error.needs_rebuild()
        );
    }
}
