//! Decodes Docker's multiplexed log stream and the attributes of its lines.

use crate::error::{Failure, Outcome};
use std::collections::BTreeMap;

/// A frame header holds the stream number, three zero bytes and the payload length.
const HEADER_BYTES: usize = 8;
/// The stream on which the daemon reports its own errors.
const OF_DAEMON: u8 = 3;
/// The attributes that identify the source of a line.
const CONTEXT: [&str; 3] = ["com.docker.swarm.node.id", "com.docker.swarm.service.id", "com.docker.swarm.task.id"];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    pub(super) output: u8,
    /// Includes the line feed.
    pub(super) text: &'a [u8],
}

impl Entry<'_> {
    pub(super) const STDERR: u8 = 2;
}

/// Reassembles frames from body chunks.
#[derive(Debug, Default)]
pub(super) struct Lines {
    held: Vec<u8>,
    read: usize,
}

impl Lines {
    pub(super) fn extend(&mut self, piece: &[u8]) {
        self.held.drain(..self.read);
        self.read = 0;
        self.held.extend_from_slice(piece);
    }

    /// Returns the next complete frame. Fails on an invalid header and on an error frame from the daemon.
    pub(super) fn next(&mut self) -> Outcome<Option<Entry<'_>>> {
        let Some((header, rest)) = self.held[self.read..].split_first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let [output, _, _, _, length @ ..] = *header;
        if output > OF_DAEMON {
            return Err(Failure::new(format!("Unrecognized input header: {output}")));
        }
        let length = u32::from_be_bytes(length) as usize;
        let Some(text) = rest.get(..length) else { return Ok(None) };
        if output == OF_DAEMON {
            return Err(Failure::new(format!("error from daemon in stream: {}", String::from_utf8_lossy(text).trim_end())));
        }
        self.read += HEADER_BYTES + length;
        Ok(Some(Entry { output, text }))
    }

    /// Fails if the stream ended inside a frame.
    pub(super) fn finish(&self) -> Outcome {
        if self.read == self.held.len() { Ok(()) } else { Err(Failure::new("unexpected EOF")) }
    }
}

/// The ids of the node, service and task that wrote a line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Context {
    pub(super) node: String,
    pub(super) service: String,
    pub(super) task: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line<'a> {
    /// Includes the trailing space. Empty without `--timestamps`.
    pub(super) time: &'a [u8],
    /// The input of [`Context::read`].
    pub(super) noted: &'a [u8],
    pub(super) text: &'a [u8],
}

impl<'a> Line<'a> {
    /// Splits `[TIMESTAMP] ATTRIBUTES TEXT`.
    pub(super) fn read(entry: &'a [u8], timestamps: bool) -> Outcome<Self> {
        let space = |text: &[u8]| text.iter().position(|byte| *byte == b' ').ok_or_else(|| invalid(entry));
        let (time, rest) = entry.split_at(if timestamps { space(entry)? + 1 } else { 0 });
        let (noted, text) = rest.split_at(space(rest)?);
        Ok(Self { time, noted, text: &text[1..] })
    }
}

impl Context {
    /// Parses comma-separated `name=value` attributes. Returns the source and the remaining attributes.
    pub(super) fn read(noted: &[u8]) -> Outcome<(Self, String)> {
        let pairs = String::from_utf8_lossy(noted);
        let pair = |pair: &str| pair.split_once('=').map(|(name, value)| (plain(name), plain(value)));
        let mut pairs: BTreeMap<String, String> = pairs.split(',').filter_map(pair).collect();
        let mut part = |name: &str| pairs.remove(name).ok_or_else(|| invalid(noted));
        let [node, service, task] = CONTEXT;
        let context = Self { node: part(node)?, service: part(service)?, task: part(task)? };
        let others: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Ok((context, others.join(",")))
    }
}

fn invalid(text: &[u8]) -> Failure {
    Failure::new(format!("invalid context in log message: {}", String::from_utf8_lossy(text)))
}

/// Decodes a URL query component.
fn plain(text: &str) -> String {
    percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOSE: &str = "com.docker.swarm.node.id=n,com.docker.swarm.service.id=s,com.docker.swarm.task.id=t";

    fn framed(output: u8, text: &str) -> Vec<u8> {
        let length = u32::try_from(text.len()).expect("is short").to_be_bytes();
        [&[output, 0, 0, 0][..], &length, text.as_bytes()].concat()
    }

    #[test]
    fn entries_come_whole_whatever_the_pieces() {
        let bytes = [framed(1, "a\n"), framed(2, ""), framed(1, "b\n")].concat();
        for size in 1..bytes.len() {
            let (mut lines, mut seen) = (Lines::default(), Vec::new());
            for piece in bytes.chunks(size) {
                lines.extend(piece);
                while let Some(Entry { output, text }) = lines.next().expect("reads") {
                    seen.push((output, text.to_vec()));
                }
            }
            assert_eq!(seen, [(1, b"a\n".to_vec()), (2, vec![]), (1, b"b\n".to_vec())]);
            assert_eq!(lines.finish(), Ok(()));
        }
        let mut lines = Lines::default();
        lines.extend(&framed(3, "Error grabbing logs: x\n"));
        assert_eq!(lines.next(), Err(Failure::new("error from daemon in stream: Error grabbing logs: x")));
        lines = Lines::default();
        lines.extend(&framed(1, "cut off")[..9]);
        assert_eq!(lines.next(), Ok(None));
        assert_eq!(lines.finish(), Err(Failure::new("unexpected EOF")));
    }

    #[test]
    fn lines_tell_whose_they_are() {
        let text = format!("12:00 {WHOSE} a b\n");
        let line = Line::read(text.as_bytes(), true).expect("reads");
        assert_eq!(line, Line { time: b"12:00 ", noted: WHOSE.as_bytes(), text: b"a b\n" });
        let text = format!("{WHOSE} \n");
        assert_eq!(Line::read(text.as_bytes(), false), Ok(Line { time: b"", noted: WHOSE.as_bytes(), text: b"\n" }));
        let context = Context { node: "n".into(), service: "s".into(), task: "t".into() };
        let noted = format!("a=1%2C2,{WHOSE},zone=x+y");
        assert_eq!(Context::read(noted.as_bytes()), Ok((context, "a=1,2,zone=x y".into())));
        let invalid = |text| Err(Failure::new(format!("invalid context in log message: {text}")));
        assert_eq!((Line::read(b"nothing", false).map(drop), Context::read(b"a=b").map(drop)), (invalid("nothing"), invalid("a=b")));
    }
}
