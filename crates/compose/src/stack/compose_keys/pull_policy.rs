//! Reads `pull_policy`, with the values of Compose 5.

use crate::error::Result;
use crate::node::Node;
use swarm_types::deploy::PullPolicy;

const DAY_SECONDS: u64 = 86_400;
const WEEK_SECONDS: u64 = 7 * DAY_SECONDS;

pub(in crate::stack) fn read(service: &Node<'_>) -> Result<PullPolicy> {
    let Some(node) = service.get("pull_policy") else { return Ok(PullPolicy::Missing) };

    Ok(match node.text()?.as_str() {
        "missing" | "if_not_present" => PullPolicy::Missing,
        "always" => PullPolicy::Always,
        "never" => PullPolicy::Never,
        "build" => PullPolicy::Build,
        "daily" => PullPolicy::RefreshAfter(DAY_SECONDS),
        "weekly" => PullPolicy::RefreshAfter(WEEK_SECONDS),
        "refresh" => match service.get("pull_refresh_after") {
            Some(period) => {
                let seconds = parse_seconds(&period.text()?);
                let invalid = || period.invalid("must be a period such as 12h");
                PullPolicy::RefreshAfter(seconds.ok_or_else(invalid)?)
            }
            None => PullPolicy::Missing,
        },
        other => {
            let seconds = other.strip_prefix("every_").and_then(parse_seconds);
            let invalid = || {
                node.invalid(
                    "must be missing, if_not_present, always, never, build, refresh, daily, \
                     weekly or a period such as every_12h",
                )
            };
            PullPolicy::RefreshAfter(seconds.ok_or_else(invalid)?)
        }
    })
}

/// Parses a period such as `1d12h`.
fn parse_seconds(text: &str) -> Option<u64> {
    if text.is_empty() {
        return None;
    }

    let mut seconds = 0_u64;
    for part in text.split_inclusive(|letter: char| !letter.is_ascii_digit()) {
        let (count, unit) = part.split_at_checked(part.len() - 1)?;
        let unit_seconds = match unit {
            "w" => WEEK_SECONDS,
            "d" => DAY_SECONDS,
            "h" => 3600,
            "m" => 60,
            "s" => 1,
            _ => return None,
        };
        seconds = seconds.checked_add(count.parse::<u64>().ok()?.checked_mul(unit_seconds)?)?;
    }
    Some(seconds)
}
