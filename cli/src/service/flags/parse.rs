//! Parses the values of service flags, with the checks and error messages of the docker CLI.

use std::net::IpAddr;
use std::str::FromStr;
use swarm_types::{
    FailureAction, InvalidWord, Labels, Nanos, PlacementPreference, SpreadOver, Ulimit,
};

pub(crate) use super::mount::mount;
pub(crate) use super::network::network;
pub(crate) use super::port::ports;

const SPACES: [char; 2] = [' ', '\t'];

/// Parses a Go duration, such as `1h30m`.
pub(crate) fn duration(text: &str) -> Result<Nanos, String> {
    swarm_template::duration::parse(text).map_err(|e| e.to_string())
}

/// Parses a Go duration that is zero or positive.
pub(crate) fn positive_duration(text: &str) -> Result<Nanos, String> {
    match duration(text)? {
        nanos if nanos < 0 => Err("duration cannot be negative".into()),
        nanos => Ok(nanos),
    }
}

/// Rounds a duration up to whole seconds.
pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    match positive_duration(text)?.unsigned_abs().div_ceil(1_000_000_000) {
        0 => Err("duration cannot be zero".into()),
        seconds => Ok(seconds),
    }
}

/// Parses a number of CPUs into nano-CPUs.
pub(crate) fn cpus(text: &str) -> Result<i64, String> {
    swarm_template::size::nano_cpus(text).map_err(|e| e.to_string())
}

/// Parses a size, such as `64m`.
pub(crate) fn bytes(text: &str) -> Result<i64, String> {
    swarm_template::size::memory_bytes(text).map_err(|e| e.to_string())
}

/// Like [`bytes()`]; `-1` means unlimited.
pub(crate) fn swap_bytes(text: &str) -> Result<i64, String> {
    if text == "-1" { Ok(-1) } else { bytes(text) }
}

/// Parses a value of an API enum.
pub(crate) fn api_enum<T: FromStr<Err = InvalidWord>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|e: InvalidWord| e.to_string())
}

/// Parses the failure action of a rollback, which cannot be another rollback.
pub(crate) fn rollback_action(text: &str) -> Result<FailureAction, String> {
    match api_enum(text)? {
        FailureAction::Rollback => {
            Err("a rollback cannot be rolled back (only pause and continue are supported)".into())
        }
        action => Ok(action),
    }
}

/// Validates `KEY[=VALUE]`.
pub(crate) fn label(text: &str) -> Result<String, String> {
    let key = text.split('=').next().unwrap_or_default().trim_start_matches(SPACES);
    if key.is_empty() {
        return Err(format!("invalid label '{text}': empty name"));
    }
    if key.contains(SPACES) {
        return Err(format!("label '{key}' contains whitespaces"));
    }
    Ok(text.to_owned())
}

/// Validates `KEY=VALUE` or a bare `KEY`, which inherits the value from the CLI's environment.
pub(crate) fn env(text: &str) -> Result<String, String> {
    if text.is_empty() || text.starts_with('=') {
        return Err(format!("invalid environment variable: {text}"));
    }
    Ok(text.to_owned())
}

/// Converts `KEY=VALUE` strings to a map. A bare key has an empty value.
pub(crate) fn pairs(texts: &[String]) -> Labels {
    texts
        .iter()
        .map(|text| text.split_once('=').unwrap_or((text, "")))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Returns an IP address in canonical form.
pub(crate) fn ip(text: &str) -> Result<String, String> {
    let address: Result<IpAddr, _> = text.trim().parse();
    address
        .map(|ip| ip.to_string())
        .map_err(|_| format!("IP address is not correctly formatted: {text}"))
}

/// Validates a DNS search domain. `.` means no domain.
pub(crate) fn domain(text: &str) -> Result<String, String> {
    let domain = text.trim_matches(' ');
    if domain == "." {
        return Ok(domain.to_owned());
    }

    let name = domain.trim_end();
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_label = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_alphanumeric())
            && part.ends_with(|c: char| c.is_ascii_alphanumeric())
            && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let has_letter = name.contains(|c: char| c.is_ascii_alphabetic());

    if has_letter && name.split('.').all(is_label) && name.len() < 255 {
        Ok(name.to_owned())
    } else {
        Err(format!("{domain} is not a valid domain"))
    }
}

/// Normalizes `NAME:IP` or `NAME=IP` to `NAME:IP`.
pub(crate) fn extra_host(text: &str) -> Result<String, String> {
    let pair = text.split_once('=').or_else(|| text.split_once(':'));
    let Some((name, address)) = pair.filter(|(name, _)| !name.is_empty() && !name.contains(':'))
    else {
        return Err(format!("bad format for add-host: {text:?}"));
    };

    let bare = address
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .filter(|bare| !bare.is_empty());
    let address = bare.unwrap_or(address);
    if address != "host-gateway" && ip(address).is_err() {
        return Err(format!("invalid IP address in add-host: {address:?}"));
    }
    Ok(format!("{name}:{address}"))
}

