//! Decodes YAML as the docker CLI does: its text encodings, its choice of the document, and its reading of numbers.

use crate::budget::{Budget, VALUE_COST, text_cost};
use serde::de::{self, DeserializeSeed, VariantAccess as _, Visitor};
use serde_norway::value::{Tag, TaggedValue};
use serde_norway::{Mapping, Value};

/// The maps whose values Docker converts to strings.
const STRING_MAPS: [&str; 5] = ["environment", "labels", "sysctls", "options", "driver_opts"];
/// A longer key path exceeds any budget, because each value below it gets a copy.
const PATH_BYTES_MAX: usize = 512;

/// Decodes UTF-8, or UTF-16 with a byte-order mark, which is what PowerShell writes.
pub fn decode_text(bytes: Vec<u8>) -> Result<String, String> {
    let to_unit = match bytes[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes).map_err(|error| error.to_string()),
    };
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err("incomplete UTF-16 character".to_owned()) };
    char::decode_utf16(pairs.iter().copied().map(to_unit)).collect::<Result<_, _>>().map_err(|error| error.to_string())
}

/// Returns the first document, and whether a later one has content.
pub(crate) fn first_document(text: &str, budget: Budget<'_>) -> Result<(Value, bool), serde_norway::Error> {
    let decoder = ValueDecoder::new(text.trim_start_matches('\u{feff}'), budget);
    let mut documents = serde_norway::Deserializer::from_str(decoder.source).map(|document| decoder.deserialize(document));
    let first = documents.next().transpose()?;
    Ok((first.unwrap_or_default(), documents.any(|document| !matches!(document, Ok(Value::Null)))))
}

/// Returns the first document. Each string that the text has verbatim carries its offset, for [`split_mark`].
pub(crate) fn marked_document(text: &str, budget: Budget<'_>) -> Option<Value> {
    ValueDecoder { marks_offsets: true, ..ValueDecoder::new(text, budget) }
        .deserialize(serde_norway::Deserializer::from_str(text).next()?)
        .ok()
}

pub(crate) fn split_mark(value: &Value) -> Option<(&str, usize)> {
    let (text, offset) = value.as_str()?.rsplit_once('\0')?;
    Some((text, offset.parse().ok()?))
}

/// Returns the string that Docker derives from an unquoted scalar that it reads as a number: `1e3` is 1000, and `022` is 18.
pub(crate) fn number_text(plain: &str) -> Option<String> {
    let unsigned = plain.strip_prefix(['+', '-']).unwrap_or(plain);
    if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }
    let sign = if plain.starts_with('-') { -1_i8 } else { 1 };
    let unsigned = unsigned.replace('_', "").to_ascii_lowercase();
    let prefixed =
        [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)].into_iter().find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, radix)));
    let (digits, radix) = prefixed.unwrap_or((&unsigned, 10));
    match u64::from_str_radix(digits, radix) {
        Ok(number) if !digits.starts_with('+') => Some((i128::from(sign) * i128::from(number)).to_string()),
        _ => unsigned.parse().ok().filter(|number: &f64| number.is_finite()).map(|number| float_text(f64::from(sign) * number)),
    }
}

/// Formats a number like Go's `%v`.
fn float_text(number: f64) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(mantissa, exponent)| (mantissa, exponent.parse::<i32>())) {
        Some((mantissa, Ok(exponent))) if !(-4..6).contains(&exponent) => format!("{mantissa}e{exponent:+03}"),
        _ => number.to_string(),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    StringMap,
    StringMapValue,
    Other,
}

/// Builds a [`Value`]. Unlike the decoder of `Value` itself, it can tell `022` from `"022"`.
#[derive(Clone, Copy)]
struct ValueDecoder<'de> {
    source: &'de str,
    position: Position,
    budget: Budget<'de>,
    /// The length of the key path.
    path_bytes: usize,
    marks_offsets: bool,
}

impl<'de> ValueDecoder<'de> {
    fn new(source: &'de str, budget: Budget<'de>) -> Self {
        Self { source, position: Position::Other, budget, path_bytes: 0, marks_offsets: false }
    }

    fn charge<E: de::Error>(self, cost: impl FnOnce() -> usize) -> Result<(), E> {
        self.budget.charge(cost).map_err(E::custom)
    }

    fn below(self, key: &Value) -> Self {
        let position = match key.as_str() {
            Some("<<") => self.position,
            _ if self.position == Position::StringMap => Position::StringMapValue,
            Some(key) if STRING_MAPS.contains(&key) => Position::StringMap,
            _ => Position::Other,
        };
        Self { position, path_bytes: self.path_bytes + crate::node::scalar(key).map_or(0, |key| key.len()), ..self }
    }

    /// `scalar` is a slice of the source.
    fn offset_of(self, scalar: &str) -> Option<usize> {
        scalar.as_ptr().addr().checked_sub(self.source.as_ptr().addr())
    }

    fn is_plain(self, scalar: &str) -> bool {
        let before = self.offset_of(scalar).and_then(|offset| self.source.get(..offset));
        before.is_some_and(|before| !before.ends_with(['"', '\'']) && !before.trim_end().ends_with("!!str"))
    }
}

impl<'de> DeserializeSeed<'de> for ValueDecoder<'de> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.charge(|| if self.path_bytes > PATH_BYTES_MAX { usize::MAX } else { VALUE_COST })?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueDecoder<'de> {
    type Value = Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a 64-bit number or a quoted string")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(if self.position == Position::StringMapValue && value.is_finite() { float_text(value).into() } else { value.into() })
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Value, E> {
        self.charge(|| text_cost(value))?;
        Ok(value.into())
    }

    fn visit_borrowed_str<E: de::Error>(self, value: &'de str) -> Result<Value, E> {
        self.charge(|| text_cost(value))?;
        if let Some(offset) = self.offset_of(value).filter(|_| self.marks_offsets) {
            return Ok(format!("{value}\0{offset}").into());
        }
        let number = number_text(value).filter(|_| self.position == Position::StringMapValue && self.is_plain(value));
        Ok(number.as_deref().unwrap_or(value).into())
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect::<Result<_, _>>().map(Value::Sequence)
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Mapping::new();
        while let Some(key) = entries.next_key_seed(Self { position: Position::Other, ..self })? {
            if map.contains_key(&key) {
                return Err(de::Error::custom(format!("duplicate entry with key {:?}", crate::node::scalar(&key).unwrap_or_default())));
            }
            let value = entries.next_value_seed(self.below(&key))?;
            map.insert(key, value);
        }
        Ok(map.into())
    }

    fn visit_enum<A: de::EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        let (tag, value) = tagged.variant::<String>()?;
        self.charge(|| tag.len())?;
        Ok(Value::Tagged(Box::new(TaggedValue { tag: Tag::new(format!("!{tag}")), value: value.newtype_variant_seed(self)? })))
    }
}
