//! Splits a line of Docker's log stream into its time, its attributes and its text.

use crate::error::{CliError, CliResult};
use std::collections::BTreeMap;
use swarm_engine_api::decode_query_component;

/// The attributes that identify the source of a line.
const SOURCE_ATTRIBUTES: [&str; 3] =
    ["com.docker.swarm.node.id", "com.docker.swarm.service.id", "com.docker.swarm.task.id"];
/// Only our own endpoint sends it, as `SERVICE.SLOT`.
const SLOT_ATTRIBUTE: &str = "com.docker.swarm.slot.name";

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
