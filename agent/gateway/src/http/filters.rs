//! Reads and changes the `filters` parameter of a request to the engine.

use super::target::{query_pairs, with_parameter};
use serde_json::Value;
use std::ops::{Deref, DerefMut};

/// The filters of a query that the gateway passes on.
#[derive(Debug, Clone, Default)]
pub(crate) struct Filters(swarm_engine_api::Filters);

impl Filters {
    /// Returns `None` for malformed filters.
    pub(crate) fn of(query: &str) -> Option<Self> {
        let given = query_pairs(query)
            .into_iter()
            .find(|(key, value)| key == "filters" && !value.is_empty());
        swarm_engine_api::Filters::from_json(&given.unwrap_or_default().1).ok().map(Self)
    }

    /// Returns a query with one more filter value.
    pub(crate) fn query_with(&self, key: &str, word: &str) -> String {
        let mut filters = self.clone();
        filters.add(key, word);
        filters.replace_in("")
    }

    /// Returns `query` with these filters instead of its own. Malformed filters remain, so that the
    /// engine rejects the request.
    pub(crate) fn replace_in(&self, query: &str) -> String {
        if Self::of(query).is_some() {
            with_parameter(query, "filters", &self.to_json())
        } else {
            query.to_owned()
        }
    }
}

impl Deref for Filters {
    type Target = swarm_engine_api::Filters;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Filters {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// Each requirement is `label` or `label=value`.
pub(crate) fn has_all(labels: &Value, required: &[&str]) -> bool {
    required.iter().all(|required| match required.split_once('=') {
        Some((name, value)) => labels[name] == value,
        None => labels[required].is_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_filters_reach_the_engine_unchanged() {
        for query in
            ["?filters=x", r#"?filters={"a":"x"}"#, r#"?all=1&filters={"a":["x"],"b":{"y":true}}"#]
        {
            assert_eq!(Filters::of(query).unwrap_or_default().replace_in(query), query);
        }
    }
}
