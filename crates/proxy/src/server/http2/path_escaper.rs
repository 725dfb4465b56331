//! Percent-encodes `"`, `<` and `>` in the query of an HPACK block (RFC 7541), because h2 resets a stream with these characters.
//!
//! A longer path in h2's dynamic table would evict entries that the client still uses. So the paths stay in this table, h2 gets each one as
//! a literal without indexing, and the indexes of the other entries skip them. h2 then evicts no entry earlier than the client does.
//!
//! h2 still validates each field, and routes read only what h2 has decoded. The safety of tasks does not depend on this file.

use crate::server::request_scanner::escape_in_query;
use httlib_huffman::DecoderSpeed;
use std::{borrow::Cow, collections::VecDeque};

const PATH_NAME: &[u8] = b":path";
const STATIC_PATH_INDEXES: [usize; 2] = [4, 5];
const FIRST_DYNAMIC_INDEX: usize = 62;
/// The default of HTTP/2, which the proxy does not raise.
const TABLE_BYTES_MAX: usize = 4096;
const ENTRY_OVERHEAD_BYTES: usize = 32;

/// The first byte of a representation has a pattern in its high bits, and the start of an integer under `mask`.
#[derive(Clone, Copy, PartialEq)]
struct Prefix {
    pattern: u8,
    mask: u8,
}

const INDEXED: Prefix = Prefix { pattern: 0x80, mask: 0x7f };
const WITH_INDEXING: Prefix = Prefix { pattern: 0x40, mask: 0x3f };
const SIZE_UPDATE: Prefix = Prefix { pattern: 0x20, mask: 0x1f };
const NEVER_INDEXED: Prefix = Prefix { pattern: 0x10, mask: 0x0f };
const WITHOUT_INDEXING: Prefix = Prefix { pattern: 0x00, mask: 0x0f };
const PLAIN_STRING: Prefix = Prefix { pattern: 0x00, mask: 0x7f };

#[derive(Default)]
pub(super) struct PathEscaper {
    /// The client's dynamic table, the newest entry first. `None` stands for a field that is no path.
    entries: VecDeque<Option<Vec<u8>>>,
    /// Counts less than the client does, so no entry leaves too early.
    table_bytes: usize,
}

impl PathEscaper {
    /// Returns `None` for a malformed block. A block has at most one path, which bounds its growth.
    pub(super) fn rewrite_block(&mut self, mut input: &[u8]) -> Option<Vec<u8>> {
        let mut output = Vec::with_capacity(2 * input.len());
        let mut paths = 0;
        while !input.is_empty() && paths <= 1 {
            paths += usize::from(self.rewrite_field(&mut input, &mut output)?);
        }
        (paths <= 1).then_some(output)
    }

    /// Returns whether it has written a path.
    fn rewrite_field(&mut self, input: &mut &[u8], output: &mut Vec<u8>) -> Option<bool> {
        let prefix =
            [INDEXED, WITH_INDEXING, SIZE_UPDATE, NEVER_INDEXED, WITHOUT_INDEXING].into_iter().find(|prefix| prefix.starts(input))?;
        let index = prefix.read_integer(input)?;
        if prefix == SIZE_UPDATE {
            prefix.write_integer(index, output);
            return Some(false);
        }
        let (stored_path, newer_paths) = match index.checked_sub(FIRST_DYNAMIC_INDEX) {
            Some(position) => (self.entries.get(position)?.as_ref(), self.entries.range(..position).flatten().count()),
            None => (None, 0),
        };
        let strings = *input;
        let path = if prefix == INDEXED {
            stored_path.cloned()
        } else {
            let is_path = match index {
                0 => StringLiteral::read(input)?.decode()? == PATH_NAME,
                _ => stored_path.is_some() || STATIC_PATH_INDEXES.contains(&index),
            };
            let value = StringLiteral::read(input)?;
            if is_path { Some(value.decode()?.into_owned()) } else { None }
        };
        if let Some(path) = &path {
            write_path(path, output);
        } else {
            prefix.write_integer(index - newer_paths, output);
            output.extend(&strings[..strings.len() - input.len()]);
        }
        let is_path = path.is_some();
        if prefix == WITH_INDEXING {
            self.insert_entry(path);
        }
        Some(is_path)
    }

