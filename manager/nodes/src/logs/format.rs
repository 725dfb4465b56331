//! Formats log entries for the client, as Docker does.

use super::LogQuery;
use bytes::{Bytes, BytesMut};
use swarm_engine_api::percent_encode;
use swarm_protocol::logs::{Entry, InvalidEntry, put_entry};
use swarm_types::{NodeId, ServiceId, TaskId, Timestamp};

/// Only the manager sets these attributes, so a node cannot forge them.
const ORIGIN_ATTRIBUTES: [&str; 3] =
    ["com.docker.swarm.node.id", "com.docker.swarm.service.id", "com.docker.swarm.task.id"];
/// Part of the origin if the client requests it.
const SLOT_ATTRIBUTE: &str = "com.docker.swarm.slot.name";
const TIME_BYTES_MAX: usize = 40;

/// Stream ids in Docker's frame header.
pub(super) const STDERR: u8 = 2;
const DAEMON: u8 = 3;

/// The attributes that identify an entry's node, service and task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Origin(String);

impl Origin {
    pub(super) fn new(node: NodeId, service: Option<ServiceId>, task: TaskId) -> Self {
        let service = service.map(|id| id.to_string()).unwrap_or_default();
        let [of_node, of_service, of_task] = ORIGIN_ATTRIBUTES;
        Self(format!("{of_node}={node},{of_service}={service},{of_task}={task}"))
    }

    /// The origin of a warning about a whole node.
    pub(super) fn of_node(node: NodeId) -> Self {
        let [of_node, of_service, of_task] = ORIGIN_ATTRIBUTES;
        Self(format!("{of_node}={node},{of_service}=,{of_task}="))
    }

    /// Adds `SERVICE.SLOT`.
    pub(super) fn with_slot(self, service_name: &str, slot: u64) -> Self {
        Self(format!("{},{SLOT_ATTRIBUTE}={}.{slot}", self.0, percent_encode(service_name)))
    }

