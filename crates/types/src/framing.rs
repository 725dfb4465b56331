//! The one codec for frames with a length: four big-endian bytes, then a body of that size.
//!
//! For example, the body `hi` travels as `00 00 00 02 68 69`. A peer that announces 4 GiB is
//! refused after four bytes, before the reader allocates anything.
//!
//! To add a stream, declare a [`Framing`] with its size limit beside its messages. Then choose:
//!
//! | Transport | Reading | An end inside a frame |
//! |---|---|---|
//! | blocking | [`Framing::read`] | `UnexpectedEof`, as between two frames |
//! | async | `swarm_rpc::FrameCodec` | an error of the stream |
//! | chunks of an HTTP body | [`Framing::take`], [`Framing::split`] | the rest stays unread |
//!
//! The owner of a stream decides what a body means, and words the errors. Docker's multiplexed
//! output has the same frames, each after a tag of [`ENGINE_TAG_BYTES`].

use bytes::{Buf as _, Bytes, BytesMut};
use std::io::{self, Read, Write};

pub const LENGTH_BYTES: usize = 4;
/// In logs and execs, the number of the output and three zeros precede each frame.
pub const ENGINE_TAG_BYTES: usize = 4;

/// The frames of one kind of stream. Readers and writers both refuse a body above the limit.
#[derive(Debug, Clone, Copy)]
pub struct Framing {
    body_bytes_max: usize,
}

/// Holds the size of the body. A reader cannot continue after this error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("frame size too big")]
pub struct FrameTooLarge(pub usize);

#[derive(Debug, thiserror::Error)]
pub enum FramingError {
    #[error(transparent)]
    TooLarge(#[from] FrameTooLarge),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Framing {
    /// Accepts every length that fits into four bytes. A reader must trust its peer.
    pub const UNLIMITED: Self = Self::with_max(usize::MAX);

    /// The limit excludes the length.
    #[must_use]
    pub const fn with_max(body_bytes_max: usize) -> Self {
        Self { body_bytes_max }
    }

    /// Returns a frame whose body is the concatenation of `parts`.
    pub fn encode(self, parts: &[&[u8]]) -> Result<Bytes, FrameTooLarge> {
        let mut frame = BytesMut::new();
        self.append(parts, &mut frame)?;
        Ok(frame.freeze())
    }

    /// Like [`Self::encode`], but adds the frame to `out`. An error leaves `out` unchanged.
    pub fn append(self, parts: &[&[u8]], out: &mut BytesMut) -> Result<(), FrameTooLarge> {
        let body_bytes: usize = parts.iter().map(|part| part.len()).sum();
        let length = self.encode_length(body_bytes)?;

        out.reserve(LENGTH_BYTES + body_bytes);
        out.extend_from_slice(&length);
        for part in parts {
            out.extend_from_slice(part);
        }
        Ok(())
    }

    /// Returns a frame with the body that `append_body` adds, so a large body exists only once.
    pub fn encode_in_place(
        self,
        append_body: impl FnOnce(&mut Vec<u8>) -> io::Result<()>,
    ) -> Result<Vec<u8>, FramingError> {
        let mut frame = vec![0; LENGTH_BYTES];
        append_body(&mut frame)?;

        let (length, body) = frame.split_at_mut(LENGTH_BYTES);
        length.copy_from_slice(&self.encode_length(body.len())?);
        Ok(frame)
    }

    /// Writes the length and the body with two calls, so `out` should have a buffer.
    pub fn write(self, body: &[u8], out: &mut dyn Write) -> Result<(), FramingError> {
        out.write_all(&self.encode_length(body.len())?)?;
        Ok(out.write_all(body)?)
    }

    /// Blocks until the next body is complete. Reads no byte beyond it.
    pub fn read(self, input: &mut dyn Read) -> Result<Vec<u8>, FramingError> {
        let mut length = [0; LENGTH_BYTES];
        input.read_exact(&mut length)?;

        let mut body = vec![0; self.decode_length(length)?];
        input.read_exact(&mut body)?;
        Ok(body)
    }

    /// Removes the first frame from `buffer`, and returns its body. An incomplete frame stays.
    pub fn take(self, buffer: &mut BytesMut) -> Result<Option<BytesMut>, FrameTooLarge> {
        let Some(body) = self.split(&mut &buffer[..])? else { return Ok(None) };
        let body_bytes = body.len();

        buffer.advance(LENGTH_BYTES);
        Ok(Some(buffer.split_to(body_bytes)))
    }

    /// Like [`Self::take`], but for borrowed bytes.
    pub fn split<'a>(self, bytes: &mut &'a [u8]) -> Result<Option<&'a [u8]>, FrameTooLarge> {
        let Some(frame_bytes) = self.measure(bytes)? else { return Ok(None) };
        let Some((frame, rest)) = bytes.split_at_checked(frame_bytes) else { return Ok(None) };

