//! Replaces values that differ between runs with placeholders: ids, times, versions, addresses and
//! hostnames.

use std::net::Ipv4Addr;

use serde_json::Value;

use super::script::Body;
use super::side::Side;

/// Fields with arbitrary values. Only their presence is compared. Our VXLAN ids lie far from
/// Docker's on purpose.
const ARBITRARY_FIELDS: &[&str] = &[
    "PID",
    "TrustRoot",
    "CertIssuerSubject",
    "CertIssuerPublicKey",
    "UnlockKey",
    "com.docker.network.driver.overlay.vxlanid_list",
];
/// Fields that only engines newer than the reference engine have.
const NEWER_FIELDS: &[&str] = &["EnableIPv4"];
/// Fields that we add to Docker's objects.
const OWN_FIELDS: &[&str] = &["FailedTaskID"];

impl Side {
    /// Normalizes a response body or a command's output.
    pub(crate) fn normalize_body(&self, text: &str) -> Body {
        match serde_json::from_str(text) {
            Ok(json @ (Value::Array(_) | Value::Object(_))) => {
                Body::Json(self.normalize_json(json))
            }
            _ => Body::Text(self.normalize_text(text)),
        }
    }

    /// Normalizes human-readable output, whose column widths depend on the contents.
    pub(crate) fn normalize_text(&self, text: &str) -> String {
        let lines =
            text.lines().map(|line| columns(&self.normalize_words(without_default_action(line))));
        lines.collect::<Vec<_>>().join("\n").trim_end().to_owned()
    }

    fn normalize_json(&self, value: Value) -> Value {
        match value {
            Value::String(text) if is_address(&text) => Value::String("<address>".to_owned()),
            Value::String(text) => Value::String(self.normalize_words(&text)),
            Value::Array(items) => {
                let mut items: Vec<_> =
                    items.into_iter().map(|item| self.normalize_json(item)).collect();
                // The API orders objects by their random ids.
                if items.iter().all(Value::is_object) {
                    items.sort_by_key(Value::to_string);
                }
                Value::Array(items)
            }
            Value::Object(mut fields) => {
                // Docker shows its default. We show none, because ours depends on the data.
                if let Some(Value::Object(config)) = fields.get_mut("UpdateConfig") {
                    config.entry("FailureAction").or_insert_with(|| "pause".into());
                }

                let field = |(name, value): (String, Value)| {
                    let any = ARBITRARY_FIELDS.contains(&name.as_str())
                        || (name == "Index" && value.as_u64().is_some_and(|index| index > 1));
                    (
                        self.normalize_words(&name),
                        if any {
                            Value::String("<any>".to_owned())
                        } else {
                            self.normalize_json(value)
                        },
                    )
                };
                Value::Object(
                    fields
                        .into_iter()
                        .filter(|(name, _)| !NEWER_FIELDS.contains(&name.as_str()))
                        .filter(|(name, _)| !OWN_FIELDS.contains(&name.as_str()))
                        .map(field)
                        .collect(),
                )
            }
            other => other,
        }
    }

    fn normalize_words(&self, text: &str) -> String {
        let mut normalized = String::new();
        let mut word = String::new();
        for c in self.mask_address(&without_times(without_pause_cause(text))).chars().chain(['\0'])
        {
            if c.is_ascii_alphanumeric() {
                word.push(c);
                continue;
            }
            normalized.push_str(if word == self.hostname() {
                "$HOST"
            } else {
                placeholder(&word).unwrap_or(&word)
            });
            word.clear();
            normalized.push(c);
        }
        normalized.pop();
        normalized
    }
}

/// Removes `pause` from the failure action of `inspect --pretty`, where we show no default.
fn without_default_action(line: &str) -> &str {
    if line.starts_with(" On failure:") { line.trim_end_matches("pause") } else { line }
}

/// Removes the task's error, which we append to Docker's message for a paused update.
fn without_pause_cause(text: &str) -> &str {
    let cause = text
        .find("early termination of task ")
        .and_then(|start| Some(start + text[start..].find(": ")?));
    &text[..cause.unwrap_or(text.len())]
}

/// Whether `text` is an allocated address in CIDR form. These differ, because Docker also allocates
/// addresses to nodes.
fn is_address(text: &str) -> bool {
    let address = text.split_once('/').and_then(|(address, _)| address.parse::<Ipv4Addr>().ok());
    address.is_some_and(|address| address.octets()[3] != 0)
}

/// Returns the placeholder for an id or another random word. English words of the same length are
/// replaced on both sides alike.
fn placeholder(word: &str) -> Option<&'static str> {
    match word.len() {
        _ if word.chars().any(|c| c.is_ascii_uppercase()) => None,
        12 | 25 => Some("<id>"),
        50 => Some("<digest>"),
        64 => Some("<container>"),
        _ => None,
    }
}

/// Replaces timestamps, except the zero time, and relative times such as "3 seconds ago".
fn without_times(text: &str) -> String {
    let mut normalized = String::new();
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        match time_at(rest).filter(|_| !rest.starts_with("0001-01-01")) {
            Some(length) => {
                normalized.push_str("<time>");
                rest = &rest[length..];
            }
            None => {
                normalized.push(c);
                rest = &rest[c.len_utf8()..];
            }
        }
    }
    for unit in ["second", "seconds", "minute", "minutes"] {
        let ago = format!(" {unit} ago");
        while let Some(at) = normalized.find(&ago) {
            let before = &normalized[..at];
            let words = ["Less than a", "less than a", "About a", "about a"]
                .into_iter()
                .find(|words| before.ends_with(words));
            let start = words
                .map_or(before.trim_end_matches(|c: char| c.is_ascii_digit()).len(), |words| {
                    at - words.len()
                });
            normalized.replace_range(start..at + ago.len(), "<ago>");
        }
    }
    normalized
}

/// Returns the length of a leading timestamp: `2006-01-02T15:04:05.999Z` or
/// `2006-01-02 15:04:05.999 +0000 UTC`.
fn time_at(text: &str) -> Option<usize> {
    const FORM: &[u8] = b"0000-00-00T00:00:00";
    let matches_form = |(form, byte): (&u8, &u8)| match form {
        b'0' => byte.is_ascii_digit(),
        b'T' => matches!(byte, b'T' | b' '),
        _ => form == byte,
    };
    if text.len() < FORM.len() || !FORM.iter().zip(text.as_bytes()).all(matches_form) {
        return None;
    }
    let rest = text[FORM.len()..].trim_start_matches(|c: char| c == '.' || c.is_ascii_digit());
    let zone = ["Z", " +0000 utc", " +0000 UTC"].into_iter().find(|zone| rest.starts_with(zone))?;
    Some(text.len() - rest.len() + zone.len())
}

/// Separates columns with exactly two spaces.
fn columns(line: &str) -> String {
    let cells = line.split("  ").map(str::trim).filter(|cell| !cell.is_empty());
    let indent = if line.starts_with(' ') { " " } else { "" };
    format!("{indent}{}", cells.collect::<Vec<_>>().join("  "))
}

#[cfg(test)]
mod tests {
    #[test]
    fn times_are_all_the_same() {
        let text = "at 2026-12-17T07:02:05.94Z and 2026-12-17 07:02:05 +0000 utc, not 0001-01-01T00:00:00Z, 3 seconds ago, About a minute ago";
        assert_eq!(
            super::without_times(text),
            "at <time> and <time>, not 0001-01-01T00:00:00Z, <ago>, <ago>"
        );
    }
}
