//! The messages of sessions, log streams and the proxy's socket. Each is one frame of
//! [`swarm_types::framing`] with a format byte, then a MessagePack value with field names.
//!
//! Field names let versions N and N+1 read each other, provided that new fields are optional. The
//! format byte allows another encoding. The decoder skips a message whose kind it does not know, so
//! the next version may add kinds.

use bytes::{Buf, Bytes, BytesMut};
use serde::de::{self, DeserializeOwned, IgnoredAny, value::StrDeserializer};
use std::collections::BTreeMap;
use swarm_types::{
    framing::{FrameTooLarge, Framing},
    msgpack::MessagePack,
};

/// MessagePack with field names.
pub const FORMAT: u8 = 1;

/// Excludes the length prefix. A complete assignment of 2,000 tasks with as many templates is far
/// smaller.
pub const FRAME_BYTES_MAX: usize = 64 << 20;
/// Limits the frames whose size follows the state: from a manager to an agent, and from an agent to
/// its proxy.
pub const LARGE_FRAME_BYTES_MAX: usize = i32::MAX as usize;

/// Any of these errors ends the stream.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error("frame of {0} bytes is too large")]
    TooLarge(usize),
    #[error("unknown frame format {0}")]
    Format(u8),
    #[error("empty frame")]
    Empty,
    #[error("could not encode the frame")]
    Encode(#[from] rmp_serde::encode::Error),
    #[error("could not decode the frame")]
    Decode(#[from] rmp_serde::decode::Error),
}

impl From<FrameTooLarge> for FrameError {
    fn from(FrameTooLarge(bytes): FrameTooLarge) -> Self {
        Self::TooLarge(bytes)
    }
}

pub fn encode<T: MessagePack>(value: &T) -> Result<Bytes, FrameError> {
    encode_with_max(value, FRAME_BYTES_MAX)
}

/// `bytes_max` is the limit of the receiver's [`FrameDecoder`].
pub fn encode_with_max<T: MessagePack>(value: &T, bytes_max: usize) -> Result<Bytes, FrameError> {
    let body = value.to_msgpack()?;
    Ok(Framing::with_max(bytes_max).encode(&[&[FORMAT], &body])?)
}

/// Buffers received bytes and decodes complete frames.
#[derive(Debug)]
pub struct FrameDecoder {
    buffer: BytesMut,
    framing: Framing,
}

impl Default for FrameDecoder {
    fn default() -> Self {
        Self::with_max(FRAME_BYTES_MAX)
    }
}

impl FrameDecoder {
    /// Rejects a longer frame by its length prefix, before the frame is buffered.
    #[must_use]
    pub fn with_max(bytes_max: usize) -> Self {
        Self { buffer: BytesMut::new(), framing: Framing::with_max(bytes_max) }
    }

    pub fn extend(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns `None` until the next frame is complete. Skips variants that the enum `T` lacks. The
    /// decoder is unusable after an error.
    pub fn next_value<T: MessagePack + DeserializeOwned>(
        &mut self,
    ) -> Result<Option<T>, FrameError> {
        while let Some(body) = self.next_body()? {
            match T::from_msgpack(&body) {
                Err(_) if message_kind(&body).is_some_and(is_unknown_variant::<T>) => {}
                decoded => return Ok(Some(decoded?)),
            }
        }
        Ok(None)
    }

    fn next_body(&mut self) -> Result<Option<BytesMut>, FrameError> {
        let Some(mut frame) = self.framing.take(&mut self.buffer)? else { return Ok(None) };
        // An idle stream must not keep the memory of its largest message.
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }

        match frame.try_get_u8() {
            Ok(FORMAT) => Ok(Some(frame)),
            Ok(format) => Err(FrameError::Format(format)),
            Err(_) => Err(FrameError::Empty),
        }
    }
}

/// Returns the variant name of a well-formed enum value, which is either a string or a map with one
/// entry.
fn message_kind(body: &[u8]) -> Option<&str> {
    const MAP_OF_ONE_ENTRY: u8 = 0x81;
    if body.first() == Some(&MAP_OF_ONE_ENTRY) {
        rmp_serde::from_slice::<BTreeMap<&str, IgnoredAny>>(body).ok()?.into_keys().next()
    } else {
        rmp_serde::from_slice(body).ok()
    }
}

/// Deserializes the name alone, so that an unknown variant inside a known message does not count.
fn is_unknown_variant<T: DeserializeOwned>(name: &str) -> bool {
    matches!(T::deserialize(StrDeserializer::new(name)), Err(VariantError::Unknown))
}

#[derive(Debug, thiserror::Error)]
enum VariantError {
    #[error("unknown variant")]
    Unknown,
    #[error("the variant needs content")]
    NeedsContent,
}

impl de::Error for VariantError {
    fn custom<T: std::fmt::Display>(_message: T) -> Self {
        Self::NeedsContent
    }

    fn unknown_variant(_variant: &str, _expected: &'static [&'static str]) -> Self {
        Self::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FromAgent, FromManager, LogCommand, LogMessage};

    #[test]
    fn values_survive_any_split_of_the_bytes() {
        let values = [FromAgent::Heartbeat, FromAgent::Goodbye { reason: "moving".into() }];
        let bytes: Vec<u8> =
            values.iter().flat_map(|v| encode(v).expect("encodes").to_vec()).collect();
        for split in 1..bytes.len() {
            let mut decoder = FrameDecoder::default();
            let mut got = Vec::new();
            for part in bytes.chunks(split) {
                decoder.extend(part);
                while let Some(value) = decoder.next_value::<FromAgent>().expect("decodes") {
                    got.push(value);
                }
            }
            assert_eq!(got, values);
        }
    }

    #[test]
    fn an_invalid_frame_is_an_error() {
        let mut decoder = FrameDecoder::default();
        decoder.extend(&[0, 0, 0, 0]);
        assert!(matches!(decoder.next_value::<FromAgent>(), Err(FrameError::Empty)));
        let mut decoder = FrameDecoder::default();
        decoder.extend(&[0xff, 0xff, 0xff, 0xff]);
        assert!(matches!(decoder.next_value::<FromAgent>(), Err(FrameError::TooLarge(_))));
        let mut decoder = FrameDecoder::with_max(8);
        decoder.extend(&[0, 0, 0, 9]);
        assert!(matches!(decoder.next_value::<FromAgent>(), Err(FrameError::TooLarge(9))));
        let mut decoder = FrameDecoder::default();
        decoder.extend(&[0, 0, 0, 2, 9, 9]);
        assert!(matches!(decoder.next_value::<FromAgent>(), Err(FrameError::Format(9))));
        let mut decoder = FrameDecoder::default();
        decoder.extend(&[0, 0, 0, 2, 1, 0xc1]);
        assert!(matches!(decoder.next_value::<FromAgent>(), Err(FrameError::Decode(_))));
    }

    #[derive(serde::Serialize, serde::Deserialize)]
    enum NextMessage {
        Ping,
        Metrics { values: Vec<u64> },
        StatusesAcked { added: Vec<u64>, seq: u64 },
        Close(String),
    }

    swarm_types::impl_msgpack!(NextMessage);

    fn decode<T: MessagePack + DeserializeOwned>(
        messages: &[NextMessage],
    ) -> Result<Option<T>, FrameError> {
        let mut decoder = FrameDecoder::default();
        messages.iter().for_each(|message| decoder.extend(&encode(message).expect("encodes")));
        decoder.next_value()
    }

    #[test]
    fn unknown_kinds_and_fields_are_skipped() {
        let messages = [
            NextMessage::Ping,
            NextMessage::Metrics { values: vec![1] },
            NextMessage::StatusesAcked { added: vec![2], seq: 7 },
        ];
        assert_eq!(
            decode(&messages).expect("decodes"),
            Some(FromManager::StatusesAcked { seq: 7 })
        );
        assert_eq!(decode::<FromAgent>(&messages).expect("skips"), None);
        assert_eq!(decode::<LogCommand>(&messages).expect("skips"), None);
        assert_eq!(decode::<LogMessage>(&messages).expect("skips"), None);
    }

    #[test]
    fn a_malformed_message_is_not_skipped() {
        assert!(decode::<FromManager>(&[NextMessage::Close("UnknownReason".into())]).is_err());
        let mut decoder = FrameDecoder::default();
        // The map has the unknown key `X` and no value.
        decoder.extend(&[0, 0, 0, 4, FORMAT, 0x81, 0xa1, b'X']);
        assert!(decoder.next_value::<FromManager>().is_err());
    }

    #[test]
    fn only_adjacent_protocol_versions_are_compatible() {
        let own = crate::PROTOCOL_VERSION;
        assert_eq!(
            [own - 2, own - 1, own, own + 1, own + 2].map(crate::is_compatible_protocol),
            [false, true, true, true, false]
        );
    }
}
