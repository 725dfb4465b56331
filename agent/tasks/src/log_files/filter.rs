//! Decides which entries of a log a client gets.

use bytes::BytesMut;
use swarm_host::engine_error::ExecutorError;
use swarm_protocol::{
    LogOptions,
    logs::{Entry, LogPattern, put_entry},
};
use swarm_types::Timestamp;

/// Applies all options except `tail` and `follow`.
#[derive(Clone)]
pub(crate) struct EntryFilter {
    pub(super) options: LogOptions,
    pattern: Option<LogPattern>,
    /// Whether each match in a text is also a match in its JSON.
    matches_json: bool,
}

impl EntryFilter {
    pub(crate) fn new(options: &LogOptions) -> Result<Self, ExecutorError> {
        let pattern = if options.grep.is_empty() {
            Ok(None)
        } else {
            LogPattern::parse(&options.grep).map(Some)
        };
        let pattern = pattern.map_err(|error| ExecutorError::Rejected(error.to_string()))?;

        Ok(Self {
            options: options.clone(),
            pattern,
            matches_json: is_unaffected_by_escapes(&options.grep),
        })
    }

    /// Returns `false` if no line of this JSON can match, which saves its decoding.
    pub(super) fn may_match(&self, json: &[u8]) -> bool {
        !self.matches_json || self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(json))
    }

    /// Appends the entry to `chunk` if it passes. With `details`, the attributes end with a space.
    pub(super) fn put(
        &self,
        output: u8,
        time: &str,
        attributes: &[u8],
        text: &[u8],
        chunk: &mut BytesMut,
    ) {
        let LogOptions { stdout, stderr, since, until, .. } = self.options;
        let line = text.strip_suffix(b"\n").unwrap_or(text);
        let is_match =
            |pattern: &LogPattern| pattern.is_match(line.strip_suffix(b"\r").unwrap_or(line));
        let is_in_range = |time: Timestamp| time >= since && (until.is_zero() || time <= until);
        let is_wanted = if output == 2 { stderr } else { stdout };

        if is_wanted
            && self.pattern.as_ref().is_none_or(is_match)
            && Timestamp::parse(time).is_ok_and(is_in_range)
        {
            // The rest of a split line may not match, and the next line must not take its place.
            let end: &[u8] =
                if self.pattern.is_some() && line.len() == text.len() { b"\n" } else { b"" };
            put_entry(output, &[time.as_bytes(), b" ", attributes, text, end], chunk);
        }
    }

    /// Returns the entries of the engine that pass.
    pub(super) fn apply(&self, entries: &[u8]) -> BytesMut {
        let mut chunk = BytesMut::new();
        for (output, time, rest) in timed_entries(entries) {
            let attribute_bytes = if self.options.details {
                memchr::memchr(b' ', rest).map_or(0, |space| space + 1)
            } else {
                0
            };
            let (attributes, text) = rest.split_at(attribute_bytes);
            self.put(output, time, attributes, text, &mut chunk);
        }
        chunk
    }
}

/// Yields the stream number, the time and the remaining text of each entry.
pub(crate) fn timed_entries(mut entries: &[u8]) -> impl Iterator<Item = (u8, &str, &[u8])> {
    std::iter::from_fn(move || Entry::take(&mut entries).ok().flatten()).filter_map(
        |Entry { output, text }| {
            let space = memchr::memchr(b' ', text)?;
            Some((output, std::str::from_utf8(&text[..space]).ok()?, &text[space + 1..]))
        },
    )
}

/// Whether the pattern consists of alternative words, without an anchor, a class, or a character
/// that the engine escapes.
fn is_unaffected_by_escapes(pattern: &str) -> bool {
    let mut bytes = pattern.strip_prefix("(?i)").unwrap_or(pattern).bytes();
    while let Some(byte) = bytes.next() {
        let is_literal = match byte {
            b'\\' => bytes.next().is_some_and(|escaped| b".+*?()[]{}^$|".contains(&escaped)),
            _ => byte.is_ascii_alphanumeric() || b" |-_:;/=,@#%!~'".contains(&byte),
        };
        if !is_literal {
            return false;
        }
    }
    true
}
