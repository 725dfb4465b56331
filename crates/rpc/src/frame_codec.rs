//! Runs [`swarm_types::framing`] on async streams. That crate is pure, so it cannot name tokio.

use bytes::{Buf as _, Bytes, BytesMut};
use std::io;
use swarm_types::framing::{ENGINE_TAG_BYTES, Framing, LENGTH_BYTES};
use tokio_util::codec::{Decoder, Encoder};

/// For `FramedRead` and `FramedWrite`, whose items are then the bodies of frames.
///
/// An end between two frames ends the stream. An end inside a frame is an error.
#[derive(Debug, Clone, Copy)]
pub struct FrameCodec(pub Framing);

impl Decoder for FrameCodec {
    type Item = BytesMut;
    type Error = io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<BytesMut>> {
        // With room for the whole frame, its rest arrives in few reads.
        if let Some(frame_bytes) = self.0.measure(buffer)? {
            buffer.reserve(frame_bytes.saturating_sub(buffer.len()));
        }

        Ok(self.0.take(buffer)?)
    }
}

impl Encoder<Bytes> for FrameCodec {
    type Error = io::Error;

    fn encode(&mut self, body: Bytes, out: &mut BytesMut) -> io::Result<()> {
        Ok(self.0.append(&[&body], out)?)
    }
}

/// Like [`FrameCodec`], but reads Docker's multiplexed output.
#[derive(Debug, Clone, Copy)]
pub struct EngineOutputDecoder(pub Framing);

impl Decoder for EngineOutputDecoder {
    /// The number of the output, and the body.
    type Item = (u8, BytesMut);
    type Error = io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<Self::Item>> {
        let Some(mut frame) = buffer.get(ENGINE_TAG_BYTES..) else { return Ok(None) };
        let Some(body) = self.0.split(&mut frame)? else { return Ok(None) };
        let body_bytes = body.len();
        let output = buffer[0];

        buffer.advance(ENGINE_TAG_BYTES + LENGTH_BYTES);
        Ok(Some((output, buffer.split_to(body_bytes))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt as _;
    use tokio_util::codec::FramedRead;

    const FRAMING: Framing = Framing::with_max(2);

    #[tokio::test]
    async fn only_an_end_between_frames_is_no_error() {
        let mut frame = BytesMut::new();
        FrameCodec(FRAMING).encode("hi".into(), &mut frame).unwrap();

        for end in 1..frame.len() {
            let mut truncated = FramedRead::new(&frame[..end], FrameCodec(FRAMING));
            assert!(truncated.next().await.unwrap().is_err(), "{end}");
        }

        let mut complete = FramedRead::new(&frame[..], FrameCodec(FRAMING));
        assert_eq!(complete.next().await.unwrap().unwrap(), "hi");
        assert!(complete.next().await.is_none());
    }

    #[tokio::test]
    async fn a_frame_of_the_engine_names_its_output() {
        let frame_and_tag: &[u8] = &[2, 0, 0, 0, 0, 0, 0, 2, b'h', b'i', 1, 0, 0, 0];

        let mut frames = FramedRead::new(frame_and_tag, EngineOutputDecoder(FRAMING));

        assert_eq!(frames.next().await.unwrap().unwrap(), (2, BytesMut::from("hi")));
        assert!(frames.next().await.unwrap().is_err());
    }
}
