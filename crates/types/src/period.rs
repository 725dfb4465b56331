//! Parses the length of a period of up to a day.

use std::time::Duration;

/// A longer period would rarely pass without an election, which starts it again.
const PERIOD_MAX: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn parse_period(text: &str) -> Option<Duration> {
    let signed = if text == "0" { jiff::SignedDuration::ZERO } else { text.parse().ok()? };
    Duration::try_from(signed).ok().filter(|period| *period <= PERIOD_MAX)
}
