//! Converts between the content of a record and the bytes of its file.

use serde::{Serialize, de::DeserializeOwned};
use std::{
    error::Error,
    io::{self, ErrorKind},
};

/// How a [`Record`](crate::Record) stores a `T`.
pub struct Format<T> {
    pub(super) encode: fn(&T) -> io::Result<Vec<u8>>,
    pub(super) decode: fn(&[u8]) -> io::Result<T>,
    pub(super) accepts_any_text: bool,
}

impl<T> Format<T> {
    /// `decode` reports damage with [`damaged`]. An error of another kind always fails the load.
    pub const fn custom(
        encode: fn(&T) -> io::Result<Vec<u8>>,
        decode: fn(&[u8]) -> io::Result<T>,
    ) -> Self {
        Self { encode, decode, accepts_any_text: false }
    }
}

impl<T: Serialize + DeserializeOwned> Format<T> {
    pub const fn json() -> Self {
        Self::custom(|content| Ok(serde_json::to_vec(content)?), decode_json)
    }

    /// With indentation, for a file that operators read.
    pub const fn pretty_json() -> Self {
        Self::custom(|content| Ok(serde_json::to_vec_pretty(content)?), decode_json)
    }

    /// With the names of the fields.
    pub const fn message_pack() -> Self {
        Self::custom(
            |content| rmp_serde::to_vec_named(content).map_err(io::Error::other),
            |bytes| rmp_serde::from_slice(bytes).map_err(damaged),
        )
    }
}

impl<T: From<String> + AsRef<str>> Format<T> {
    /// Only invalid UTF-8 is damage. The reader checks the rest.
    pub const fn text() -> Self {
        Self {
            encode: |text| Ok(text.as_ref().as_bytes().to_vec()),
            decode: |bytes| io::read_to_string(bytes).map(T::from),
            accepts_any_text: true,
        }
    }
}

impl Format<Vec<u8>> {
    /// Recognizes no damage, and therefore goes with [`OnDamage::Harmless`](crate::OnDamage).
    pub const fn bytes() -> Self {
        Self::custom(|bytes| Ok(bytes.clone()), |bytes| Ok(bytes.to_vec()))
    }
}

/// Returns the error for a file that does not have its format. It has the message of `reason`.
pub fn damaged(reason: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

fn decode_json<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    serde_json::from_slice(bytes).map_err(damaged)
}
