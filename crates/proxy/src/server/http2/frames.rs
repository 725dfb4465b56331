//! Finds the header blocks in a client's frames (RFC 9113), and passes them through the [`PathEscaper`]. All other bytes stay unchanged.

use super::path_escaper::PathEscaper;
use crate::server::request_scanner::HEAD_BYTES_MAX;
use bytes::{Buf as _, BufMut as _, BytesMut};
use std::io;
use tokio_util::codec::Decoder;

const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;
/// The default of HTTP/2, which the proxy does not raise.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;
/// A larger header block ends the connection. The margin lets h2 answer an oversized head with status 431.
const BLOCK_BYTES_MAX: usize = 2 * HEAD_BYTES_MAX as usize;
const PRIORITY_BYTES: usize = 5;

const TYPE_HEADERS: u8 = 1;
const TYPE_CONTINUATION: u8 = 9;
const FLAG_END_STREAM: u8 = 0x01;
const FLAG_END_HEADERS: u8 = 0x04;
const FLAG_PADDED: u8 = 0x08;
const FLAG_PRIORITY: u8 = 0x20;

pub(super) struct FrameRewriter {
    /// The rest of the preface, or of a frame without headers.
    unchanged_bytes: usize,
    partial_block: Option<HeaderBlock>,
    escaper: PathEscaper,
}

#[derive(Clone, Copy)]
struct FrameHead {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

struct HeaderBlock {
    first_frame: FrameHead,
    fields: Vec<u8>,
    /// Includes the heads of the frames, so that empty frames count too.
    received_bytes: usize,
}

impl Default for FrameRewriter {
    fn default() -> Self {
        Self { unchanged_bytes: PREFACE_BYTES, partial_block: None, escaper: PathEscaper::default() }
    }
}

impl Decoder for FrameRewriter {
    type Item = BytesMut;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<BytesMut>> {
        while self.unchanged_bytes == 0 {
            let Some(head) = FrameHead::parse(input) else { return Ok(None) };
            if head.kind != TYPE_HEADERS && self.partial_block.is_none() {
                self.unchanged_bytes = FRAME_HEAD_BYTES + head.length;
                break;
            }
            if head.length > PAYLOAD_BYTES_MAX {
                return Err(io::ErrorKind::InvalidData.into());
            }
            let Some(payload) = input[FRAME_HEAD_BYTES..].get(..head.length) else { return Ok(None) };
            let block = match self.partial_block.take() {
                Some(block) => block.append(head, payload),
                None => HeaderBlock::begin(head, payload),
            };
            let block = block.ok_or(io::ErrorKind::InvalidData)?;
            input.advance(FRAME_HEAD_BYTES + head.length);
            if head.flags & FLAG_END_HEADERS != 0 {
                let fields = self.escaper.rewrite_block(&block.fields).ok_or(io::ErrorKind::InvalidData)?;
                return Ok(Some(encode_block(block.first_frame, &fields)));
            }
            self.partial_block = Some(block);
        }
        let length = self.unchanged_bytes.min(input.len());
        self.unchanged_bytes -= length;
        Ok((length > 0).then(|| input.split_to(length)))
    }
}

impl FrameHead {
    fn parse(input: &[u8]) -> Option<Self> {
        let mut head = input.get(..FRAME_HEAD_BYTES)?;
        Some(Self { length: head.get_uint(3) as usize, kind: head.get_u8(), flags: head.get_u8(), stream: head.get_u32() })
    }
}

impl HeaderBlock {
    /// Drops the padding and the priority, which h2 ignores.
    fn begin(head: FrameHead, mut payload: &[u8]) -> Option<Self> {
        let padding = if head.flags & FLAG_PADDED == 0 { 0 } else { *payload.split_off_first()? };
        let start = if head.flags & FLAG_PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
        let fields = payload.get(start..payload.len().checked_sub(padding.into())?)?.to_vec();
        Some(Self { first_frame: head, fields, received_bytes: FRAME_HEAD_BYTES + head.length })
    }

    fn append(mut self, head: FrameHead, payload: &[u8]) -> Option<Self> {
        self.fields.extend(payload);
        self.received_bytes += FRAME_HEAD_BYTES + head.length;
        (head.kind == TYPE_CONTINUATION && head.stream == self.first_frame.stream && self.received_bytes <= BLOCK_BYTES_MAX).then_some(self)
    }
}

fn encode_block(first_frame: FrameHead, mut fields: &[u8]) -> BytesMut {
    let mut frames = BytesMut::with_capacity(FRAME_HEAD_BYTES + fields.len());
    while frames.is_empty() || !fields.is_empty() {
        let (kind, flags) = if frames.is_empty() { (TYPE_HEADERS, first_frame.flags & FLAG_END_STREAM) } else { (TYPE_CONTINUATION, 0) };
        let (payload, rest) = fields.split_at(fields.len().min(PAYLOAD_BYTES_MAX));
        frames.put_uint(payload.len() as u64, 3);
        frames.put_slice(&[kind, if rest.is_empty() { flags | FLAG_END_HEADERS } else { flags }]);
        frames.put_u32(first_frame.stream);
        frames.put_slice(payload);
        fields = rest;
    }
    frames
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 1], payload].concat()
    }

    fn rewrite(frames: &[u8], part_bytes: usize) -> Option<Vec<u8>> {
        let mut rewriter = FrameRewriter { unchanged_bytes: 0, ..FrameRewriter::default() };
        let mut input = BytesMut::new();
        let mut output = Vec::new();
        for part in frames.chunks(part_bytes) {
            input.extend(part);
            while let Some(bytes) = rewriter.decode(&mut input).ok()? {
                output.extend(bytes);
            }
        }
        Some(output)
    }

    #[test]
    fn only_header_blocks_change_for_any_split_of_the_input() {
        let data = frame(0, 0, b"\x04\x03/?<");
        let start = frame(TYPE_HEADERS, FLAG_PADDED | FLAG_PRIORITY, b"\x02\0\0\0\0\x10\x04\x03/\0\0");
        let input = [start, frame(TYPE_CONTINUATION, FLAG_END_HEADERS, b"?<"), data.clone()].concat();
        let expected = [frame(TYPE_HEADERS, FLAG_END_HEADERS, b"\x04\x05/?%3C"), data].concat();
        for part_bytes in 1..=input.len() {
            assert_eq!(rewrite(&input, part_bytes).as_ref(), Some(&expected));
        }
    }

    #[test]
    fn an_interrupted_or_oversized_block_is_an_error() {
        for rest in [frame(0, 0, b""), frame(TYPE_CONTINUATION, 0, &[0; 128]).repeat(BLOCK_BYTES_MAX / 128)] {
            assert_eq!(rewrite(&[frame(TYPE_HEADERS, 0, b""), rest].concat(), 1000), None);
        }
    }

    proptest! {
        #[test]
        fn no_frame_causes_a_panic(flags: u8, bytes: Vec<u8>) {
            rewrite(&frame(TYPE_HEADERS, flags, &bytes), 7);
            let huffman_path = [vec![0x44, 0x80 | bytes.len() as u8], bytes].concat();
            rewrite(&frame(TYPE_HEADERS, FLAG_END_HEADERS, &huffman_path), 7);
        }
    }
}
