//! Reads, writes and reformats JSON like Go's `encoding/json`.

mod escape;
mod layout;
mod read;
mod write;

pub use layout::{compact, indent};
pub use read::{JsonError, parse};

use crate::value::Value;

/// Writes `value` as Go's encoder does with HTML escaping off, which is what `{{json .}}` prints.
pub fn to_json(value: &Value) -> String {
    let mut text = String::new();
    write::write_value(&mut text, value);
    text
}