    /// Merges in the log driver's attributes, sorted by name.
    fn merge(&self, attributes: &str) -> String {
        let name = |pair: &&str| pair.split('=').next().unwrap_or_default().to_owned();
        let attributes = attributes.split(',').filter(|pair| {
            !ORIGIN_ATTRIBUTES.contains(&name(pair).as_str()) && name(pair) != SLOT_ATTRIBUTE
        });

        let mut all: Vec<&str> = self.0.split(',').chain(attributes).collect();
        all.sort_by_key(name);
        all.join(",")
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LogFormat {
    timestamps: bool,
    details: bool,
    hides_attributes: bool,
    framed: bool,
}

impl LogFormat {
    pub(super) fn new(query: &LogQuery) -> Self {
        Self {
            timestamps: query.timestamps,
            details: query.details,
            hides_attributes: query.hides_attributes,
            framed: query.framed,
        }
    }

    /// Formats a node's entries and returns the time of the last one. Each input entry starts with
    /// its time. With `details`, the log driver's attributes follow.
    pub(super) fn write(
        self,
        mut entries: &[u8],
        origin: &Origin,
        out: &mut BytesMut,
    ) -> Result<Timestamp, InvalidEntry> {
        let mut last: &[u8] = &[];
        while let Some(Entry { output, text }) = Entry::take(&mut entries)? {
            let (time, text) = split_at_space(text)
                .filter(|(time, _)| time.len() <= TIME_BYTES_MAX)
                .ok_or(InvalidEntry)?;
            last = time;

            let time: [&[u8]; 2] = if self.timestamps { [time, b" "] } else { [b"", b""] };
            if !self.details {
                self.put(output, &[time[0], time[1], text], out);
                continue;
            }

            let (attributes, text) = split_at_space(text).ok_or(InvalidEntry)?;
            if attributes.is_empty() || self.hides_attributes {
                self.put(output, &[time[0], time[1], origin.0.as_bytes(), b" ", text], out);
            } else {
                let all = origin.merge(std::str::from_utf8(attributes).map_err(|_| InvalidEntry)?);
                self.put(output, &[time[0], time[1], all.as_bytes(), b" ", text], out);
            }
        }

        let last = std::str::from_utf8(last).ok().and_then(|time| Timestamp::parse(time).ok());
        match last {
            Some(time) if entries.is_empty() && !time.is_zero() => Ok(time),
            _ => Err(InvalidEntry),
        }
    }

    /// Formats a warning as a line of the task's standard error.
    pub(super) fn warning(self, text: &str, origin: &Origin, now: Timestamp) -> Bytes {
        let mut out = BytesMut::new();
        let time =
            if self.timestamps { format!("{} ", format_timestamp(now)) } else { String::new() };
        let details = if self.details { format!("{} ", origin.0) } else { String::new() };
        self.put(STDERR, &[time.as_bytes(), details.as_bytes(), text.as_bytes(), b"\n"], &mut out);
        out.freeze()
    }

    /// Formats a daemon error. Docker's client exits when it receives one.
    pub(super) fn failure(self, text: &str) -> Bytes {
        let mut out = BytesMut::new();
        let text = format!("Error grabbing logs: rpc error: code = Unknown desc = {text}\n");
        self.put(DAEMON, &[text.as_bytes()], &mut out);
        out.freeze()
    }

    fn put(self, output: u8, text: &[&[u8]], out: &mut BytesMut) {
        if self.framed {
            put_entry(output, text, out);
        } else {
            text.iter().for_each(|part| out.extend_from_slice(part));
        }
    }
}

pub(super) fn split_at_space(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = text.iter().position(|byte| *byte == b' ')?;
    Some((&text[..end], &text[end + 1..]))
}

/// Formats `time` with all nine fractional digits, as in container logs.
pub(super) fn format_timestamp(time: Timestamp) -> String {
    let text = time.to_string();
    let text = text.trim_end_matches('Z');
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    format!("{seconds}.{fraction:0<9}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: &str = "2026-01-02T03:04:05.000000006Z";

    fn origin() -> Origin {
        Origin::new(
            NodeId::from_random([1; 16]),
            Some(ServiceId::from_random([2; 16])),
            TaskId::from_random([3; 16]),
        )
    }

    fn written(
        timestamps: bool,
        details: bool,
        framed: bool,
        text: &str,
    ) -> Result<String, InvalidEntry> {
        let mut entry = BytesMut::new();
        let mut out = BytesMut::new();
        put_entry(1, &[text.as_bytes()], &mut entry);
        LogFormat { timestamps, details, hides_attributes: false, framed }.write(
            &entry,
            &origin(),
            &mut out,
        )?;
        Ok(String::from_utf8_lossy(&out).into_owned())
    }

    #[test]
    fn entries_have_the_requested_format() {
        let context = &origin().0;
        assert_eq!(
            written(false, false, true, &format!("{TIME} a b\n")).unwrap(),
            "\u{1}\0\0\0\0\0\0\u{4}a b\n"
        );
        assert_eq!(written(false, false, false, &format!("{TIME} a b\n")).unwrap(), "a b\n");
        assert_eq!(
            written(true, false, false, &format!("{TIME} a b\n")).unwrap(),
            format!("{TIME} a b\n")
        );
        assert_eq!(
            written(true, true, false, &format!("{TIME}  a b\n")).unwrap(),
            format!("{TIME} {context} a b\n")
        );
        assert_eq!(
            written(false, true, false, &format!("{TIME}  a b\n")).unwrap(),
            format!("{context} a b\n")
        );
        assert_eq!(
            written(false, false, false, &format!("{TIME} ")).unwrap(),
            "",
            "an empty entry"
        );
    }

    #[test]
    fn a_node_cannot_forge_origin_attributes() {
        let forged = format!("{TIME} com.docker.swarm.task.id=me,a=1,zone=b a\n");
        assert_eq!(
            written(false, true, false, &forged).unwrap(),
            format!("a=1,{},zone=b a\n", origin().0)
        );
    }

    #[test]
    fn hidden_attributes_leave_the_origin() {
        let [mut entry, mut out] = [BytesMut::new(), BytesMut::new()];
        put_entry(1, &[format!("{TIME} KEY=value a\n").as_bytes()], &mut entry);
        LogFormat { timestamps: false, details: true, hides_attributes: true, framed: false }
            .write(&entry, &origin(), &mut out)
            .unwrap();
        assert_eq!(out, format!("{} a\n", origin().0));
    }

    #[test]
    fn entries_without_a_time_are_rejected() {
        for text in ["", "a b\n", "nospace", &format!("{} x", "1".repeat(99))] {
            assert_eq!(written(true, false, true, text), Err(InvalidEntry), "{text:?}");
        }
        assert_eq!(
            written(true, true, true, &format!("{TIME} a")),
            Err(InvalidEntry),
            "no details"
        );
        let mut out = BytesMut::new();
        let format =
            LogFormat { timestamps: true, details: false, hides_attributes: false, framed: true };
        assert_eq!(
            format.write(&[1, 0, 0, 0, 0, 0, 0, 9, b'a'], &origin(), &mut out),
            Err(InvalidEntry),
            "cut off"
        );
        assert_eq!(format.write(&[], &origin(), &mut out), Err(InvalidEntry));
    }

    #[test]
    fn times_have_all_their_digits() {
        assert_eq!(
            format_timestamp(Timestamp::from_nanos(1_700_000_000_120_000_000)),
            "2023-11-14T22:13:20.120000000Z"
        );
        assert_eq!(
            format_timestamp(Timestamp::from_nanos(1_700_000_000_000_000_000)),
            "2023-11-14T22:13:20.000000000Z"
        );
    }
}
