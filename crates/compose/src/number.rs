//! Reads and writes the numbers of YAML 1.2. `plain_scalar.rs` adds Docker's further spellings.

use serde::{Serialize, Serializer};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;

/// Other magnitudes are written with an exponent.
const DECIMAL_MAGNITUDES: Range<f64> = 1e-5..1e16;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Number {
    /// Fits an `i64` or a `u64`.
    Integer(i128),
    /// Is finite.
    Float(f64),
}

impl Number {
    /// Returns `None` for digits after a leading zero, as in `0755`, and for too large an integer.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let (digits, radix) = match unsigned.split_at_checked(2) {
            Some(("0x", digits)) => (digits, 16),
            Some(("0o", digits)) => (digits, 8),
            Some(("0b", digits)) => (digits, 2),
            _ => (unsigned, 10),
        };

        if !digits.chars().all(|digit| digit.is_digit(radix)) {
            return text.parse().ok().filter(|number: &f64| number.is_finite()).map(Self::Float);
        }
        if radix == 10 && digits.len() > 1 && digits.starts_with('0') {
            return None;
        }

        let magnitude = i128::from(u64::from_str_radix(digits, radix).ok()?);
        if text.starts_with('-') {
            Some(Self::Integer(i64::try_from(-magnitude).ok()?.into()))
        } else {
            Some(Self::Integer(magnitude))
        }
    }

    pub(crate) fn to_float(self) -> f64 {
        match self {
            Self::Integer(number) => number as f64,
            Self::Float(number) => number,
        }
    }
}

impl Eq for Number {}

impl Hash for Number {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Self::Integer(number) => number.hash(state),
            // Both zeros are equal.
            Self::Float(number) => number.abs().to_bits().hash(state),
        }
    }
}

impl fmt::Display for Number {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Integer(number) => write!(formatter, "{number}"),
            Self::Float(number) if number != 0.0 && !DECIMAL_MAGNITUDES.contains(&number.abs()) => {
                write!(formatter, "{number:e}")
            }
            Self::Float(number) if number.fract() == 0.0 => write!(formatter, "{number:.1}"),
            Self::Float(number) => write!(formatter, "{number}"),
        }
    }
}

impl Serialize for Number {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self::Integer(number) => serializer.serialize_i128(number),
            Self::Float(number) => serializer.serialize_f64(number),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_written_in_its_shortest_form() {
        for (text, expected) in [
            ("-0x1f", "-31"),
            ("+0o17", "15"),
            ("18446744073709551615", "18446744073709551615"),
            ("1.10", "1.1"),
            ("1e3", "1000.0"),
            (".00001", "0.00001"),
            ("1e16", "1e16"),
        ] {
            assert_eq!(Number::parse(text).unwrap().to_string(), expected);
        }
    }

    #[test]
    fn other_spellings_are_no_numbers() {
        for text in
            ["", "0755", "-08", "1_000", "0x", "0x-1", "--1", "18446744073709551616", "1e999"]
        {
            assert_eq!(Number::parse(text), None, "{text}");
        }
    }
}
