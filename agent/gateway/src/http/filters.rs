//! Reads and changes the `filters` parameter of a request to the engine.

use super::{
    status::ApiError,
    target::{query_pairs, with_parameter},
};
use http::StatusCode;
use serde_json::Value;
use std::ops::{Deref, DerefMut};
use swarm_template::duration;
use swarm_types::Timestamp;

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

    /// Returns a query that selects nothing, because no object has two values of one label.
    pub(crate) fn unmatchable_query(&self) -> String {
        let mut filters = self.clone();
        filters.add("label", "swarm=0");
        filters.query_with("label", "swarm=1")
    }

    /// Whether an object passes `label` and `label!` of a prune. The latter excludes only an object
    /// that has all its values.
    pub(crate) fn selects_labels(&self, labels: &Value) -> bool {
        let excluded = self.words("label!");
        let is_excluded = !excluded.is_empty() && has_all(labels, &excluded);

        has_all(labels, &self.words("label")) && !is_excluded
    }

    pub(crate) fn parse_until(&self, now: Timestamp) -> Result<Option<Timestamp>, ApiError> {
        let Some(word) = self.words("until").first().copied() else { return Ok(None) };

        let until = parse_time(word, now).ok_or_else(|| {
            ApiError::new(StatusCode::BAD_REQUEST, format!("Invalid until filter: '{word}'"))
        })?;
        Ok(Some(until))
    }
}

/// Accepts seconds since the Unix epoch, a duration before `now`, or a date with an optional time.
/// A date without a zone is local time.
fn parse_time(word: &str, now: Timestamp) -> Option<Timestamp> {
    if word.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return duration::parse(&format!("{word}s")).ok().map(Timestamp::from_nanos);
    }
    if let Ok(span) = duration::parse(word) {
        return now.as_nanos().checked_sub(span).map(Timestamp::from_nanos);
    }
    if let Ok(time) = Timestamp::parse(word) {
        return Some(time);
    }

    let local: jiff::civil::DateTime = word.parse().ok()?;
    let zoned = local.to_zoned_datetime(jiff::tz::TimeZone::system()).ok()?;
    i64::try_from(zoned.timestamp().as_nanosecond()).ok().map(Timestamp::from_nanos)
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
