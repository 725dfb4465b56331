//! The protocol that streams task logs from agents to a manager.
//!
//! The manager that receives a client's request serves it, whether or not it is the leader. It
//! sends a [`LogSubscription`] to each node through that node's session, which another manager may
//! hold. The node then opens a dedicated connection to the serving manager, so that a slow client
//! blocks only its own logs. The node sends [`LogMessage`] frames and receives [`LogCommand`]
//! frames.
//!
//! A node keeps the logs of the containers that it removes. The state has no record of them, so the
//! manager asks each node for a list.
//!
//! Invariant: a node sends no more than [`LogCommand::Credit`] has granted. This bounds the
//! manager's buffer for a slow client.
//!
//! An [`Entry`] has the engine's framing: the stream number, three zero bytes, a four-byte
//! big-endian length, and the text.

use bytes::{BufMut, BytesMut};
use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::ast::{self, Ast, ClassPerl, ClassPerlKind, ClassSetItem, Span};
use serde::{Deserialize, Serialize};
use swarm_types::{
    RemoteManager, ServiceId, SubscriptionId, TaskId, Timestamp,
    framing::{ENGINE_TAG_BYTES, Framing, LENGTH_BYTES},
};

/// An agent sends a chunk when it reaches this size. A single entry may be larger.
pub const CHUNK_BYTES: usize = 32 << 10;

/// The engine splits lines at 16 KiB, and log plugins at one megabyte.
pub const ENTRY_BYTES_MAX: usize = 4 << 20;

/// A chunk that ends with the largest entry, plus the envelope.
pub const LOG_MESSAGE_BYTES_MAX: usize = ENTRY_BYTES_MAX + CHUNK_BYTES + 1024;

/// A node removes further logs, so that their list fits into one message.
pub const KEPT_LOGS_MAX: usize = 4096;

const PATTERN_BYTES_MAX: usize = 1024;
/// The time for one byte of a log grows with the size of the compiled pattern. A dot takes about 1
/// KiB.
const COMPILED_PATTERN_BYTES_MAX: usize = 256 << 10;
const NO_PROPERTIES: &str = r"Unicode properties such as \p{L} are not supported";

const HEADER_BYTES: usize = ENGINE_TAG_BYTES + LENGTH_BYTES;
const ENTRY_FRAMING: Framing = Framing::with_max(ENTRY_BYTES_MAX);

/// Instructs a node to connect to `manager` and serve logs for one client request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSubscription {
    pub id: SubscriptionId,
    pub manager: RemoteManager,
}

/// The query of [`paths::LOGS`](crate::paths::LOGS).
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct LogSubscriptionQuery {
    pub id: SubscriptionId,
}

/// From the manager to the node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LogCommand {
    /// Adds these logs to the subscription.
    Read(Vec<TaskLog>),
    /// Grants this many more bytes, counted by [`cost`]. The initial credit is zero.
    Credit(u32),
    /// Requests [`LogMessage::Kept`]. [`LogCommand::Read`] then reads a kept log like any other.
    ListKept(KeptLogSelector),
}

swarm_types::impl_msgpack!(LogCommand);

/// Selects the logs of the stack, and those of the services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptLogSelector {
    pub stack: Option<String>,
    pub service_names: Vec<String>,
}

impl KeptLogSelector {
    #[must_use]
    pub fn matches(&self, log: &KeptLog) -> bool {
        let is_of_stack = self.stack.is_some() && self.stack == log.stack;
        is_of_stack || self.service_names.contains(&log.service_name)
    }
}

/// Describes the log of a task whose container was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptLog {
    pub task: TaskId,
    pub service: ServiceId,
    pub service_name: String,
    /// Zero for a global task.
    pub slot: u64,
    pub stack: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TaskLog {
    pub task: TaskId,
    pub options: LogOptions,
}

/// The options of `docker logs`. Every entry starts with its timestamp and a space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogOptions {
    pub follow: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// Adds the log driver's attributes after the timestamp: comma-separated `key=value` pairs and
    /// a space.
    pub details: bool,
    /// The default value selects all entries.
    pub since: Timestamp,
    pub tail: Option<u64>,
    /// The engine does not frame the log of a container that has a terminal.
    pub tty: bool,
    /// Selects the entries up to this time. The default value selects all.
    #[serde(skip_serializing_if = "Timestamp::is_zero")]
    pub until: Timestamp,
    /// A [`LogPattern`]. Empty selects all entries.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub grep: String,
}

