//! Reads and changes the `filters` parameter of a request to the engine.

use super::target::{percent_encoded, query_pairs, with_parameter};
use serde_json::{Map, Value, json};

/// Keeps the client's format: `{"key":{"value":true}}` or the older `{"key":["value"]}`. The engine rejects a mixture.
#[derive(Debug, Clone, Default)]
pub(super) struct Filters(Map<String, Value>);

impl Filters {
    /// Returns `None` for invalid JSON.
    pub(super) fn of(query: &str) -> Option<Self> {
        let given = query_pairs(query).into_iter().find(|(key, value)| key == "filters" && !value.is_empty());
        let Some((_, text)) = given else { return Some(Self(Map::new())) };
        serde_json::from_str::<Option<Map<String, Value>>>(&text).ok().map(|filters| Self(filters.unwrap_or_default()))
    }

    /// Returns a query with one more filter value.
    pub(super) fn query_with(&self, key: &str, word: &str) -> String {
        let mut filters = self.clone();
        filters.add(key, word);
        format!("?filters={}", percent_encoded(&Value::Object(filters.0).to_string()))
    }

    pub(super) fn add(&mut self, key: &str, word: &str) {
        let is_listed = self.0.values().any(Value::is_array);
        match self.0.entry(key).or_insert(Value::Null) {
            Value::Array(list) => list.push(word.into()),
            Value::Object(map) => drop(map.insert(word.to_owned(), true.into())),
            other => *other = if is_listed { json!([word]) } else { json!({ word: true }) },
        }
    }

    pub(super) fn words(&self, key: &str) -> Vec<&str> {
        match self.0.get(key) {
            Some(Value::Array(list)) => list.iter().filter_map(Value::as_str).collect(),
            Some(Value::Object(map)) => map.keys().map(String::as_str).collect(),
            _ => Vec::new(),
        }
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.0.remove(key);
    }

    /// Removes the values of `key` that start with `prefix`, and returns them without it.
    pub(super) fn take_words(&mut self, key: &str, prefix: &str) -> Vec<String> {
        let taken = self.words(key).into_iter().filter_map(|word| word.strip_prefix(prefix)).map(str::to_owned).collect();
        match self.0.get_mut(key) {
            Some(Value::Array(list)) => list.retain(|word| !word.as_str().is_some_and(|word| word.starts_with(prefix))),
            Some(Value::Object(map)) => map.retain(|word, _| !word.starts_with(prefix)),
            _ => {}
        }
        if self.words(key).is_empty() {
            self.remove(key);
        }
        taken
    }

    /// Returns `query` with these filters instead of its own.
    pub(super) fn replace_in(&self, query: &str) -> String {
        with_parameter(query, "filters", &json!(self.0).to_string())
    }
}

/// Each requirement is `label` or `label=value`.
pub(super) fn has_all(labels: &Value, required: &[&str]) -> bool {
    required.iter().all(|required| match required.split_once('=') {
        Some((name, value)) => labels[name] == value,
        None => labels[required].is_string(),
    })
}
