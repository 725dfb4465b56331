//! Defines the JSON lines of `GET /swarm/logs`.

use super::format::{STDERR, format_timestamp, split_at_space};
use bytes::Bytes;
use serde::{Serialize, Serializer};
use std::sync::Arc;
use swarm_protocol::logs::{Entry, InvalidEntry};
use swarm_state::State;
use swarm_types::{NodeId, TaskId, Timestamp};

/// The engine splits lines at this length. A longer text is cut.
const TEXT_BYTES_MAX: usize = 16 << 10;

#[derive(Debug, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LogLine {
    /// RFC 3339 with nine decimals.
    #[serde(serialize_with = "serialize_time")]
    pub(super) time: Timestamp,
    #[serde(flatten)]
    pub(super) names: Arc<TaskNames>,
    /// `system` is a notice of the manager, for example about a node that does not respond.
    pub(super) stream: LineStream,
    pub(super) text: String,
}

/// The names come from the state, so neither a container nor its node can write the line of another
/// task. Only a removed task has the name that its node has kept. A notice has empty names.
#[derive(Debug, Default, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TaskNames {
    #[serde(rename = "TaskID")]
    pub(super) task_id: String,
    pub(super) task: String,
    node: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum LineStream {
    Stdout,
    Stderr,
    /// A notice of the manager.
    System,
}

impl TaskNames {
    pub(super) fn new(state: &State, node: NodeId, task: TaskId, service: &str, slot: u64) -> Self {
        let node = Self::of_node(state, node).node;
        let name =
            if slot == 0 { format!("{service}.{node}") } else { format!("{service}.{slot}") };
        Self { task_id: task.to_string(), task: name, node }
    }

    pub(super) fn of_node(state: &State, node: NodeId) -> Self {
        Self {
            node: state
                .node(node)
                .map_or(node.as_str(), |node| &node.api.description.hostname)
                .to_owned(),
            ..Self::default()
        }
    }

    /// Describes a log that failed with `error`, or else a node that does not connect.
    pub(super) fn describe_failure(&self, error: Option<&str>) -> String {
        match error {
            Some(error) if self.task.is_empty() => {
                format!("The logs of the node {} are missing: {error}", self.node)
            }
            Some(error) => format!("The log of {} is not available: {error}", self.task),
            None => format!(
                "The node {} does not respond, so the lines of its tasks are missing.",
                self.node
            ),
        }
    }
}

impl LogLine {
    pub(super) fn notice(text: &str) -> Self {
        Self {
            time: crate::now(),
            names: Arc::default(),
            stream: LineStream::System,
            text: decode_text(text.as_bytes()),
        }
    }

    /// Each entry starts with its time.
    pub(super) fn parse_entries(
        mut entries: &[u8],
        names: &Arc<TaskNames>,
    ) -> Result<Vec<Self>, InvalidEntry> {
        let mut lines = Vec::new();
        while !entries.is_empty() {
            let Entry { output, text } = Entry::take(&mut entries)?.ok_or(InvalidEntry)?;
            let (time, text) = split_at_space(text).ok_or(InvalidEntry)?;
            let time = std::str::from_utf8(time).ok().and_then(|time| Timestamp::parse(time).ok());
            let time = time.filter(|time| !time.is_zero()).ok_or(InvalidEntry)?;

            let stream = if output == STDERR { LineStream::Stderr } else { LineStream::Stdout };
            lines.push(Self { time, names: Arc::clone(names), stream, text: decode_text(text) });
        }
        Ok(lines)
    }
}

pub(super) fn encode_lines(lines: &[LogLine]) -> Bytes {
    let mut out = Vec::new();
    for line in lines {
        serde_json::to_writer(&mut out, line).expect("a line has only texts");
        out.push(b'\n');
    }
    out.into()
}

/// Returns one line without its end, which is CR LF with a TTY.
fn decode_text(text: &[u8]) -> String {
    let text = text.strip_suffix(b"\n").unwrap_or(text);
    let text = text.strip_suffix(b"\r").unwrap_or(text);

    let (kept, cut) = text.split_at(text.len().min(TEXT_BYTES_MAX));
    let ellipsis = if cut.is_empty() { "" } else { "…" };
    String::from_utf8_lossy(kept).replace('\n', " ") + ellipsis
}

fn serialize_time<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&format_timestamp(*time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_becomes_one_bounded_line_and_never_a_notice() {
        let mut entries = bytes::BytesMut::new();
        for (output, text) in [(3, &b"a\n\"b\xff\r\n"[..]), (2, &[b'x'; 2 * TEXT_BYTES_MAX])] {
            swarm_protocol::logs::put_entry(
                output,
                &[b"2026-01-02T03:04:05.1Z ", text],
                &mut entries,
            );
        }
        let lines = LogLine::parse_entries(&entries, &Arc::default()).unwrap();
        let start = r#"{"Time":"2026-01-02T03:04:05.100000000Z","TaskID":"","Task":"","Node":"","Stream":"stdout","Text":"a \"b"#;
        assert_eq!(encode_lines(&lines[..1]), format!("{start}\u{fffd}\"}}\n"));
        assert_eq!(
            (lines[1].stream, lines[1].text.chars().count()),
            (LineStream::Stderr, TEXT_BYTES_MAX + 1)
        );
        assert!(LogLine::parse_entries(&entries[..20], &Arc::default()).is_err());
    }
}
