//! Frames a message as a four-byte big-endian length and that many bytes of MessagePack.

use serde::{Serialize, de::DeserializeOwned};
use std::io::{self, ErrorKind, Read, Write};

/// A frame carries a whole pack, and a pack has the whole listing of a directory. This suffices for
/// two million entries.
const FRAME_BYTES_MAX: usize = 128 << 20;

pub fn write_frame(mut output: impl Write, message: &impl Serialize) -> io::Result<()> {
    let mut frame = vec![0; 4];
    rmp_serde::encode::write_named(&mut frame, message).map_err(io::Error::other)?;
    let length = check_length(frame.len() - 4)? as u32;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    output.write_all(&frame)
}

pub fn read_frame<T: DeserializeOwned>(mut input: impl Read) -> io::Result<T> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;

    let mut frame = vec![0; check_length(u32::from_be_bytes(length) as usize)?];
    input.read_exact(&mut frame)?;
    let mut decoder = rmp_serde::Deserializer::from_read_ref(&frame);
    decoder.set_max_depth(16);
    // The error of the decoder may quote a secret.
    T::deserialize(&mut decoder)
        .map_err(|_| io::Error::new(ErrorKind::InvalidData, "a message is invalid"))
}

fn check_length(bytes: usize) -> io::Result<usize> {
    if bytes <= FRAME_BYTES_MAX {
        Ok(bytes)
    } else {
        Err(io::Error::new(ErrorKind::InvalidData, "a message is too large"))
    }
}
