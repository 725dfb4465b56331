//! Estimates the memory of a value from its JSON, so that no field can be forgotten.

use serde::Serialize;
use serde_json::{Serializer, ser::Formatter};
use std::io::{self, Write};
use swarm_state::snapshot::ByteCounter;

/// An empty text in a list takes three bytes of JSON, and about this many in memory.
const ITEM_OVERHEAD: &[u8] = &[b' '; 32];

/// Returns the length of the JSON, plus 32 bytes for each item of a list and for each field.
///
/// # Panics
/// If the value has no JSON form.
#[must_use]
pub fn footprint(value: &impl Serialize) -> u64 {
    let mut counter = ByteCounter(0);
    value
        .serialize(&mut Serializer::with_formatter(&mut counter, PaddingFormatter))
        .expect("API objects are plain JSON");
    counter.0
}

struct PaddingFormatter;

impl Formatter for PaddingFormatter {
    fn begin_array_value<W: Write + ?Sized>(
        &mut self,
        writer: &mut W,
        _is_first: bool,
    ) -> io::Result<()> {
        writer.write_all(ITEM_OVERHEAD)
    }

    fn begin_object_key<W: Write + ?Sized>(
        &mut self,
        writer: &mut W,
        _is_first: bool,
    ) -> io::Result<()> {
        writer.write_all(ITEM_OVERHEAD)
    }
}
