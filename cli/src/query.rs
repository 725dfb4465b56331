//! Builds the query strings of API requests.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use swarm_client::percent_encode as escape;

/// Filters of a list request. An object must match every key, and any one value of each key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Filters(BTreeMap<String, BTreeSet<String>>);

impl Filters {
    /// Parses `--filter` values that passed [`check_filter`].
    pub(crate) fn parse(given: &[String]) -> Self {
        let mut filters = Self::default();
        for text in given.iter().filter(|text| !text.is_empty()) {
            let (key, value) = text.split_once('=').unwrap_or((text, ""));
            filters.add(&key.trim().to_lowercase(), value.trim());
        }
        filters
    }

    pub(crate) fn add(&mut self, key: &str, value: &str) {
        self.0.entry(key.to_owned()).or_default().insert(value.to_owned());
    }

    /// Removes a key and returns its values.
    pub(crate) fn take(&mut self, key: &str) -> BTreeSet<String> {
        self.0.remove(key).unwrap_or_default()
    }

    /// Returns `path` with a query string of these filters and the parameters in `more`.
    pub(crate) fn url(&self, path: &str, more: &[(&str, &str)]) -> String {
        let mut parts: Vec<String> = more.iter().map(|(key, value)| format!("{key}={}", escape(value))).collect();
        if !self.0.is_empty() {
            parts.insert(0, format!("filters={}", escape(&self.json())));
        }
        if parts.is_empty() { path.to_owned() } else { format!("{path}?{}", parts.join("&")) }
    }

    fn json(&self) -> String {
        let map: serde_json::Map<String, serde_json::Value> = self
            .0
            .iter()
            .map(|(key, values)| {
                let values: serde_json::Map<String, serde_json::Value> = values.iter().map(|value| (value.clone(), true.into())).collect();
                (key.clone(), values.into())
            })
            .collect();
        serde_json::Value::from(map).to_string()
    }
}

/// Checks one value of `--filter`.
pub(crate) fn check_filter(text: &str) -> Result<String, String> {
    if text.is_empty() || text.contains('=') { Ok(text.to_owned()) } else { Err("bad format of filter (expected name=value)".into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_sent_as_docker_sends_them() {
        let filters = Filters::parse(&["Name = web".into(), "label=a=b".into(), "name=api".into(), String::new()]);
        assert_eq!(filters.json(), r#"{"label":{"a=b":true},"name":{"api":true,"web":true}}"#);
        let path = filters.url("/services", &[("status", "true")]);
        let json = "%7B%22label%22%3A%7B%22a%3Db%22%3Atrue%7D%2C%22name%22%3A%7B%22api%22%3Atrue%2C%22web%22%3Atrue%7D%7D";
        assert_eq!(path, format!("/services?filters={json}&status=true"));
        assert_eq!(Filters::default().url("/nodes", &[]), "/nodes");
        assert_eq!(check_filter("x"), Err("bad format of filter (expected name=value)".into()));
    }

    #[test]
    fn names_are_percent_encoded() {
        assert_eq!(escape("a/b c"), "a%2Fb%20c");
        assert_eq!(escape("ü"), "%C3%BC");
    }
}