/// Parses `spread=LABEL`.
pub(crate) fn preference(text: &str) -> Result<PlacementPreference, String> {
    match text.split_once('=') {
        Some(("spread", label)) => Ok(PlacementPreference {
            spread: Some(SpreadOver { spread_descriptor: label.to_owned() }),
        }),
        Some((strategy, _)) if !strategy.is_empty() => {
            Err(format!("unsupported placement preference {strategy} (only spread is supported)"))
        }
        _ => Err("placement preference must be of the format \"<strategy>=<arg>\"".into()),
    }
}

const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

/// Parses `NAME=SOFT[:HARD]`; -1 means unlimited.
pub(crate) fn ulimit(text: &str) -> Result<Ulimit, String> {
    let Some((name, limits)) = text.split_once('=') else {
        return Err(format!("invalid ulimit argument: {text}"));
    };
    if !ULIMITS.contains(&name) {
        return Err(format!("invalid ulimit type: {name}"));
    }

    let number = |text: &str| {
        text.parse::<i64>()
            .map_err(|_| format!("strconv.ParseInt: parsing {text:?}: invalid syntax"))
    };
    let (soft, hard) = match limits.split(':').collect::<Vec<_>>()[..] {
        [both] => (number(both)?, number(both)?),
        [soft, hard] => {
            let hard = number(hard)?;
            (number(soft)?, hard)
        }
        _ => {
            return Err(format!(
                "too many limit value arguments - {limits}, can only have up to two, `soft[:hard]`"
            ));
        }
    };

    let above = "ulimit soft limit must be less than or equal to hard limit:";
    if hard != -1 && soft == -1 {
        return Err(format!("{above} soft: -1 (unlimited), hard: {hard}"));
    }
    if hard != -1 && soft > hard {
        return Err(format!("{above} {soft} > {hard}"));
    }
    Ok(Ulimit { name: name.to_owned(), soft, hard })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_variables_need_a_key() {
        assert_eq!(label("a=b c"), Ok("a=b c".into()));
        assert_eq!(label("=x"), Err("invalid label '=x': empty name".into()));
        assert_eq!(label("a b=c"), Err("label 'a b' contains whitespaces".into()));
        assert_eq!(env("A"), Ok("A".into()));
        assert_eq!(env("=x"), Err("invalid environment variable: =x".into()));
    }

    #[test]
    fn addresses_are_checked() {
        assert_eq!(ip(" 0:0:0:0:0:0:0:1 "), Ok("::1".into()));
        assert_eq!(ip("1.2.3"), Err("IP address is not correctly formatted: 1.2.3".into()));
        assert_eq!(domain("example.com."), Ok("example.com".into()));
        assert_eq!(domain("."), Ok(".".into()));
        assert_eq!(domain("1.2"), Err("1.2 is not a valid domain".into()));
        assert_eq!(domain("-a.com"), Err("-a.com is not a valid domain".into()));
        assert_eq!(extra_host("db:10.0.0.1"), Ok("db:10.0.0.1".into()));
        assert_eq!(extra_host("db=[::1]"), Ok("db:::1".into()));
        assert_eq!(extra_host("db:::1"), Ok("db:::1".into()));
        assert_eq!(extra_host("db"), Err("bad format for add-host: \"db\"".into()));
        assert_eq!(extra_host("db:x"), Err("invalid IP address in add-host: \"x\"".into()));
    }

    #[test]
    fn ulimits_are_checked() {
        assert_eq!(
            ulimit("nofile=10:20"),
            Ok(Ulimit { name: "nofile".into(), soft: 10, hard: 20 })
        );
        assert_eq!(ulimit("core=-1"), Ok(Ulimit { name: "core".into(), soft: -1, hard: -1 }));
        assert_eq!(ulimit("nofile"), Err("invalid ulimit argument: nofile".into()));
        assert_eq!(ulimit("files=1"), Err("invalid ulimit type: files".into()));
        assert_eq!(
            ulimit("nofile=20:10"),
            Err("ulimit soft limit must be less than or equal to hard limit: 20 > 10".into())
        );
        assert_eq!(
            ulimit("nofile=x"),
            Err("strconv.ParseInt: parsing \"x\": invalid syntax".into())
        );
    }

    #[test]
    fn only_spread_is_a_preference() {
        assert!(preference("spread=node.labels.rack").is_ok());
        assert_eq!(
            preference("x"),
            Err("placement preference must be of the format \"<strategy>=<arg>\"".into())
        );
        assert_eq!(
            preference("pack=x"),
            Err("unsupported placement preference pack (only spread is supported)".into())
        );
    }
}
