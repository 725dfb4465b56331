//! Reads and writes the few Protocol Buffers messages of BuildKit, by the numbers of their fields.

const VARINT: usize = 0;
const FIXED_64: usize = 1;
const LENGTH_DELIMITED: usize = 2;
const FIXED_32: usize = 5;

/// Returns the values of a repeated field. A number stays encoded. Malformed bytes end the list.
pub(super) fn fields(mut message: &[u8], number: usize) -> impl Iterator<Item = &[u8]> {
    let all = std::iter::from_fn(move || {
        let key = take_varint(&mut message)?;
        let length = match key & 7 {
            VARINT => varint_length(message)?,
            FIXED_64 => 8,
            LENGTH_DELIMITED => take_varint(&mut message)?,
            FIXED_32 => 4,
            _ => return None,
        };
        Some((key >> 3, message.split_off(..length)?))
    });
    all.filter_map(move |(present, value)| (present == number).then_some(value))
}

/// A sender omits a field that has its default value.
pub(super) fn has_field(message: &[u8], number: usize) -> bool {
    fields(message, number).next().is_some()
}

pub(super) fn text_field(message: &[u8], number: usize) -> String {
    String::from_utf8_lossy(fields(message, number).last().unwrap_or_default()).into_owned()
}

pub(super) fn encode_field(number: usize, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for mut integer in [number << 3 | LENGTH_DELIMITED, value.len()] {
        while integer >= 0x80 {
            bytes.push(integer.to_le_bytes()[0] | 0x80);
            integer >>= 7;
        }
        bytes.push(integer.to_le_bytes()[0]);
    }
    [&bytes, value].concat()
}

fn take_varint(bytes: &mut &[u8]) -> Option<usize> {
    let encoded = bytes.split_off(..varint_length(bytes)?)?;
    Some(encoded.iter().rev().fold(0, |integer, byte| integer << 7 | usize::from(byte & 0x7f)))
}

fn varint_length(bytes: &[u8]) -> Option<usize> {
    Some(bytes.iter().position(|byte| *byte < 0x80)? + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_field_is_found_after_a_number_unless_it_is_cut() {
        let long = "x".repeat(300);
        let message = [vec![0x08, 0x96, 0x01], encode_field(2, long.as_bytes())].concat();
        assert_eq!(message[3..6], [0x12, 0xac, 0x02]);
        assert_eq!((has_field(&message, 1), text_field(&message, 2)), (true, long));
        assert!((0..message.len()).all(|length| !has_field(&message[..length], 2)));
    }
}
