//! Stores this node's WireGuard private key. The key is generated on joining, is deleted on leaving
//! and never leaves the host. The managers replicate only the public key.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use std::{
    fs::DirBuilder,
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};
use swarm_dataplane::PrivateKey;
use swarm_files::{Durability, FileMode, Format, OnDamage, damaged, declare_record};

pub const FILE: &str = "tunnel.key";
const KEY_BYTES: usize = 32;

declare_record! {
    /// The other nodes know the public key, so only [`KeyFile::ensure`] replaces a damaged file.
    const TUNNEL_KEY: Record<PrivateKey> = Record {
        format: Format::custom(encode_key, decode_key),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Fail,
    };
}

/// The key file in the state directory, with mode 0600.
#[derive(Debug, Clone)]
pub(crate) struct KeyFile {
    dir: PathBuf,
    path: PathBuf,
}

impl KeyFile {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self { dir: state_dir.to_owned(), path: state_dir.join(FILE) }
    }

    /// Removes the temporary file of an interrupted write. Must not run concurrently with a write.
    pub(crate) fn remove_temp_file(&self) -> io::Result<()> {
        swarm_files::remove_temp_file(&self.path)
    }

    pub(crate) fn load(&self) -> io::Result<Option<PrivateKey>> {
        TUNNEL_KEY.load(&self.path).map_err(|error| match error.kind() {
            ErrorKind::InvalidData => {
                damaged(format!("{} is not a valid key", self.path.display()))
            }
            _ => error,
        })
    }

    /// Loads the key, or generates one and writes it durably. An invalid file is replaced; the next
    /// session announces the new key.
    pub(crate) fn ensure(&self) -> io::Result<PrivateKey> {
        match self.load() {
            Ok(Some(key)) => return Ok(key),
            Ok(None) => {}
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                tracing::warn!(%error, "generating a new WireGuard key")
            }
            Err(error) => return Err(error),
        }

        let key = PrivateKey::random();
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        TUNNEL_KEY.save(&self.path, &key)?;
        Ok(key)
    }
}

fn encode_key(key: &PrivateKey) -> io::Result<Vec<u8>> {
    Ok(zeroize::Zeroizing::new(key.to_bytes()).to_vec())
}

fn decode_key(bytes: &[u8]) -> io::Result<PrivateKey> {
    <[u8; KEY_BYTES]>::try_from(bytes).map(PrivateKey::from_bytes).map_err(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[test]
    fn the_key_is_generated_once_with_mode_0600() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = KeyFile::new(dir.path());
        assert_eq!(file.load().expect("no error"), None);
        let key = file.ensure().expect("a key");
        assert_eq!(file.ensure().expect("a key"), key);
        assert_eq!(KeyFile::new(dir.path()).load().expect("no error"), Some(key));
        let mode = fs::metadata(dir.path().join(FILE)).expect("the file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn an_invalid_key_file_is_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = KeyFile::new(dir.path());
        fs::write(dir.path().join(FILE), b"half a key").expect("a file");
        fs::write(dir.path().join(".tunnel.key.new"), b"left behind").expect("a file");
        assert!(file.load().is_err());
        file.remove_temp_file().expect("a file that can be removed");
        assert!(!dir.path().join(".tunnel.key.new").exists());
        fs::write(dir.path().join(".tunnel.key.new"), b"left behind").expect("a file");
        let key = file.ensure().expect("a key");
        assert_eq!(file.load().expect("no error"), Some(key));
        assert_eq!(
            fs::metadata(dir.path().join(FILE)).expect("the file").permissions().mode() & 0o777,
            0o600
        );
    }

    #[test]
    fn golden_keys_load() {
        for golden in swarm_testkit::GoldenSet::all().expect("golden sets") {
            let dir = tempfile::tempdir().expect("a directory");
            golden.unpack("agent", dir.path()).expect("unpacks");
            assert!(KeyFile::new(dir.path()).load().expect("loads").is_some());
        }
    }
}
