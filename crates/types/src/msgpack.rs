//! MessagePack with field names, the encoding of the Raft log, of snapshots and of messages.
//!
//! serde is generic, so each crate that calls `rmp_serde::from_slice::<Batch>` compiles a decoder
//! for every type within a batch: several megabytes. The methods of [`MessagePack`] are plain
//! functions, which only the crate that owns the type compiles.

use serde::Serialize;

#[doc(hidden)]
pub use rmp_serde::{encode::write_named, from_slice};

/// A value has refused its encoding.
pub type EncodeError = rmp_serde::encode::Error;
/// The bytes are truncated, or hold a value of another type.
pub type DecodeError = rmp_serde::decode::Error;

/// A type whose own crate compiles its encoder and its decoder. Implement it with
/// [`impl_msgpack`](crate::impl_msgpack).
pub trait MessagePack: Sized {
    /// Appends the value to `out`. After an error, `out` may end with a part of the value.
    fn write_msgpack(&self, out: &mut Vec<u8>) -> Result<(), EncodeError>;

    /// Decodes the value at the start of `bytes`, and skips the fields that it does not know.
    fn from_msgpack(bytes: &[u8]) -> Result<Self, DecodeError>;

    /// Returns the value in a new buffer.
    fn to_msgpack(&self) -> Result<Vec<u8>, EncodeError> {
        let mut bytes = Vec::new();
        self.write_msgpack(&mut bytes)?;
        Ok(bytes)
    }
}

/// Implements [`MessagePack`] for types that implement `Serialize` and `Deserialize`.
#[macro_export]
macro_rules! impl_msgpack {
    ($($name:ty),+) => {$(
        impl $crate::msgpack::MessagePack for $name {
            fn write_msgpack(&self, out: &mut Vec<u8>) -> Result<(), $crate::msgpack::EncodeError> {
                $crate::msgpack::write_named(out, self)
            }

            fn from_msgpack(bytes: &[u8]) -> Result<Self, $crate::msgpack::DecodeError> {
                $crate::msgpack::from_slice(bytes)
            }
        }
    )+};
}

// The state and the messages both contain these. In an unoptimized build, their crates reuse the
// instances of this one.
impl_msgpack!(crate::TaskSpec, crate::TaskStatus, crate::NodeDescription);

/// Encodes a small value of any type.
///
/// Unlike `rmp_serde::to_vec_named`, it has the same type of writer as [`MessagePack`], so no
/// encoder exists twice.
pub fn to_vec<T: Serialize>(value: &T) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = Vec::new();
    write_named(&mut bytes, value)?;
    Ok(bytes)
}
