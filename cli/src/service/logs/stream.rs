//! Decodes Docker's multiplexed log stream and the attributes of its lines.

use crate::error::{CliError, CliResult};
use crate::wording::reword_error;
use std::collections::BTreeMap;
use swarm_engine_api::decode_query_component;
use swarm_types::framing::{ENGINE_TAG_BYTES, Framing, LENGTH_BYTES};

/// A frame header holds the stream number, three zero bytes and the payload length.
const HEADER_BYTES: usize = ENGINE_TAG_BYTES + LENGTH_BYTES;
/// The stream on which the daemon reports its own errors.
const DAEMON_ERROR_STREAM: u8 = 3;
/// The attributes that identify the source of a line.
const SOURCE_ATTRIBUTES: [&str; 3] =
    ["com.docker.swarm.node.id", "com.docker.swarm.service.id", "com.docker.swarm.task.id"];
/// Only our own endpoint sends it, as `SERVICE.SLOT`.
const SLOT_ATTRIBUTE: &str = "com.docker.swarm.slot.name";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    pub(crate) stream: u8,
    /// Includes the line feed.
    pub(crate) text: &'a [u8],
}

impl Frame<'_> {
    pub(crate) const STDERR: u8 = 2;
}

/// Reassembles frames from body chunks.
#[derive(Debug, Default)]
pub(crate) struct FrameDecoder {
    buffer: Vec<u8>,
    read: usize,
}

impl FrameDecoder {
    /// Returns the text of a complete stream.
    pub(crate) fn decode_all(frames: &[u8]) -> CliResult<Vec<u8>> {
        let mut decoder = Self::default();
        decoder.extend(frames);

        let mut output = Vec::new();
        while let Some(Frame { text, .. }) = decoder.next()? {
            output.extend(text);
        }
        decoder.finish().map(|()| output)
    }

    pub(crate) fn extend(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.read);
        self.read = 0;
        self.buffer.extend_from_slice(chunk);
    }

    /// Returns the next complete frame. Fails on an invalid header and on an error frame from the
    /// daemon.
    pub(crate) fn next(&mut self) -> CliResult<Option<Frame<'_>>> {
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
    pub(crate) fn finish(&self) -> CliResult {
        if self.read == self.buffer.len() { Ok(()) } else { Err(CliError::new("unexpected EOF")) }
    }
}

/// The ids of the node, service and task that wrote a line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LogSource {
    pub(super) node: String,
    pub(super) service: String,
    pub(super) task: String,
    /// The name of the service, and the slot.
    pub(super) names: Option<(String, u64)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct LogLine<'a> {
    /// Includes the trailing space. Empty without `--timestamps`.
    pub(super) time: &'a [u8],
    /// The input of [`LogSource::parse`].
    pub(super) attributes: &'a [u8],
    pub(super) text: &'a [u8],
}

impl<'a> LogLine<'a> {
    /// Splits `[TIMESTAMP] ATTRIBUTES TEXT`.
    pub(super) fn parse(frame: &'a [u8], timestamps: bool) -> CliResult<Self> {
        let space =
            |text: &[u8]| text.iter().position(|byte| *byte == b' ').ok_or_else(|| invalid(frame));
        let (time, rest) = frame.split_at(if timestamps { space(frame)? + 1 } else { 0 });
        let (attributes, text) = rest.split_at(space(rest)?);
        Ok(Self { time, attributes, text: &text[1..] })
    }
}

impl LogSource {
    /// Parses comma-separated `name=value` attributes. Returns the source and the remaining
    /// attributes.
    pub(super) fn parse(attributes: &[u8]) -> CliResult<(Self, String)> {
        let pairs = String::from_utf8_lossy(attributes);
        let pair = |pair: &str| {
            pair.split_once('=')
                .map(|(name, value)| (decode_query_component(name), decode_query_component(value)))
        };
        let mut pairs: BTreeMap<String, String> = pairs.split(',').filter_map(pair).collect();

        let split_slot = |text: String| {
            text.rsplit_once('.')
                .and_then(|(service, slot)| Some((service.to_owned(), slot.parse().ok()?)))
        };
        let names = pairs.remove(SLOT_ATTRIBUTE).and_then(split_slot);

        let mut part = |name: &str| pairs.remove(name).ok_or_else(|| invalid(attributes));
        let [node, service, task] = SOURCE_ATTRIBUTES;
        let source = Self { node: part(node)?, service: part(service)?, task: part(task)?, names };

        let others: Vec<String> =
            pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Ok((source, others.join(",")))
    }
}

fn invalid(text: &[u8]) -> CliError {
    CliError::new(format!("invalid context in log message: {}", String::from_utf8_lossy(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str =
        "com.docker.swarm.node.id=n,com.docker.swarm.service.id=s,com.docker.swarm.task.id=t";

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
                while let Some(Frame { stream, text }) = decoder.next().expect("the input is valid")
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
            decoder.next(),
            Err(CliError::new("error from daemon in stream: Error grabbing logs: x"))
        );
        decoder = FrameDecoder::default();
        decoder.extend(&framed(1, "cut off")[..9]);
        assert_eq!(decoder.next(), Ok(None));
        assert_eq!(decoder.finish(), Err(CliError::new("unexpected EOF")));
    }

    #[test]
    fn attributes_identify_the_source() {
        let text = format!("12:00 {SOURCE} a b\n");
        let line = LogLine::parse(text.as_bytes(), true).expect("the input is valid");
        assert_eq!(
            line,
            LogLine { time: b"12:00 ", attributes: SOURCE.as_bytes(), text: b"a b\n" }
        );
        let text = format!("{SOURCE} \n");
        assert_eq!(
            LogLine::parse(text.as_bytes(), false),
            Ok(LogLine { time: b"", attributes: SOURCE.as_bytes(), text: b"\n" })
        );
        let source = LogSource {
            node: "n".into(),
            service: "s".into(),
            task: "t".into(),
            names: Some(("a.b".into(), 2)),
        };
        let attributes = format!("a=1%2C2,{SOURCE},{SLOT_ATTRIBUTE}=a.b.2,zone=x+y");
        assert_eq!(LogSource::parse(attributes.as_bytes()), Ok((source, "a=1,2,zone=x y".into())));
        let invalid = |text| Err(CliError::new(format!("invalid context in log message: {text}")));
        assert_eq!(
            (LogLine::parse(b"nothing", false).map(drop), LogSource::parse(b"a=b").map(drop)),
            (invalid("nothing"), invalid("a=b"))
        );
    }
}
