//! Gives each host and each path one spelling.

use crate::meter::WorkMeter;
use percent_encoding::percent_decode_str;
use std::{
    borrow::Cow,
    net::{IpAddr, Ipv6Addr},
};

/// The limits of DNS.
const HOST_BYTES_MAX: usize = 253;
const DNS_LABEL_BYTES_MAX: usize = 63;
/// Bounds the work for one request. Only a path that mixes several kinds of separators has more.
const DECODED_READINGS_MAX: usize = 8;
/// Rules run once for each reading. More bytes exhaust the meter. A path of 2 KiB may have all 64
/// readings.
const READINGS_BYTES_MAX: usize = 128 << 10;
const DECODING_STEPS: [fn(&str) -> String; 4] = [
    drop_parameters,
    |path| percent_decode_str(path).decode_utf8_lossy().into_owned(),
    |path| path.replace('\\', "/"),
    drop_parameters,
];

/// Returns the host of an authority in lower case, without the port, the final dot and the brackets
/// of an IPv6 address.
#[must_use]
pub fn normalize_host(authority: &str) -> Cow<'_, str> {
    let host = match authority.split_once(':') {
        None => authority,
        Some((host, port)) if !port.contains(':') => host,
        Some(_) => {
            // Several colons occur only in an IPv6 address.
            let bracketed = authority.strip_prefix('[').and_then(|rest| rest.split_once(']'));
            match bracketed.map_or(authority, |(address, _)| address).parse::<Ipv6Addr>() {
                Ok(address) => return address.to_string().into(),
                Err(_) => authority,
            }
        }
    };

    let host = host.trim_end_matches('.');
    if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        host.to_ascii_lowercase().into()
    } else {
        host.into()
    }
}

/// Normalizes a host in a label. Returns `None` unless it is an IP address, a DNS name, or a DNS
/// name after `*.`.
#[must_use]
pub fn parse_host(text: &str) -> Option<String> {
    let unbracketed =
        text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if let Ok(address) = unbracketed.parse::<IpAddr>() {
        return Some(address.to_string());
    }

    let host = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| {
        (1..=DNS_LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let name = host.strip_prefix("*.").unwrap_or(host);
    if host.len() > HOST_BYTES_MAX || !name.split('.').all(is_label) {
        return None;
    }

    Some(host.to_ascii_lowercase())
}

/// Decodes the unreserved characters of RFC 3986, and resolves `//`, `.` and `..`. Other escapes,
/// such as `%2F`, stay.
///
/// A `%` that starts no escape becomes `%25`, so decoding cannot create a new escape.
#[must_use]
pub fn normalize_path(path: &str) -> Cow<'_, str> {
    if !path.contains('%') {
        return resolve_segments(path);
    }

    let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let decoded = decode_escapes(path, is_unreserved);
    Cow::Owned(resolve_segments(&decoded).into_owned())
}

/// Returns the form of a path that rules compare. Only the reserved characters of RFC 3986 and `%`
/// stay encoded, as in Traefik.
pub(crate) fn comparable_path(path: &str) -> Cow<'_, str> {
    if path.contains('%') {
        decode_escapes(path, |byte| !b"%:/?#[]@!$&'()*+,;=".contains(&byte)).into()
    } else {
        path.into()
    }
}

/// Returns the other paths that an application may read in a normalized path.
///
/// Applications decode reserved characters, drop `;parameters` and take `\` for `/`. Some then drop
/// a host or resolve `..`.
pub(crate) fn alternative_paths(path: &str, meter: &WorkMeter) -> Vec<String> {
    if !path.bytes().any(|byte| matches!(byte, b'%' | b';' | b'\\')) {
        return Vec::new();
    }

    let mut paths = vec![comparable_path(path).into_owned()];
    add_readings(&mut paths, meter, &DECODING_STEPS);
    add_readings(&mut paths, meter, &[drop_authority, |path| resolve_segments(path).into_owned()]);
    paths.split_off(1)
}

/// Returns the other query that an application may read. Some take `;` for `&`, as Traefik does.
pub(crate) fn alternative_query(query: &str) -> Option<String> {
    if query.contains(';') { Some(query.replace(';', "&")) } else { None }
}

/// Returns the paths that an application may read in a path that is not normalized.
///
/// Returns `None` if there are too many, or if one has a dot segment, which applications resolve in
/// too many ways.
pub(crate) fn list_raw_readings(path: &str, meter: &WorkMeter) -> Option<Vec<String>> {
    let mut paths = vec![path.to_owned(), comparable_path(path).into_owned()];
    paths.dedup();
    add_readings(&mut paths, meter, &DECODING_STEPS);

    let has_dot_segment =
        |path: &String| path.split('/').any(|segment| matches!(segment, "." | ".."));
    if paths.len() > DECODED_READINGS_MAX || paths.iter().any(has_dot_segment) {
        return None;
    }

    add_readings(
        &mut paths,
        meter,
        &[
            drop_authority,
            |path| format!("/{}", path.trim_start_matches('/')),
            |path| resolve_segments(path).into_owned(),
        ],
    );
    Some(paths)
}

/// A URL parser reads `//name/path` as a host and a path.
fn drop_authority(path: &str) -> String {
    let Some(rest) = path.strip_prefix("//") else { return path.to_owned() };
    let (_authority, after_authority) =
        rest.trim_start_matches('/').split_once('/').unwrap_or_default();
    format!("/{after_authority}")
}

/// Adds the result of each subset of the steps.
fn add_readings(paths: &mut Vec<String>, meter: &WorkMeter, steps: &[fn(&str) -> String]) {
    for step in steps {
        for index in 0..paths.len() {
            if !meter.charge(paths.len() + paths[index].len()) {
                return;
            }

            let changed = step(&paths[index]);
            if !paths.contains(&changed) {
                paths.push(changed);
            }
            if paths.iter().map(String::len).sum::<usize>() > READINGS_BYTES_MAX {
                meter.exhaust();
            }
        }
    }
}

fn drop_parameters(path: &str) -> String {
    path.split('/')
        .map(|segment| segment.split_once(';').map_or(segment, |(name, _)| name))
        .collect::<Vec<_>>()
        .join("/")
}

fn decode_escapes(path: &str, should_decode: impl Fn(u8) -> bool) -> String {
    let mut pieces = path.split('%');
    let mut decoded = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        let is_escape =
            |(digits, _): &(&str, &str)| digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        let (digits, rest) = piece.split_at_checked(2).filter(is_escape).unwrap_or(("25", piece));

        match u8::from_str_radix(digits, 16) {
            Ok(byte) if should_decode(byte) => decoded.push(byte),
            _ => {
                decoded.push(b'%');
                decoded.extend(digits.bytes().map(|digit| digit.to_ascii_uppercase()));
            }
        }
        decoded.extend(rest.bytes());
    }

    String::from_utf8_lossy(&decoded).into_owned()
}

pub(crate) fn resolve_segments(path: &str) -> Cow<'_, str> {
    if !path.as_bytes().windows(2).any(|pair| matches!(pair, b"//" | b"/.")) {
        return if path.is_empty() { "/" } else { path }.into();
    }

    let mut resolved = String::with_capacity(path.len());
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => resolved.truncate(resolved.rfind('/').unwrap_or(0)),
            name => resolved.extend(["/", name]),
        }
    }

    if resolved.is_empty() || path.ends_with('/') {
        resolved.push('/');
    }
    resolved.into()
}
