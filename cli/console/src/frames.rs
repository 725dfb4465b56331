//! Decodes Docker's multiplexed stream of standard output and standard error.

use crate::error::{CliError, CliResult};
use crate::wording::reword_error;
use swarm_types::framing::{ENGINE_TAG_BYTES, Framing, LENGTH_BYTES};

/// A frame header holds the stream number, three zero bytes and the payload length.
const HEADER_BYTES: usize = ENGINE_TAG_BYTES + LENGTH_BYTES;
/// The stream on which the daemon reports its own errors.
const DAEMON_ERROR_STREAM: u8 = 3;

#[derive(Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    pub stream: u8,
    /// Includes the line feed.
    pub text: &'a [u8],
}

impl Frame<'_> {
    pub const STDERR: u8 = 2;
}

/// Reassembles frames from body chunks.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    buffer: Vec<u8>,
    read: usize,
}

impl FrameDecoder {
    /// Returns the text of a complete stream.
    pub fn decode_all(frames: &[u8]) -> CliResult<Vec<u8>> {
        let mut decoder = Self::default();
        decoder.extend(frames);

        let mut output = Vec::new();
        while let Some(Frame { text, .. }) = decoder.next_frame()? {
            output.extend(text);
        }
        decoder.finish().map(|()| output)
    }

    pub fn extend(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.read);
        self.read = 0;
        self.buffer.extend_from_slice(chunk);
    }

    /// Returns the next complete frame. Fails on an invalid header and on an error frame from the
    /// daemon.
    pub fn next_frame(&mut self) -> CliResult<Option<Frame<'_>>> {
        let unread = &self.buffer[self.read..];
        if unread.len() < HEADER_BYTES {
            return Ok(None);
        }

        let (tag, mut rest) = unread.split_at(ENGINE_TAG_BYTES);
        let stream = tag[0];
        if stream > DAEMON_ERROR_STREAM {
            return Err(CliError::new(format!("Unrecognized input header: {stream}")));
        }

        let text = Framing::UNLIMITED.split(&mut rest).expect("no length exceeds the limit");
        let Some(text) = text else { return Ok(None) };
        if stream == DAEMON_ERROR_STREAM {
            return Err(CliError::new(format!(
                "error from daemon in stream: {}",
                reword_error(String::from_utf8_lossy(text).trim_end())
            )));
        }

        self.read += HEADER_BYTES + text.len();
        Ok(Some(Frame { stream, text }))
    }

    /// Fails if the stream ended inside a frame.
    pub fn finish(&self) -> CliResult {
        if self.read == self.buffer.len() { Ok(()) } else { Err(CliError::new("unexpected EOF")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(stream: u8, text: &str) -> Vec<u8> {
        let length = u32::try_from(text.len()).expect("is short").to_be_bytes();
        [&[stream, 0, 0, 0][..], &length, text.as_bytes()].concat()
    }

    #[test]
    fn frames_are_reassembled_from_any_chunk_size() {
        let bytes = [framed(1, "a\n"), framed(2, ""), framed(1, "b\n")].concat();
        for size in 1..bytes.len() {
            let mut decoder = FrameDecoder::default();
            let mut seen = Vec::new();
            for chunk in bytes.chunks(size) {
                decoder.extend(chunk);
                while let Some(Frame { stream, text }) =
                    decoder.next_frame().expect("the input is valid")
                {
                    seen.push((stream, text.to_vec()));
                }
            }
            assert_eq!(seen, [(1, b"a\n".to_vec()), (2, vec![]), (1, b"b\n".to_vec())]);
            assert_eq!(decoder.finish(), Ok(()));
        }
        let mut decoder = FrameDecoder::default();
        decoder.extend(&framed(3, "Error grabbing logs: x\n"));
        assert_eq!(
            decoder.next_frame(),
            Err(CliError::new("error from daemon in stream: Error grabbing logs: x"))
        );
        decoder = FrameDecoder::default();
        decoder.extend(&framed(1, "cut off")[..9]);
        assert_eq!(decoder.next_frame(), Ok(None));
        assert_eq!(decoder.finish(), Err(CliError::new("unexpected EOF")));
    }
}
