//! The records of an extended header: `LENGTH KEY=VALUE\n`, where the length counts the whole
//! record.

use std::{collections::BTreeMap, str::FromStr};
use swarm_protocol::volumes::Time;

pub(super) const XATTR_PREFIX: &str = "SCHILY.xattr.";
/// bsdtar repeats each attribute under this prefix.
pub(super) const LIBARCHIVE_XATTR_PREFIX: &str = "LIBARCHIVE.xattr.";
const NANOS_PER_SECOND: i128 = 1_000_000_000;

pub(super) type Records = BTreeMap<String, Vec<u8>>;

pub(super) fn encode(records: &Records) -> Vec<u8> {
    let mut data = Vec::new();
    for (key, value) in records {
        // The length counts the three separators and its own digits.
        let rest = key.len() + value.len() + 3;
        let length = rest + (rest + rest.to_string().len()).to_string().len();
        data.extend([format!("{length} {key}=").as_bytes(), value, b"\n"].concat());
    }
    data
}

pub(super) fn decode(mut data: &[u8]) -> Option<Records> {
    let mut records = Records::new();
    while !data.is_empty() {
        let space = data.iter().position(|byte| *byte == b' ')?;
        let (record, rest) = data.split_at_checked(parse_number(&data[..space])?)?;

        let mut parts =
            record.get(space + 1..)?.strip_suffix(b"\n")?.splitn(2, |byte| *byte == b'=');
        let key = str::from_utf8(parts.next()?).ok()?;
        let value = parts.next()?;
        records.insert(key.to_owned(), value.to_vec());
        data = rest;
    }

    Some(records)
}

pub(super) fn parse_number<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

pub(super) fn format_time((seconds, nanos): Time) -> Vec<u8> {
    let total = i128::from(seconds) * NANOS_PER_SECOND + i128::from(nanos);
    format!(
        "{}{}.{:09}",
        if total < 0 { "-" } else { "" },
        total.abs() / NANOS_PER_SECOND,
        total.abs() % NANOS_PER_SECOND
    )
    .into_bytes()
}

pub(super) fn parse_time(text: &[u8]) -> Option<Time> {
    let text = str::from_utf8(text).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let total: i128 = format!("{seconds}{fraction:0<9.9}").parse().ok()?;

    Some((
        total.div_euclid(NANOS_PER_SECOND).try_into().ok()?,
        total.rem_euclid(NANOS_PER_SECOND).try_into().ok()?,
    ))
}

/// Escapes the name as GNU tar does.
pub(super) fn xattr_key(name: &[u8]) -> Option<String> {
    let escaped = str::from_utf8(name).ok()?.replace('%', "%25").replace('=', "%3D");
    Some(format!("{XATTR_PREFIX}{escaped}"))
}

/// bsdtar escapes more characters than GNU tar.
pub(super) fn xattr_name(key: &str, records: &Records) -> Option<Vec<u8>> {
    let name = key.strip_prefix(XATTR_PREFIX)?;

    let is_from_bsdtar = records.contains_key(&format!("{LIBARCHIVE_XATTR_PREFIX}{name}"));
    if is_from_bsdtar {
        Some(percent_encoding::percent_decode_str(name).collect())
    } else {
        Some(name.replace("%3D", "=").replace("%25", "%").into_bytes())
    }
}
