//! Parses and applies the `filters` query parameter.

use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    str::FromStr,
};
use swarm_types::Labels;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("invalid filter")]
    Malformed,
    #[error("invalid filter '{0}'")]
    Unknown(String),
    #[error("Invalid {key} filter: '{value}'")]
    Value { key: &'static str, value: String },
}

/// Filter values by key. An object must match every key, and one value of each key. Of label filters it must match all values. An absent
/// key matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Filters(BTreeMap<String, BTreeSet<String>>);

impl Filters {
    /// Parses `{"key":{"value":true}}`, or the older `{"key":["value"]}`.
    pub(super) fn parse(text: &str, accepted: &[&str]) -> Result<Self, FilterError> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let map = match serde_json::from_str(text).map_err(|_| FilterError::Malformed)? {
            Value::Null => serde_json::Map::new(),
            Value::Object(map) => map,
            _ => return Err(FilterError::Malformed),
        };
        let is_list_form = map.values().any(Value::is_array);
        let mut filters = BTreeMap::new();
        for (key, values) in map {
            filters.insert(key, values_of(values, is_list_form)?);
        }
        match filters.keys().find(|key| !accepted.contains(&key.as_str())) {
            Some(key) => Err(FilterError::Unknown(key.clone())),
            None => Ok(Self(filters)),
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<&BTreeSet<String>> {
        self.0.get(key).filter(|values| !values.is_empty())
    }

    pub(super) fn matches_exactly(&self, key: &str, text: &str) -> bool {
        self.get(key).is_none_or(|values| values.contains(text))
    }

    pub(super) fn matches_prefix(&self, key: &str, text: &str) -> bool {
        self.get(key).is_none_or(|values| values.iter().any(|value| text.starts_with(value.as_str())))
    }

    /// The expressions are not anchored.
    pub(super) fn matches_regex(&self, key: &str, text: &str) -> bool {
        let is_match = |value: &String| value == text || regex_lite::Regex::new(value).is_ok_and(|pattern| pattern.is_match(text));
        self.get(key).is_none_or(|values| values.iter().any(is_match))
    }

    /// Each value is `label` or `label=value`.
    pub(super) fn matches_labels(&self, key: &str, labels: &Labels) -> bool {
        let has = |expected: &String| {
            let (name, value) = expected.split_once('=').unwrap_or((expected, ""));
            labels.get(name).is_some_and(|have| value.is_empty() || have == value)
        };
        self.get(key).is_none_or(|values| values.iter().all(has))
    }

    /// Parses the values of `key`, and skips empty ones.
    pub(super) fn parse_values<T: FromStr>(&self, key: &'static str) -> Result<Vec<T>, FilterError> {
        let values = self.get(key).into_iter().flatten().filter(|v| !v.is_empty());
        values.map(|value| value.parse().map_err(|_| FilterError::Value { key, value: value.clone() })).collect()
    }
}

/// Docker requires the same form for all keys.
fn values_of(values: Value, is_list_form: bool) -> Result<BTreeSet<String>, FilterError> {
    match values {
        Value::Null => Ok(BTreeSet::new()),
        // The boolean's value is ignored.
        Value::Object(map) if !is_list_form => map
            .into_iter()
            .map(|(value, set)| if set.is_boolean() || set.is_null() { Ok(value) } else { Err(FilterError::Malformed) })
            .collect(),
        Value::Array(list) if is_list_form => {
            list.into_iter().map(|value| value.as_str().map(str::to_owned).ok_or(FilterError::Malformed)).collect()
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
        for bad in ["x", "[]", "1", r#"{"a":"x"}"#, r#"{"a":{"x":1}}"#, r#"{"a":[1]}"#, r#"{"a":["x"],"b":{"y":true}}"#] {
            assert_eq!(parse(bad), Err(FilterError::Malformed), "{bad}");
        }
    }

    #[test]
    fn values_are_alternatives_but_labels_must_all_fit() {
        let filters = Filters::parse(
            r#"{"id":{"ab":true,"cd":true},"label":{"x":true,"y=1":true},"role":{"Manager":true,"":true}}"#,
            &["id", "label", "role"],
        )
        .unwrap();
        assert!(filters.matches_prefix("id", "abc") && filters.matches_prefix("id", "cd") && !filters.matches_prefix("id", "xab"));
        assert!(filters.matches_exactly("id", "ab") && !filters.matches_exactly("id", "abc") && filters.matches_exactly("other", "abc"));
        let labels = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect::<Labels>();
        assert!(filters.matches_labels("label", &labels(&[("x", "any"), ("y", "1")])));
        assert!(!filters.matches_labels("label", &labels(&[("x", "any"), ("y", "2")])));
        assert!(!filters.matches_labels("label", &labels(&[("y", "1")])));
        assert_eq!(filters.parse_values::<Role>("role"), Ok(vec![Role::Manager]));
        let bad = Filters::parse(r#"{"role":{"boss":true}}"#, &["role"]).unwrap();
        assert_eq!(bad.parse_values::<Role>("role").unwrap_err().to_string(), "Invalid role filter: 'boss'");
    }
}
