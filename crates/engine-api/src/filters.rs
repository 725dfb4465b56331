//! Parses, writes and applies the `filters` query parameter.

use crate::{go_json::decode_value, percent::percent_encode};
use serde_json::{Map, Value};
use std::{
    collections::{BTreeMap, BTreeSet},
    str::FromStr,
};
use swarm_types::Labels;

/// An invalid filter. The messages are Docker's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("invalid filter")]
    Malformed,
    #[error("invalid filter '{0}'")]
    Unknown(String),
    #[error("Invalid {key} filter: '{value}'")]
    Value { key: &'static str, value: String },
}

/// Filter values by key. An object must match every key, and one value of each key. Of label
/// filters it must match all values. An absent key matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filters {
    values: BTreeMap<String, BTreeSet<String>>,
    /// The client used the older form, `{"key":["value"]}`.
    is_list_form: bool,
}

impl Filters {
    /// Parses `{"key":{"value":true}}`, or the older `{"key":["value"]}`.
    pub fn from_json(text: &str) -> Result<Self, FilterError> {
        if text.is_empty() {
            return Ok(Self::default());
        }

        let map = serde_json::from_str::<Option<Map<String, Value>>>(text)
            .map_err(|_| FilterError::Malformed)?
            .unwrap_or_default();
        let is_list_form = map.values().any(Value::is_array);
        let values =
            map.into_iter().map(|(key, values)| Ok((key, values_of(values, is_list_form)?)));
        Ok(Self { values: values.collect::<Result<_, FilterError>>()?, is_list_form })
    }

    /// Like [`Self::from_json`], but rejects a key that is not `accepted`.
    pub fn parse(text: &str, accepted: &[&str]) -> Result<Self, FilterError> {
        let filters = Self::from_json(text)?;
        match filters.values.keys().find(|key| !accepted.contains(&key.as_str())) {
            Some(key) => Err(FilterError::Unknown(key.clone())),
            None => Ok(filters),
        }
    }

    /// Parses the `key=value` arguments of `--filter`, and skips empty ones.
    pub fn from_flags(given: &[String]) -> Self {
        let mut filters = Self::default();
        for text in given.iter().filter(|text| !text.is_empty()) {
            let (key, value) = text.split_once('=').unwrap_or((text, ""));
            filters.add(&key.trim().to_lowercase(), value.trim());
        }
        filters
    }

    /// Writes the form that was parsed, and otherwise the newer one.
    pub fn to_json(&self) -> String {
        let encode = |values: &BTreeSet<String>| -> Value {
            if self.is_list_form {
                values.iter().cloned().collect()
            } else {
                values.iter().map(|value| (value, true)).collect()
            }
        };
        self.values.iter().map(|(key, values)| (key, encode(values))).collect::<Value>().to_string()
    }

    /// Returns `path` with a query of these filters and the parameters in `more`.
    pub fn url(&self, path: &str, more: &[(&str, &str)]) -> String {
        let mut parts: Vec<String> =
            more.iter().map(|(key, value)| format!("{key}={}", percent_encode(value))).collect();
        if !self.values.is_empty() {
            parts.insert(0, format!("filters={}", percent_encode(&self.to_json())));
        }

        if parts.is_empty() { path.to_owned() } else { format!("{path}?{}", parts.join("&")) }
    }

    pub fn add(&mut self, key: &str, value: &str) {
        self.values.entry(key.to_owned()).or_default().insert(value.to_owned());
    }

    /// Removes a key and returns its values.
    pub fn remove(&mut self, key: &str) -> BTreeSet<String> {
        self.values.remove(key).unwrap_or_default()
    }

    /// Removes the values of `key` that start with `prefix`, and returns them without it.
    pub fn take_words(&mut self, key: &str, prefix: &str) -> Vec<String> {
        let mut taken = Vec::new();
        for value in self.remove(key) {
            match value.strip_prefix(prefix) {
                Some(rest) => taken.push(rest.to_owned()),
                None => self.add(key, &value),
            }
        }
        taken
    }

    /// Returns the values of `key` in ascending order.
    pub fn words(&self, key: &str) -> Vec<&str> {
        self.get(key).into_iter().flatten().map(String::as_str).collect()
    }

    /// Returns `None` for a key without values.
    pub fn get(&self, key: &str) -> Option<&BTreeSet<String>> {
        self.values.get(key).filter(|values| !values.is_empty())
    }

    pub fn matches_exactly(&self, key: &str, text: &str) -> bool {
        self.get(key).is_none_or(|values| values.contains(text))
    }

    pub fn matches_prefix(&self, key: &str, text: &str) -> bool {
        self.get(key)
            .is_none_or(|values| values.iter().any(|value| text.starts_with(value.as_str())))
    }

    /// The expressions are not anchored.
    pub fn matches_regex(&self, key: &str, text: &str) -> bool {
        let is_match = |value: &String| {
            value == text
                || regex_lite::Regex::new(value).is_ok_and(|pattern| pattern.is_match(text))
        };
        self.get(key).is_none_or(|values| values.iter().any(is_match))
    }