    fn insert_entry(&mut self, entry: Option<Vec<u8>>) {
        let count_bytes = |entry: &Option<Vec<u8>>| ENTRY_OVERHEAD_BYTES + entry.as_ref().map_or(0, Vec::len);
        self.table_bytes += count_bytes(&entry);
        self.entries.push_front(entry);
        while self.table_bytes > TABLE_BYTES_MAX {
            self.table_bytes -= count_bytes(&self.entries.pop_back().expect("only entries have bytes"));
        }
    }
}

fn write_path(target: &[u8], output: &mut Vec<u8>) {
    let (path, query) = target.split_at(target.iter().position(|byte| *byte == b'?').unwrap_or(target.len()));
    let query = query.iter().flat_map(|byte| escape_in_query(*byte).unwrap_or(std::slice::from_ref(byte)));
    WITHOUT_INDEXING.write_integer(STATIC_PATH_INDEXES[0], output);
    PLAIN_STRING.write_integer(path.len() + query.clone().count(), output);
    output.extend(path);
    output.extend(query);
}

struct StringLiteral<'a> {
    bytes: &'a [u8],
    is_plain: bool,
}

impl<'a> StringLiteral<'a> {
    fn read(input: &mut &'a [u8]) -> Option<Self> {
        let is_plain = PLAIN_STRING.starts(input);
        let length = PLAIN_STRING.read_integer(input)?;
        Some(Self { bytes: input.split_off(..length)?, is_plain })
    }

    fn decode(self) -> Option<Cow<'a, [u8]>> {
        if self.is_plain {
            return Some(self.bytes.into());
        }
        let mut text = Vec::with_capacity(2 * self.bytes.len());
        httlib_huffman::decode(self.bytes, &mut text, DecoderSpeed::FourBits).ok()?;
        Some(text.into())
    }
}

impl Prefix {
    fn starts(self, input: &[u8]) -> bool {
        input.first().is_some_and(|byte| byte & !self.mask == self.pattern)
    }

    /// Reads at most five bytes, as h2 does.
    fn read_integer(self, input: &mut &[u8]) -> Option<usize> {
        let mut value = usize::from(input.split_off_first()? & self.mask);
        if value < self.mask.into() {
            return Some(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = input.split_off_first()?;
            value += usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    fn write_integer(self, value: usize, output: &mut Vec<u8>) {
        output.push(self.pattern | value.min(self.mask.into()) as u8);
        let Some(mut rest) = value.checked_sub(self.mask.into()) else { return };
        while rest >= 0x80 {
            output.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        output.push(rest as u8);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_leave_the_dynamic_table_and_the_other_indexes_skip_them() {
        let mut escaper = PathEscaper::default();
        let blocks: [(&[u8], &[u8]); 4] = [
            // Inserts an authority and a path, and then repeats both by their indexes.
            (b"\x41\x01a\x44\x04/\"?\"", b"\x41\x01a\x04\x06/\"?%22"),
            (b"\xbf\xbe", b"\xbe\x04\x06/\"?%22"),
            // The name of a path comes from the dynamic table, and then from a literal.
            (b"\x7e\x03/?<\xc0", b"\x04\x05/?%3C\xbe"),
            (b"\x3f\xe1\x1f\x40\x05:path\x03/?>\x7f\x02\x01b", b"\x3f\xe1\x1f\x04\x05/?%3E\x7e\x01b"),
        ];
        for (block, expected) in blocks {
            assert_eq!(escaper.rewrite_block(block).as_deref(), Some(expected));
        }
        assert_eq!(escaper.rewrite_block(b"\xbf\xbf"), None, "a block has two paths");
        escaper.rewrite_block(&b"\x41\x01a".repeat(200)).unwrap();
        assert_eq!(escaper.entries, [const { None }; TABLE_BYTES_MAX / ENTRY_OVERHEAD_BYTES]);
    }
}
