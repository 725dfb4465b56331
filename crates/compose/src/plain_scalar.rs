//! Decides what an unquoted YAML scalar means. Docker reads more spellings as numbers than YAML 1.2
//! does.

use crate::number::Number;
use crate::value::Value;

/// The maps whose values Docker converts to strings.
const STRING_MAPS: [&str; 6] =
    ["environment", "labels", "sysctls", "options", "driver_opts", "args"];
/// The options of a service that hold integers, directly or in their entries.
const INTEGER_OPTIONS: [&str; 10] = [
    "replicas",
    "scale",
    "retries",
    "parallelism",
    "max_attempts",
    "max_replicas_per_node",
    "pids",
    "pids_limit",
    "ports",
    "ulimits",
];

/// `path` holds the keys from the root.
pub(crate) fn resolve(path: &[String], text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => true.into(),
        "false" | "False" | "FALSE" => false.into(),
        _ => resolve_number(path, text).unwrap_or_else(|| text.into()),
    }
}

fn resolve_number(path: &[String], text: &str) -> Option<Value> {
    let number = number_text(text)?;

    // The first two keys are a section and the name of an object.
    match path.get(2..).unwrap_or_default() {
        [.., map, _] if STRING_MAPS.contains(&map.as_str()) => Some(number.into()),
        keys if keys.iter().any(|key| INTEGER_OPTIONS.contains(&key.as_str())) => {
            Number::parse(&number).map(Value::Number)
        }
        // YAML 1.2 keeps the spelling of `0755` in a command, where Docker accepts no number.
        _ => Number::parse(text).map(Value::Number),
    }
}

/// Returns the string that Docker derives from an unquoted scalar that it reads as a number: `1e3`
/// is 1000, and `022` is 18.
pub(crate) fn number_text(plain: &str) -> Option<String> {
    let unsigned = plain.strip_prefix(['+', '-']).unwrap_or(plain);
    if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }

    let sign = if plain.starts_with('-') { -1_i8 } else { 1 };
    let unsigned = unsigned.replace('_', "").to_ascii_lowercase();
    let prefixed = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)]
        .into_iter()
        .find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, radix)));
    let (digits, radix) = prefixed.unwrap_or((&unsigned, 10));

    match u64::from_str_radix(digits, radix) {
        Ok(number) if !digits.starts_with('+') => {
            Some((i128::from(sign) * i128::from(number)).to_string())
        }
        _ => unsigned
            .parse()
            .ok()
            .filter(|number: &f64| number.is_finite())
            .map(|number| float_text(f64::from(sign) * number)),
    }
}

/// Formats a number like Go's `%v`.
fn float_text(number: f64) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(mantissa, exponent)| (mantissa, exponent.parse::<i32>()))
    {
        Some((mantissa, Ok(exponent))) if !(-4..6).contains(&exponent) => {
            format!("{mantissa}e{exponent:+03}")
        }
        _ => number.to_string(),
    }
}
