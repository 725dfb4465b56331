//! Sends and receives the messages of `swarm-backup` and of the freezer, each as one frame of
//! MessagePack.

use serde::{Serialize, de::DeserializeOwned};
use std::io::{self, ErrorKind, Read, Write};
use swarm_types::framing::{Framing, FramingError};

/// A frame carries a whole pack, and a pack has the whole listing of a directory. This suffices for
/// two million entries.
const FRAMING: Framing = Framing::with_max(128 << 20);

pub fn write_message(mut output: impl Write, message: &impl Serialize) -> io::Result<()> {
    let frame = FRAMING
        .encode_in_place(|out| {
            rmp_serde::encode::write_named(out, message).map_err(io::Error::other)
        })
        .map_err(describe_error)?;
    output.write_all(&frame)
}

pub fn read_message<T: DeserializeOwned>(mut input: impl Read) -> io::Result<T> {
    let body = FRAMING.read(&mut input).map_err(describe_error)?;

    let mut decoder = rmp_serde::Deserializer::from_read_ref(&body);
    decoder.set_max_depth(16);
    // The error of the decoder may quote a secret.
    T::deserialize(&mut decoder)
        .map_err(|_| io::Error::new(ErrorKind::InvalidData, "a message is invalid"))
}

fn describe_error(error: FramingError) -> io::Error {
    match error {
        FramingError::TooLarge(_) => {
            io::Error::new(ErrorKind::InvalidData, "a message is too large")
        }
        FramingError::Io(error) => error,
    }
}