impl LogOptions {
    /// Whether the agent filters the entries itself. `tail` then counts the entries that pass.
    #[must_use]
    pub fn is_search(&self) -> bool {
        !self.grep.is_empty() || !self.until.is_zero()
    }
}

/// A regular expression for the text of an entry. Its time is linear in the length of the text.
///
/// It matches characters of UTF-8. As in Go, `\w`, `\d`, `\s` and `\b` cover only ASCII.
#[derive(Debug, Clone)]
pub struct LogPattern(Regex);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid pattern: {0}")]
pub struct InvalidPattern(String);

impl LogPattern {
    pub fn parse(text: &str) -> Result<Self, InvalidPattern> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(InvalidPattern(format!("it has more than {PATTERN_BYTES_MAX} bytes")));
        }

        let parsed = ast::parse::Parser::new()
            .parse(text)
            .map_err(|error| InvalidPattern(error.kind().to_string()))?;
        let visitor = AsciiEscapes { pattern: text, copied_bytes: 0, rewritten: String::new() };
        let rewritten = ast::visit(&parsed, visitor)?;

        let compiled = RegexBuilder::new(&rewritten).size_limit(COMPILED_PATTERN_BYTES_MAX).build();
        compiled.map(Self).map_err(|error| match error {
            // The lines before the last one draw the position.
            regex::Error::Syntax(text) => InvalidPattern(
                text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned(),
            ),
            _ => InvalidPattern("it repeats too much".to_owned()),
        })
    }

    #[must_use]
    pub fn is_match(&self, text: &[u8]) -> bool {
        self.0.is_match(text)
    }
}

/// Rewrites the escapes whose Unicode forms are costly: one `\w` would nearly reach the size limit,
/// and `\b` would disable the DFA.
struct AsciiEscapes<'a> {
    pattern: &'a str,
    copied_bytes: usize,
    rewritten: String,
}

impl AsciiEscapes<'_> {
    fn replace(&mut self, span: Span, text: &str) {
        self.rewritten.extend([&self.pattern[self.copied_bytes..span.start.offset], text]);
        self.copied_bytes = span.end.offset;
    }

    fn replace_class(&mut self, class: &ClassPerl) {
        let name = match class.kind {
            ClassPerlKind::Digit => "digit",
            ClassPerlKind::Space => "space",
            ClassPerlKind::Word => "word",
        };
        self.replace(class.span, &format!("[{}[:{name}:]]", if class.negated { "^" } else { "" }));
    }
}

impl ast::Visitor for AsciiEscapes<'_> {
    type Output = String;
    type Err = InvalidPattern;

    fn visit_pre(&mut self, node: &Ast) -> Result<(), InvalidPattern> {
        let span = *node.span();
        match node {
            Ast::ClassPerl(class) => self.replace_class(class),
            Ast::ClassUnicode(_) => return Err(InvalidPattern(NO_PROPERTIES.to_owned())),
            Ast::Assertion(_) => self.replace(
                span,
                &format!("(?-u:{})", &self.pattern[span.start.offset..span.end.offset]),
            ),
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), InvalidPattern> {
        match item {
            ClassSetItem::Perl(class) => self.replace_class(class),
            ClassSetItem::Unicode(_) => return Err(InvalidPattern(NO_PROPERTIES.to_owned())),
            _ => {}
        }
        Ok(())
    }

    fn finish(self) -> Result<String, InvalidPattern> {
        Ok(self.rewritten + &self.pattern[self.copied_bytes..])
    }
}

/// From the node to the manager.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LogMessage {
    Entries {
        task: TaskId,
        /// Complete entries only.
        #[serde(with = "serde_bytes")]
        entries: Vec<u8>,
    },
    Ended {
        task: TaskId,
        /// Empty if the log was read to its end.
        error: String,
    },
    /// The oldest log comes first. The logs of the existing containers follow, and may repeat a
    /// kept one.
    Kept(Vec<KeptLog>),
}

swarm_types::impl_msgpack!(LogMessage);

