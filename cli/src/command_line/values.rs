//! Parses generic flag values with the syntax and the error messages of Go's `strconv`, like the
//! docker CLI.

use std::fmt::Display;

pub(crate) fn boolean(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(false),
        _ => Err(format!("strconv.ParseBool: parsing {text:?}: invalid syntax")),
    }
}

/// Parses an unsigned integer. The prefixes `0x`, `0o`, `0b` and `0` select the base.
pub(crate) fn uint(text: &str) -> Result<u64, String> {
    digits(text).map_err(|reason| number_error("ParseUint", text, &reason))
}

/// Like [`uint`], limited to 32 bits.
pub(crate) fn uint32(text: &str) -> Result<u32, String> {
    let number = uint(text)?;
    u32::try_from(number).map_err(|_| number_error("ParseUint", text, &OUT_OF_RANGE))
}

/// Like [`uint`], with an optional sign.
pub(crate) fn int(text: &str) -> Result<i64, String> {
    let (negative, rest) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };

    let number = digits(rest).map(i128::from).map(|n| if negative { -n } else { n });
    number
        .and_then(|n| i64::try_from(n).map_err(|_| OUT_OF_RANGE))
        .map_err(|reason| number_error("ParseInt", text, &reason))
}

pub(crate) fn float(text: &str) -> Result<f32, String> {
    text.parse().map_err(|_| number_error("ParseFloat", text, &SYNTAX))
}

/// Parses an unsigned integer in base 10 only, as positional arguments require.
pub(crate) fn decimal(text: &str) -> Result<u64, String> {
    decimal_digits(text).map_err(|reason| number_error("ParseUint", text, &reason))
}

/// Parses Go's durations and whole days into nanoseconds. The result is not negative.
pub(crate) fn duration_with_days(text: &str) -> Result<i64, &'static str> {
    const DAY: i64 = 86_400_000_000_000;
    let nanos = match text.strip_suffix('d') {
        Some(days) => days.parse().ok().and_then(|days| DAY.checked_mul(days)),
        None => swarm_template::duration::parse(text).ok(),
    };
    nanos.filter(|nanos| *nanos >= 0).ok_or("expected a duration such as 90s, 12h or 3d")
}

/// Parses a port number. The error is the bare reason, which `--publish` embeds in its own message.
pub(crate) fn port(text: &str) -> Result<u32, &'static str> {
    decimal_digits::<u16>(text).map(u32::from)
}

fn decimal_digits<T: std::str::FromStr>(text: &str) -> Result<T, &'static str> {
    if text.bytes().all(|b| b.is_ascii_digit()) && !text.is_empty() {
        text.parse().map_err(|_| OUT_OF_RANGE)
    } else {
        Err(SYNTAX)
    }
}

/// A command line split into words as a shell does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ShellWords(pub(crate) Vec<String>);

pub(crate) fn shell_words(text: &str) -> Result<ShellWords, String> {
    swarm_compose::split_words(text).map(ShellWords).ok_or_else(|| {
        let end = if text.ends_with('\\') {
            "after escape character"
        } else {
            "when expecting closing quote"
        };
        format!("EOF found {end}")
    })
}

const SYNTAX: &str = "invalid syntax";
const OUT_OF_RANGE: &str = "value out of range";

fn number_error(function: &str, text: &str, reason: &dyn Display) -> String {
    format!("strconv.{function}: parsing {text:?}: {reason}")
}

/// Parses digits in the base of their prefix. Underscores are allowed only after a prefix.
fn digits(text: &str) -> Result<u64, &'static str> {
    let lower = text.to_ascii_lowercase();
    let (base, rest) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, &lower[..]),
    };

    let separated = base != 10 && !rest.ends_with('_') && !rest.contains("__");
    let plain = if separated { rest.replace('_', "") } else { rest.to_owned() };
    if plain.is_empty() || !plain.chars().all(|c| c.is_digit(base)) {
        return Err(SYNTAX);
    }

    u64::from_str_radix(&plain, base).map_err(|_| OUT_OF_RANGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_as_in_go() {
        assert_eq!(uint("10"), Ok(10));
        assert_eq!(uint("0x10"), Ok(16));
        assert_eq!(uint("010"), Ok(8));
        assert_eq!(uint("0"), Ok(0));
        assert_eq!(uint("0x_ff"), Ok(255));
        assert_eq!(uint("abc"), Err("strconv.ParseUint: parsing \"abc\": invalid syntax".into()));
        assert_eq!(uint("-1"), Err("strconv.ParseUint: parsing \"-1\": invalid syntax".into()));
        assert_eq!(uint(""), Err("strconv.ParseUint: parsing \"\": invalid syntax".into()));
        assert_eq!(
            uint("99999999999999999999"),
            Err("strconv.ParseUint: parsing \"99999999999999999999\": value out of range".into())
        );
        assert_eq!(
            uint32("4294967296"),
            Err("strconv.ParseUint: parsing \"4294967296\": value out of range".into())
        );
        assert_eq!(int("-5"), Ok(-5));
        assert_eq!(int("--5"), Err("strconv.ParseInt: parsing \"--5\": invalid syntax".into()));
        assert_eq!(decimal("010"), Ok(10));
        assert_eq!(decimal("1x"), Err("strconv.ParseUint: parsing \"1x\": invalid syntax".into()));
        assert_eq!(port("65536"), Err("value out of range"));
        assert_eq!(port("http"), Err("invalid syntax"));
    }

    #[test]
    fn booleans_and_shell_words_parse_as_in_go() {
        assert_eq!(boolean("T"), Ok(true));
        assert_eq!(
            boolean("maybe"),
            Err("strconv.ParseBool: parsing \"maybe\": invalid syntax".into())
        );
        assert_eq!(
            shell_words("sh -c 'echo hi'"),
            Ok(ShellWords(vec!["sh".into(), "-c".into(), "echo hi".into()]))
        );
        assert_eq!(shell_words(""), Ok(ShellWords(Vec::new())));
        assert_eq!(shell_words("'open"), Err("EOF found when expecting closing quote".into()));
    }
}
