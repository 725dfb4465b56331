//! The one test that damages every record. It runs in the crate that declares the record.
//!
//! For example, it fails for a number in MessagePack: a power cut may fill the file with zeros, and
//! that format would read them as the number 0.

use super::{OnDamage, Record};
use crate::Durability;
use std::{fs, io::ErrorKind};

/// What a power cut or a failing disk leaves in a file.
const DAMAGES: [(&str, &[u8]); 5] = [
    ("no bytes", b""),
    ("a block of zeros", &[0; 4096]),
    ("an erased block of flash", &[0xff; 4096]),
    ("torn JSON", br#"{"version":1,"na"#),
    ("torn MessagePack", b"\x82\xa7version\x01\xa4na"),
];

impl<T> Record<T> {
    /// Panics unless the format notices each damage, and the load then does what is declared.
    #[doc(hidden)]
    pub fn run_damage_test(&self) {
        if matches!(self.on_damage, OnDamage::Fail) {
            assert_eq!(self.durability, Durability::Synced, "a power cut would break this promise");
        }

        let dir = tempfile::tempdir().expect("the test has a directory");
        let path = dir.path().join("record");
        assert!(matches!(self.load(&path), Ok(None)), "a missing file is no damage");

        for (damage, bytes) in DAMAGES {
            if self.format.accepts_any_text && str::from_utf8(bytes).is_ok() {
                continue;
            }
            fs::write(&path, bytes).expect("the test can write its directory");

            let loaded = self.load(&path).map_err(|error| error.kind());
            let loaded = loaded.map(|content| content.map(|content| self.bytes_of(&content)));

            let expected = match self.on_damage {
                OnDamage::Fail => Err(ErrorKind::InvalidData),
                OnDamage::Discard | OnDamage::DiscardAndWarn(_) => Ok(None),
                OnDamage::Assume(content) => Ok(Some(self.bytes_of(&content()))),
                OnDamage::Harmless => Ok(Some(bytes.to_vec())),
            };
            assert_eq!(loaded, expected, "the load of a file with {damage}");
        }
    }

    fn bytes_of(&self, content: &T) -> Vec<u8> {
        (self.format.encode)(content).expect("a loaded content can be saved")
    }
}
