//! Decodes YAML as the docker CLI does: its text encodings, its choice of the document, and its reading of numbers.

use serde::de::{self, Deserialize as _, DeserializeSeed, VariantAccess as _, Visitor};
use serde_norway::value::{Tag, TaggedValue};
use serde_norway::{Mapping, Value};

/// The maps whose values Docker converts to strings.
const STRING_MAPS: [&str; 5] = ["environment", "labels", "sysctls", "options", "driver_opts"];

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
pub(crate) fn first_document(text: &str) -> Result<(Value, bool), serde_norway::Error> {
    let source = text.trim_start_matches('\u{feff}');
    let mut documents = serde_norway::Deserializer::from_str(source);
    let first = documents.next().map(|document| ValueDecoder { source, position: Position::Other }.deserialize(document)).transpose()?;
    Ok((first.unwrap_or_default(), documents.any(|document| !matches!(Value::deserialize(document), Ok(Value::Null)))))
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
}

impl ValueDecoder<'_> {
    fn below(self, key: &Value) -> Self {
        let position = match key.as_str() {
            Some("<<") => self.position,
            _ if self.position == Position::StringMap => Position::StringMapValue,
            Some(key) if STRING_MAPS.contains(&key) => Position::StringMap,
            _ => Position::Other,
        };
        Self { position, ..self }
    }

    /// `scalar` is a slice of the source.
    fn is_plain(self, scalar: &str) -> bool {
        let before = scalar.as_ptr().addr().checked_sub(self.source.as_ptr().addr()).and_then(|offset| self.source.get(..offset));
        before.is_some_and(|before| !before.ends_with(['"', '\'']) && !before.trim_end().ends_with("!!str"))
    }
}

impl<'de> DeserializeSeed<'de> for ValueDecoder<'de> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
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

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_borrowed_str<E>(self, value: &'de str) -> Result<Value, E> {
        let number = number_text(value).filter(|_| self.position == Position::StringMapValue && self.is_plain(value));
        Ok(number.as_deref().unwrap_or(value).into())
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect::<Result<_, _>>().map(Value::Sequence)
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Mapping::new();
        while let Some(key) = entries.next_key::<Value>()? {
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
        Ok(Value::Tagged(Box::new(TaggedValue { tag: Tag::new(format!("!{tag}")), value: value.newtype_variant_seed(self)? })))
    }
}
