//! Parses the values of `--since` and `--until`, and formats times.

use crate::error::{CliError, CliResult};
use swarm_template::duration;
use swarm_types::Timestamp;

/// Converts the value of `flag` to seconds since the Unix epoch, which the API expects.
pub(crate) fn unix_seconds(flag: &str, text: &str, now: Timestamp) -> CliResult<String> {
    time(text, now).map_err(|error| CliError::new(format!("invalid value for {flag:?}: {error}")))
}

/// Converts the value of `flag` to RFC 3339, which our own endpoints expect.
pub(crate) fn rfc_3339(flag: &str, text: &str, now: Timestamp) -> CliResult<String> {
    let seconds = unix_seconds(flag, text, now)?;
    let nanos = duration::parse(&format!("{seconds}s"))
        .map_err(|_| CliError::new(format!("invalid value for {flag:?}: {text:?}")))?;

    // The zero time would mean no limit.
    Ok(Timestamp::from_nanos(nanos.max(1)).to_string())
}

/// Formats a time as RFC 3339 in UTC, without a fraction.
pub(crate) fn to_seconds_text(time: Timestamp) -> String {
    let text = time.to_string();
    text.split_once('.').map_or_else(|| text.clone(), |(seconds, _)| format!("{seconds}Z"))
}

/// Accepts a Unix timestamp, a duration before `now`, or a date with optional time. A date without
/// a zone is local time.
fn time(text: &str, now: Timestamp) -> Result<String, String> {
    if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return Ok(text.to_owned());
    }

    let nanos = match duration::parse(text) {
        Ok(span) => now.as_nanos().saturating_sub(span),
        Err(_) => i64::try_from(date(text)?.as_nanosecond()).map_err(|error| error.to_string())?,
    };
    Ok(format!("{}.{:09}", nanos.div_euclid(1_000_000_000), nanos.rem_euclid(1_000_000_000)))
}

fn date(text: &str) -> Result<jiff::Timestamp, String> {
    if let Ok(time) = text.parse() {
        return Ok(time);
    }

    // `2026-01-02`, `2026-01-02T15` and `2026-01-02T15:04` are also valid.
    let padded = match text.len() {
        13 => format!("{text}:00:00"),
        16 => format!("{text}:00"),
        _ => text.to_owned(),
    };
    let local: jiff::civil::DateTime = padded
        .parse()
        .map_err(|_| format!("failed to parse value as time or duration: {text:?}"))?;

    local
        .to_zoned_datetime(jiff::tz::TimeZone::system())
        .map(|zoned| zoned.timestamp())
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_timestamps_durations_or_dates() {
        let now = Timestamp::from_nanos(100_500_000_000);
        assert_eq!(time("12.5", now).as_deref(), Ok("12.5"));
        assert_eq!(time("10s", now).as_deref(), Ok("90.500000000"));
        assert_eq!(time("1970-01-01T00:00:05Z", now).as_deref(), Ok("5.000000000"));
        assert!(time("1970-01-02T03:04", now).is_ok() && time("1970-01-02", now).is_ok());
        assert_eq!(
            rfc_3339("until", "1767323045.000000006", now).as_deref(),
            Ok("2026-01-02T03:04:05.000000006Z")
        );
        assert_eq!(
            time("soon", now),
            Err("failed to parse value as time or duration: \"soon\"".into())
        );
    }
}
