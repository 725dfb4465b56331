//! Decodes YAML as the docker CLI does: its choice of the document, and its aliases.

use crate::lenient_syntax::{new_parser, to_strict_yaml};
use crate::node::scalar;
use crate::plain_scalar;
use crate::value::{Mapping, TaggedValue, Value};
use crate::work_budget::{Budget, VALUE_COST, text_cost};
use serde_saphyr::granit_parser::{Event, Marker, Parser, ScalarStyle, ScanError, StrInput, Tag};
use std::collections::BTreeMap;

/// Limits the nesting, also through aliases. Each level recurses.
const DEPTH_MAX: usize = 128;
/// Aliases that multiply a file by more are an error, also without a budget.
const REPLAYS_PER_EVENT_MAX: usize = 1000;
/// A longer key path exceeds any budget, because each value below it gets a copy.
const PATH_BYTES_MAX: usize = 512;

/// Returns the first document, and whether a later one has content.
pub(crate) fn first_document(text: &str, budget: Budget<'_>) -> Result<(Value, bool), ScanError> {
    let text = to_strict_yaml(text, budget);
    let mut decoder = ValueDecoder::new(&text, budget);
    let first = decoder.next_value(0)?;

    let mut others = std::iter::from_fn(|| decoder.next_value(0).transpose());
    let has_more = others.any(|document| !matches!(document, Ok(Value::Null)));
    Ok((first.unwrap_or_default(), has_more))
}

/// Returns the first document. Each scalar is a string that carries its line, for [`split_mark`].
pub(crate) fn marked_document(text: &str, budget: Budget<'_>) -> Option<Value> {
    let text = to_strict_yaml(text, budget);
    ValueDecoder { marks_lines: true, ..ValueDecoder::new(&text, budget) }.next_value(0).ok()?
}

pub(crate) fn split_mark(value: &Value) -> Option<(&str, usize)> {
    let (text, line) = value.as_str()?.rsplit_once('\0')?;
    Some((text, line.parse().ok()?))
}

/// Builds values from the parser's events. An alias replays the events of its anchor, so each copy
/// pays and is read for its own key.
struct ValueDecoder<'a> {
    parser: Parser<'a, StrInput<'a>>,
    events: Vec<(Event<'a>, Marker)>,
    event_index: usize,
    /// The index of the first event of each complete value with an anchor.
    anchors: BTreeMap<usize, usize>,
    replayed_count: usize,
    /// The keys from the root, without merge keys.
    path: Vec<String>,
    budget: Budget<'a>,
    marks_lines: bool,
}

impl<'a> ValueDecoder<'a> {
    fn new(text: &'a str, budget: Budget<'a>) -> Self {
        Self {
            parser: new_parser(text),
            events: Vec::new(),
            event_index: 0,
            anchors: BTreeMap::new(),
            replayed_count: 0,
            path: Vec::new(),
            budget,
            marks_lines: false,
        }
    }

    /// Returns `None` at the end of a list, a map or the text.
    fn next_value(&mut self, depth: usize) -> Result<Option<Value>, ScanError> {
        let first_index = self.event_index;
        let Some((event, mark)) = self.next_event()? else { return Ok(None) };
        if depth > DEPTH_MAX {
            return Err(ScanError::new(mark, "recursion limit exceeded"));
        }
        self.budget
            .charge(|| self.event_cost(&event))
            .map_err(|error| ScanError::new(mark, error.to_string()))?;

        let (value, anchor_id) = match &event {
            Event::Alias { anchor_id, .. } => return self.replay_anchor(*anchor_id, mark, depth),
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                (self.decode_scalar(value, style, tag.as_deref(), mark)?, anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } => (
                Value::Sequence(
                    std::iter::from_fn(|| self.next_value(depth + 1).transpose())
                        .collect::<Result<_, _>>()?,
                ),
                anchor_id,
            ),
            Event::MappingStart { anchor_id, .. } => {
                (self.decode_map(depth + 1)?.into(), anchor_id)
            }
            _ => return Ok(None),
        };

        self.anchors.insert(*anchor_id, first_index);
        Ok(Some(match event.tag().filter(|tag| tag.handle() == "!") {
            Some(tag) => Value::Tagged(Box::new(TaggedValue { tag: tag.to_string(), value })),
            None => value,
        }))
    }

    fn next_event(&mut self) -> Result<Option<(Event<'a>, Marker)>, ScanError> {
        if self.event_index < self.events.len() {
            self.replayed_count += 1;
        }

        while self.event_index == self.events.len() {
            let Some((event, span)) = self.parser.next().transpose()? else { return Ok(None) };
            if event.is_node()
                || matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. })
            {
                self.events.push((event, span.start));
            }
        }

        self.event_index += 1;
        Ok(Some(self.events[self.event_index - 1].clone()))
    }

    fn event_cost(&self, event: &Event<'_>) -> usize {
        if self.path.iter().map(String::len).sum::<usize>() > PATH_BYTES_MAX {
            return usize::MAX;
        }

        let texts = event.scalar().map_or(0, |(text, _)| text_cost(text))
            + event.tag().map_or(0, |tag| tag.to_string().len());
        if event.is_node() { VALUE_COST + texts } else { 0 }
    }

    fn replay_anchor(
        &mut self,
        anchor_id: usize,
        mark: Marker,
        depth: usize,
    ) -> Result<Option<Value>, ScanError> {
        if self.replayed_count > self.events.len().saturating_mul(REPLAYS_PER_EVENT_MAX) {
            return Err(ScanError::new(mark, "repetition limit exceeded"));
        }

        let first_index = *self
            .anchors
            .get(&anchor_id)
            .ok_or_else(|| ScanError::new(mark, "an anchor contains its own alias"))?;

        let next_index = std::mem::replace(&mut self.event_index, first_index);
        let value = self.next_value(depth);
        self.event_index = next_index;
        value
    }

    fn decode_scalar(
        &self,
        text: &str,
        style: &ScalarStyle,
        tag: Option<&Tag>,
        mark: Marker,
    ) -> Result<Value, ScanError> {
        if self.marks_lines {
            return Ok(format!("{text}\0{}", mark.line()).into());
        }

        let is_string =
            match tag.and_then(|tag| tag.suffix_in_namespace("tag:yaml.org,2002:")).as_deref() {
                Some("binary") => {
                    return Err(ScanError::new(mark, "the tag !!binary is not supported"));
                }
                Some(name) => name == "str",
                None => !matches!(style, ScalarStyle::Plain { .. }),
            };

        let text =
            if matches!(style, ScalarStyle::Plain { implicit: true, .. }) { "" } else { text };
        Ok(if is_string { text.into() } else { plain_scalar::resolve(&self.path, text) })
    }

    fn decode_map(&mut self, depth: usize) -> Result<Mapping, ScanError> {
        let mut map = Mapping::new();
        let key_count = self.path.len();
        while let Some(key) = self.next_value(depth)? {
            let name = scalar(&key).unwrap_or_default();
            if map.contains_key(&key) {
                return Err(ScanError::new(
                    self.events[self.event_index - 1].1,
                    format!("duplicate entry with key {name:?}"),
                ));
            }

            if name != "<<" {
                self.path.push(name);
            }
            map.insert(key, self.next_value(depth)?.unwrap_or_default());
            self.path.truncate(key_count);
        }

        Ok(map)
    }
}