/// Returns the credit that a chunk uses. An oversized chunk counts as a full one, because it could
/// never be sent otherwise.
#[must_use]
pub fn cost(chunk_bytes: usize) -> u32 {
    u32::try_from(chunk_bytes.min(CHUNK_BYTES)).unwrap_or(u32::MAX)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not an entry of a log")]
pub struct InvalidEntry;

/// One log entry, usually a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    /// 1 for standard output, 2 for standard error, 3 for an error of the daemon.
    pub output: u8,
    /// Includes the line feed.
    pub text: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Removes the first entry from `bytes`. Returns `None` if the entry is incomplete.
    pub fn take(bytes: &mut &'a [u8]) -> Result<Option<Self>, InvalidEntry> {
        if bytes.len() < HEADER_BYTES {
            return Ok(None);
        }

        let (tag, mut rest) = bytes.split_at(ENGINE_TAG_BYTES);
        let [output @ 0..=3, 0, 0, 0] = *tag else { return Err(InvalidEntry) };
        let Some(text) = ENTRY_FRAMING.split(&mut rest).map_err(|_| InvalidEntry)? else {
            return Ok(None);
        };

        *bytes = rest;
        Ok(Some(Self { output, text }))
    }
}

/// Writes one entry with the concatenation of `text`.
///
/// # Panics
/// If the text is longer than 4 GiB.
pub fn put_entry(output: u8, text: &[&[u8]], out: &mut BytesMut) {
    out.put_slice(&[output, 0, 0, 0]);
    Framing::UNLIMITED.append(text, out).expect("texts are bounded");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_read_as_they_are_written() {
        let mut bytes = BytesMut::new();
        put_entry(1, &[b"a ", b"line\n"], &mut bytes);
        put_entry(2, &[], &mut bytes);
        for cut in 0..15 {
            let mut rest = &bytes[..cut];
            assert_eq!((Entry::take(&mut rest), rest.len()), (Ok(None), cut));
        }
        let mut rest = &bytes[..];
        assert_eq!(Entry::take(&mut rest), Ok(Some(Entry { output: 1, text: b"a line\n" })));
        assert_eq!(Entry::take(&mut rest), Ok(Some(Entry { output: 2, text: b"" })));
        assert_eq!(Entry::take(&mut rest), Ok(None));
    }

    #[test]
    fn an_invalid_header_is_an_error() {
        for bad in [
            [4, 0, 0, 0, 0, 0, 0, 0],
            [1, 1, 0, 0, 0, 0, 0, 0],
            [1, 0, 0, 0, 1, 0, 0, 0],
            *b"2026-01-",
        ] {
            assert_eq!(Entry::take(&mut &bad[..]), Err(InvalidEntry), "{bad:?}");
        }
    }

    #[test]
    fn a_pattern_matches_characters() {
        let matches =
            |pattern| LogPattern::parse(pattern).unwrap().is_match("Über 12 €".as_bytes());
        for pattern in [
            "^.ber",
            "^[^a]ber",
            "^[ÄÖÜ]b",
            "(?i)über",
            r"^\S{4}\s\b[\d.]+\b\W.$",
            r"^[^\s\d]\w{3} ",
            "^.{9,200}$",
        ] {
            assert!(matches(pattern), "{pattern}");
        }
        assert!(!matches("^..ber") && !matches("[äö]") && !matches(r"\\d"));
        assert!(LogPattern::parse(r"\pL").is_err());
    }

    #[test]
    fn a_pattern_is_small_and_never_backtracks() {
        let error = |text: &str| LogPattern::parse(text).map(drop).map_err(|error| error.0);
        assert_eq!(error("a("), Err("unclosed group".to_owned()));
        assert_eq!(error("(.{100}){100}"), Err("it repeats too much".to_owned()));
        assert!(error(r"(a)\1").is_err() && error(&"a".repeat(PATTERN_BYTES_MAX + 1)).is_err());
        assert_eq!(error(&"a".repeat(PATTERN_BYTES_MAX)), Ok(()));
        assert!(!LogPattern::parse("(a+)+b").unwrap().is_match(&[b'a'; 1000]));
        assert!(LogPattern::parse(r"(?i)^größe \d+").unwrap().is_match("Größe 12".as_bytes()));
    }

    #[test]
    fn a_long_entry_costs_one_chunk() {
        assert_eq!((cost(10), cost(ENTRY_BYTES_MAX)), (10, cost(CHUNK_BYTES)));
    }
}