        *bytes = rest;
        Ok(Some(&frame[LENGTH_BYTES..]))
    }

    /// Returns the size of the whole first frame, as soon as its length has arrived.
    pub fn measure(self, bytes: &[u8]) -> Result<Option<usize>, FrameTooLarge> {
        let Some(length) = bytes.first_chunk() else { return Ok(None) };
        Ok(Some(LENGTH_BYTES.saturating_add(self.decode_length(*length)?)))
    }

    fn encode_length(self, body_bytes: usize) -> Result<[u8; LENGTH_BYTES], FrameTooLarge> {
        match u32::try_from(body_bytes) {
            Ok(length) if body_bytes <= self.body_bytes_max => Ok(length.to_be_bytes()),
            _ => Err(FrameTooLarge(body_bytes)),
        }
    }

    fn decode_length(self, length: [u8; LENGTH_BYTES]) -> Result<usize, FrameTooLarge> {
        let body_bytes = u32::from_be_bytes(length) as usize;
        if body_bytes > self.body_bytes_max {
            return Err(FrameTooLarge(body_bytes));
        }
        Ok(body_bytes)
    }
}

impl From<FrameTooLarge> for io::Error {
    fn from(error: FrameTooLarge) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

impl From<FramingError> for io::Error {
    fn from(error: FramingError) -> Self {
        match error {
            FramingError::TooLarge(error) => error.into(),
            FramingError::Io(error) => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAMING: Framing = Framing::with_max(2);
    const FRAME: &[u8] = &[0, 0, 0, 2, b'h', b'i'];

    #[test]
    fn all_writers_produce_the_same_bytes() {
        let mut written = Vec::new();

        FRAMING.write(b"hi", &mut written).unwrap();

        assert_eq!(written, FRAME);
        assert_eq!(FRAMING.encode(&[b"h", b"i"]).unwrap(), FRAME);
        assert_eq!(FRAMING.encode_in_place(|out| out.write_all(b"hi")).unwrap(), FRAME);
    }

    #[test]
    fn all_readers_stop_at_the_end_of_a_frame() {
        let stream = [FRAME, &[0, 0, 0, 0], FRAME].concat();
        let mut input = &stream[..];
        let mut borrowed = &stream[..];
        let mut buffer = BytesMut::from(&stream[..]);

        for body in ["hi", "", "hi"].map(str::as_bytes) {
            assert_eq!(FRAMING.read(&mut input).unwrap(), body);
            assert_eq!(FRAMING.split(&mut borrowed), Ok(Some(body)));
            assert_eq!(FRAMING.take(&mut buffer).unwrap().unwrap(), body);
        }
    }

    #[test]
    fn an_incomplete_frame_is_never_returned() {
        for end in 0..FRAME.len() {
            let mut buffer = BytesMut::from(&FRAME[..end]);

            let error = FRAMING.read(&mut &FRAME[..end]).unwrap_err();
            let taken = FRAMING.take(&mut buffer);

            assert_eq!(io::Error::from(error).kind(), io::ErrorKind::UnexpectedEof);
            assert_eq!((taken, buffer.len()), (Ok(None), end));
        }
    }

    #[test]
    fn a_reader_refuses_a_large_frame_before_its_body_arrives() {
        let mut length: &[u8] = &[0, 0, 0, 3];

        assert_eq!(FRAMING.split(&mut length), Err(FrameTooLarge(3)));
        assert!(matches!(FRAMING.read(&mut length), Err(FramingError::TooLarge(_))));
    }

    #[test]
    fn a_writer_sends_no_part_of_a_large_frame() {
        let mut written = Vec::new();
        let mut buffer = BytesMut::new();

        assert!(FRAMING.write(b"hi!", &mut written).is_err());
        assert!(FRAMING.append(&[b"hi", b"!"], &mut buffer).is_err());
        assert!(FRAMING.encode_in_place(|out| out.write_all(b"hi!")).is_err());

        assert!(written.is_empty() && buffer.is_empty());
    }
}
