//! Reads and writes the small state files of all programs.
//!
//! For example, a power cut leaves the agent's list of fetched images empty. The list is a cache,
//! so the agent starts without it. An empty `node.json` stops the agent instead, because that file
//! promises that the host is a member. [`declare_record!`](crate::declare_record) has the recipe.

mod damage_test;
mod format;

pub use format::{Format, damaged};

use crate::{Durability, FileMode, beneath::Directory, ignore_not_found, replace_file};
use std::{
    fs,
    io::{self, ErrorKind},
    path::Path,
};
use zeroize::Zeroizing;

/// Far more than a record needs. Another party may have put a larger file into its [`Directory`],
/// which is then an error.
const FOREIGN_BYTES_MAX: u64 = 16 << 20;

/// Declares a [`Record`], together with the test `NAME::damage_has_the_declared_effect`.
///
/// To add a state file, declare it at the top of the module that owns it. No list needs a row.
///
/// ```text
/// declare_record! {
///     /// Without the file, the agent counts from zero.
///     const START_COUNT: Record<u64> = Record {
///         format: Format::json(),
///         mode: FileMode::Private,
///         durability: Durability::Unsynced,
///         on_damage: OnDamage::Discard,
///     };
/// }
///
/// let starts = START_COUNT.load(&path)?.unwrap_or(0);
/// START_COUNT.save(&path, &(starts + 1))?;
/// ```
#[macro_export]
macro_rules! declare_record {
    ($(
        $(#[$attribute:meta])*
        $visibility:vis const $name:ident: Record<$content:ty> = Record {
            format: $format:expr,
            mode: $mode:expr,
            durability: $durability:expr,
            on_damage: $on_damage:expr,
        };
    )+) => {$(
        $(#[$attribute])*
        $visibility const $name: $crate::Record<$content> =
            $crate::Record::without_damage_test($format, $mode, $durability, $on_damage);

        #[cfg(test)]
        #[allow(non_snake_case, reason = "the test has the name of its record")]
        mod $name {
            #[test]
            fn damage_has_the_declared_effect() {
                super::$name.run_damage_test();
            }
        }
    )+};
}

/// One kind of state file with the content `T`. [`declare_record!`](crate::declare_record) creates
/// it.
///
/// The methods with a path suit only a private directory. Writes to one file must not overlap.
/// Some records hold keys, so the bytes of a file are wiped from memory after their use.
pub struct Record<T> {
    format: Format<T>,
    mode: FileMode,
    durability: Durability,
    on_damage: OnDamage<T>,
}

/// What it means that a file does not have its format.
pub enum OnDamage<T> {
    /// The file is a promise. The load fails with [`ErrorKind::InvalidData`].
    Fail,
    /// The file is a cache, and counts as missing.
    Discard,
    /// As `Discard`, and the log gets this message.
    DiscardAndWarn(&'static str),
    /// The existence of the file says something, so it counts as a file with this content.
    Assume(fn() -> T),
    /// The format takes any bytes, and the reader copes with them.
    Harmless,
}

impl<T> Record<T> {
    /// Only `declare_record!` calls this, which `xtask` checks.
    #[doc(hidden)]
    pub const fn without_damage_test(
        format: Format<T>,
        mode: FileMode,
        durability: Durability,
        on_damage: OnDamage<T>,
    ) -> Self {
        Self { format, mode, durability, on_damage }
    }

    /// Returns `None` if the file is missing or discarded. A failed read is an error, and no
    /// damage.
    pub fn load(&self, path: &Path) -> io::Result<Option<T>> {
        match ignore_not_found(fs::read(path))? {
            Some(bytes) => self.decode(path, &Zeroizing::new(bytes)),
            None => Ok(None),
        }
    }

    /// As [`Self::load`], but a file that cannot be read also counts as missing.
    ///
    /// # Panics
    /// If the record has [`OnDamage::Fail`], whatever the state of the file.
    pub fn load_or_discard(&self, path: &Path) -> Option<T> {
        assert!(!matches!(self.on_damage, OnDamage::Fail), "a promise is never discarded");

        self.load(path).unwrap_or_else(|error| {
            self.log_discard(path, &error);
            None
        })
    }

    /// As [`Self::load`], in a directory that another party can write.
    pub fn load_in(&self, directory: &Directory, name: &str) -> io::Result<Option<T>> {
        match ignore_not_found(directory.read_file(name, FOREIGN_BYTES_MAX))? {
            Some(bytes) => self.decode(Path::new(name), &Zeroizing::new(bytes)),
            None => Ok(None),
        }
    }

    /// As [`Self::load`], for bytes that the caller has read from `path`.
    pub fn decode(&self, path: &Path, bytes: &[u8]) -> io::Result<Option<T>> {
        let damage = match (self.format.decode)(bytes) {
            Ok(content) => return Ok(Some(content)),
            Err(error) if error.kind() == ErrorKind::InvalidData => error,
            // For example, a newer release has written the file.
            Err(error) => return Err(error),
        };

        match self.on_damage {
            OnDamage::Fail | OnDamage::Harmless => Err(damage),
            OnDamage::Discard | OnDamage::DiscardAndWarn(_) => {
                self.log_discard(path, &damage);
                Ok(None)
            }
            OnDamage::Assume(content) => Ok(Some(content())),
        }
    }

    /// Creates or replaces the file in an existing directory. A reader finds the old or the new
    /// content, also after an error.
    pub fn save(&self, path: &Path, content: &T) -> io::Result<()> {
        self.encode(content)?.save(path)
    }

    /// As [`Self::save`], in a directory that another party can write.
    ///
    /// # Panics
    /// Unless the record is private and synced, because a [`Directory`] writes no other files.
    pub fn save_in(&self, directory: &Directory, name: &str, content: &T) -> io::Result<()> {
        assert_eq!((self.mode, self.durability), (FileMode::Private, Durability::Synced));

        directory.replace_file(name, self.encode(content)?.as_bytes())
    }

    /// The half of [`Self::save`] that does not block.
    pub fn encode(&self, content: &T) -> io::Result<EncodedRecord> {
        let bytes = Zeroizing::new((self.format.encode)(content)?);
        Ok(EncodedRecord { bytes, mode: self.mode, durability: self.durability })
    }

    fn log_discard(&self, path: &Path, error: &io::Error) {
        if let OnDamage::DiscardAndWarn(warning) = self.on_damage {
            tracing::warn!(%error, path = %path.display(), "{warning}");
        }
    }
}

/// The next content of a file. It borrows nothing, so a blocking thread can save it.
pub struct EncodedRecord {
    bytes: Zeroizing<Vec<u8>>,
    mode: FileMode,
    durability: Durability,
}

impl EncodedRecord {
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// See [`Record::save`].
    pub fn save(&self, path: &Path) -> io::Result<()> {
        replace_file(path, &self.bytes, self.mode, self.durability)
    }
}

#[cfg(test)]
mod tests;