    /// Each value is `label` or `label=value`.
    pub fn matches_labels(&self, key: &str, labels: &Labels) -> bool {
        let has = |expected: &String| {
            let (name, value) = expected.split_once('=').unwrap_or((expected, ""));
            labels.get(name).is_some_and(|have| value.is_empty() || have == value)
        };
        self.get(key).is_none_or(|values| values.iter().all(has))
    }

    /// Parses the values of `key`, and skips empty ones.
    pub fn parse_values<T: FromStr>(&self, key: &'static str) -> Result<Vec<T>, FilterError> {
        let values = self.get(key).into_iter().flatten().filter(|v| !v.is_empty());
        values
            .map(|value| {
                value.parse().map_err(|_| FilterError::Value { key, value: value.clone() })
            })
            .collect()
    }
}

/// Docker requires the same form for all keys.
fn values_of(values: Value, is_list_form: bool) -> Result<BTreeSet<String>, FilterError> {
    match values {
        Value::Null => Ok(BTreeSet::new()),
        // The boolean's value is ignored.
        Value::Object(map) if !is_list_form => map
            .into_iter()
            .map(|(value, set)| {
                if set.is_boolean() || set.is_null() {
                    Ok(value)
                } else {
                    Err(FilterError::Malformed)
                }
            })
            .collect(),
        Value::Array(list) if is_list_form => {
            decode_value(Value::Array(list)).map_err(|_| FilterError::Malformed)
        }
        _ => Err(FilterError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::Role;

    #[test]
    fn both_forms_are_read_and_anything_else_is_refused() {
        let parse = |text| Filters::parse(text, &["a", "b"]);
        let map = parse(r#"{"a":{"x":true,"y":false},"b":null}"#).unwrap();
        assert_eq!(map.get("a").map(BTreeSet::len), Some(2));
        assert_eq!(map.get("b"), None);
        assert_eq!(parse(r#"{"a":["x"]}"#).unwrap().get("a").map(BTreeSet::len), Some(1));
        assert_eq!(parse("null"), Ok(Filters::default()));
        assert_eq!(parse(r#"{"c":{"x":true}}"#), Err(FilterError::Unknown("c".into())));
        for bad in [
            "x",
            "[]",
            "1",
            r#"{"a":"x"}"#,
            r#"{"a":{"x":1}}"#,
            r#"{"a":[1]}"#,
            r#"{"a":["x"],"b":{"y":true}}"#,
        ] {
            assert_eq!(parse(bad), Err(FilterError::Malformed), "{bad}");
        }
    }

    #[test]
    fn edited_filters_keep_their_form() {
        for (given, taken, expected) in [
            ("", "", r#"{"b":{"z":true}}"#),
            (r#"{"a":{"n=1":true,"x":true}}"#, "1", r#"{"a":{"x":true},"b":{"z":true}}"#),
            (r#"{"a":["n=2","n=1"],"b":["y",null]}"#, "1,2", r#"{"b":["","y","z"]}"#),
        ] {
            let mut filters = Filters::from_json(given).unwrap();
            assert_eq!(filters.take_words("a", "n=").join(","), taken);
            filters.add("b", "z");
            assert_eq!(filters.to_json(), expected);
        }
    }

    #[test]
    fn flags_are_sent_as_docker_sends_them() {
        let filters = Filters::from_flags(&[
            "Name = web".into(),
            "label=a=b".into(),
            "name=api".into(),
            String::new(),
        ]);
        let json = "%7B%22label%22%3A%7B%22a%3Db%22%3Atrue%7D%2C%22name%22%3A%7B%22api%22%3Atrue%2C%22web%22%3Atrue%7D%7D";
        assert_eq!(
            filters.url("/services", &[("status", "true")]),
            format!("/services?filters={json}&status=true")
        );
        assert_eq!(Filters::default().url("/nodes", &[]), "/nodes");
    }

    #[test]
    fn values_are_alternatives_but_labels_must_all_fit() {
        let filters = Filters::parse(
            r#"{"id":{"ab":true,"cd":true},"label":{"x":true,"y=1":true},"role":{"Manager":true,"":true}}"#,
            &["id", "label", "role"],
        )
        .unwrap();
        assert!(
            filters.matches_prefix("id", "abc")
                && filters.matches_prefix("id", "cd")
                && !filters.matches_prefix("id", "xab")
        );
        assert!(
            filters.matches_exactly("id", "ab")
                && !filters.matches_exactly("id", "abc")
                && filters.matches_exactly("other", "abc")
        );
        let labels = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect::<Labels>()
        };
        assert!(filters.matches_labels("label", &labels(&[("x", "any"), ("y", "1")])));
        assert!(!filters.matches_labels("label", &labels(&[("x", "any"), ("y", "2")])));
        assert!(!filters.matches_labels("label", &labels(&[("y", "1")])));
        assert_eq!(filters.parse_values::<Role>("role"), Ok(vec![Role::Manager]));
        let bad = Filters::parse(r#"{"role":{"boss":true}}"#, &["role"]).unwrap();
        assert_eq!(
            bad.parse_values::<Role>("role").unwrap_err().to_string(),
            "Invalid role filter: 'boss'"
        );
    }
}
