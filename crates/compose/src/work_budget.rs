//! Bounds the work for an untrusted file. Each step that can multiply its input pays before it does
//! so.
//!
//! The unit is roughly a byte of memory.

use crate::ComposeError;
use crate::error::Result;
use crate::short::port::range;
use crate::value::Value;

/// Covers a value, its copies and its key path.
pub(crate) const VALUE_COST: usize = 256;

/// The default has no limit.
#[derive(Clone, Copy, Default)]
pub struct Budget<'a> {
    /// Takes a cost, and returns whether the work may continue.
    pub(crate) spend: Option<&'a dyn Fn(usize) -> bool>,
}

impl Budget<'_> {
    pub(crate) fn charge(self, cost: impl FnOnce() -> usize) -> Result<()> {
        if self.spend.is_none_or(|spend| spend(cost())) {
            Ok(())
        } else {
            Err(ComposeError::TooComplex)
        }
    }
}

/// Each word may become an argument of a command.
pub(crate) fn text_cost(text: &str) -> usize {
    text.len() + text.split_whitespace().skip(1).count() * VALUE_COST
}

/// Pays for the worst nesting that the brackets allow. No stack file needs a tag directive, whose
/// expansion has no bound.
pub(crate) fn scan_cost(text: &str) -> usize {
    let has_tag_directive = text
        .split(['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}', '\u{feff}'])
        .any(|line| line.starts_with("%TAG"));
    if has_tag_directive {
        return usize::MAX;
    }

    let brackets = text.matches(['[', '{']).count() - text.matches("${").count();
    text.len().saturating_mul(64 + brackets / 16)
}

pub(crate) fn copy_cost(value: &Value) -> usize {
    let inner = match value {
        Value::String(text) => text.len(),
        Value::Sequence(items) => items.iter().map(copy_cost).sum(),
        Value::Mapping(map) => map.keys().chain(map.values()).map(copy_cost).sum(),
        Value::Tagged(tagged) => tagged.tag.len() + copy_cost(&tagged.value),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    VALUE_COST + inner
}

/// A merge compares all pairs of items in the lists of these values.
pub(crate) fn merge_cost<'a>(values: impl Iterator<Item = &'a Value>) -> usize {
    let (cost, items) = values.fold((0, 0), |(cost, items), value| {
        (cost + copy_cost(value), longest_list(value).max(items))
    });
    (cost / 64).saturating_mul(items)
}

fn longest_list(value: &Value) -> usize {
    let in_map = || value.as_mapping()?.values().map(longest_list).max();
    value.as_sequence().map(Vec::len).or_else(in_map).unwrap_or(0)
}

/// A range becomes one entry for each port.
pub(crate) fn port_ranges_cost(services: &Value) -> usize {
    let cost = |port: &Value| {
        let text = port.get("published").unwrap_or(port).as_str()?;
        let copies =
            text.split([':', '/']).filter_map(range).map(|ports| ports.count() - 1).max()?;
        Some(copies.saturating_mul(copy_cost(port).max(4 * VALUE_COST)))
    };

    let lists = services
        .as_mapping()
        .into_iter()
        .flatten()
        .filter_map(|(_, service)| service.get("ports")?.as_sequence());
    lists.flatten().filter_map(cost).fold(0, usize::saturating_add)
}
